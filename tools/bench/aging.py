#!/usr/bin/env python3
"""Measures what a small document costs after N rewrites and a SIGKILL.

Usage: aging.py BINARY status|counter|queue|turns|wide N...

Prints one JSON line for each N; the first is the baseline. `turns` is the status
document written by three nodes in turns of up to 5,000 rewrites. `wide` has 20 fields.
"""

import http.client
import json
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any


class Node:
    """A node on loopback."""

    def __init__(self, binary: str, directory: Path) -> None:
        self.command = [binary, "--data-dir", str(directory)]
        self.api = directory / "api.sock"
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            self.address = f"/ip4/127.0.0.1/tcp/{probe.getsockname()[1]}"
        self.process = self.start()

    def start(self) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(
            [*self.command, "up", "--no-mdns", "--listen", self.address],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        while process.poll() is None:
            try:
                self.request("GET", "/v1/spaces")
                return process
            except OSError:
                time.sleep(0.05)
        raise SystemExit("the node did not start")

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def cli(self, *args: str, stdin: str = "") -> str:
        command = [*self.command, *args]
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
        if done.returncode:
            raise SystemExit(done.stderr)
        return done.stdout.strip()

    def request(self, method: str, path: str, body: object = None) -> Any:
        connection = http.client.HTTPConnection("localhost")
        with socket.socket(socket.AF_UNIX) as connection.sock:
            connection.sock.connect(str(self.api))
            text = None if body is None else json.dumps(body)
            connection.request(method, path, text, {"content-type": "application/json"})
            response = connection.getresponse()
            if response.status >= 300:
                raise OSError(response.read())
            return json.load(response)

    def peak_mib(self) -> int:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) // 1024


def rewrite(kind: str, n: int) -> dict[str, object]:
    if kind == "counter":
        # A node folds consecutive increments of one counter into one change.
        return {"op": "increment", "pointer": f"/count{n % 2}", "by": 1}
    if kind == "queue" and n % 2:
        return {"op": "remove", "pointer": "/jobs/0"}
    if kind == "queue":
        return {"op": "insert", "pointer": "/jobs/-", "value": n}
    value = {"host": "shop-17", "seen": n, "load": n % 997, "queue": n % 89}
    if kind == "wide":
        value.update({f"field{field}": n for field in range(17)})
    return {"op": "set", "pointer": "", "value": value}


def ms(action: Callable[[], object]) -> float:
    start = time.perf_counter()
    action()
    return round((time.perf_counter() - start) * 1e3, 1)


def age(nodes: list[Node], kind: str, rewrites: int) -> None:
    nodes[0].cli("space", "create", "s")
    for node in nodes[1:]:
        node.cli("join", nodes[0].cli("invite", "--role", "writer"))
    nodes[0].cli("put", "doc", '{"jobs": [1, 2, 3]}')
    size = min(5_000, rewrites // 3 + 1)
    for turn, low in enumerate(range(0, rewrites, size)):
        numbers = range(low, min(rewrites, low + size))
        lines = (json.dumps({"doc": "doc", **rewrite(kind, n)}) + "\n" for n in numbers)
        node = nodes[turn % len(nodes)]
        node.cli("batch", "-", stdin="".join(lines))
        if len(nodes) > 1:
            node.cli("wait", "--nodes", str(len(nodes)), "--timeout", "4m")


def measure(node: Node, kind: str, rewrites: int) -> dict[str, float]:
    numbers = iter(range(rewrites, sys.maxsize))

    def read() -> object:
        return node.request("GET", "/v1/spaces/s/docs/doc")

    def write() -> object:
        return node.request("POST", "/v1/spaces/s/ops/doc", rewrite(kind, next(numbers)))

    node.request("PUT", "/v1/spaces/s/docs/other", {})
    node.kill()
    node.process = node.start()
    figures = {"rewrites": rewrites, "first_read_ms": ms(read)}
    if kind not in ("counter", "queue") and read() != rewrite(kind, rewrites - 1)["value"]:
        raise SystemExit("the document changed in the restart")
    with ThreadPoolExecutor() as pool:
        first = pool.submit(ms, write)
        time.sleep(0.01)
        figures["other_write_ms"] = ms(
            lambda: node.request("PUT", "/v1/spaces/s/docs/other", {"x": 1})
        )
        figures["first_write_ms"] = first.result()
    both = (ms(lambda: (write(), read())) for _ in range(21))
    figures["write_then_read_ms"] = statistics.median(both)
    figures["peak_mib"] = node.peak_mib()
    figures["history_page_ms"] = ms(lambda: node.cli("history", "doc", "--limit", "20"))
    return figures


def join(old: Node, new: Node) -> dict[str, float]:
    def fetch_and_read() -> None:
        new.cli("join", old.cli("invite", "--role", "writer"))
        while changes(new) < changes(old):
            time.sleep(0.1)
        if new.cli("get", "doc") != old.cli("get", "doc"):
            raise SystemExit("the new node shows another document")

    def changes(node: Node) -> int:
        return int(node.request("GET", "/v1/spaces/s")["changes"])

    disk = old.request("GET", "/v1/status")["store"]["bytes"]
    return {"new_node_ms": ms(fetch_and_read), "new_node_mib": new.peak_mib(), "disk_mib": disk >> 20}


def main() -> None:
    if len(sys.argv) < 4 or sys.argv[2] not in ("status", "counter", "queue", "turns", "wide"):
        raise SystemExit(__doc__)
    binary, kind, *counts = sys.argv[1:]
    for rewrites in map(int, counts):
        with ExitStack() as stack:
            root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            nodes = []
            for name in "abcn" if kind == "turns" else "an":
                nodes.append(Node(binary, root / name))
                stack.callback(nodes[-1].kill)
            age(nodes[:-1], kind, rewrites)
            figures = measure(nodes[0], kind, rewrites) | join(nodes[0], nodes[-1])
            print(json.dumps(figures), flush=True)


if __name__ == "__main__":
    main()
