#!/usr/bin/env python3
"""Measures what a small document costs after N rewrites and a SIGKILL.

Usage: aging.py BINARY status|counter|queue|turns|wide N...

Prints one JSON line for each N; the first is the baseline. `turns` is the status
document written by three nodes in turns of up to 5,000 rewrites. `wide` has 20 fields.
"""

import json
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import Node, free_loopback_address


def rewrite(kind: str, n: int) -> dict[str, object]:
    if kind == "counter":
        # A node folds consecutive increments of one counter into one change.
        return {"op": "increment", "pointer": f"/count{n % 2}", "by": 1}
    if kind == "queue" and n % 2:
        return {"op": "remove", "pointer": "/jobs/0"}
    if kind == "queue":
        return {"op": "insert", "pointer": "/jobs/-", "value": n}
    value = {"host": "shop-17", "seen": n, "load": n % 997, "queue": n % 89}
    if kind == "wide":
        value.update({f"field{field}": n for field in range(17)})
    return {"op": "set", "pointer": "", "value": value}


def ms(action: Callable[[], object]) -> float:
    start = time.perf_counter()
    action()
    return round((time.perf_counter() - start) * 1e3, 1)


def age(nodes: list[Node], kind: str, rewrites: int) -> None:
    nodes[0].run("space", "create", "s")
    for node in nodes[1:]:
        node.run("join", nodes[0].run("invite", "--role", "writer"))
    nodes[0].run("put", "doc", '{"jobs": [1, 2, 3]}')
    size = min(5_000, rewrites // 3 + 1)
    for turn, low in enumerate(range(0, rewrites, size)):
        numbers = range(low, min(rewrites, low + size))
        lines = (json.dumps({"doc": "doc", **rewrite(kind, n)}) + "\n" for n in numbers)
        node = nodes[turn % len(nodes)]
        node.run("batch", "-", stdin="".join(lines))
        if len(nodes) > 1:
            node.run("wait", "--nodes", str(len(nodes)), "--timeout", "4m")


def measure(node: Node, kind: str, rewrites: int) -> dict[str, float]:
    numbers = iter(range(rewrites, sys.maxsize))

    def read() -> object:
        return node.call("GET", "/v1/spaces/s/docs/doc")

    def write() -> object:
        return node.call("POST", "/v1/spaces/s/ops/doc", rewrite(kind, next(numbers)))

    node.call("PUT", "/v1/spaces/s/docs/other", {})
    node.stop()
    node.start()
    figures = {"rewrites": rewrites, "first_read_ms": ms(read)}
    if kind not in ("counter", "queue") and read() != rewrite(kind, rewrites - 1)["value"]:
        raise SystemExit("the document changed in the restart")
    with ThreadPoolExecutor() as pool:
        first = pool.submit(ms, write)
        time.sleep(0.01)
        figures["other_write_ms"] = ms(
            lambda: node.call("PUT", "/v1/spaces/s/docs/other", {"x": 1})
        )
        figures["first_write_ms"] = first.result()
    both = (ms(lambda: (write(), read())) for _ in range(21))
    figures["write_then_read_ms"] = statistics.median(both)
    figures["peak_mib"] = node.peak_memory_kib() // 1024
    figures["history_page_ms"] = ms(lambda: node.run("history", "doc", "--limit", "20"))
    return figures


def join(old: Node, new: Node) -> dict[str, float]:
    def fetch_and_read() -> None:
        new.run("join", old.run("invite", "--role", "writer"))
        while changes(new) < changes(old):
            time.sleep(0.1)
        if new.run("get", "doc") != old.run("get", "doc"):
            raise SystemExit("the new node shows a different document")

    def changes(node: Node) -> int:
        return int(node.call("GET", "/v1/spaces/s")["changes"])

    disk = old.call("GET", "/v1/status")["store"]["bytes"]
    return {"new_node_ms": ms(fetch_and_read), "new_node_mib": new.peak_memory_kib() // 1024, "disk_mib": disk >> 20}


def main() -> None:
    if len(sys.argv) < 4 or sys.argv[2] not in ("status", "counter", "queue", "turns", "wide"):
        raise SystemExit(__doc__)
    binary, kind, *counts = sys.argv[1:]
    for rewrites in map(int, counts):
        with ExitStack() as stack:
            root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            names = "abcn" if kind == "turns" else "an"
            nodes = [Node(binary, root / name, ["--listen", free_loopback_address()]).start_in(stack) for name in names]
            age(nodes[:-1], kind, rewrites)
            figures = measure(nodes[0], kind, rewrites) | join(nodes[0], nodes[-1])
            print(json.dumps(figures), flush=True)


if __name__ == "__main__":
    main()
