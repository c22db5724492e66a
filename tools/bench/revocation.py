#!/usr/bin/env python3
"""Measures revoking the author of many documents: revocation.py BINARY [DOCUMENTS [LATE_CHANGES]].

Three nodes run on loopback. One writes every document and is then revoked, while a client keeps writing to each of the
other two. The same clients first run without a revocation, as the baseline.

The author's late changes reach only the member, because the admin blocks both until it has revoked the author. Times
count from the start of `revoke`, so all but the first include reconnecting.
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
from typing import Any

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

    def query(self, *args: str) -> Any:
        return json.loads(self.run("--output", "json", *args))

    def quarantined(self) -> int:
        return len(self.run("quarantine").splitlines())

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
    late = int(sys.argv[3]) if len(sys.argv) > 3 else 1_000
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        admin, member, author = (Node(home / name, stack) for name in ("admin", "member", "author"))
        admin.run("space", "create", "bench")
        for node in (member, author):
            node.run("join", admin.run("invite"))
        lines = (json.dumps({"op": "put", "doc": f"d/{n}", "value": {"n": n}}) for n in range(documents))
        author.run("batch", stdin="\n".join(lines))
        author.run("wait", "--nodes", "3", "--timeout", f"{TIMEOUT_S}s")

        probe("baseline", [admin, member], lambda: None)

        address = member.query("id")["addresses"][0]
        author.run("peers", "add", address)
        for name in ("member", "author"):
            admin.run("peers", "block", name)
        until(lambda: admin.query("status")["peers"] == 0)
        lines = (json.dumps({"op": "put", "doc": f"d/{n}", "value": {"late": n}}) for n in range(late))
        author.run("batch", stdin="\n".join(lines))
        author.run("wait", "--nodes", "2", "--timeout", f"{TIMEOUT_S}s")

        def revoke() -> None:
            start = time.monotonic()

            def report(label: str, condition: Callable[[], bool]) -> None:
                until(condition)
                print(f"{label} after {time.monotonic() - start:.2f} s")

            with subprocess.Popen([*admin.command, "revoke", "author", "--yes"]):
                report("in effect on the admin", lambda: "author" not in admin.run("members"))
                admin.run("peers", "unblock", "member")
                admin.run("peers", "add", address)
                report("reconnected", lambda: admin.query("status")["peers"] > 0)
                report("in effect on the member", lambda: "author" not in member.run("members"))
                report(f"{late} late changes quarantined on the member", lambda: member.quarantined() == late)
                report(f"{late} late changes quarantined on the admin", lambda: admin.quarantined() == late)

        probe("revocation", [admin, member], revoke)


if __name__ == "__main__":
    main()
