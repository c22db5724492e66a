#!/usr/bin/env python3
"""Measures revoking the author of many documents: revocation.py BINARY [DOCUMENTS].

Three nodes run on loopback. One writes every document and is then revoked, while a client keeps writing to each of the
other two. The same clients first run without a revocation, as the baseline.
"""

import http.client
import json
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

WINDOW_S = 4
TIMEOUT_S = 300


def until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError
        time.sleep(0.02)


class Node:
    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.socket = directory / "api.sock"
        self.command = [sys.argv[1], "--data-dir", str(directory)]
        up = ["up", "--no-mdns", "--name", directory.name, "--listen", "/ip4/127.0.0.1/tcp/0"]
        process = subprocess.Popen(self.command + up, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        stack.enter_context(process)
        stack.callback(process.kill)
        until(self.socket.exists)

    def run(self, *args: str, stdin: str = "") -> str:
        return subprocess.check_output([*self.command, *args], input=stdin, text=True).strip()

    def slowest_write_ms(self, stop: threading.Event) -> float:
        client = http.client.HTTPConnection("localhost")
        client.sock = socket.socket(socket.AF_UNIX)
        client.sock.connect(str(self.socket))
        slowest = 0.0
        while not stop.wait(0.01):
            start = time.monotonic()
            client.request("PUT", f"/v1/spaces/bench/docs/probe/{self.socket.parent.name}", json.dumps({"at": start}))
            response = client.getresponse()
            body = response.read()
            if response.status >= 300:
                raise RuntimeError(body)
            slowest = max(slowest, time.monotonic() - start)
        return round(slowest * 1000, 1)


def probe(label: str, nodes: list[Node], action: Callable[[], None]) -> None:
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(node.slowest_write_ms, stop) for node in nodes]
        try:
            action()
            time.sleep(WINDOW_S)
        finally:
            stop.set()
        print(f"{label}: slowest write on admin and member, ms: {[client.result() for client in clients]}")


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    documents = int(sys.argv[2]) if len(sys.argv) > 2 else 100_000
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        admin, member, author = (Node(home / name, stack) for name in ("admin", "member", "author"))
        admin.run("space", "create", "bench")
        for node in (member, author):
            node.run("join", admin.run("invite"))
        lines = (json.dumps({"op": "put", "doc": f"d/{n}", "value": {"n": n}}) for n in range(documents))
        author.run("batch", stdin="\n".join(lines))
        author.run("wait", "--nodes", "3", "--timeout", f"{TIMEOUT_S}s")

        def revoke() -> None:
            start = time.monotonic()
            with subprocess.Popen([*admin.command, "revoke", "author", "--yes"]):
                until(lambda: "author" not in admin.run("members"))
                print(f"in effect on the admin after {time.monotonic() - start:.2f} s")
                until(lambda: "author" not in member.run("members"))
                print(f"in effect on the member after {time.monotonic() - start:.2f} s")

        probe("baseline", [admin, member], lambda: None)
        probe("revocation", [admin, member], revoke)


if __name__ == "__main__":
    main()
