#!/usr/bin/env python3
"""Compares recovery from cuts and pauses in the simulator and on real nodes, whose packets the kernel drops.

docs/reference/performance.md describes the method. Exits with 1 if two medians differ by more than a factor of two and
more than a second.
"""

import argparse
import itertools
import json
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import fleet_network as network

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import Node, until

LISTEN = {"tcp": "/ip4/127.0.0.1/tcp/0", "quic": "/ip4/127.0.0.1/udp/0/quic-v1"}
FAULTS = {"cut": 'kind = "partition", shape = "halves"', "pause": 'kind = "pause", on = "node-1"'}
DROP_ALL = "table inet cut { chain in { type filter hook input priority 0; policy drop; }\n}"
DOCUMENT = "/v1/spaces/fleet/docs/flag"
WRITE_AFTER_SECONDS = 0.1
GIVE_UP_SECONDS = 120
SIMULATED_SEEDS = 41


class Case(NamedTuple):
    fault: str
    profile: str
    transport: str
    seconds: int


def real_recovery(binary: str, root: Path, case: Case, number: int) -> float:
    """Returns the seconds from the end of the fault until the second node has a write that the first made during it."""
    inside = f"ip netns exec pair{number}"
    network.run(f"ip netns add pair{number}", f"{inside} ip link set lo up")
    flags = ["--profile", case.profile, "--listen", LISTEN[case.transport]]
    with ExitStack() as stack:
        writer, reader = (
            Node(binary, root / f"{name}{number}", flags, inside.split(), GIVE_UP_SECONDS).start_in(stack)
            for name in ("writer", "reader")
        )
        writer.run("space", "create", "fleet")
        reader.run("join", "--wait", writer.run("invite"))
        # The fault starts at any point between two pings.
        time.sleep(random.uniform(5, 15))
        if case.fault == "cut":
            network.run(f"{inside} nft -f -", stdin=DROP_ALL)
        else:
            reader.send(signal.SIGSTOP)
        end = time.monotonic() + case.seconds
        time.sleep(WRITE_AFTER_SECONDS)
        writer.call("PUT", DOCUMENT, {"on": True})
        time.sleep(max(0, end - time.monotonic()))
        if case.fault == "cut":
            if reader.request("GET", DOCUMENT)[0] != 404:
                raise RuntimeError("the write crossed the cut")
            network.run(f"{inside} nft delete table inet cut")
        else:
            reader.send(signal.SIGCONT)
        healed = time.monotonic()
        until("the write arrives", lambda: reader.request("GET", DOCUMENT)[0] == 200, GIVE_UP_SECONDS)
        return time.monotonic() - healed


def simulated_recoveries(binary: str, root: Path, case: Case) -> list[float]:
    (root / "case.toml").write_text(f"""
        version = 1
        name = "calibration"
        duration = "{case.seconds + 11}s"
        profile = "{case.profile}"
        transport = "{case.transport}"
        group = [{{ name = "node", count = 2 }}]
        fault = [{{ {FAULTS[case.fault]}, at = "10s", for = "{case.seconds}s" }}]
        [[write]]
        on = "node-0"
        at = "{10 + WRITE_AFTER_SECONDS}s"
        op = {{ op = "put", doc = "flag", value = {{ on = true }} }}
    """)
    command = [binary, "sim", "run", "case.toml", "--strict", f"--seeds={SIMULATED_SEEDS}", "--output=json"]
    runs = json.loads(subprocess.check_output(command, cwd=root))["runs"]
    return [run["timings"]["convergence_us"] / 1e6 for run in runs]


def describe(times: list[float]) -> str:
    return f"{statistics.median(times):5.1f} ({min(times):4.1f} to {max(times):4.1f})"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="an optimised build of starling")
    parser.add_argument("--runs", type=int, default=11, help="real runs of each case")
    parser.add_argument("--jobs", type=int, default=40, help="pairs of real nodes at once")
    parser.add_argument("--seconds", type=int, nargs="+", default=[2, 8, 15, 40], help="lengths of the faults")
    args = parser.parse_args()
    network.isolate()
    binary = str(args.binary.resolve())
    cases = [Case(*values) for values in itertools.product(FAULTS, ("lan", "wan"), LISTEN, args.seconds)]
    missed = False
    with tempfile.TemporaryDirectory() as scratch, ThreadPoolExecutor(args.jobs) as pool:
        root = Path(scratch)
        times = list(pool.map(lambda case, n: real_recovery(binary, root, case, n), cases * args.runs, itertools.count()))
        print(f"{'seconds to recover':<22}{'real':<22}simulated")
        for index, case in enumerate(cases):
            both = times[index :: len(cases)], simulated_recoveries(binary, root, case)
            low, high = sorted(map(statistics.median, both))
            is_far = high > max(2 * low, low + 1)
            missed |= is_far
            print(f"{' '.join(map(str, case)):<18}", *map(describe, both), "MISSED" if is_far else "", sep="  ")
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
