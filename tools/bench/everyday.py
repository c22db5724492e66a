#!/usr/bin/env python3
"""Measures the CPU time, peer traffic and delivery time of common operations, beside etcd where it has them.

Needs root, `etcd`, iproute2 and nftables. Prints one JSON line for each row. Exits with 1 at the first wrong value.
"""

import argparse
import base64
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import fleet_network as network

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import cpu_seconds, until
from stores import (
    CLIENT_PORTS,
    SPACE,
    TIMEOUT,
    Starling,
    Store,
    etcd_cluster,
    starling_cluster,
    to_json,
)

# A node allows local clients 256 watches.
WATCHERS = 250
# A multiple of every cluster size, so that all nodes write equally often.
TRAFFIC_WRITES = 120
WRITE_INTERVAL_SECONDS = 0.05
# Large enough that headers and heartbeats are a small share of the traffic.
COPY_BYTES = 12_000
# How long syncs continue after a join, and announcements after a write.
JOIN_TAIL_SECONDS = 6
GOSSIP_TAIL_SECONDS = 3

Figures = dict[str, float]


def deployment(number: int) -> dict[str, object]:
    """Returns about 240 bytes in three maps and a list."""
    return {
        "image": f"images.example/shop/worker-{number}:2.{number % 13}",
        "instances": number % 4 + 1,
        "public": number % 2 == 0,
        "contact": f"group-{number % 9}",
        "ports": [3000 + number, 4000 + number],
        "quota": {"cores": "0.25", "memory": "512MiB"},
        "settings": {"log": "warning", "zone": f"zone-{number % 5}", "topic": f"orders-{number}", "deadline": "15s"},
    }


def large_document(version: int) -> object:
    """Returns 53 kB. Versions differ in one nested field."""
    workers = {f"worker-{number}": deployment(number) for number in range(210)}
    workers["worker-100"]["instances"] = version
    return {"workers": workers}


def check(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise RuntimeError(f"{what}: expected {expected!r:.200}, found {found!r:.200}")


def check_stored(store: Store, documents: Mapping[str, object]) -> None:
    for name, value in documents.items():
        check(name, store.get(name), value)


def deliver(writer: Store, name: str, value: object, watches: Sequence[Iterator[object]]) -> float:
    """Writes the value, and returns the seconds until the last watch has it."""
    began = time.monotonic()
    writer.put(name, value)
    for watch in watches:
        check(f"event for {name}", next(watch), value)
    return time.monotonic() - began


class CpuMeter:
    """Counts a server's CPU time from one idle moment to the next, which includes deferred work.

    A single node validates no remote changes, so it does not need the long wait of `cpu_seconds_once_idle`.
    """

    def __init__(self, store: Store) -> None:
        self.pids = [store.server.pid]
        self.began = self.seconds_once_idle()

    def is_idle(self) -> bool:
        before = cpu_seconds(self.pids)
        time.sleep(0.5)
        return cpu_seconds(self.pids) - before < 0.01

    def seconds_once_idle(self) -> float:
        until("the server is idle", self.is_idle, TIMEOUT)
        return cpu_seconds(self.pids)

    def per(self, unit: str, count: int) -> Figures:
        return {f"cpu_us_per_{unit}": round((self.seconds_once_idle() - self.began) * 1e6 / count)}


def measure_puts(store: Store, writes: Sequence[tuple[str, object]]) -> Figures:
    meter = CpuMeter(store)
    for name, value in writes:
        store.put(name, value)
    figures = meter.per("write", len(writes))
    check_stored(store, dict(writes))
    return figures


def large_read(store: Store, *, reads: int = 300) -> Figures:
    documents = {"large": large_document(0)}
    store.load(documents)
    check_stored(store, documents)
    meter = CpuMeter(store)
    for _ in range(reads):
        check_stored(store, documents)
    return meter.per("read", reads)


def large_fanout(store: Store, *, writes: int = 3) -> Figures:
    store.put("large", large_document(0))
    watches = [store.watch("large") for _ in range(WATCHERS)]
    meter = CpuMeter(store)
    for version in range(writes):
        deliver(store, "large", large_document(version + 1), watches)
    return meter.per("event", writes * WATCHERS)


def large_put(store: Store) -> Figures:
    store.put("large", large_document(0))
    return measure_puts(store, [("large", large_document(version + 1)) for version in range(100)])


def sensors(version: int, fields: Mapping[str, object]) -> dict[str, object]:
    shared = {"tick": version, "mode": f"mode-{version % 4}", **fields}
    return {f"sensors/{n}": {"room": f"room-{n}", "level": n + 3 * version, **shared} for n in range(100)}


def cold_write(store: Store, prepare: Callable[[], object] = lambda: None, **fields: object) -> Figures:
    """Writes once after a restart to each of 100 documents of 100 changes. `prepare` runs before the restart."""
    for version in range(100):
        store.load(sensors(version, fields))
    prepare()
    store.restart()
    return measure_puts(store, list(sensors(100, fields).items()))


def cold_compacted(node: Starling, **fields: object) -> Figures:
    return cold_write(node, lambda: node.server.run("compact"), **fields)


def cold_list(node: Starling) -> Figures:
    return cold_compacted(node, labels=["indoor", "north"])


def reimport(node: Starling) -> Figures:
    """Imports 500 unchanged files of 1 kB after a restart. Checks that only a later edit causes a write."""
    documents = {f"pod-{n}": {"workers": [deployment(n + offset) for offset in range(4)]} for n in range(500)}
    directory = node.server.directory.with_name("files")
    directory.mkdir()
    for name, value in documents.items():
        (directory / f"{name}.json").write_text(to_json(value))
    node.server.run("import", str(directory))
    listing = f"{SPACE}/docs?limit={len(documents)}"
    versions = node.client.call("GET", listing)["items"]
    node.restart()
    meter = CpuMeter(node)
    node.server.run("import", str(directory))
    figures = meter.per("file", len(documents))
    check("versions after the import", node.client.call("GET", listing)["items"], versions)
    documents["pod-0"]["workers"][0]["instances"] = 0
    (directory / "pod-0.json").write_text(to_json(documents["pod-0"]))
    node.server.run("import", str(directory))
    check_stored(node, documents)
    return figures


def idle_watchers(store: Store) -> Figures:
    watches = {f"idle/{n}/": store.watch(f"idle/{n}/") for n in range(WATCHERS)}
    orders = [(f"orders/{n}", {"item": f"item-{n}", "price": n, "lane": n % 5, "state": "paid"}) for n in range(1000)]
    figures = measure_puts(store, orders)
    # Each watch must still be open, and must have received none of those writes.
    for prefix, watch in watches.items():
        deliver(store, f"{prefix}probe", {"prefix": prefix}, [watch])
    return figures


@contextmanager
def packet_rules(*rules: str) -> Iterator[None]:
    """Applies nftables rules to every packet in the namespace."""
    chain = "; ".join(["type filter hook input priority 0", *rules])
    network.run("nft -f -", stdin="table inet everyday { chain in { " + chain + "; }\n}")
    try:
        yield
    finally:
        network.run("nft delete table inet everyday")


def paced_writes(
    writers: Sequence[Store], watches: Sequence[Iterator[object]], prefix: str, count: int, random_bytes: int = 0
) -> list[float]:
    """Writes 100-byte strings from each writer in turn, one at a time. Returns the delivery times in seconds.

    `random_bytes` adds that many bytes that cannot be compressed.
    """
    delays = []
    for number in range(count):
        name = f"{prefix}{number}"
        value = {"v": f"{name:x<100}" + base64.b64encode(os.urandom(random_bytes)).decode()}
        delays.append(deliver(writers[number % len(writers)], name, value, watches))
        time.sleep(max(0, WRITE_INTERVAL_SECONDS - delays[-1]))
    return delays


def traffic(*stores: Store, random_bytes: int = 0) -> Figures:
    """Counts all IP packets between peers, including their headers and heartbeats."""
    watches = [store.watch("w/") for store in stores]
    paced_writes(stores, watches, "w/warm-", len(stores))
    time.sleep(JOIN_TAIL_SECONDS)
    clients = f"{CLIENT_PORTS[0]}-{CLIENT_PORTS[-1]}"
    with packet_rules(f"tcp sport {clients} accept", f"tcp dport {clients} accept", "counter"):
        delays = paced_writes(stores, watches, "w/", TRAFFIC_WRITES, random_bytes)
        time.sleep(GOSSIP_TAIL_SECONDS)
        table = subprocess.check_output(["nft", "list table inet everyday"], text=True)
    return {
        "bytes_per_write": int(table.split(" bytes ")[1].split()[0]) // TRAFFIC_WRITES,
        "delivery_ms_median": round(statistics.median(delays) * 1e3, 1),
    }


def copies(*stores: Store) -> Figures:
    """Divides all traffic by the least that the receivers need, which gives an upper bound."""
    sent = traffic(*stores, random_bytes=COPY_BYTES)["bytes_per_write"]
    return {"copies_per_node": round(sent / COPY_BYTES / (len(stores) - 1), 2)}


def connections(node: Starling) -> set[tuple[str, str]]:
    """Returns the local and remote port of each of the node's TCP connections."""
    lines = subprocess.check_output(["ss", "--tcp", "--numeric", "--processes"], text=True).splitlines()
    rows = (line.split() for line in lines if f"pid={node.server.pid}," in line)
    return {(row[3].split(":")[-1], row[4].split(":")[-1]) for row in rows}


def dead_link(writer: Starling, reader: Starling, *_relays: Starling) -> Figures:
    """Drops the packets between two nodes, and writes before either can detect it."""
    watches = [reader.watch("w/")]
    time.sleep(JOIN_TAIL_SECONDS)
    paced_writes([writer], watches, "w/warm-", 10)
    ends = connections(writer) | connections(reader)
    rules = [f"tcp sport {local} tcp dport {remote} drop" for local, remote in ends if (remote, local) in ends]
    if not rules:
        raise RuntimeError("the writer has no connection to the reader")
    with packet_rules(*rules):
        return {"delivery_ms_max": round(max(paced_writes([writer], watches, "w/", 5)) * 1e3, 1)}


@dataclass(frozen=True)
class Row:
    # Takes each node of a new cluster as an argument.
    workload: Callable[..., Figures]
    size: int = 1
    spaces: Sequence[str] = ("s",)
    has_etcd: bool = True
    # Also runs on a cluster in which every second node is old.
    has_mixed: bool = False

    def measure(self, *binaries: str) -> Figures:
        """Runs the workload on these builds of Starling, or on etcd if there is none."""
        with ExitStack() as stack:
            root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            if not binaries:
                return self.workload(*etcd_cluster(stack, root, self.size))
            return self.workload(*starling_cluster(stack, root, self.size, binaries, self.spaces))


ROWS = {
    "large-read": Row(large_read),
    "large-fanout": Row(large_fanout),
    "large-put": Row(large_put),
    "cold-write": Row(cold_write),
    "cold-compacted": Row(cold_compacted, has_etcd=False),
    "cold-list": Row(cold_list, has_etcd=False),
    "reimport": Row(reimport, has_etcd=False),
    "idle-watchers": Row(idle_watchers),
    "traffic-3": Row(traffic, size=3),
    "traffic-8": Row(traffic, size=8, has_mixed=True),
    "traffic-12": Row(traffic, size=12, has_mixed=True),
    "copies-12": Row(copies, size=12, has_etcd=False),
    "traffic-two-spaces": Row(traffic, size=8, spaces=("s", "t"), has_etcd=False),
    "dead-link": Row(dead_link, size=4, has_etcd=False),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--old", metavar="BINARY", help="an earlier release to measure too")
    parser.add_argument("rows", nargs="*", default=[], metavar="ROW", help=f"default: {', '.join(ROWS)}")
    options = parser.parse_intermixed_args()
    if unknown := [name for name in options.rows if name not in ROWS]:
        parser.error(f"unknown row {unknown[0]}; the rows are {', '.join(ROWS)}")
    network.isolate()
    for name in options.rows or ROWS:
        row = ROWS[name]
        figures = {"starling": row.measure(options.binary)}
        if options.old:
            figures["old"] = row.measure(options.old)
        if options.old and row.has_mixed:
            figures["mixed"] = row.measure(options.binary, options.old)
        if row.has_etcd:
            figures["etcd"] = row.measure()
        print(json.dumps({"row": name, **figures}), flush=True)


if __name__ == "__main__":
    main()
