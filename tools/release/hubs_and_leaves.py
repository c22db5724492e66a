"""Two sites of hubs and leaves on loopback, in which only these hosts can connect. Double lines are slow.

    office --- east ===== west
                |       //  |
                east-2 === shop

A third leaf, `kiosk`, has left the space. Each host advertises only a proxy, which acts as its firewall.
"""

import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from nodes import Node, free_loopback_port, until
from two_sites import (
    CLIENTS_PER_WRITER,
    LOAD_PREFIX,
    Client,
    Load,
    Proxy,
    is_dialled_by,
)

SPACE = "/v1/spaces/s"
# The hubs that each host dials.
SEEDS = {
    "east": [],
    "east-2": ["east"],
    "west": ["east", "east-2"],
    "office": ["east"],
    "shop": ["west", "east-2"],
    "kiosk": ["east"],
}
LEAVES = {"office", "shop", "kiosk"}
WEST = {"west", "shop"}
TIMEOUT = 300


class Fleet:
    """The running hosts of the space `s`. `url` is an API listener of `east-2` that requires a token."""

    def __init__(self, stack: ExitStack, binary: str, home: Path, round_trip_seconds: float) -> None:
        self.hosts: dict[str, Node] = {}
        self._round_trip_seconds = round_trip_seconds
        addresses: dict[str, str] = {}
        for name, seeds in SEEDS.items():
            port = free_loopback_port()
            addresses[name] = f"/ip4/127.0.0.1/tcp/{Proxy(stack, port, partial(self._delay_seconds, name)).port}"
            flags = [f"--name={name}", f"--profile={'leaf' if name in LEAVES else 'wan'}"]
            flags += [f"--listen=/ip4/127.0.0.1/tcp/{port}", f"--advertise={addresses[name]}"]
            flags += [f"--bootstrap={home}/bootstrap", *(f"--join={addresses[seed]}" for seed in seeds)]
            if name == "east-2":
                self.url = f"http://127.0.0.1:{free_loopback_port()}"
                flags += [f"--http={self.url.removeprefix('http://')}", "--behind-proxy"]
            node = Node(binary, home / name, flags, timeout=TIMEOUT)
            if not seeds:
                node.run("space", "init", "s", f"--out={home}")
            self.hosts[name] = node.start_in(stack)
        self.await_links()
        # A hub would otherwise reach a leaf through a relay, and shorten the path between the leaves.
        for leaf, hub in [("office", "east-2"), ("office", "west"), ("shop", "east")]:
            self.hosts[leaf].run("peers", "block", self.hosts[hub].query("id")["peer_id"])
        self.hosts["kiosk"].run("wait", f"--nodes={len(self.hosts)}", f"--timeout={TIMEOUT}s")
        self.hosts["kiosk"].run("space", "leave", "s", "--yes")
        self.hosts.pop("kiosk").stop()

    def await_links(self) -> None:
        """Waits until every link is up, and no host takes another for away."""
        for name in self.hosts:
            until(f"{name} has its links", partial(self._is_linked, name), TIMEOUT)

    def check_firewalls(self) -> None:
        """Raises if the leaf `office` reaches any host but its hub, directly or through a relay."""
        if others := self._connected("office") - {"east"}:
            raise RuntimeError(f"office is connected to {others}")

    @contextmanager
    def cut_off(self, name: str) -> Iterator[None]:
        """Disconnects a host from all others throughout the block."""
        others = [node.query("id")["peer_id"] for node in self.hosts.values() if node.name != name]
        for other in others:
            self.hosts[name].run("peers", "block", other)
        until(f"{name} is cut off", lambda: not self._connected(name), TIMEOUT)
        yield
        for other in others:
            self.hosts[name].run("peers", "unblock", other)

    def exhaust_quota(self, name: str) -> None:
        """Restarts a host with a quota below what it holds, so that it answers but takes no changes."""
        node = self.hosts[name]
        node.stop()
        node.flags = [*node.flags, "--space-quota=1B"]
        node.start()
        self.await_links()

    def load(self, *names: str) -> Load:
        """Returns other applications that write on these hosts."""
        writers = enumerate(names * CLIENTS_PER_WRITER)
        return Load([Client(self.hosts[name], f"{SPACE}/docs/{LOAD_PREFIX}{n}") for n, name in writers])

    def _neighbours(self, name: str) -> set[str]:
        return {other for other in [*self.hosts] if other in SEEDS[name] or name in SEEDS[other]}

    def _connected(self, name: str) -> set[str]:
        return {peer.get("name") for peer in self.hosts[name].call("GET", "/v1/peers")["items"] if peer["connected"]}

    def _is_linked(self, name: str) -> bool:
        members = self.hosts[name].call("GET", f"{SPACE}/members")["items"]
        present = {member["name"] for member in members if member["state"] in ("self", "alive", "unknown")}
        return present >= self.hosts.keys() and self._connected(name) >= self._neighbours(name)

    def _delay_seconds(self, target: str, accepted: socket.socket) -> float:
        for name in self._neighbours(target):
            if is_dialled_by([self.hosts[name]], accepted):
                return 0 if (name in WEST) == (target in WEST) else self._round_trip_seconds / 2
        raise ConnectionRefusedError
