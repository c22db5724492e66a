#!/usr/bin/env python3
"""Measures fleets of real Starling processes with the `wan` profile. docs/reference/performance.md describes the method.

Exits with 1 if a required figure is missed. With loss or delay, the figures are only reported.
"""

import argparse
import json
import math
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import fleet_network as network

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import Node

GIVE_UP_SECONDS = 90
CUT_SECONDS = 50
SPACE = "/v1/spaces/shops"
LOG_LEVEL = "info,starling_node::network::task::reachability=debug"


class Site(Node):
    """A node in its own network namespace, optionally behind NAT."""

    def __init__(self, binary: str, root: Path, number: int, *, nat: bool, profile: str = "wan") -> None:
        name = f"{'leaf' if nat else 'node'}{number}"
        flags = ["--name", name, "--profile", profile, "--log-level", LOG_LEVEL]
        super().__init__(binary, root / name, flags, wrapper=["ip", "netns", "exec", name], timeout=GIVE_UP_SECONDS)
        self.address = network.add_host(name, number, nat=nat)
        self.log = self.directory.with_suffix(".log")
        self.boot()

    def boot(self) -> None:
        with self.log.open("ab") as log:
            # Linux divides CPU time between sessions, so each node gets an equal share, as separate hosts would.
            self.start(log=log, new_session=True)

    def write(self) -> str:
        path = f"{SPACE}/docs/{time.monotonic_ns()}"
        status, body = self.request("PUT", path, {})
        if status != 201:
            sys.exit(f"{self.name} refused a write: {body}")
        return path

    def alive(self) -> int:
        members = self.request("GET", f"{SPACE}/members")[1].get("items", [])
        return sum(member["state"] in ("alive", "self") for member in members)

    def punched_holes(self) -> int:
        lines = self.log.read_text().splitlines()
        return sum('event="hole_punch"' in line and " error=" not in line for line in lines)

    def sent_bytes(self) -> int:
        return int(self.proc("net/dev").split("wan:")[1].split()[8])

    def wire_bytes(self) -> int:
        """The bytes received and sent, with all headers."""
        return int(self.proc("net/dev").split("wan:")[1].split()[0]) + self.sent_bytes()


def seconds_until(nodes: list[Site], condition: Callable[[Site], bool]) -> float:
    """Returns the time until the condition has held at every node, or infinity on a timeout."""
    began = time.monotonic()
    for node in nodes:
        while not condition(node):
            waited = time.monotonic() - began
            if waited > GIVE_UP_SECONDS:
                return math.inf
            time.sleep(0.005 + waited / 50)
    return time.monotonic() - began


def arrival(nodes: list[Site], *paths: str) -> float:
    return seconds_until(nodes, lambda node: all(node.request("GET", path)[0] == 200 for path in paths))


class Benchmark:
    def __init__(self, binary: str, root: Path, hubs: int, leaves: int) -> None:
        self.nodes = [Site(binary, root, n + 1, nat=0 < hubs <= n) for n in range(hubs + leaves)]
        self.hubs, self.leaves = self.nodes[:hubs], self.nodes[hubs:]
        self.missed = False
        self.nodes[0].run("space", "create", "shops")
        ticket = self.nodes[0].run("invite", "--role", "writer", "--uses", "1000")
        for node in self.nodes[1:]:
            node.run("join", ticket)
        self.report("all alive after the last join (s)", self.all_alive())

    def report(self, what: str, value: float, limit: float = math.inf) -> None:
        self.missed |= value > limit
        print(f"{what:<52}{value:8.2f}{f'  MISSED: at most {limit}' if value > limit else ''}", flush=True)

    def all_alive(self) -> float:
        return seconds_until(self.nodes, lambda node: node.alive() == len(self.nodes))

    def idle(self, settle: float) -> None:
        """Measures idle traffic. The wait before it also lets connections become old enough to be pruned."""
        time.sleep(settle)
        before = [leaf.sent_bytes() for leaf in self.leaves]
        time.sleep(30)
        sent = [leaf.sent_bytes() - then for leaf, then in zip(self.leaves, before, strict=True)]
        self.report("sent by an idle leaf, median (kB/s)", statistics.median(sent) / 30_000)

    def writes(self, count: int) -> None:
        times = [arrival(self.nodes, leaf.write()) for leaf in self.leaves[:count]]
        self.report("a write is everywhere, median (s)", statistics.median(times))
        self.report("a write is everywhere, slowest (s)", max(times), 2)

    def confirmations(self, count: int) -> None:
        times, failed = [], 0
        for n in range(count):
            began = time.monotonic()
            _, body = self.leaves[n % len(self.leaves)].request("PUT", f"{SPACE}/docs/confirmed/{n}?confirm=all", {})
            times.append(time.monotonic() - began)
            failed += body["confirmed"]["count"] != len(self.nodes) - 1
        self.report(f"writes not confirmed by every member, of {count}", failed, 0)
        self.report("confirmation, median (s)", statistics.median(times))
        self.report("confirmation, slowest (s)", max(times))

    def inspection(self) -> None:
        leaf = self.leaves[0]
        leaf.attempt("wait")
        findings = [
            check
            for check in json.loads(leaf.attempt("doctor", "--output", "json").stdout)["checks"]
            if check["state"] != "ok"
        ]
        self.report("findings of doctor at a leaf", len(findings), 0)
        for finding in findings[:3]:
            print(f"  {finding['message']}")
        comparisons = [leaf.attempt("compare", other.name) for other in self.leaves[1:11]]
        failed = [comparison for comparison in comparisons if comparison.returncode != 0]
        self.report("failed comparisons with up to ten other leaves", len(failed), 0)
        for comparison in failed[:3]:
            print(comparison.stdout, comparison.stderr, sep="", flush=True)
        if self.hubs:
            waited = seconds_until([leaf], lambda node: node.punched_holes() > 0)
            self.report("a hole punch has succeeded after (s)", waited, 15)

    def partition(self) -> None:
        network.cut(leaf.address for leaf in self.leaves[len(self.leaves) // 2 :])
        paths = self.leaves[0].write(), self.leaves[-1].write()
        time.sleep(CUT_SECONDS)
        network.heal()
        healed = time.monotonic()
        waited = self.all_alive()
        self.report("all alive after a heal (s)", waited, 15)
        self.report("all caught up after a heal (s)", waited + arrival(self.nodes, *paths))
        time.sleep(max(0, healed + 15 - time.monotonic()))
        self.report(
            "entries not alive 15 s after a heal", sum(len(self.nodes) - node.alive() for node in self.nodes), 0
        )

    def restart(self, how: signal.Signals, downtime: float) -> None:
        self.nodes[0].stop(how)
        paths = self.leaves[-2].write(), self.leaves[-1].write()
        time.sleep(downtime)
        self.nodes[0].boot()
        waited = arrival(self.nodes, self.nodes[0].write(), *paths)
        self.report(f"all caught up after {how.name} and {downtime} s down (s)", waited, 15)
        time.sleep(5)

    def hub_loss(self) -> None:
        paths = [leaf.write() for leaf in self.leaves[::2]]
        network.cut([self.hubs[0].address])
        paths += [leaf.write() for leaf in self.leaves[1::2]]
        self.report("writes around the loss of a hub are everywhere (s)", arrival(self.nodes[1:], *paths), 15)

    def memory(self) -> None:
        for kind, nodes in ("leaf", self.leaves), ("hub", self.hubs):
            if nodes:
                self.report(
                    f"peak memory of a {kind} (MiB)",
                    max(node.peak_memory_kib() for node in nodes) / 1024,
                )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="an optimised build of starling")
    parser.add_argument("--hubs", type=int, default=1, help="0 makes a flat fleet without NAT")
    parser.add_argument("--leaves", type=int, default=30)
    parser.add_argument("--writes", type=int, default=100)
    parser.add_argument("--loss", type=float, default=0, help="percent of packets lost in each direction")
    parser.add_argument("--delay", type=float, default=0, help="one-way delay in milliseconds")
    parser.add_argument("--settle", type=float, default=60, help="seconds before idle traffic is measured")
    parser.add_argument("--keep", type=Path, help="a new directory in which to keep data and logs")
    args = parser.parse_args()
    if args.hubs < 0 or not 4 <= args.leaves <= 250 - args.hubs or args.writes < 1:
        parser.error("use at least 4 leaves, at most 250 nodes, and at least one write")
    network.isolate()
    if args.keep:
        args.keep.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as scratch:
        benchmark = Benchmark(args.binary, args.keep or Path(scratch), args.hubs, args.leaves)
        if impaired := bool(args.loss or args.delay):
            network.impair(args.loss / 100, args.delay / 1000)
        benchmark.idle(args.settle)
        benchmark.writes(args.writes)
        benchmark.confirmations(args.writes)
        benchmark.inspection()
        benchmark.partition()
        benchmark.memory()
        benchmark.restart(signal.SIGTERM, 20)
        benchmark.restart(signal.SIGKILL, 0)
        if args.hubs > 1:
            benchmark.hub_loss()
        for node in benchmark.nodes:
            node.stop(signal.SIGKILL)
    return int(benchmark.missed and not impaired)


if __name__ == "__main__":
    sys.exit(main())
