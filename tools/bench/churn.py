#!/usr/bin/env python3
"""Compares a fleet that has seen a year of autoscaling with a new one of the same size, side by side. Needs root.

Exits with 1 if a required figure is missed. docs/reference/performance.md describes the method.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import fleet_network as network

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import ANY_LOOPBACK_PORT, Node, until

TIMEOUT = 300
SPACE = "/v1/spaces/app"
SEED = "/ip4/127.0.0.1/tcp/4710"
SCREEN_LINES = 24


class Fleet:
    def __init__(self, args: argparse.Namespace, stack: ExitStack, departed: int) -> None:
        self.binary = args.binary
        self.stack = stack
        self.root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.admin = ["--admin-key", f"{self.root}/admin.pem", "--allow-stale"]
        self.nodes: list[Node] = []
        self.wrapper = ["ip", "netns", "exec", self.root.name]
        network.run(f"ip netns add {self.root.name}", f"ip -n {self.root.name} link set lo up")
        subprocess.run([self.binary, "space", "init", "app", "--out", self.root], check=True, capture_output=True)
        self.hub = self.start(f"--bootstrap={self.root}/bootstrap", f"--listen={SEED}")
        self.hub.run("dismiss", "not-synced")
        self.hub.run("put", "config", "{}")
        joins = subprocess.check_output([args.generator, self.issue("first"), str(departed)], text=True).split()
        for first in range(0, departed, 500):
            self.hub.call("POST", f"{SPACE}/statements", {"statements": joins[first : first + 500]})
        self.secret = self.issue("second")
        while len(self.nodes) < args.hosts:
            self.add_worker()

    def issue(self, name: str) -> Path:
        self.hub.run("space", "bootstrap", "--ephemeral", f"--out={self.root / name}", *self.admin)
        return self.root / name

    def start(self, *flags: str) -> Node:
        name = f"host-{len(self.nodes)}"
        self.nodes.append(Node(self.binary, self.root / name, [f"--name={name}", *flags], self.wrapper, TIMEOUT))
        return self.nodes[-1].start_in(self.stack)

    def add_worker(self) -> None:
        began = time.monotonic()
        node = self.start(f"--bootstrap={self.secret}", f"--join={SEED}", f"--listen={ANY_LOOPBACK_PORT}")
        until("a new host is current", lambda: node.request("GET", "/readyz")[0] == 200, TIMEOUT)
        self.join_seconds = time.monotonic() - began

    def counters(self) -> dict[str, int]:
        """The kernel's totals for the fleet's network namespace."""
        tcp = [line.split() for line in self.hub.proc("net/snmp").splitlines() if line.startswith("Tcp:")]
        traffic = self.hub.proc("net/dev").split("lo:")[1].split()[0]
        return {"bytes": int(traffic), "dials": int(tcp[1][tcp[0].index("ActiveOpens")])}

    def status_lines(self) -> int:
        screen, end = os.openpty()
        subprocess.run(self.hub.command("status"), stdout=end, check=True, timeout=TIMEOUT)
        return os.read(screen, 1 << 16).count(b"\n")

    def check_health(self) -> None:
        for node in self.nodes:
            node.run("status", "--check")
        # The hosts that are not its neighbours must dial it for this.
        for node in self.nodes[:-1]:
            node.run("compare", self.nodes[-1].name)
        for _ in range(3):
            self.hub.run("inc", "config", "/n", "1")
        self.hub.run("space", "retention", "5s", f"--keeper={self.hub.name}", "--yes", *self.admin)
        until("the keeper prunes", lambda: "last_prune" in self.hub.call("GET", f"{SPACE}/retention"), TIMEOUT)


def report(what: str, new: float, aged: float, limit: float = float("inf")) -> bool:
    print(f"{what:<36}{new:12.1f}{aged:12.1f}{'  MISSED' if aged > limit else ''}", flush=True)
    return aged <= limit


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="an optimised build of starling")
    parser.add_argument("generator", help="the program `departed` of this package")
    parser.add_argument("--departed", type=int, default=18_000)
    parser.add_argument("--hosts", type=int, default=20)
    parser.add_argument("--idle", type=float, default=90, help="seconds to settle, and seconds to measure")
    args = parser.parse_args()
    network.isolate()
    with ExitStack() as stack:
        aged = Fleet(args, stack, args.departed)
        new = Fleet(args, stack, 0)
        print(f"{'':<36}{'new':>12}{'aged':>12}")
        report("a new host is current (s)", new.join_seconds, aged.join_seconds)
        report("its peak memory (MiB)", *(fleet.nodes[-1].peak_memory_kib() / 1024 for fleet in (new, aged)))
        report("a new secret (kB)", *(fleet.secret.stat().st_size / 1000 for fleet in (new, aged)))
        time.sleep(args.idle)
        before = {fleet: fleet.counters() for fleet in (new, aged)}
        time.sleep(args.idle)
        after = {fleet: fleet.counters() for fleet in before}
        holds = report("lines of status", new.status_lines(), aged.status_lines(), SCREEN_LINES)
        for name in before[new]:
            baseline, rate = ((after[it][name] - before[it][name]) * 60 / args.idle / args.hosts for it in before)
            holds &= report(f"idle {name} per host and minute", baseline, rate, 1.5 * baseline)
        aged.check_health()
        print("status --check passes, the new host is dialled, and the keeper prunes")
    return int(not holds)


if __name__ == "__main__":
    sys.exit(main())
