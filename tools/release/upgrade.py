"""Takes a fleet through a canary, a rollback and a rolling upgrade under writes.

Usage: upgrade.py OLD_BINARY NEW_BINARY

The procedures come from docs/upgrading.md. Every other request comes from
the old CLI. No acknowledged write may be lost, and no node may record a protocol
violation against another.
"""

import json
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

TIMEOUT_SECONDS = 60
GUIDE = Path(__file__).resolve().parents[2] / "docs/upgrading.md"
NODES = 4
WRITES_PER_STAGE = 10

OLD_COMMANDS = [
    'put doc {"list":[],"text":{"$text":""}} --confirm all',
    "set doc /n 1",
    "inc doc /count",
    'patch doc {"m":2}',
    "insert doc /list/- 1",
    "splice doc /text 0 0 x",
    "get doc",
    "history doc",
    "blame doc",
    "diff doc now",
    "revert doc --to now",
    "rm doc",
    "wait",
    "compare n1",
    "space list",
    "status --all",
    *"ls export history conflicts quarantine forks members peers".split(),
    *"status id invite log-level compact verify".split(),
]


def until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.05)


class Node:
    """One data directory and port, served by either binary."""

    def __init__(self, directory: Path, cli: str) -> None:
        self.name = directory.name
        self.acknowledged = 0
        self._directory = directory
        self._cli = cli
        self._installed = cli
        directory.mkdir(mode=0o700)
        (directory / "starling.toml").write_text("mdns = false\n")
        self._process: subprocess.Popen[bytes] | None = None
        # Held across a restart, so that every write has a definite outcome.
        self._serving = threading.RLock()
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self._listen = f"/ip4/127.0.0.1/tcp/{probe.getsockname()[1]}"

    def _run(self, *args: str) -> subprocess.CompletedProcess[str]:
        command = [self._cli, "--output=json", f"--data-dir={self._directory}", *args]
        return subprocess.run(
            command, capture_output=True, text=True, timeout=120, check=False
        )

    def output(self, *args: str) -> str:
        done = self._run(*args)
        assert done.returncode == 0, f"{self.name} {args}: {done.stdout}{done.stderr}"
        return done.stdout

    def ask(self, *args: str) -> Any:
        return json.loads(self.output(*args))

    def restart(self, binary: str, *, kill: bool = False) -> None:
        with self._serving:
            self.stop(kill=kill)
            self._process = subprocess.Popen(
                [binary, "up", "--no-mdns", "--profile=local", "--log-level=error"]
                + [f"--data-dir={self._directory}", f"--name={self.name}"]
                + [f"--listen={self._listen}"],
                stdout=subprocess.DEVNULL,
            )
            until(f"{self.name} starts", lambda: self._run("peers").returncode == 0)

    def stop(self, *, kill: bool) -> None:
        if self._process:
            (self._process.kill if kill else self._process.terminate)()
            self._process.wait(TIMEOUT_SECONDS)

    def follow(self, heading: str, old: str, new: str, *, kill: bool = False) -> None:
        """Runs a procedure of the guide, standing in for `install` and systemd."""
        section = GUIDE.read_text().split(f"\n## {heading}\n")[1]
        script = section.split("```sh\n")[1].split("```")[0]
        backup = Path(f"{self._directory}.backup")
        script = script.replace("/root/before-upgrade.backup", str(backup))
        script = script.replace("/var/lib/starling", str(self._directory))
        if "starling backup" in script:
            backup.unlink(missing_ok=True)
        with self._serving:
            for line in script.splitlines():
                match line.removeprefix("sudo ").split():
                    case ["install", "-m", "755", source, "/usr/local/bin/starling"]:
                        self._installed = {"starling-old": old, "starling-new": new}[
                            source
                        ]
                    case ["systemctl", "start" | "restart", "starling"]:
                        self.restart(self._installed, kill=kill)
                    case ["systemctl", "stop", "starling"]:
                        self.stop(kill=kill)
                    case ["starling", *args]:
                        program = [self._installed, f"--data-dir={self._directory}"]
                        subprocess.check_output(program + args, timeout=120)
                    case ["mv" | "cp", _, _] as command:
                        subprocess.check_call(command)
                    case _:
                        raise ValueError(f"{heading}: cannot run {line!r}")
            if "starling restore" in script:
                until("its own writes return", self._has_own_writes)

    def _has_own_writes(self) -> bool:
        found = self._run("export").stdout or "{}"
        return bool(json.loads(found).get(self.name) == {"n": self.acknowledged})

    def write_until(self, done: threading.Event) -> None:
        while not done.wait(0.05):
            with self._serving:
                self.ask("inc", "shared", "/count")
                self.ask("insert", "shared", "/log/-", json.dumps(self.name))
                self.ask("put", self.name, json.dumps({"n": self.acknowledged + 1}))
                self.acknowledged += 1


def check_stage(name: str, fleet: list[Node], writers: list[Future[None]]) -> None:
    """Waits for more writes, then checks that every node replicates to every other."""
    goals = {node: node.acknowledged + WRITES_PER_STAGE for node in fleet}

    def progressed() -> bool:
        for writer in filter(Future.done, writers):
            writer.result()
        return all(node.acknowledged >= goal for node, goal in goals.items())

    until("writes continue", progressed)
    for node in fleet:
        node.ask("wait", node.name, f"--nodes={len(fleet)}", "--timeout=60s")
        peers = node.ask("peers")["items"]
        assert not any(peer.get("offences") for peer in peers), peers
    print(f"ok: {name}", flush=True)


def upgrade(fleet: list[Node], old: str, new: str) -> None:
    done = threading.Event()
    with ThreadPoolExecutor(len(fleet)) as pool:
        writers = [pool.submit(node.write_until, done) for node in fleet]
        try:
            check_stage("released fleet", fleet, writers)
            for rollback in ["Roll back a host", "Roll back from the backup"]:
                for procedure in ["Upgrade a host", rollback]:
                    fleet[-1].follow(procedure, old, new)
                    check_stage(f"canary: {procedure}", fleet, writers)
            for index, node in enumerate(fleet):
                node.follow("Upgrade a host", old, new, kill=index % 2 == 1)
                check_stage(f"{node.name} upgraded", fleet, writers)
        finally:
            done.set()
    for writer in writers:
        writer.result()


def check_content(readers: list[Node], writers: list[Node]) -> None:
    log = [node.name for node in writers for _ in range(node.acknowledged)]
    for node in writers:
        node.ask("wait", f"--nodes={len(readers)}", "--timeout=60s")
    export = readers[0].ask("export")
    assert export["shared"]["count"] == {"$counter": len(log)}, export
    assert sorted(export["shared"]["log"]) == log, export
    assert all(export[node.name] == {"n": node.acknowledged} for node in writers)
    for node in readers:
        assert node.ask("export") == export, node.name
        assert not node.output("quarantine"), node.name
        node.ask("verify")
    print(f"ok: {3 * len(log)} acknowledged writes are on every node")


def main(old: str, new: str) -> None:
    with tempfile.TemporaryDirectory() as root:
        nodes = [Node(Path(root, f"n{index}"), old) for index in range(NODES + 1)]
        *fleet, late = nodes
        try:
            for node in nodes:
                node.restart(old)
            fleet[0].ask("space", "create", "shop")
            fleet[0].ask("put", "shared", '{"count":{"$counter":0},"log":[]}')
            for node in fleet[1:]:
                node.ask("join", fleet[0].ask("invite")["ticket"])
            fleet[0].ask("wait", f"--nodes={NODES}")
            upgrade(fleet, old, new)
            # A released node joins the upgraded fleet with a ticket from it.
            late.ask("join", fleet[0].ask("invite")["ticket"])
            check_content(nodes, fleet)
            for command in OLD_COMMANDS:
                fleet[0].output(*command.split())
            print(f"ok: {len(OLD_COMMANDS)} commands of the old CLI on a new node")
        finally:
            for node in nodes:
                node.stop(kill=True)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(sys.argv[1], sys.argv[2])
