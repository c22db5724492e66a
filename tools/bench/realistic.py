#!/usr/bin/env python3
"""Measures the first read after a restart of nested documents that three nodes have rewritten, beside etcd.

Needs root, `etcd` and iproute2. Prints one JSON line for each history. Exits with 1 at the first wrong value, or if a
listing after 60 rewrites costs over 1.5 times as much as after 15. No store is compacted.
"""

import argparse
import json
import signal
import statistics
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import fleet_network as network

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from everyday import Figures, check, check_stored, deployment
from nodes import cpu_seconds, cpu_seconds_once_idle
from stores import Starling, Store, etcd_cluster, starling_cluster

DOCUMENTS = 200
RESTARTS = 3
# The number of rewrites, and whether two concurrent edits precede them.
HISTORIES = {"15 rewrites": (15, False), "60 rewrites": (60, False), "15 rewrites after a merge": (15, True)}


def documents(version: int, **fields: object) -> dict[str, object]:
    """Returns documents of 1.3 kB. Each version changes a field, and moves a list of events on by one."""
    events = [{"revision": n, "result": "healthy", "note": f"rollout {n} ended"} for n in range(version, version + 5)]
    shared = {"status": {"revision": version, "events": events}, **fields}
    return {f"apps/{n}": {"workers": [deployment(n + k) for k in range(4)], **shared} for n in range(DOCUMENTS)}


def edit_apart(nodes: list[Starling]) -> None:
    for node in nodes:
        node.server.stop(signal.SIGTERM)
    for node in nodes[:2]:
        node.server.start()
        node.load(documents(0, **{node.server.name: True}))
        node.server.stop()
    for node in nodes:
        node.server.start()
    for node in nodes:
        node.server.run("wait", "--nodes=3", "--timeout=50s")


def cold_reads(store: Store, expected: dict[str, object]) -> Figures:
    def once(read: Callable[[], None]) -> float:
        store.restart()
        before = cpu_seconds([store.server.pid])
        read()
        return (cpu_seconds([store.server.pid]) - before) * 1e6 / DOCUMENTS

    reads = {
        "list_cpu_us": lambda: check("listing", store.values("apps/"), expected),
        "get_cpu_us": lambda: check_stored(store, expected),
    }
    return {name: round(statistics.median(once(read) for _ in range(RESTARTS))) for name, read in reads.items()}


def measure_starling(binary: str, rewrites: int, is_merged: bool) -> Figures:
    with tempfile.TemporaryDirectory() as root, ExitStack() as stack:
        nodes = starling_cluster(stack, Path(root), 3, [binary], ["s"])
        for version in range(rewrites + 1):
            nodes[version % 3].load(documents(version))
            nodes[version % 3].server.run("wait", "--nodes=3", "--timeout=50s")
            if is_merged and version == 0:
                edit_apart(nodes)
        cpu_seconds_once_idle([node.server.pid for node in nodes])
        peak = max(node.server.peak_memory_kib() for node in nodes)
        for node in nodes:
            node.server.stop(signal.SIGTERM)
        if is_merged:
            # The pause for the merge let the node store values. It replaces those after ten minutes, or after a start.
            nodes[0].restart()
            cpu_seconds_once_idle([nodes[0].server.pid])
        figures = cold_reads(nodes[0], documents(rewrites))
        return {**figures, "write_peak_mib": peak // 1024, "read_peak_mib": nodes[0].server.peak_memory_kib() // 1024}


def measure_etcd(rewrites: int) -> Figures:
    with tempfile.TemporaryDirectory() as root, ExitStack() as stack:
        [member] = etcd_cluster(stack, Path(root), 1)
        for version in range(rewrites + 1):
            member.load(documents(version))
        return cold_reads(member, documents(rewrites))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--old", metavar="BINARY", help="an earlier release to measure too")
    options = parser.parse_args()
    network.isolate()
    listings = {}
    for name, (rewrites, is_merged) in HISTORIES.items():
        figures = {"starling": measure_starling(options.binary, rewrites, is_merged), "etcd": measure_etcd(rewrites)}
        if options.old:
            figures["old"] = measure_starling(options.old, rewrites, is_merged)
        listings[name] = figures["starling"]["list_cpu_us"]
        print(json.dumps({"history": name, **figures}), flush=True)
    return int(listings["60 rewrites"] > 1.5 * listings["15 rewrites"])


if __name__ == "__main__":
    sys.exit(main())
