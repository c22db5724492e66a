"""Five hosts in two distant sites under constant writes, on loopback, for the benchmarks and the release check.

Each host advertises only a proxy, which delays the connections from the other site. It models no loss or bandwidth
limit. Needs Linux, because every connection comes from 127.0.0.1 and only /proc shows which host opened it.
"""

import itertools
import os
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from glob import glob
from pathlib import Path
from queue import SimpleQueue
from threading import Event, Lock, Thread

from nodes import Node, free_loopback_port, until

# The east has two hosts, so that a `--confirm 2` there needs the other site.
EAST = ("east", "east-2")
WEST = ("west", "west-2", "west-3")
ROUND_TRIP_SECONDS = 0.08

WRITERS = ("east-2", "west-2")
WRITES_PER_SECOND = 50
LOAD_PREFIX = "load/"
# With several clients on each writer, one slow request does not lower the rate.
CLIENTS_PER_WRITER = 5
DOCUMENTS_PER_CLIENT = 10
# A run with a lower rate, or with a longer pause at one writer, did not test a busy fleet.
WRITES_PER_SECOND_MIN = 0.9 * WRITES_PER_SECOND
PAUSE_SECONDS_MAX = 2


class Fleet:
    """The hosts and their proxies. Start `east`, create a space there, and call `join_all`."""

    def __init__(self, stack: ExitStack, binary: str, home: Path, timeout: float) -> None:
        self.hosts: dict[str, Node] = {}
        self._stack = stack
        self._binary = binary
        self._home = home
        self._timeout = timeout
        self._proxies: list[Proxy] = []

    def start(self, name: str, flags: Sequence[str] = ()) -> Node:
        """Starts a host of `EAST` or `WEST`. It keeps its address across restarts."""
        port = free_loopback_port()
        proxy = Proxy(self._stack, port, partial(self._delay_seconds, name))
        self._proxies.append(proxy)
        addresses = [f"--listen=/ip4/127.0.0.1/tcp/{port}", f"--advertise=/ip4/127.0.0.1/tcp/{proxy.port}"]
        node = Node(self._binary, self._home / name, [f"--name={name}", *addresses, *flags], timeout=self._timeout)
        self.hosts[name] = node.start_in(self._stack)
        return node

    def join_all(self) -> None:
        """Starts the remaining hosts, joins them all to the space of `east`, and waits for a full mesh."""
        ticket = self.hosts["east"].run("invite", "--uses", str(len(EAST + WEST)))
        for name in EAST[1:] + WEST:
            node = self.hosts.get(name) or self.start(name)
            node.run("join", ticket, "--wait")
        for name in self.hosts:
            until(f"{name} connects to every host", partial(self._is_meshed, name), self._timeout)

    def traffic_bytes(self) -> int:
        """Returns the TCP payload that the hosts have sent each other."""
        return sum(proxy.traffic_bytes for proxy in self._proxies)

    @contextmanager
    def busy(self, space: str) -> Iterator["Load"]:
        """Writes throughout the block. Raises afterwards if the load fell short or did not reach every host."""
        writers = [self.hosts[name] for name in WRITERS] * CLIENTS_PER_WRITER
        load = Load([Client(node, f"/v1/spaces/{space}/docs/{LOAD_PREFIX}{n}") for n, node in enumerate(writers)])
        with load.running():
            self._await_writes(load)
            yield load
        load.check()
        self._await_writes(load)

    def _await_writes(self, load: "Load") -> None:
        for client, node in itertools.product(load.clients, self.hosts.values()):
            latest = max(len(client.acknowledged_at) - 1, 0)
            until(f"the load reaches {node.name}", partial(client.has_reached, node, latest), self._timeout)

    def _is_meshed(self, name: str) -> bool:
        peers = self.hosts[name].call("GET", "/v1/peers")["items"]
        round_trips_ms = {peer.get("name"): peer.get("round_trip_ms") for peer in peers if peer["connected"]}
        if any(round_trips_ms.get(other) is None for other in self.hosts if other != name):
            return False
        if any(round_trips_ms[other] < 1_000 * ROUND_TRIP_SECONDS for other in (WEST if name in EAST else EAST)):
            raise RuntimeError(f"{name} reaches the other site without the delay: {round_trips_ms}")
        return True

    def _delay_seconds(self, target: str, accepted: socket.socket) -> float:
        neighbours = [self.hosts[name] for name in (EAST if target in EAST else WEST) if name in self.hosts]
        return 0 if is_dialled_by(neighbours, accepted) else ROUND_TRIP_SECONDS / 2


@dataclass
class Client:
    """An application that rewrites its own few documents in turn."""

    node: Node
    path: str
    acknowledged_at: list[float] = field(default_factory=list)

    def write(self, first_at: float, period_seconds: float, stop: Event) -> None:
        for number in itertools.count():
            if stop.wait(first_at + number * period_seconds - time.monotonic()):
                return
            self.node.call("PUT", self._document(number), {"number": number})
            self.acknowledged_at.append(time.monotonic())

    def has_reached(self, node: Node, number: int) -> bool:
        status, value = node.request("GET", self._document(number))
        return status == 200 and value["number"] >= number

    def _document(self, number: int) -> str:
        return f"{self.path}/{number % DOCUMENTS_PER_CLIENT}"


class Load:
    """Clients that write on one fixed schedule. Its figures are valid once it has stopped."""

    def __init__(self, clients: Sequence[Client]) -> None:
        self.clients = clients
        self._began = self._ended = time.monotonic()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Runs the clients throughout the block. Raises afterwards if a write failed."""
        stop = Event()
        period_seconds = len(self.clients) / WRITES_PER_SECOND
        with ThreadPoolExecutor(len(self.clients)) as pool:
            runs = [
                pool.submit(client.write, self._began + n / WRITES_PER_SECOND, period_seconds, stop)
                for n, client in enumerate(self.clients)
            ]
            try:
                yield
            finally:
                self._ended = time.monotonic()
                stop.set()
                for run in runs:
                    run.result()

    def writes_per_second(self) -> float:
        return sum(len(client.acknowledged_at) for client in self.clients) / (self._ended - self._began)

    def check(self) -> None:
        if (rate := self.writes_per_second()) < WRITES_PER_SECOND_MIN:
            raise RuntimeError(f"the load was {rate:.1f} writes a second instead of {WRITES_PER_SECOND}")
        for name in WRITERS:
            times = [at for client in self.clients if client.node.name == name for at in client.acknowledged_at]
            pause = max(b - a for a, b in itertools.pairwise(sorted([self._began, *times, self._ended])))
            if pause > PAUSE_SECONDS_MAX:
                raise RuntimeError(f"{name} acknowledged no write for {pause:.1f} s")


class Proxy:
    """Forwards TCP to a loopback port until the stack closes. `delay_seconds` gives a connection's one-way delay."""

    def __init__(self, stack: ExitStack, target_port: int, delay_seconds: Callable[[socket.socket], float]) -> None:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        # Closing alone does not interrupt `accept`.
        stack.callback(listener.shutdown, socket.SHUT_RDWR)
        self.port: int = listener.getsockname()[1]
        self.traffic_bytes = 0
        self._traffic_lock = Lock()
        self._target_port = target_port
        self._delay_seconds = delay_seconds
        spawn(partial(self._accept, listener))

    def _accept(self, listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                spawn(partial(self._serve, listener.accept()[0]))

    def _serve(self, accepted: socket.socket) -> None:
        with accepted, suppress(OSError), socket.create_connection(("127.0.0.1", self._target_port)) as target:
            delay_seconds = self._delay_seconds(accepted)
            replies = spawn(partial(self._forward, target, accepted, delay_seconds))
            self._forward(accepted, target, delay_seconds)
            replies.join()

    def _forward(self, source: socket.socket, sink: socket.socket, delay_seconds: float) -> None:
        # The nodes' own flow control bounds this queue. An empty chunk ends it.
        in_flight: SimpleQueue[tuple[float, bytes]] = SimpleQueue()
        delivery = spawn(partial(deliver, in_flight, sink))
        with suppress(OSError):
            while chunk := source.recv(65_536):
                in_flight.put((time.monotonic() + delay_seconds, chunk))
                with self._traffic_lock:
                    self.traffic_bytes += len(chunk)
        in_flight.put((time.monotonic() + delay_seconds, b""))
        delivery.join()


def deliver(in_flight: SimpleQueue[tuple[float, bytes]], sink: socket.socket) -> None:
    with suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while True:
            due, chunk = in_flight.get()
            time.sleep(max(due - time.monotonic(), 0))
            if not chunk:
                break
            sink.sendall(chunk)
        sink.shutdown(socket.SHUT_WR)


def is_dialled_by(nodes: Sequence[Node], accepted: socket.socket) -> bool:
    """Returns whether one of the nodes holds the other end of a loopback connection. See proc_net(5)."""
    ports = (f"{accepted.getpeername()[1]:04X}", f"{accepted.getsockname()[1]:04X}")
    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
    links = {f"socket:[{row[9]}]" for row in rows if (row[1][-4:], row[2][-4:]) == ports}
    for node in nodes:
        for descriptor in glob(f"/proc/{node.pid}/fd/*"):
            with suppress(OSError):
                if os.readlink(descriptor) in links:
                    return True
    return False


def spawn(action: Callable[[], None]) -> Thread:
    thread = Thread(target=action, daemon=True)
    thread.start()
    return thread
