#!/usr/bin/env python3
"""Measures what many documents cost, on loopback. Prints one JSON line for each measurement.

join     A new node gets each number of documents, as does a new etcd member. Needs `etcd`.
deleted  Listings, watches and `status` with 200 documents, before and after many others were created and deleted.
churn    The memory of a node with 200 documents that are rewritten, and then replaced, with and without a retention.
sql      The first load of `sync --sqlite` against `export`, a lookup against `ls --where`, and the delay of a change.
statements  The CPU time of a grant, a revocation and an erasure after each number of earlier statements.
"""

import argparse
import functools
import hashlib
import itertools
import json
import os
import shutil
import signal
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
import etcd
from nodes import Node, cpu_seconds, cpu_seconds_once_idle, free_loopback_address, until

BATCH_LINES = 50_000
LIVE = 200
STATEMENT_SAMPLES = 40
TIMEOUT_S = 1_800

Figures = dict[str, object]


def name(number: int) -> str:
    return f"sales/{number:08}"


def sale(number: int) -> dict[str, object]:
    """A value of about 90 bytes."""
    receipt = f"{number * 2654435761 % 2**64:032x}"
    return {"sku": f"A-{number % 9973:05}", "cents": 100 + number % 4900, "till": number % 7, "receipt": receipt}


def batch(node: Node, lines: Iterable[dict[str, object]]) -> None:
    texts = [json.dumps(line) for line in lines]
    for low in range(0, len(texts), BATCH_LINES):
        node.run("--space=s", "batch", "-", stdin="\n".join(texts[low : low + BATCH_LINES]))


def put(node: Node, numbers: Iterable[int], version: int = 0) -> None:
    batch(node, ({"op": "put", "doc": name(number), "value": sale(number + version)} for number in numbers))


def delete(node: Node, numbers: Iterable[int]) -> None:
    batch(node, ({"op": "delete", "doc": name(number)} for number in numbers))


def seconds(action: Callable[[], object]) -> float:
    began = time.perf_counter()
    action()
    return round(time.perf_counter() - began, 3)


def median_ms(action: Callable[[], object]) -> int:
    return round(1_000 * statistics.median(seconds(action) for _ in range(3)))


def report(figures: Figures) -> None:
    print(json.dumps(figures), flush=True)


def new_node(stack: ExitStack, binary: str, copy_of: Node | None = None) -> Node:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "node"
    if copy_of:
        shutil.copytree(copy_of.directory, directory, ignore=shutil.ignore_patterns("*.sock"))
        os.sync()
    node = Node(binary, directory, ["--listen", free_loopback_address()])
    stack.callback(node.stop)
    return node


def founder(stack: ExitStack, binary: str) -> Node:
    node = new_node(stack, binary)
    node.start()
    node.run("space", "create", "s")
    return node


@contextmanager
def probing(node: Node, figures: Figures, label: str) -> Iterator[None]:
    """Records the slowest of the writes that a client makes to another space meanwhile."""
    stop = threading.Event()

    def slowest_ms() -> int:
        slowest = 0.0
        while not stop.wait(0.03):
            slowest = max(slowest, seconds(lambda: node.call("PUT", "/v1/spaces/other/docs/probe", {"at": time.time()})))
        return round(slowest * 1_000)

    with ThreadPoolExecutor() as pool:
        probe = pool.submit(slowest_ms)
        try:
            yield
        finally:
            stop.set()
        figures[label] = probe.result()


def join(binary: str, loaded: Node, count: int) -> Figures:
    with ExitStack() as stack:
        old, new = new_node(stack, binary, loaded), new_node(stack, binary)
        figures: Figures = {
            "offline_status_ms": median_ms(lambda: old.run("status")),
            "offline_get_ms": median_ms(lambda: old.run("get", name(count // 2))),
            "start_s": seconds(old.start),
            "start_mib": old.peak_memory_kib() // 1024,
        }
        ticket = old.run("invite")
        old.run("space", "create", "other")
        new.start()

        def is_synced() -> bool:
            return old.attempt("--space=s", "wait", "--nodes", "2", "--timeout", "1m").returncode == 0

        def join_and_sync() -> None:
            new.run("join", ticket)
            until("the new node syncs", is_synced, TIMEOUT_S)

        before = cpu_seconds([old.pid, new.pid])
        figures["join_s"] = seconds(join_and_sync)
        figures["join_cpu_s"] = round(cpu_seconds_once_idle([old.pid, new.pid]) - before, 2)
        figures["join_peak_mib"] = new.peak_memory_kib() // 1024
        if new.run("ls", "--count") != str(count) or new.query("get", name(count - 1)) != loaded.query("get", name(count - 1)):
            raise SystemExit("the new node has other documents")
        figures["store_mib"] = new.query("status")["store"]["bytes"] >> 20
        key = new.query("status")["key"]
        old.run("peers", "block", key)
        put(old, range(0, count, count // 100), version=1)
        with probing(old, figures, "slowest_write_during_repair_ms"):
            old.run("peers", "unblock", key)
            until("the node catches up", is_synced, TIMEOUT_S)
            time.sleep(3)
        for label in ("first_filter_s", "second_filter_s"):
            figures[label] = seconds(lambda: old.run("--space=s", "ls", "--count", "--where", "@.cents == 180"))
        figures["listing_cpu_s"] = cpu_of(old, lambda: old.run("--space=s", "ls", "--values"))
        figures["watch_initial_cpu_s"] = cpu_of(old, lambda: current_state(old))
        new.stop(signal.SIGTERM)
        figures["disk_mib"] = disk_mib(new)
        new.run("compact")
        figures["compacted_mib"] = disk_mib(new)
        return figures


def cpu_of(node: Node, action: Callable[[], object]) -> float:
    """The node's CPU time for an action, with empty caches."""
    node.stop(signal.SIGTERM)
    node.start()
    before = cpu_seconds_once_idle([node.pid])
    action()
    return round(node.cpu_seconds() - before, 2)


def disk_mib(node: Node) -> float:
    return round((node.directory / "store.redb").stat().st_blocks / 2048, 1)


def etcd_join(count: int) -> Figures:
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (old,), new = etcd.cluster(stack, root, 1), etcd.Member(root / "new")
        old.load([(name(number), json.dumps(sale(number))) for number in range(count)])

        def join_and_sync() -> None:
            old.call("cluster/member/add", {"peerURLs": [new.peer_url], "isLearner": True})
            new.start(stack, [old, new], "existing")
            until("the new member syncs", lambda: new.has(name(count - 1)), TIMEOUT_S)

        return {"join_s": seconds(join_and_sync)}


def joins(binaries: dict[str, str], counts: list[int]) -> None:
    for count in counts:
        with ExitStack() as stack:
            loaded = founder(stack, binaries["starling"])
            began = time.perf_counter()
            put(loaded, range(count))
            report({"documents": count, "load_s": round(time.perf_counter() - began, 1)})
            loaded.stop(signal.SIGTERM)
            for system, binary in binaries.items():
                report({"system": system, "documents": count, **join(binary, loaded, count)})
        report({"system": "etcd", "documents": count, **etcd_join(count)})


def current_state(node: Node) -> None:
    with closing(node.connect()) as connection:
        connection.request("GET", "/v1/spaces/s/watch?initial=true")
        for line in connection.getresponse():
            if b"synced" in line:
                return
    raise SystemExit("the watch ended before its marker")


def listing_costs(node: Node) -> Figures:
    node.stop(signal.SIGTERM)
    offline = median_ms(lambda: node.run("status"))
    node.start()
    return {
        "status_ms": median_ms(lambda: node.run("status")),
        "ls_ms": median_ms(lambda: node.run("ls")),
        "watch_initial_ms": median_ms(lambda: current_state(node)),
        "offline_status_ms": offline,
    }


def deleted(binaries: dict[str, str], counts: list[int]) -> None:
    for count in counts:
        for system, binary in binaries.items():
            with ExitStack() as stack:
                node, step = founder(stack, binary), count // LIVE
                put(node, range(0, count, step))
                report({"system": system, "deleted": 0, **listing_costs(node)})
                others = [number for number in range(count) if number % step]
                put(node, others)
                delete(node, others)
                report({"system": system, "deleted": len(others), **listing_costs(node)})


def heap_mib(node: Node) -> int:
    return int(node.proc("status").split("RssAnon:")[1].split()[0]) // 1024


def churn(binaries: dict[str, str], counts: list[int]) -> None:
    """Reports the heap after each fifth of the writes."""

    def rewrite(node: Node, low: int) -> None:
        put(node, range(LIVE), version=low)

    def replace(node: Node, low: int) -> None:
        put(node, range(low + LIVE, low + 2 * LIVE))
        delete(node, range(low, low + LIVE))

    for count in counts:
        for load, write, retention in [("rewrite", rewrite, ""), ("replace", replace, ""), ("replace", replace, "5s")]:
            with ExitStack() as stack:
                node, heaps = founder(stack, binaries["starling"]), []
                if retention:
                    node.run("space", "retention", retention, "--yes")
                put(node, range(LIVE))
                for low in range(0, count, LIVE):
                    write(node, low)
                    if (low + LIVE) % (count // 5) == 0:
                        heaps.append(heap_mib(node))
                report({"load": load, "retention": retention, "writes": count, "heap_mib": heaps})


def statement_costs(node: Node, count: int, earlier: str) -> Figures:
    """Times each kind of statement in a log that has `count` statements of the `earlier` kind."""

    def grant(number: int) -> None:
        key = hashlib.sha256(b"%d" % number).hexdigest()
        node.call("POST", "/v1/spaces/s/grants", {"member": key, "name": f"shop-{number}", "role": "reader", "force": True})

    def invite(_: int) -> None:
        node.call("POST", "/v1/spaces/s/invites", {"role": "reader", "uses": 1})

    def revoke(number: int) -> None:
        node.call("POST", "/v1/spaces/s/revocations", {"members": [f"shop-{number}"], "force": True, "allow_stale": True})

    def erase(number: int) -> None:
        node.call("POST", "/v1/spaces/s/erasures", {"doc": name(number), "force": True, "allow_stale": True})

    put(node, range(STATEMENT_SAMPLES))
    # An erasure takes two statements.
    fill, times = {"grants": (grant, count), "invites": (invite, count), "erasures": (erase, count // 2)}[earlier]
    for number in range(times):
        fill(0 if fill is erase else STATEMENT_SAMPLES + number)
    figures: Figures = {}
    for action in (grant, revoke, erase):
        before = node.cpu_seconds()
        for number in range(STATEMENT_SAMPLES):
            action(number)
        figures[f"{action.__name__}_cpu_ms"] = round((node.cpu_seconds() - before) * 1_000 / STATEMENT_SAMPLES, 2)
    return figures


def statements(binaries: dict[str, str], counts: list[int]) -> None:
    for earlier, count, (system, binary) in itertools.product(["grants", "invites", "erasures"], counts, binaries.items()):
        with ExitStack() as stack:
            report({"system": system, earlier: count, **statement_costs(founder(stack, binary), count, earlier)})


def sql(binaries: dict[str, str], counts: list[int]) -> None:
    for count in counts:
        with ExitStack() as stack:
            report({"documents": count, **sql_costs(stack, founder(stack, binaries["starling"]), binaries["starling"], count)})


def sql_costs(stack: ExitStack, node: Node, binary: str, count: int) -> Figures:
    put(node, range(count))
    file, command = node.directory.parent / "sales.db", [binary, "--data-dir", str(node.directory)]
    figures: Figures = {"export_s": seconds(lambda: subprocess.run([*command, "export"], stdout=subprocess.DEVNULL, check=True))}
    began = time.perf_counter()
    sync = subprocess.Popen([*command, "sync", "sales/", "--to", str(file), "--sqlite", "--index", "/sku"], stderr=subprocess.PIPE)
    stack.callback(sync.kill)
    if sync.stderr is None or b"loaded" not in sync.stderr.readline():
        raise SystemExit("the sync failed")
    figures["load_s"] = round(time.perf_counter() - began, 1)
    figures["peak_mib"] = int(Path(f"/proc/{sync.pid}/status").read_text().split("VmHWM:")[1].split()[0]) // 1024
    database = stack.enter_context(closing(sqlite3.connect(file)))

    def lookup(sku: str) -> int:
        return len(database.execute("select name, value from docs where sku = ?", [sku]).fetchall())

    def change(number: int) -> None:
        node.call("PUT", f"/v1/spaces/s/docs/{name(number)}", {"sku": f"new-{number}"})
        while not lookup(f"new-{number}"):
            time.sleep(0.001)

    figures["where_s"] = seconds(lambda: node.run("ls", "--count", "--where", '@.sku == "A-00007"'))
    figures["lookup_ms"] = round(seconds(lambda: [lookup(f"A-{number:05}") for number in range(100)]) * 10, 2)
    delays = [seconds(functools.partial(change, number)) * 1_000 for number in range(50)]
    return {**figures, "change_median_ms": round(statistics.median(delays)), "change_slowest_ms": round(max(delays))}


def main() -> None:
    benchmarks = {"join": joins, "statements": statements, "deleted": deleted, "churn": churn, "sql": sql}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("benchmark", choices=benchmarks)
    parser.add_argument("documents", type=int, nargs="+", help="multiples of 1,000")
    parser.add_argument("--old", help="an earlier release to measure too")
    options = parser.parse_args()
    binaries = {"starling": options.binary} | ({"old": options.old} if options.old else {})
    benchmarks[options.benchmark](binaries, options.documents)


if __name__ == "__main__":
    main()
