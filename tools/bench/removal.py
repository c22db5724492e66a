#!/usr/bin/env python3
"""Measures the CPU time of removing many documents from one node, beside the time of writing them.

Exits with 1 if pruning deleted documents takes more than twice as long as writing and deleting them.
"""

import argparse
import json
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import ANY_LOOPBACK_PORT, Node, cpu_seconds_once_idle, until

TIMEOUT = 3600
RETAIN = ["space", "retention", "5s", "--yes"]
# For each removal, its command and the share of the documents that is deleted beforehand.
REMOVALS = {
    "prune": (RETAIN, slice(None)),
    "prune-alternate": (RETAIN, slice(None, None, 2)),
    "expire": (["space", "retention", "1h", "--expire=q/=5s", "--yes"], slice(0)),
    "erase": (["erase", "--prefix=q/", "--yes"], slice(0)),
    "leave": (["space", "leave", "s", "--force", "--yes"], slice(0)),
}


def measure(binary: str, removal: str, count: int) -> tuple[float, float]:
    command, deleted = REMOVALS[removal]
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        node = Node(binary, root / "node", [f"--listen={ANY_LOOPBACK_PORT}"], timeout=TIMEOUT).start_in(stack)
        node.run("space", "create", "s")
        names = [f"q/{number}" for number in range(count)]
        lines = [json.dumps({"op": "put", "doc": name, "value": {"v": name}}) for name in names]
        lines += [json.dumps({"op": "delete", "doc": name}) for name in names[deleted]]
        began = node.cpu_seconds()
        node.run("--space=s", "batch", stdin="\n".join(lines))
        written = node.cpu_seconds()
        node.run("--space=s", *command)

        def is_done() -> bool:
            time.sleep(1)
            status = node.call("GET", "/v1/spaces/s/retention")
            return not status["busy"] and status["usage"]["deleted_documents"] == (count if removal == "expire" else 0)

        if removal != "leave":
            until(removal, is_done, TIMEOUT)
        return written - began, cpu_seconds_once_idle([node.pid]) - written


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="an optimised build of starling")
    parser.add_argument("--counts", type=int, nargs="+", default=[1_000, 10_000, 100_000])
    parser.add_argument("--removals", nargs="+", choices=REMOVALS, default=list(REMOVALS))
    args = parser.parse_args()
    holds = True
    for removal in args.removals:
        for count in args.counts:
            writing, removing = measure(args.binary, removal, count)
            print(f"{removal:<16}{count:8}: {writing:7.2f} s to write, {removing:7.2f} s to remove", flush=True)
            holds &= removal != "prune" or count < 100_000 or removing <= 2 * writing
    return int(not holds)


if __name__ == "__main__":
    sys.exit(main())
