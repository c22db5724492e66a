#!/usr/bin/env python3
"""Measures the servers' CPU time for each document of a load, a join and a scan, beside etcd.

Needs root, `etcd` and iproute2. Prints one JSON line for each job. Exits with 1 at the first wrong value.
"""

import argparse
import json
import random
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import fleet_network as network

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from everyday import check
from nodes import cpu_seconds, cpu_seconds_once_idle, until
from scale import name, sale
from stores import TIMEOUT, Etcd, Starling, Store, etcd_cluster, starling_cluster


def sales(numbers: list[int]) -> dict[str, object]:
    return {name(number): sale(number) for number in numbers}


def join(stack: ExitStack, root: Path, old: Store, last: str) -> Store:
    if isinstance(old, Starling):
        node = Starling(stack, root, 1, old.server.binary)
        node.server.run("join", "--wait", old.server.run("invite"))
        return node
    member = Etcd(stack, root, 1)
    old.server.call("cluster/member/add", {"peerURLs": [member.server.peer_url], "isLearner": True})
    member.server.start(member.running, [old.server, member.server], "existing")
    until("the new member syncs", lambda: member.server.has(last), TIMEOUT)
    return member


def measure(start: Callable[[ExitStack, Path], Store], count: int) -> dict[str, float]:
    """Each job counts until its servers are idle, so postponed work is included."""
    seconds = {}
    # Every other number is left for the names that are scattered over the existing ones.
    ordered = sales(list(range(0, 2 * count, 2)))
    scattered = sales(random.Random(1).sample(range(1, 2 * count, 2), count))
    with tempfile.TemporaryDirectory() as root, ExitStack() as stack:
        old = start(stack, Path(root))
        before = cpu_seconds([old.server.pid])
        old.load(ordered)
        seconds["load in name order"] = cpu_seconds_once_idle([old.server.pid]) - before

        old.restart()
        before = cpu_seconds_once_idle([old.server.pid])
        old.client.connection.close()
        check("listing", old.values("sales/"), ordered)
        seconds["first listing"] = cpu_seconds([old.server.pid]) - before

        before = cpu_seconds([old.server.pid])
        with ExitStack() as newcomer:
            new = join(newcomer, Path(root), old, name(2 * count - 2))
            seconds["join"] = cpu_seconds_once_idle([old.server.pid, new.server.pid]) - before
            check("the new member's listing", new.values("sales/"), ordered)

        before = cpu_seconds([old.server.pid])
        old.load(scattered)
        seconds["load of random names"] = cpu_seconds_once_idle([old.server.pid]) - before
        old.client.connection.close()
        check("listing", old.values("sales/"), ordered | scattered)
    return {job: round(used * 1e6 / count, 1) for job, used in seconds.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--old", metavar="BINARY", help="an earlier release to measure too")
    parser.add_argument("--count", type=int, default=50_000, help="documents in each load")
    options = parser.parse_args()
    network.isolate()

    def starling(binary: str) -> Callable[[ExitStack, Path], Store]:
        return lambda stack, root: starling_cluster(stack, root, 1, [binary], ["s"])[0]

    systems = {"starling": starling(options.binary), "etcd": lambda stack, root: etcd_cluster(stack, root, 1)[0]}
    if options.old:
        systems["old"] = starling(options.old)
    figures = {system: measure(start, options.count) for system, start in systems.items()}
    for job in figures["starling"]:
        print(json.dumps({"job": job, **{f"{system}_cpu_us": jobs[job] for system, jobs in figures.items()}}))


if __name__ == "__main__":
    main()
