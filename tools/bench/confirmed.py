#!/usr/bin/env python3
"""Measures confirmed single writes, and then two-document transactions, between two hosts 200 ms apart.

Each kind arrives 40 times a second with `confirm=1`, and its latency counts from when it was due. Prints JSON lines.
Exits with 1 unless all are confirmed, and the median of the transactions is within twice that of the single writes.
"""

import argparse
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import Node, free_loopback_port
from scale import report
from two_sites import Proxy

ROUND_TRIP_SECONDS = 0.2
REQUESTS_PER_SECOND = 40
# Enough to keep the rate if every request takes the node's default timeout of 5 s.
CLIENTS = 6 * REQUESTS_PER_SECOND
MEDIAN_RATIO_MAX = 2
TIMEOUT = 120


def start(stack: ExitStack, binary: str, directory: Path) -> Node:
    port = free_loopback_port()
    proxy = Proxy(stack, port, lambda _: ROUND_TRIP_SECONDS / 2)
    addresses = [f"--listen=/ip4/127.0.0.1/tcp/{port}", f"--advertise=/ip4/127.0.0.1/tcp/{proxy.port}"]
    return Node(binary, directory, [f"--name={directory.name}", *addresses], timeout=TIMEOUT).start_in(stack)


def write(node: Node, number: int) -> Any:
    return node.request("PUT", f"/v1/spaces/s/docs/single/{number}?confirm=1", {"number": number})[1]


def transaction(node: Node, number: int) -> Any:
    writes = [{"op": "put", "doc": f"{kind}/{number}", "value": {"number": number}} for kind in ("order", "invoice")]
    return node.request("POST", "/v1/spaces/s/transactions?confirm=1", {"writes": writes})[1]


def measure(node: Node, send: Callable[[Node, int], Any], seconds: int) -> dict[str, Any]:
    began = time.monotonic()

    def timed(number: int) -> tuple[bool, float]:
        due = began + number / REQUESTS_PER_SECOND
        time.sleep(max(due - time.monotonic(), 0))
        return send(node, number).get("confirmed", {}).get("satisfied", False), time.monotonic() - due

    with ThreadPoolExecutor(CLIENTS) as pool:
        confirmed, times = zip(*pool.map(timed, range(seconds * REQUESTS_PER_SECOND)), strict=True)
    if all(confirmed) and min(times) < ROUND_TRIP_SECONDS:
        raise RuntimeError("a confirmation took less than a round trip")
    figures = {
        "request": send.__name__,
        "sent": len(times),
        "confirmed": sum(confirmed),
        "median_ms": round(1_000 * statistics.median(times)),
        "max_ms": round(1_000 * max(times)),
    }
    report(figures)
    return figures


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath, help="an optimised build of starling")
    parser.add_argument("--seconds", type=int, default=60, help="the duration for each kind")
    args = parser.parse_args()
    if args.seconds < 1:
        parser.error("use at least one second")
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        east = start(stack, args.binary, home / "east")
        east.run("space", "create", "s")
        start(stack, args.binary, home / "west").run("join", east.run("invite"), "--wait")
        east.run("put", "first", "{}", "--confirm=1", f"--timeout={TIMEOUT}s")
        writes = measure(east, write, args.seconds)
        transactions = measure(east, transaction, args.seconds)
    ratio = transactions["median_ms"] / writes["median_ms"]
    is_met = ratio <= MEDIAN_RATIO_MAX and all(run["confirmed"] == run["sent"] for run in (writes, transactions))
    report({"median_ratio": round(ratio, 2), "met": is_met})
    return int(not is_met)


if __name__ == "__main__":
    sys.exit(main())
