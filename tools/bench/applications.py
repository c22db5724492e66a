"""Benchmarks expiring entries and filters on loopback nodes.

Usage: applications.py BINARY entries [SECONDS]
       applications.py BINARY filter [DOCUMENTS]
"""

import json
import os
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import ANY_LOOPBACK_PORT, Node

NODES = 10
ENTRIES = 1_000
REFRESH_SECONDS = 10
BASELINE_SECONDS = 30


def start_node(stack: ExitStack) -> Node:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    return Node(sys.argv[1], directory, ["--listen", ANY_LOOPBACK_PORT]).start_in(stack)


def usage(node: Node) -> str:
    stat = node.proc("stat").rsplit(") ", 1)[1].split()
    cpu = (int(stat[11]) + int(stat[12])) / os.sysconf("SC_CLK_TCK")
    memory = int(stat[21]) * os.sysconf("SC_PAGE_SIZE") / 2**20
    status = node.query("status")
    disk, history = status["store"]["bytes"], status["spaces"][0]["bytes"]
    return f"memory {memory:.1f} MiB, disk {disk} B, history {history} B, CPU {cpu:.1f} s"


def entries(stack: ExitStack, first: Node, seconds: int = 300) -> None:
    """Refreshes entries, and then, as the baseline, writes the same heartbeats as documents."""
    ticket = first.run("invite", "--role=writer", f"--uses={NODES}")
    nodes = [first] + [start_node(stack) for _ in range(NODES - 1)]
    for node in nodes[1:]:
        node.run("join", "-", stdin=ticket)
    print(f"idle: {usage(first)}")
    for kind, query, duration in [("entries", "?ttl=30s", seconds), ("documents", "", BASELINE_SECONDS)]:
        for elapsed in range(REFRESH_SECONDS, duration + 1, REFRESH_SECONDS):
            began = time.monotonic()
            value = {"address": "10.0.0.5:80"} | ({} if query else {"seen": elapsed})
            for n in range(ENTRIES):
                nodes[n % NODES].call("PUT", f"/v1/spaces/bench/docs/{kind}/{n}{query}", value)
                time.sleep(max(0, began + REFRESH_SECONDS * (n + 1) / ENTRIES - time.monotonic()))
            fewest = min(int(node.run("ls", kind, "--count")) for node in nodes)
            took = time.monotonic() - began
            print(
                f"round of {took:.1f} s: at least {fewest} {kind} on each node; {usage(first)}", flush=True
            )


def filters(_: ExitStack, node: Node, documents: int = 100_000) -> None:
    """Times filters on new documents, then on edited ones. The baseline is a listing without values."""
    for changes, tag in enumerate("bc", 1):
        values = ({"host": f"web-{n}", "port": n % 1_000, "tags": ["a", tag]} for n in range(documents))
        lines = (json.dumps({"op": "put", "doc": value["host"], "value": value}) for value in values)
        node.run("batch", stdin="\n".join(lines))
        print(f"changes per document: {changes}; {usage(node)}")
        for where in ["", "@.port == 80", "@.port == 81", "match(@.host, 'web-1.')"]:
            began = time.monotonic()
            found = node.run("ls", "--count", *(["--where", where] if where else []))
            print(f"{where or 'no filter'}: {found} in {time.monotonic() - began:.2f} s; {usage(node)}")


def main() -> None:
    benchmark = {"entries": entries, "filter": filters}[sys.argv[2]]
    with ExitStack() as stack:
        node = start_node(stack)
        node.run("space", "create", "bench")
        benchmark(stack, node, *map(int, sys.argv[3:]))


if __name__ == "__main__":
    main()
