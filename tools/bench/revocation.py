#!/usr/bin/env python3
"""Measures revoking the author of many documents: revocation.py BINARY [DOCUMENTS [LATE_CHANGES]].

Three nodes run on loopback. One writes every document and is then revoked, while a client keeps writing to each of the
other two. The same clients first run without a revocation, as the baseline.

The author's late changes reach only the member, because the admin blocks both until it has revoked the author. Times
count from the start of `revoke`, so all but the first include reconnecting.
"""

import json
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import ANY_LOOPBACK_PORT, Node, until

WINDOW_S = 4
TIMEOUT_S = 300


def start_node(directory: Path, stack: ExitStack) -> Node:
    return Node(sys.argv[1], directory, ["--name", directory.name, "--listen", ANY_LOOPBACK_PORT]).start_in(stack)


def quarantined(node: Node) -> int:
    return len(node.run("quarantine").splitlines())


def slowest_write_ms(node: Node, stop: threading.Event) -> float:
    slowest = 0.0
    with closing(node.connect()) as client:
        while not stop.wait(0.01):
            start = time.monotonic()
            client.request("PUT", f"/v1/spaces/bench/docs/probe/{node.name}", json.dumps({"at": start}))
            response = client.getresponse()
            body = response.read()
            if response.status >= 300:
                raise RuntimeError(body)
            slowest = max(slowest, time.monotonic() - start)
    return round(slowest * 1000, 1)


def probe(label: str, nodes: list[Node], action: Callable[[], None]) -> None:
    stop = threading.Event()
    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(slowest_write_ms, node, stop) for node in nodes]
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
        admin, member, author = (start_node(home / name, stack) for name in ("admin", "member", "author"))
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
        until("the admin is cut off", lambda: admin.query("status")["peers"] == 0, TIMEOUT_S)
        lines = (json.dumps({"op": "put", "doc": f"d/{n}", "value": {"late": n}}) for n in range(late))
        author.run("batch", stdin="\n".join(lines))
        author.run("wait", "--nodes", "2", "--timeout", f"{TIMEOUT_S}s")

        def revoke() -> None:
            start = time.monotonic()

            def report(label: str, condition: Callable[[], bool]) -> None:
                until(label, condition, TIMEOUT_S)
                print(f"{label} after {time.monotonic() - start:.2f} s")

            with subprocess.Popen(admin.command("revoke", "author", "--yes")):
                report("in effect on the admin", lambda: "author" not in admin.run("members"))
                admin.run("peers", "unblock", "member")
                admin.run("peers", "add", address)
                report("reconnected", lambda: admin.query("status")["peers"] > 0)
                report("in effect on the member", lambda: "author" not in member.run("members"))
                report(f"{late} late changes quarantined on the member", lambda: quarantined(member) == late)
                report(f"{late} late changes quarantined on the admin", lambda: quarantined(admin) == late)

        probe("revocation", [admin, member], revoke)


if __name__ == "__main__":
    main()
