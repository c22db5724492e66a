#!/usr/bin/env python3
"""Measures single writes beside an earlier release, and a transaction of ten writes beside ten single ones.

Exits with 1 if a write outside any rule costs over 1.2 times the baseline, or a transaction more than its writes.
"""

import argparse
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import ANY_LOOPBACK_PORT, Node

SPACE = "/v1/spaces/s"
ROUNDS = 20
GROUPS = 20


def write(node: Node, kind: str, prefix: str) -> None:
    """Makes the writes of one round, in groups of ten documents."""
    for group in range(GROUPS):
        names = [f"{prefix}/{number}" for number in range(10)]
        value = {"n": group}
        if kind == "transaction":
            lines = [{"op": "put", "doc": name, "value": value} for name in names]
            node.call("POST", f"{SPACE}/transactions", {"writes": lines})
        else:
            for name in names:
                node.call("PUT", f"{SPACE}/docs/{name}", value)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="an optimised build of starling")
    parser.add_argument("baseline", help="the same build of an earlier release")
    args = parser.parse_args()
    binaries = {"baseline": args.baseline, "single": args.binary, "checked": args.binary, "transaction": args.binary}
    cpu: Counter[str] = Counter()
    wall: Counter[str] = Counter()
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        listen = [f"--listen={ANY_LOOPBACK_PORT}"]
        nodes = {kind: Node(binary, root / kind, listen).start_in(stack) for kind, binary in binaries.items()}
        for node in nodes.values():
            node.run("space", "create", "s")
            node.call("PUT", f"{SPACE}/docs/.starling-rules", {"checked/": "@.n >= 0"})
        # The kinds take turns, so that other load on the machine affects them alike.
        for turn in range(ROUNDS):
            for kind, node in nodes.items():
                used, began = node.cpu_seconds(), time.monotonic()
                write(node, kind, f"{kind}/{turn}")
                wall[kind] += round(1e6 * (time.monotonic() - began))
                cpu[kind] += round(1e6 * (node.cpu_seconds() - used))
    writes = ROUNDS * GROUPS * 10
    for kind in binaries:
        print(f"{kind:<12}{cpu[kind] / writes:6.0f} µs of CPU time, {wall[kind] / writes:6.0f} µs in all, per write")
    return int(cpu["single"] > 1.2 * cpu["baseline"] or cpu["transaction"] > cpu["single"])


if __name__ == "__main__":
    sys.exit(main())
