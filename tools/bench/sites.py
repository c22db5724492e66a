#!/usr/bin/env python3
"""Measures two hubs with one space for each site, and shops behind NAT. docs/reference/performance.md describes the method.

Exits with 1 if a required figure is missed. Targets are only reported.
"""

import argparse
import math
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import fleet_network as network

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import Node

GIVE_UP_SECONDS = 300
HUBS = 2


class Host(Node):
    """A node in its own network namespace, with a directory of bootstrap secrets. A shop is behind NAT."""

    def __init__(self, binary: str, root: Path, name: str, number: int, secrets: Path) -> None:
        profile = "leaf" if number > HUBS else "wan"
        flags = ["--name", name, "--profile", profile, *(f"--join=198.18.{hub}.2" for hub in range(1, HUBS + 1))]
        flags += ["--bootstrap", str(secrets)]
        super().__init__(binary, root / name, flags, wrapper=["ip", "netns", "exec", name], timeout=GIVE_UP_SECONDS)
        self.address = network.add_host(name, number, nat=number > HUBS)

    def boot(self) -> None:
        with self.directory.with_suffix(".log").open("ab") as log:
            # Linux divides CPU time between sessions, so each node gets an equal share, as separate hosts would.
            self.start(log=log, new_session=True)

    def write(self, space: str) -> str:
        path = f"/v1/spaces/{space}/docs/{time.monotonic_ns()}"
        self.call("PUT", path, {"from": marker(self.name)})
        return path

    def has(self, *paths: str) -> bool:
        return all(self.request("GET", path)[0] == 200 for path in paths)

    def traffic(self) -> int:
        """Returns the bytes received and sent, with packet headers."""
        counters = self.proc("net/dev").split("wan:")[1].split()
        return int(counters[0]) + int(counters[8])

    def cpu_seconds(self) -> float:
        fields = self.proc("stat").rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_mib(self) -> float:
        return int(self.proc("status").split("VmRSS:")[1].split()[0]) / 1024

    def stored(self) -> bytes:
        """Returns the contents of its files, without the empty pages."""
        files = (file for file in self.directory.rglob("*") if file.is_file())
        return b"".join(file.read_bytes().replace(bytes(256), b"") for file in files)


def marker(name: str) -> str:
    return f"<written by {name}>"


def seconds_until(hosts: Sequence[Host], condition: Callable[[Host], bool]) -> float:
    """Returns the time until the condition has held at every host, or infinity on a timeout."""
    began = time.monotonic()
    for host in hosts:
        while not condition(host):
            waited = time.monotonic() - began
            if waited > GIVE_UP_SECONDS:
                return math.inf
            time.sleep(0.005 + waited / 50)
    return time.monotonic() - began


def arrival(hosts: Sequence[Host], *paths: str) -> float:
    return seconds_until(hosts, lambda host: host.has(*paths))


class Benchmark:
    def __init__(self, binary: str, root: Path, window: float) -> None:
        self.binary, self.root, self.window = binary, root, window
        self.missed = False
        self.admin_key = ["--admin-key", "prices/admin.pem"]
        self.offline("init", "prices", "--out", "prices")
        (root / "hubs").mkdir()
        shutil.copy(root / "prices/bootstrap", root / "hubs/prices")
        self.sites = 0
        self.hubs = [Host(binary, root, f"hub-{n}", n, root / "hubs") for n in range(1, HUBS + 1)]
        self.shops: list[Host] = []
        for hub in self.hubs:
            hub.boot()
        self.retention = ["--retention", "30d", *(f"--keeper={hub.query('id')['key']}" for hub in self.hubs)]

    def report(self, what: str, value: float, limit: float = math.inf) -> None:
        self.missed |= value > limit
        print(f"{what:<64}{value:9.2f}{f'  MISSED: at most {limit}' if value > limit else ''}", flush=True)

    def offline(self, *args: str) -> None:
        subprocess.run([self.binary, "space", *args], cwd=self.root, capture_output=True, check=True)

    def add_sites(self, total: int) -> None:
        for n in range(self.sites + 1, total + 1):
            self.offline("init", f"shop-{n}", "--out", f"hubs/shop-{n}", *self.admin_key, *self.retention)
        self.sites = total
        self.reload()

    def reload(self) -> None:
        """Makes the hubs read their directory again, and waits until they are in sync in every space."""
        began = time.monotonic()
        for hub in self.hubs:
            hub.send(signal.SIGHUP)
        seconds_until(self.hubs, lambda hub: len(hub.call("GET", "/v1/spaces")["items"]) > self.sites)
        for hub in self.hubs:
            hub.run("--space", "*", "wait", "--nodes", "2", "--timeout", f"{GIVE_UP_SECONDS}s")
        self.report(f"the hubs share {self.sites} sites after SIGHUP (s)", time.monotonic() - began)

    def add_shop(self, binary: str) -> None:
        n = len(self.shops) + 1
        secrets = self.root / f"secrets-{n}"
        secrets.mkdir()
        issue = ["bootstrap", *self.admin_key, "--from"]
        self.offline(*issue, f"hubs/shop-{n}/bootstrap", "--out", str(secrets / "sales"))
        self.offline(*issue, "prices/bootstrap", "--role", "reader", "--out", str(secrets / "prices"))
        shop = Host(binary, self.root, f"shop-{n}", HUBS + n, secrets)
        shop.boot()
        self.shops.append(shop)

    def add_shops(self, total: int) -> None:
        while len(self.shops) < total:
            self.add_shop(self.binary)
        waited = arrival(self.shops, self.hubs[0].write("prices"))
        self.report(f"{total} shops have the prices after the last start (s)", waited, GIVE_UP_SECONDS)

    def idle(self, when: str) -> None:
        time.sleep(self.window)
        traffic, cpu = ([shop.traffic() for shop in self.shops], [hub.cpu_seconds() for hub in self.hubs])
        between_hubs = self.hubs[0].traffic()
        time.sleep(self.window)
        used = statistics.median(shop.traffic() - then for shop, then in zip(self.shops, traffic, strict=True))
        self.report(f"{when}: an idle shop's traffic, median (B/s)", used / self.window)
        self.report(f"{when}: an idle hub's traffic (B/s)", (self.hubs[0].traffic() - between_hubs) / self.window)
        busy = max(hub.cpu_seconds() - then for hub, then in zip(self.hubs, cpu, strict=True))
        self.report(f"{when}: an idle hub's CPU (% of a core)", 100 * busy / self.window)
        self.report(f"{when}: a hub's memory (MiB)", max(hub.memory_mib() for hub in self.hubs))

    def writes(self) -> None:
        prices = [arrival(self.shops, self.hubs[n % HUBS].write("prices")) for n in range(20)]
        self.report("a price is in every shop, median (s)", statistics.median(prices))
        self.report("a price is in every shop, slowest (s)", max(prices), 2)
        sales = [arrival(self.hubs, shop.write(shop.name)) for shop in self.shops]
        self.report("a sale is on both hubs, median (s)", statistics.median(sales))
        self.report("a sale is on both hubs, slowest (s)", max(sales), 2)

    def inspection(self) -> None:
        for command in ["status"], ["doctor"], ["--space", "shop-*", "ls"]:
            began = time.monotonic()
            self.hubs[0].attempt(*command)
            self.report(f"{' '.join(command)} on a hub (s)", time.monotonic() - began)

    def restart(self) -> None:
        hub, began = self.hubs[0], time.monotonic()
        hub.stop(signal.SIGTERM)
        stopped = time.monotonic() - began
        sales = [shop.write(shop.name) for shop in self.shops]
        began = time.monotonic()
        hub.boot()
        self.report("a hub stops, starts and serves (s)", stopped + time.monotonic() - began)
        self.report("it has the sales that it missed after a further (s)", arrival([hub], *sales), GIVE_UP_SECONDS)

    def hub_loss(self) -> None:
        time.sleep(self.window)
        sales = [shop.write(shop.name) for shop in self.shops[::2]]
        network.cut([self.hubs[0].address])
        sales += [shop.write(shop.name) for shop in self.shops[1::2]]
        waited = arrival(self.hubs[1:], *sales)
        self.report("sales around the loss of a hub are on the other (s)", waited, GIVE_UP_SECONDS)
        waited = arrival(self.shops, self.hubs[1].write("prices"))
        self.report("its next price is in every shop (s)", waited, GIVE_UP_SECONDS)

    def isolation(self) -> None:
        """Searches each shop's files for the other sites' sales and space IDs. It must find its own."""
        ids = {site["name"]: site["space"] for site in self.hubs[1].call("GET", "/v1/fleet")["sites"]}
        wrong = 0
        for shop in self.shops:
            shop.stop()
            stored = shop.stored()
            wrong += sum((marker(other.name).encode() in stored) != (other is shop) for other in self.shops)
            wrong += sum((bytes.fromhex(id_) in stored) != (name in (shop.name, "prices")) for name, id_ in ids.items())
        self.report("traces of another site in a shop's files, or own ones missing", wrong, 0)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=os.path.abspath, help="an optimised build of starling")
    parser.add_argument("--sites", type=int, default=1000)
    parser.add_argument("--shops", type=int, default=100, help="sites whose shop is running")
    parser.add_argument("--old", type=os.path.abspath, help="an earlier release, which runs one more shop")
    parser.add_argument("--window", type=float, default=60, help="seconds before and for each idle measurement")
    parser.add_argument("--keep", type=Path, help="a new directory in which to keep data and logs")
    args = parser.parse_args()
    if not 2 <= args.shops < min(args.sites, 250 - HUBS):
        parser.error("use 2 to 247 shops, and more sites than shops")
    network.isolate()
    if args.keep:
        args.keep.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as scratch:
        benchmark = Benchmark(args.binary, (args.keep or Path(scratch)).resolve(), args.window)
        benchmark.add_sites(1)
        benchmark.add_shops(1)
        benchmark.idle("1 site, 1 shop")
        benchmark.add_sites(args.sites)
        benchmark.idle(f"{args.sites} sites, 1 shop")
        benchmark.add_shops(args.shops)
        if args.old:
            benchmark.add_shop(args.old)
        benchmark.idle(f"{args.sites} sites, {len(benchmark.shops)} shops")
        benchmark.writes()
        benchmark.inspection()
        benchmark.restart()
        benchmark.hub_loss()
        benchmark.isolation()
        for hub in benchmark.hubs:
            hub.stop()
    return int(benchmark.missed)


if __name__ == "__main__":
    sys.exit(main())
