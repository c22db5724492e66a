#!/usr/bin/env python3
"""Measures the traffic of leaves with the `metered` or `leaf` profile, behind NAT. docs/reference/performance.md describes the method.

Exits with 1 if a required figure is missed.
"""

import argparse
import math
import signal
import statistics
import sys
import tempfile
import time
from pathlib import Path

import fleet_network as network
from fleet import SPACE, Site, arrival, seconds_until

IDLE_BYTES_PER_SECOND_MAX = 150
OUTAGE_BYTES_PER_SECOND_MAX = 300
WRITES = 20


class Benchmark:
    def __init__(self, binary: str, root: Path, options: argparse.Namespace) -> None:
        self.window: float = options.window
        self.missed = False
        self.is_metered: bool = options.profile == "metered"
        self.hubs = [Site(binary, root, n + 1, nat=False) for n in range(options.hubs)]
        self.hubs[0].run("space", "create", "shops")
        ticket = self.hubs[0].run("invite", "--role", "writer", "--uses", "1000")
        for hub in self.hubs[1:]:
            hub.run("join", ticket)
        numbers = range(options.hubs + 1, options.hubs + 1 + options.leaves + options.dead)
        self.leaves = [Site(binary, root, n, nat=True, profile=options.profile) for n in numbers[: options.leaves]]
        for leaf in self.leaves:
            leaf.run("join", ticket)
        # The dead members run `wan`, so they announce their private addresses.
        for number in numbers[options.leaves :]:
            dead = Site(binary, root, number, nat=True)
            dead.run("join", ticket)
            dead.run("put", f"tills/{number}", "{}", "--confirm", "1")
            time.sleep(0.5)
            dead.stop(signal.SIGKILL)

    def report(self, what: str, value: float, limit: float) -> None:
        self.missed |= value > limit
        print(f"{what:<56}{value:8.2f}{f'  MISSED: at most {limit}' if value > limit else ''}", flush=True)

    def traffic(self, what: str, limit: float) -> None:
        limit = limit if self.is_metered else math.inf
        before = [leaf.wire_bytes() for leaf in self.leaves]
        time.sleep(self.window)
        rates = [(leaf.wire_bytes() - then) / self.window for leaf, then in zip(self.leaves, before, strict=True)]
        self.report(f"{what}, median leaf (B/s)", statistics.median(rates), limit)
        self.report(f"{what}, busiest leaf (B/s)", max(rates), limit)

    def activity(self) -> None:
        writer, reader = self.leaves[0], self.leaves[-1]
        for what, query in ("a write", ""), ("an entry's refresh", "?ttl=30s"):
            before = [writer.wire_bytes(), reader.wire_bytes()]
            for number in range(WRITES):
                name = "entry" if query else f"sales/{number}"
                writer.call("PUT", f"{SPACE}/docs/{name}{query}", {"sku": "tea", "cents": 250})
                time.sleep(1)
            for who, leaf, then in zip(("its leaf", "another leaf"), (writer, reader), before, strict=True):
                self.report(f"{what} costs {who} (kB)", (leaf.wire_bytes() - then) / WRITES / 1000, math.inf)

    def replication(self) -> None:
        members = [leaf.call("GET", f"{SPACE}/members")["items"] for leaf in self.leaves]
        unknown = sum("version" not in member and member["state"] != "self" for listed in members for member in listed)
        self.report("versions that a leaf does not know", unknown, 0)
        nodes = self.hubs + self.leaves
        self.report("a write is everywhere, slowest (s)", max(arrival(nodes, node.write()) for node in nodes[:10]), 2)
        before = sum(leaf.wire_bytes() for leaf in self.leaves)
        counts = [node.call("PUT", f"{SPACE}/docs/c/{node.name}?confirm=all", {})["confirmed"] for node in nodes[:10]]
        self.report("writes not confirmed by all, of 10", sum(one["count"] != len(nodes) - 1 for one in counts), 0)
        cost = (sum(leaf.wire_bytes() for leaf in self.leaves) - before) / len(self.leaves) / len(counts)
        self.report("each of them costs the average leaf (kB)", cost / 1000, math.inf)

    def outage(self) -> None:
        for hub in self.hubs:
            hub.stop(signal.SIGKILL)
        self.traffic("hubs stopped", OUTAGE_BYTES_PER_SECOND_MAX)
        network.cut(hub.address for hub in self.hubs)
        self.traffic("hubs unreachable", OUTAGE_BYTES_PER_SECOND_MAX)
        network.heal()
        for hub in self.hubs:
            hub.boot()
        path = self.hubs[0].write()
        waited = seconds_until(self.leaves, lambda leaf: leaf.request("GET", path)[0] == 200)
        self.report("all caught up after the hubs return (s)", waited, 75)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--profile", choices=["metered", "leaf"], default="metered")
    parser.add_argument("--hubs", type=int, default=1)
    parser.add_argument("--leaves", type=int, default=30)
    parser.add_argument("--dead", type=int, default=0, help="further members that are killed after joining")
    parser.add_argument("--settle", type=float, default=180, help="seconds before idle traffic is measured")
    parser.add_argument("--window", type=float, default=120, help="seconds for which each traffic figure is measured")
    parser.add_argument("--keep", type=Path, help="a new directory in which to keep data and logs")
    options = parser.parse_args()
    if min(options.hubs, options.leaves) < 1 or not 0 <= options.dead <= 250 - options.hubs - options.leaves:
        parser.error("use at least one hub and one leaf, and at most 250 nodes")
    network.isolate()
    if options.keep:
        options.keep.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as scratch:
        benchmark = Benchmark(options.binary, options.keep or Path(scratch), options)
        time.sleep(options.settle)
        benchmark.traffic("idle", IDLE_BYTES_PER_SECOND_MAX)
        benchmark.activity()
        benchmark.replication()
        benchmark.outage()
        for node in benchmark.hubs + benchmark.leaves:
            node.stop(signal.SIGKILL)
    return int(benchmark.missed)


if __name__ == "__main__":
    sys.exit(main())
