#!/usr/bin/env python3
"""Measures what followers cost: the delay of a lone write, and the node's CPU time for 250 followers of a hot document.

Usage: followers.py BASELINE_BINARY BINARY

Prints the medians of both binaries and their ratio. Exits with 1 if a ratio is above 2, or a follower ends on a wrong value.
"""

import json
import selectors
import socket
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools"))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "clients/python/src"))
from nodes import ANY_LOOPBACK_PORT, Node, cpu_seconds
from starling_client import Space

FOLLOWERS = 250
WRITERS = 4
WRITES = 1_000
LONE_WRITES = 200
ROUNDS = 3
RATIO_MAX = 2
TIMEOUT_SECONDS = 300
WATCH = "/v1/spaces/s/watch?prefix=hot&initial=true&entries=true"


def lone_write_ms(space: Space) -> float:
    """The time from the start of a write until a follower shows it."""
    delays = []
    with space.follow("lone") as follower:
        states = iter(follower)
        for number in range(LONE_WRITES):
            time.sleep(0.005)
            began = time.monotonic()
            space.put("lone", {"n": number})
            while next(states) != {"lone": {"n": number}}:
                pass
            delays.append(time.monotonic() - began)
    return statistics.median(delays) * 1000


def open_watch(node: Node, stack: ExitStack) -> socket.socket:
    """Opens the watch of a follower. Without HTTP/1.1, its events are not divided into chunks."""
    for path in f"{WATCH}&hold=10s", WATCH:
        watch = stack.enter_context(socket.socket(socket.AF_UNIX))
        watch.settimeout(TIMEOUT_SECONDS)
        watch.connect(str(node.directory / "api.sock"))
        watch.sendall(f"GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode())
        received = watch.recv(65536)
        if b" 200 " in received.partition(b"\r")[0]:
            while b"event: synced" not in received:
                received += watch.recv(65536)
            return watch
    raise RuntimeError(f"the watch was refused: {received!r}")


def hot_document_cpu_ms(node: Node, address: str) -> float:
    """The node's CPU time for each write, until every follower has the last."""

    def write(_: int) -> None:
        space = Space(address, "s")
        for _ in range(WRITES // WRITERS):
            space.increment("hot", "/n")

    Space(address, "s").put("hot", {f"field-{number}": f"value-{number}" for number in range(40)})
    last = json.dumps({"$counter": WRITES}, separators=(",", ":")).encode()
    with ExitStack() as stack, ThreadPoolExecutor(WRITERS) as pool, selectors.DefaultSelector() as watches:
        for _ in range(FOLLOWERS):
            watches.register(open_watch(node, stack), selectors.EVENT_READ, bytearray())
        began = cpu_seconds([node.pid])
        written = pool.map(write, range(WRITERS))
        while watches.get_map():
            ready = watches.select(TIMEOUT_SECONDS)
            if not ready:
                raise RuntimeError("a follower did not get the last value")
            for key, _ in ready:
                assert isinstance(key.fileobj, socket.socket)
                key.data[:] = key.data[-len(last) :] + key.fileobj.recv(1 << 20)
                if last in key.data:
                    watches.unregister(key.fileobj)
        list(written)
        return (cpu_seconds([node.pid]) - began) * 1000 / WRITES


def measure(binary: str) -> dict[str, float]:
    with tempfile.TemporaryDirectory() as root, ExitStack() as stack:
        node = Node(binary, Path(root, "node"), ["--listen", ANY_LOOPBACK_PORT], timeout=TIMEOUT_SECONDS).start_in(stack)
        node.run("space", "create", "s")
        address = f"unix:{node.directory}/api.sock"
        return {"lone_write_ms": lone_write_ms(Space(address, "s")), "hot_cpu_ms": hot_document_cpu_ms(node, address)}


def main() -> int:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    rounds = [[measure(binary) for binary in sys.argv[1:]] for _ in range(ROUNDS)]
    is_slow = False
    for row in rounds[0][0]:
        baseline, figure = (statistics.median(both[side][row] for both in rounds) for side in (0, 1))
        print(json.dumps({"row": row, "baseline": round(baseline, 2), "figure": round(figure, 2), "ratio": round(figure / baseline, 2)}))
        is_slow |= figure > RATIO_MAX * baseline
    return int(is_slow)


if __name__ == "__main__":
    sys.exit(main())
