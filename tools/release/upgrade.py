"""Takes a fleet through a canary, a rollback and a rolling upgrade under writes.

Usage: upgrade.py OLD_BINARY NEW_BINARY

OLD_BINARY is any release. The procedures come from docs/operate/upgrading.md.
Every other command uses the old CLI. No acknowledged write may be lost, and no node
may record a protocol violation against another.
"""

import json
import signal
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import Node, free_loopback_address, until

TIMEOUT_SECONDS = 60
COMMAND_TIMEOUT_SECONDS = 120
GUIDE = Path(__file__).resolve().parents[2] / "docs/operate/upgrading.md"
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
COMMANDS_SINCE_0_2_0 = [
    "put entry {} --ttl 30s",
    "ls --values --where @.n==1",
    "charter",
    "invite list",
    "grant n1 --role admin",
    "revoke n2 --dry-run",
    "token create app",
    "token list",
    "token revoke app",
]


class Host(Node):
    """A node that either binary can serve. Commands use the old CLI."""

    def __init__(self, directory: Path, old: str) -> None:
        flags = ["--profile=local", "--log-level=error", f"--name={directory.name}"]
        flags.append(f"--listen={free_loopback_address()}")
        super().__init__(old, directory, flags, timeout=COMMAND_TIMEOUT_SECONDS)
        self.acknowledged = 0
        self._installed = old
        directory.mkdir(mode=0o700)
        (directory / "starling.toml").write_text("mdns = false\n")
        # Held across a restart, so that every write has a definite outcome.
        self._serving = threading.RLock()

    def restart(self, how: signal.Signals = signal.SIGTERM) -> None:
        with self._serving:
            self.stop(how)
            self.start(binary=self._installed, log=None)

    def follow(
        self, heading: str, old: str, new: str, how: signal.Signals = signal.SIGTERM
    ) -> None:
        """Runs a procedure of the guide, and emulates its `install` and `systemctl` lines."""
        section = GUIDE.read_text().split(f"\n## {heading}\n")[1]
        script = section.split("```sh\n")[1].split("```")[0]
        backup = Path(f"{self.directory}.backup")
        script = script.replace("/root/before-upgrade.backup", str(backup))
        script = script.replace("/var/lib/starling", str(self.directory))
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
                        self.restart(how)
                    case ["systemctl", "stop", "starling"]:
                        self.stop(how)
                    case ["starling", *args]:
                        command = self.command(*args, binary=self._installed)
                        subprocess.check_output(command, timeout=self.timeout)
                    case ["mv" | "cp", _, _] as command:
                        subprocess.check_call(command)
                    case _:
                        raise ValueError(f"{heading}: cannot run {line!r}")
            if "starling restore" in script:
                until("its own writes return", self._has_own_writes, TIMEOUT_SECONDS)

    def _has_own_writes(self) -> bool:
        found = self.attempt("--output=json", "export").stdout or "{}"
        return bool(json.loads(found).get(self.name) == {"n": self.acknowledged})

    def write_until(self, done: threading.Event) -> None:
        while not done.wait(0.05):
            with self._serving:
                self.query("inc", "shared", "/count")
                self.query("insert", "shared", "/log/-", json.dumps(self.name))
                self.query("put", self.name, json.dumps({"n": self.acknowledged + 1}))
                self.acknowledged += 1


def check_stage(name: str, fleet: list[Host], writers: list[Future[None]]) -> None:
    """Waits for more writes, then checks that every node replicates to every other."""
    goals = {node: node.acknowledged + WRITES_PER_STAGE for node in fleet}

    def progressed() -> bool:
        for writer in filter(Future.done, writers):
            writer.result()
        return all(node.acknowledged >= goal for node, goal in goals.items())

    until("writes continue", progressed, TIMEOUT_SECONDS)
    for node in fleet:
        node.query("wait", node.name, f"--nodes={len(fleet)}", "--timeout=60s")
        peers = node.query("peers")["items"]
        assert not any(peer.get("offences") for peer in peers), peers
    print(f"ok: {name}", flush=True)


def upgrade(fleet: list[Host], old: str, new: str) -> None:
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
                how = signal.SIGKILL if index % 2 else signal.SIGTERM
                node.follow("Upgrade a host", old, new, how)
                check_stage(f"{node.name} upgraded", fleet, writers)
        finally:
            done.set()
    for writer in writers:
        writer.result()


def check_content(readers: list[Host], writers: list[Host]) -> None:
    log = [node.name for node in writers for _ in range(node.acknowledged)]
    for node in writers:
        node.query("wait", f"--nodes={len(readers)}", "--timeout=60s")
    export = readers[0].query("export")
    assert export["shared"]["count"] == {"$counter": len(log)}, export
    assert sorted(export["shared"]["log"]) == log, export
    assert all(export[node.name] == {"n": node.acknowledged} for node in writers)
    for node in readers:
        assert node.query("export") == export, node.name
        assert not node.run("--output=json", "quarantine"), node.name
        node.query("verify")
    print(f"ok: {3 * len(log)} acknowledged writes are on every node")


def check_old_commands(node: Host) -> None:
    is_0_1_0 = node.run("--version").split()[1] == "0.1.0"
    commands = OLD_COMMANDS + ([] if is_0_1_0 else COMMANDS_SINCE_0_2_0)
    for command in commands:
        node.run("--output=json", *command.split())
    print(f"ok: {len(commands)} commands of the old CLI on a new node")


def check_erasure_after_rollback(node: Host, new: str) -> None:
    """The new release stores each value as JSON. An erasure by the old one must take that copy off the disk too."""
    if node.run("--version").split()[1] in ("0.1.0", "0.2.0"):
        return

    def is_on_disk(text: bytes) -> bool:
        files = filter(Path.is_file, node.directory.rglob("*"))
        return any(text in file.read_bytes() for file in files)

    node.start(binary=new)
    node.query("space", "create", "vault")
    for name in ("replaced", "deleted", "changed"):
        node.query("put", name, "{}")
        node.query("put", name, '{"n":1}' if name == "changed" else '{"key":"s3cr3t"}')
    node.query("compact")
    node.restart()
    assert is_on_disk(b'{"key":"s3cr3t"}'), "the new release stored no value"
    node.query("verify")
    node.query("put", "changed", '{"n":2}')
    node.query("put", "replaced", "{}")
    node.query("rm", "deleted")
    for name in ("replaced", "deleted"):
        node.query("erase", name, "--yes")
    node.restart()
    assert not is_on_disk(b"s3cr3t"), "an erased value is still on the disk"
    node.stop(signal.SIGTERM)
    node.start(binary=new)
    assert node.query("export") == {"changed": {"n": 2}, "replaced": {}}
    node.query("verify")
    print("ok: an erasure after a rollback removes the stored value")


def main(old: str, new: str) -> None:
    with tempfile.TemporaryDirectory() as root:
        nodes = [Host(Path(root, f"n{index}"), old) for index in range(NODES + 1)]
        *fleet, late = nodes
        try:
            for node in nodes:
                node.restart()
            fleet[0].query("space", "create", "shop")
            fleet[0].query("put", "shared", '{"count":{"$counter":0},"log":[]}')
            for node in fleet[1:]:
                node.query("join", fleet[0].query("invite")["ticket"])
            fleet[0].query("wait", f"--nodes={NODES}")
            upgrade(fleet, old, new)
            # A node on the old release joins with a ticket from the upgraded fleet.
            late.query("join", fleet[0].query("invite")["ticket"])
            check_content(nodes, fleet)
            check_old_commands(fleet[0])
            nodes.append(Host(Path(root, "alone"), old))
            check_erasure_after_rollback(nodes[-1], new)
        finally:
            for node in nodes:
                node.stop()


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(sys.argv[1], sys.argv[2])
