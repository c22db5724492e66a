#!/usr/bin/env python3
"""Measures the bytes on the wire for a leaf's first sync."""

import argparse
import json
import random
import signal
import sys
import tempfile
from pathlib import Path

import fleet_network as network
from fleet import SPACE, Site, seconds_until

DOCUMENTS = 10_000


def orders(lines_per_order: int) -> str:
    """Returns a batch of orders with seeded random lines."""
    draw = random.Random(1).randrange

    def order(number: int) -> str:
        lines = [{"sku": f"{draw(10**12):013}", "quantity": draw(9), "cents": draw(9999)} for _ in range(lines_per_order)]
        return json.dumps({"op": "put", "doc": f"orders/{number:06}", "value": {"till": draw(9), "lines": lines}})

    return "\n".join(map(order, range(DOCUMENTS)))


def wire_bytes(binary: str, root: Path, number: int, batch: str) -> int:
    hub, leaf = Site(binary, root, number, nat=False), Site(binary, root, number + 1, nat=True)
    hub.run("space", "create", "shops")
    hub.run("batch", stdin=batch)
    leaf.run("join", hub.run("invite"))
    if seconds_until([leaf], lambda node: node.call("GET", SPACE)["documents"] == DOCUMENTS) == float("inf"):
        sys.exit("the leaf did not get every document")
    used = leaf.wire_bytes()
    for node in (hub, leaf):
        node.stop(signal.SIGKILL)
    return used


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    options = parser.parse_args()
    network.isolate()
    with tempfile.TemporaryDirectory() as scratch:
        for index, lines in enumerate([1, 20]):
            batch = orders(lines)
            sent = wire_bytes(options.binary, Path(scratch), 2 * index + 1, batch)
            print(f"orders of {lines:2} lines: {sent / 1e6:.2f} MB, for {len(batch) / 1e6:.2f} MB of JSON")


if __name__ == "__main__":
    main()
