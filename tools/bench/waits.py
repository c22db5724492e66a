#!/usr/bin/env python3
"""Measures what waits cost among five hosts in two sites, with 80 ms round trips. Prints one JSON line for each figure.

latency  The time of `wait` and of a confirmed batch, without writers and then under 50 writes a second.
idle     The traffic between idle hosts, beside a fleet that runs an earlier release. Needs --old.

Exits with 1 if a command fails, a median is 2 s or more, or idle traffic is above 1.2 times the earlier release's.
"""

import argparse
import json
import os
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import Node, cpu_seconds_once_idle
from scale import put, report, seconds
from two_sites import Fleet

RUNS = 10
MEDIAN_SECONDS_LIMIT = 2
IDLE_DOCUMENTS = 100
IDLE_RATIO_MAX = 1.2
TIMEOUT = 600


def fleet_holding(stack: ExitStack, binary: str, documents: int) -> Fleet:
    fleet = Fleet(stack, binary, Path(stack.enter_context(tempfile.TemporaryDirectory())), TIMEOUT)
    east = fleet.start("east")
    east.run("space", "create", "s")
    put(east, range(documents))
    fleet.join_all()
    east.run("wait", f"--nodes={len(fleet.hosts)}", f"--timeout={TIMEOUT}s")
    return fleet


def wait_seconds(node: Node) -> float:
    node.call("PUT", "/v1/spaces/s/docs/probe", {"at": time.time()})
    return seconds(lambda: node.run("wait"))


def batch_seconds(node: Node) -> float:
    line = json.dumps({"op": "put", "doc": "probe", "value": {"at": time.time()}})
    return seconds(lambda: node.run("batch", "-", "--confirm", "2", stdin=line))


def measure_commands(node: Node, labels: dict[str, object]) -> list[bool]:
    """Returns for each command whether its median is within the limit."""
    verdicts = []
    for command, measure in {"wait": wait_seconds, "batch - --confirm 2": batch_seconds}.items():
        times = [measure(node) for _ in range(RUNS)]
        median = statistics.median(times)
        is_met = median < MEDIAN_SECONDS_LIMIT
        report({**labels, "command": command, "median_s": round(median, 3), "max_s": max(times), "met": is_met})
        verdicts.append(is_met)
    return verdicts


def measure_latency(binary: str, documents: int) -> bool:
    with ExitStack() as stack:
        fleet = fleet_holding(stack, binary, documents)
        cpu_seconds_once_idle([node.pid for node in fleet.hosts.values()])
        verdicts = measure_commands(fleet.hosts["east"], {"fleet": "quiet", "documents": documents})
        with fleet.busy("s") as load:
            verdicts += measure_commands(fleet.hosts["east"], {"fleet": "busy", "documents": documents})
        report({"fleet": "busy", "documents": documents, "writes_per_s": round(load.writes_per_second(), 1)})
    return all(verdicts)


def measure_idle(binaries: dict[str, str], idle_seconds: float) -> bool:
    with ExitStack() as stack:
        fleets = {label: fleet_holding(stack, binary, IDLE_DOCUMENTS) for label, binary in binaries.items()}
        time.sleep(idle_seconds)
        before = {label: fleet.traffic_bytes() for label, fleet in fleets.items()}
        time.sleep(idle_seconds)
        rates = {label: (fleet.traffic_bytes() - before[label]) / idle_seconds for label, fleet in fleets.items()}
        # A fleet that had lost a host would have sent less.
        for fleet in fleets.values():
            fleet.hosts["east"].run("put", "probe", "{}", f"--confirm={len(fleet.hosts) - 1}")
    ratio = rates["new"] / rates["old"]
    is_met = ratio <= IDLE_RATIO_MAX
    figures = {f"{label}_bytes_per_s": round(rate) for label, rate in rates.items()}
    report({"fleet": "idle", **figures, "ratio": round(ratio, 2), "met": is_met})
    return is_met


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath, help="an optimised build of starling")
    parser.add_argument("--old", type=os.path.abspath, help="an earlier release, to compare idle traffic with")
    parser.add_argument("--documents", type=int, default=100_000, help="the size of the space in which the waits run")
    parser.add_argument("--idle-seconds", type=float, default=180, help="seconds before and for the idle measurement")
    parser.add_argument("--only", choices=["latency", "idle"], help="run one part")
    args = parser.parse_args()
    if args.only == "idle" and not args.old:
        parser.error("--only idle needs --old")
    if args.documents < 0 or args.idle_seconds < 10:
        parser.error("use 0 or more documents, and at least 10 idle seconds")
    verdicts = []
    if args.only != "idle":
        verdicts.append(measure_latency(args.binary, args.documents))
    if args.only != "latency" and args.old:
        verdicts.append(measure_idle({"new": args.binary, "old": args.old}, args.idle_seconds))
    return int(not all(verdicts))


if __name__ == "__main__":
    sys.exit(main())
