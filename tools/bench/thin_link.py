#!/usr/bin/env python3
"""Measures how often a write crosses one thin link between two sites. Prints one JSON line for each figure.

large  Two sites of four share 2 Mbit/s. One node writes 40 kB every 3 s, 10 times.
batch  Two sites of five share 1 Mbit/s. One node writes 10 kB a second for 40 s, and then a batch of 1 MB.

Every node also runs `register --ttl 15s`. A phase lasts until 5 s after its last delivery.

copies_per_remote_node  IP bytes that left the writer's site, divided by the payload and the nodes of the other site.
delivery_*_s            From the start of a write or batch to its watch event in the other site.
expired_registrations   Counted on each node that saw the expiry.
closed_connections      Counted on each node that lost its last connection to a peer.

Exits with 1 if a fleet of the new binary takes over 1.5 copies in total, or lacks a registration or a value.
Needs root and iproute2. The nodes run in network namespaces that no packet leaves.
"""

import argparse
import base64
import fcntl
import json
import multiprocessing
import os
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from http.client import HTTPException, HTTPResponse
from pathlib import Path

import fleet_network as network

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import Node, until
from scale import report

COPIES_MAX = 1.5
BATCH_BYTES = 1_000_000
SETTLE_SECONDS = 5
TIMEOUT = 180
SPACE = "/v1/spaces/s"
REGISTRY = "registry/"
# Each site's first host number, which gives it one half of 198.18.0.0/16. The writer is in the east.
SITES = {"east": 0, "west": 128}


@dataclass(frozen=True)
class Workload:
    nodes_per_site: int
    rate: str
    writes: int
    write_bytes: int
    interval_seconds: float
    batch_bytes: int = 0


WORKLOADS = {
    "large": Workload(4, "2mbit", writes=10, write_bytes=40_000, interval_seconds=3),
    "batch": Workload(5, "1mbit", writes=40, write_bytes=10_000, interval_seconds=1, batch_bytes=BATCH_BYTES),
}


@dataclass(frozen=True)
class Write:
    name: str
    text: str
    began: float

    @classmethod
    def random(cls, name: str, size: int) -> "Write":
        return cls(name, base64.b64encode(os.urandom(size)).decode()[:size], time.monotonic())

    @property
    def value(self) -> dict[str, str]:
        return {"v": self.text}


def link_sites(round_trip_seconds: float) -> None:
    """Routes the packets between the sites through the delay lines `from-east` and `from-west`."""
    for table, (source, target) in enumerate([("east", "west"), ("west", "east")], start=1):
        name = f"from-{source}"
        device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(device, network.TUNSETIFF, struct.pack("16sH22x", name.encode(), network.IFF_TUN_NO_PI))
        network.run(
            f"ip link set {name} up txqueuelen 10000",
            f"ip route add 198.18.{SITES[target]}.0/17 dev {name} table {table}",
            f"ip rule add priority 1 iif {name} table main",
            f"ip rule add priority 2 from 198.18.{SITES[source]}.0/17 table {table}",
        )
        line = (device, 0, round_trip_seconds / 2)
        multiprocessing.get_context("fork").Process(target=network.delay_line, args=line, daemon=True).start()


def limit_link(stack: ExitStack, rate: str) -> None:
    for site in SITES:
        network.run(f"tc qdisc add dev from-{site} root tbf rate {rate} burst 8k latency 200ms")
        stack.callback(network.run, f"tc qdisc delete dev from-{site} root")


def link_counters() -> dict[str, int]:
    counters = {}
    for direction, device in {"forward": "from-east", "reverse": "from-west"}.items():
        [queue] = json.loads(subprocess.check_output(["tc", "-s", "-j", "qdisc", "show", "dev", device]))
        counters[f"{direction}_bytes"] = queue["bytes"]
        counters[f"{direction}_dropped_packets"] = queue["drops"]
    return counters


def metrics(node: Node) -> str:
    with closing(node.connect()) as connection:
        connection.request("GET", "/metrics")
        return connection.getresponse().read().decode()


def peer_count(node: Node) -> float:
    return float(metrics(node).split("\nstarling_peers_connected ")[1].split()[0])


def log_path(node: Node) -> Path:
    return node.directory.with_suffix(".log")


class Watch:
    """The arrivals and expiries that one node reports, from now until it stops."""

    def __init__(self, node: Node) -> None:
        self.arrivals: dict[str, float] = {}
        self.registrations: set[str] = set()
        self.expiries = 0
        connection = node.connect()
        connection.request("GET", f"{SPACE}/watch?entries=true")
        response = connection.getresponse()
        if response.status != 200:
            raise RuntimeError(f"{node.name} refused the watch: {response.read().decode()}")
        self.reader = threading.Thread(target=self._read, args=(response,), daemon=True)
        self.reader.start()

    def _read(self, response: HTTPResponse) -> None:
        with response, suppress(OSError, HTTPException):
            for line in response:
                event = json.loads(line.removeprefix(b"data:")) if line.startswith(b"data:") else {}
                if "name" not in event:
                    continue
                name = event["name"]
                if not name.startswith(REGISTRY):
                    self.arrivals[name] = time.monotonic()
                elif event.get("deleted"):
                    self.registrations.discard(name)
                    self.expiries += 1
                else:
                    self.registrations.add(name)


class Fleet:
    """A full mesh in which every node has seen every registration. Each site has one node for each of `binaries`."""

    def __init__(self, stack: ExitStack, binaries: list[str], profile: str, keep: Path | None) -> None:
        self.stack = stack
        self.root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.keep = keep
        # In a mixed fleet the last binary is the older one, whose secret both can read.
        Node(binaries[-1], self.root / "admin", []).run("space", "init", "s", f"--out={self.root}")
        self.flags = [f"--profile={profile}", f"--bootstrap={self.root}/bootstrap", "--join=198.18.0.2"]
        self.nodes = [self._start(site, index, binary) for site in SITES for index, binary in enumerate(binaries)]
        self.writer = self.nodes[0]
        self.remote = self.nodes[len(binaries) :]
        until("a full mesh", self._is_meshed, TIMEOUT)
        self.watches = {node: Watch(node) for node in self.nodes}
        for node in self.nodes:
            register = subprocess.Popen(node.command("register", REGISTRY + node.name, "{}", "--ttl=15s"))
            stack.enter_context(register)
            stack.callback(register.kill)
        until("every node sees every registration", lambda: not self.missing_registrations(), TIMEOUT)

    def await_delivery(self, writes: list[Write]) -> None:
        names = {write.name for write in writes}
        until("delivery", lambda: all(names <= watch.arrivals.keys() for watch in self.watches.values()), TIMEOUT)

    def counters(self) -> Counter[str]:
        counters = Counter(link_counters())
        for node, watch in self.watches.items():
            if not watch.reader.is_alive():
                raise RuntimeError(f"the watch on {node.name} ended, so expiries may be missing")
            counters["expired_registrations"] += watch.expiries
            counters["closed_connections"] += log_path(node).read_bytes().count(b'"peer_down"')
        return counters

    def missing_registrations(self) -> int:
        return sum(len(self.nodes) - len(watch.registrations) for watch in self.watches.values())

    def failed_reads(self, writes: list[Write]) -> int:
        """Reads every write and registration on every node, and counts those that are absent or wrong."""
        values: dict[str, object] = {write.name: write.value for write in writes}
        values |= {REGISTRY + node.name: {} for node in self.nodes}
        return sum(
            node.request("GET", f"{SPACE}/docs/{name}") != (200, value)
            for node in self.nodes
            for name, value in values.items()
        )

    def _start(self, site: str, index: int, binary: str) -> Node:
        name = f"{site}-{index}"
        number = SITES[site] + index
        network.add_host(name, number, nat=False)
        self.stack.callback(network.run, f"ip link delete site{number}", f"ip netns delete {name}")
        # With segmentation offload, tbf would queue, drop and count several packets as one.
        network.run(f"ip -n {name} link set wan gso_max_segs 1")
        flags = [*self.flags, f"--name={name}", "--log-format=json"]
        node = Node(binary, self.root / name, flags, ["ip", "netns", "exec", name], TIMEOUT)
        self.stack.callback(node.stop)
        if self.keep:
            self.keep.mkdir(parents=True, exist_ok=True)
            log_path(node).symlink_to(self.keep / f"{name}.log")
        with log_path(node).open("wb") as log:
            node.start(log=log)
        return node

    def _is_meshed(self) -> bool:
        # Frequent scrapes would slow the joins down.
        time.sleep(0.5)
        return all(peer_count(node) >= len(self.nodes) - 1 for node in self.nodes)


def write_steadily(node: Node, prefix: str, *, count: int, size: int, interval: float) -> list[Write]:
    began = time.monotonic()
    writes = []
    for number in range(count):
        time.sleep(max(0, began + number * interval - time.monotonic()))
        write = Write.random(f"{prefix}/{number}", size)
        node.call("PUT", f"{SPACE}/docs/{write.name}", write.value)
        writes.append(write)
    return writes


def write_batch(node: Node, *, count: int, total_bytes: int) -> list[Write]:
    writes = [Write.random(f"batch/{number}", total_bytes // count) for number in range(count)]
    lines = [json.dumps({"op": "put", "doc": write.name, "value": write.value}) for write in writes]
    node.run("batch", "-", stdin="\n".join(lines))
    return writes


def figures_since(before: Counter[str], fleet: Fleet, writes: list[Write]) -> dict[str, float]:
    counters = fleet.counters()
    counters.subtract(before)
    payload = sum(len(write.text) for write in writes)
    figures = {"copies_per_remote_node": counters["forward_bytes"] / payload / len(fleet.remote), **counters}
    figures["undelivered"] = sum(write.name not in watch.arrivals for watch in fleet.watches.values() for write in writes)
    arrivals = [fleet.watches[node].arrivals for node in fleet.remote]
    if delays := [seen[write.name] - write.began for seen in arrivals for write in writes if write.name in seen]:
        figures["delivery_median_s"] = statistics.median(delays)
        figures["delivery_max_s"] = max(delays)
    return figures


def report_phase(labels: dict[str, object], phase: str, figures: dict[str, float]) -> None:
    for name, value in figures.items():
        report({**labels, "phase": phase, name: round(value, 3)})


def measure(fleet: Fleet, workload: Workload, batch_documents: int, labels: dict[str, object]) -> bool:
    phases: dict[str, Callable[[], list[Write]]] = {}
    phases["steady"] = lambda: write_steadily(
        fleet.writer, "steady", count=workload.writes, size=workload.write_bytes, interval=workload.interval_seconds
    )
    if workload.batch_bytes:
        phases["batch"] = lambda: write_batch(fleet.writer, count=batch_documents, total_bytes=workload.batch_bytes)
    at_start = fleet.counters()
    all_writes = []
    for phase, write in phases.items():
        before = fleet.counters()
        writes = write()
        all_writes += writes
        # Late writes are reported as `undelivered`.
        with suppress(TimeoutError):
            fleet.await_delivery(writes)
        time.sleep(SETTLE_SECONDS)
        if len(phases) > 1:
            report_phase(labels, phase, figures_since(before, fleet, writes))
    total = figures_since(at_start, fleet, all_writes)
    total["missing_registrations"] = fleet.missing_registrations()
    total["failed_reads"] = fleet.failed_reads(all_writes)
    report_phase(labels, "total", total)
    faults = ["expired_registrations", "missing_registrations", "undelivered", "failed_reads"]
    is_met = total["copies_per_remote_node"] <= COPIES_MAX and not any(total[fault] for fault in faults)
    report({**labels, "met": is_met})
    return is_met


def run_fleet(args: argparse.Namespace, name: str, release: str) -> bool:
    workload = WORKLOADS[name]
    binaries = [args.old if release == "old" else args.binary] * workload.nodes_per_site
    if release == "mixed":
        binaries[-1] = args.old
    keep = Path(args.keep, f"{name}-{release}") if args.keep else None
    with ExitStack() as stack:
        fleet = Fleet(stack, binaries, args.profile, keep)
        fleet.await_delivery(write_steadily(fleet.writer, "warm-up", count=15, size=40, interval=0.3))
        limit_link(stack, workload.rate)
        is_met = measure(fleet, workload, args.batch_documents, {"fleet": name, "binary": release})
        if keep:
            for node in fleet.nodes:
                (keep / f"{node.name}.metrics").write_text(metrics(node))
    return is_met


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath, help="a build of starling")
    parser.add_argument("--old", type=os.path.abspath, help="an earlier release, to measure as the baseline")
    parser.add_argument("--only", choices=list(WORKLOADS), help="run one fleet")
    parser.add_argument("--profile", choices=["wan", "lan"], default="wan", help="the nodes' profile")
    parser.add_argument("--round-trip-ms", type=float, default=80, help="the round trip over the idle link")
    parser.add_argument("--batch-documents", type=int, default=100, help="the documents that share the batch's 1 MB")
    parser.add_argument("--mixed", action="store_true", help="run --old on one node of each site, not the writer")
    parser.add_argument("--keep", type=os.path.abspath, metavar="DIR", help="save each node's log and final metrics")
    args = parser.parse_args()
    if args.mixed and not args.old:
        parser.error("--mixed needs --old")
    if args.round_trip_ms < 0 or not 1 <= args.batch_documents <= BATCH_BYTES:
        parser.error(f"use a round trip of 0 or more, and 1 to {BATCH_BYTES} documents")
    network.isolate()
    link_sites(args.round_trip_ms / 1000)
    verdicts = []
    for name in [args.only] if args.only else WORKLOADS:
        verdicts.append(run_fleet(args, name, "mixed" if args.mixed else "new"))
        if args.old:
            run_fleet(args, name, "old")
    return int(not all(verdicts))


if __name__ == "__main__":
    sys.exit(main())
