"""Benchmarks expiring entries and filters on loopback nodes.

Usage: applications.py BINARY entries [SECONDS]
       applications.py BINARY filter [DOCUMENTS]
"""

import http.client
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path

NODES = 10
ENTRIES = 1_000
REFRESH_SECONDS = 10
BASELINE_SECONDS = 30


class Node:
    def __init__(self, stack: ExitStack) -> None:
        self.directory = stack.enter_context(tempfile.TemporaryDirectory())
        self.command = [sys.argv[1], "--data-dir", self.directory]
        up = ["up", "--no-mdns", "--listen=/ip4/127.0.0.1/tcp/0", "--output=json"]
        self.process = stack.enter_context(
            subprocess.Popen(self.command + up, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        )
        stack.callback(self.process.kill)
        assert self.process.stdout and self.process.stdout.readline(), "the node did not start"

    def run(self, *args: str, stdin: str = "") -> str:
        return subprocess.check_output([*self.command, *args], input=stdin, text=True).strip()

    def put(self, target: str, body: str) -> None:
        with closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.connect(f"{self.directory}/api.sock")
            connection.request("PUT", f"/v1/spaces/bench/docs/{target}", body)
            response = connection.getresponse()
            assert response.status < 300, response.read()

    def usage(self) -> str:
        stat = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(") ", 1)[1].split()
        cpu = (int(stat[11]) + int(stat[12])) / os.sysconf("SC_CLK_TCK")
        memory = int(stat[21]) * os.sysconf("SC_PAGE_SIZE") / 2**20
        status = json.loads(self.run("status", "--output=json"))
        disk, history = status["store"]["bytes"], status["spaces"][0]["bytes"]
        return f"memory {memory:.1f} MiB, disk {disk} B, history {history} B, CPU {cpu:.1f} s"


def entries(stack: ExitStack, first: Node, seconds: int = 300) -> None:
    """Refreshes entries, and then, as the baseline, writes the same heartbeats as documents."""
    ticket = first.run("invite", "--role=writer", f"--uses={NODES}")
    nodes = [first] + [Node(stack) for _ in range(NODES - 1)]
    for node in nodes[1:]:
        node.run("join", "-", stdin=ticket)
    print(f"idle: {first.usage()}")
    for kind, query, duration in [("entries", "?ttl=30s", seconds), ("documents", "", BASELINE_SECONDS)]:
        for elapsed in range(REFRESH_SECONDS, duration + 1, REFRESH_SECONDS):
            began = time.monotonic()
            value = json.dumps({"address": "10.0.0.5:80"} | ({} if query else {"seen": elapsed}))
            for n in range(ENTRIES):
                nodes[n % NODES].put(f"{kind}/{n}{query}", value)
                time.sleep(max(0, began + REFRESH_SECONDS * (n + 1) / ENTRIES - time.monotonic()))
            fewest = min(int(node.run("ls", kind, "--count")) for node in nodes)
            took = time.monotonic() - began
            print(
                f"round of {took:.1f} s: at least {fewest} {kind} on each node; {first.usage()}", flush=True
            )


def filters(_: ExitStack, node: Node, documents: int = 100_000) -> None:
    """Times filters on new documents, then on edited ones. The baseline is a listing without values."""
    for changes, tag in enumerate("bc", 1):
        values = ({"host": f"web-{n}", "port": n % 1_000, "tags": ["a", tag]} for n in range(documents))
        lines = (json.dumps({"op": "put", "doc": value["host"], "value": value}) for value in values)
        node.run("batch", stdin="\n".join(lines))
        print(f"changes per document: {changes}; {node.usage()}")
        for where in ["", "@.port == 80", "@.port == 81", "match(@.host, 'web-1.')"]:
            began = time.monotonic()
            found = node.run("ls", "--count", *(["--where", where] if where else []))
            print(f"{where or 'no filter'}: {found} in {time.monotonic() - began:.2f} s; {node.usage()}")


def main() -> None:
    benchmark = {"entries": entries, "filter": filters}[sys.argv[2]]
    with ExitStack() as stack:
        node = Node(stack)
        node.run("space", "create", "bench")
        benchmark(stack, node, *map(int, sys.argv[3:]))


if __name__ == "__main__":
    main()
