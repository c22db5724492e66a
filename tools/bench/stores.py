"""One interface to a Starling node and an etcd member, so that a workload runs unchanged on both.

Both are called with JSON over loopback TCP. Ports are fixed, so the caller needs its own network namespace.
"""

import base64
import json
import signal
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from typing import Any

import etcd
from nodes import WITHOUT_TOKEN, Node, until

TIMEOUT = 60
CLIENT_PORTS = range(7000, 7100)
PEER_PORTS = range(7100, 7200)
SPACE = "/v1/spaces/s"


def to_json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


class Client:
    """A persistent HTTP connection whose requests must succeed. It reconnects after `connection.close()`."""

    def __init__(self, stack: ExitStack, port: int) -> None:
        self.stack = stack
        self.connection = stack.enter_context(closing(HTTPConnection("127.0.0.1", port, TIMEOUT)))

    def send(self, method: str, path: str, body: object = None) -> HTTPResponse:
        text = None if body is None else to_json(body)
        self.connection.request(method, path, text, {"content-type": "application/json"})
        response = self.connection.getresponse()
        if response.status >= 300:
            raise RuntimeError(f"{method} {path}: {response.status} {response.read()!r}")
        return response

    def call(self, method: str, path: str, body: object = None) -> Any:
        return json.load(self.send(method, path, body))

    def stream(self, method: str, path: str, body: object = None) -> HTTPResponse:
        """Sends the request on a new connection, which stays open until the stack closes."""
        return Client(self.stack, self.connection.port).send(method, path, body)


class Starling:
    """A node, with access to its space `s`."""

    def __init__(self, stack: ExitStack, root: Path, number: int, binary: str) -> None:
        flags = [f"--listen=/ip4/127.0.0.1/tcp/{PEER_PORTS[number]}", f"--http=127.0.0.1:{CLIENT_PORTS[number]}"]
        name = f"node-{number}"
        self.server = Node(binary, root / name, [f"--name={name}", *flags], WITHOUT_TOKEN, TIMEOUT).start_in(stack)
        self.client = Client(stack, CLIENT_PORTS[number])

    def restart(self) -> None:
        self.client.connection.close()
        self.server.stop(signal.SIGTERM)
        self.server.start()

    def peer_count(self) -> int:
        return int(self.client.send("GET", "/metrics").read().split(b"\nstarling_peers_connected ")[1].split()[0])

    def get(self, name: str) -> object:
        return self.client.call("GET", f"{SPACE}/docs/{name}")

    def values(self, prefix: str) -> dict[str, object]:
        found: dict[str, object] = {}
        after = ""
        while after is not None:
            page = self.client.call("GET", f"{SPACE}/docs?prefix={prefix}&values=true&after={after}")
            found.update((item["name"], item["value"]) for item in page["items"])
            after = page.get("next")
        return found

    def put(self, name: str, value: object) -> None:
        self.client.call("PUT", f"{SPACE}/docs/{name}", value)

    def load(self, documents: Mapping[str, object]) -> None:
        lines = (to_json({"op": "put", "doc": name, "value": value}) for name, value in documents.items())
        self.server.run("batch", "-", stdin="\n".join(lines))

    def watch(self, prefix: str) -> Iterator[object]:
        return event_values(self.client.stream("GET", f"{SPACE}/watch?prefix={prefix}&values=true"))


def event_values(stream: HTTPResponse) -> Iterator[object]:
    # Keep-alive comments reset the socket's timeout, so an event needs its own deadline.
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline and (line := stream.readline()):
        if line.startswith(b"data:"):
            yield json.loads(line.removeprefix(b"data:"))["value"]
            deadline = time.monotonic() + TIMEOUT
    raise RuntimeError("a watch ended or timed out")


class Etcd:
    """A member. Its reads are serializable, which makes them local like Starling's."""

    def __init__(self, stack: ExitStack, root: Path, number: int) -> None:
        self.server = etcd.Member(root / f"etcd-{number}")
        self.server.url = f"http://127.0.0.1:{CLIENT_PORTS[number]}"
        self.server.peer_url = f"http://127.0.0.1:{PEER_PORTS[number]}"
        self.running = stack.enter_context(ExitStack())
        self.client = Client(stack, CLIENT_PORTS[number])

    def restart(self) -> None:
        """Restarts the only member of a cluster."""
        self.client.connection.close()
        self.running.close()
        self.server.start(self.running, [self.server])
        until("etcd restarts", self.server.is_leader, TIMEOUT)

    def get(self, name: str) -> object:
        found = self.client.call("POST", "/v3/kv/range", {"key": etcd.encoded(name), "serializable": True})
        return decoded_value(found["kvs"][0])

    def values(self, prefix: str) -> dict[str, object]:
        keys = {"key": etcd.encoded(prefix), "range_end": etcd.encoded(f"{prefix}\x7f"), "serializable": True}
        pairs = self.client.call("POST", "/v3/kv/range", keys)["kvs"]
        return {base64.b64decode(pair["key"]).decode(): decoded_value(pair) for pair in pairs}

    def put(self, name: str, value: object) -> None:
        self.client.call("POST", "/v3/kv/put", {"key": etcd.encoded(name), "value": etcd.encoded(to_json(value))})

    def load(self, documents: Mapping[str, object]) -> None:
        self.server.load([(name, to_json(value)) for name, value in documents.items()])

    def watch(self, prefix: str) -> Iterator[object]:
        keys = {"key": etcd.encoded(prefix), "range_end": etcd.encoded(f"{prefix}\x7f")}
        stream = self.client.stream("POST", "/v3/watch", {"create_request": keys})
        results = (json.loads(line)["result"] for line in stream)
        if not next(results).get("created"):
            raise RuntimeError("etcd refused a watch")
        return (decoded_value(event["kv"]) for result in results for event in result["events"])


def decoded_value(pair: Mapping[str, str]) -> object:
    return json.loads(base64.b64decode(pair["value"]))


Store = Starling | Etcd


def starling_cluster(
    stack: ExitStack, root: Path, size: int, binaries: Sequence[str], spaces: Sequence[str]
) -> list[Starling]:
    """Starts nodes that share the spaces, with each binary in turn, and waits for a full mesh."""
    nodes = [Starling(stack, root, number, binaries[number % len(binaries)]) for number in range(size)]
    founder = nodes[0].server
    for space in spaces:
        founder.run("space", "create", space)
        for node in nodes[1:]:
            node.server.run("join", founder.run(f"--space={space}", "invite", "--role=writer"))
    until("all nodes connect", lambda: all(node.peer_count() == size - 1 for node in nodes), TIMEOUT)
    return nodes


def etcd_cluster(stack: ExitStack, root: Path, size: int) -> list[Etcd]:
    """Starts members, and waits until each one serves."""
    members = [Etcd(stack, root, number) for number in range(size)]
    servers = [member.server for member in members]
    for member in members:
        member.server.start(member.running, servers)
    until("etcd elects a leader", lambda: any(server.is_leader() for server in servers), TIMEOUT)
    max(members, key=lambda member: member.server.is_leader()).put("ready", {})
    until("all members serve", lambda: all(server.has("ready") for server in servers), TIMEOUT)
    return members
