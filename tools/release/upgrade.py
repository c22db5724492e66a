"""Takes a hub, an office and two leaves through a rolling upgrade under writes.

Usage: upgrade.py OLD_BINARY NEW_BINARY

OLD_BINARY is the last release. The procedures come from docs/operate/upgrading.md, and every other command uses the
old CLI. Hosts roll back until the last one is upgraded. Then the level rises by itself, the old release refuses the
stores, and a host that starts on it is refused until its own upgrade.

No acknowledged write may be lost, and no node may record a protocol violation against another.
"""

import json
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import Node, free_loopback_address, until

TIMEOUT_SECONDS = 120
GUIDE = Path(__file__).resolve().parents[2] / "docs/operate/upgrading.md"
UPGRADE = "Upgrade a host"
ROLL_BACK = "Roll back a host"
RESTORE = "Roll back from the backup"
ROUNDS_PER_STAGE = 10

OLD_COMMANDS = [
    'put doc {"list":[],"text":{"$text":""}} --confirm all',
    "set doc /n 1",
    "set doc /n 2 --wins",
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
    "put entry {} --ttl 30s",
    "ls --values --where @.n==1",
    "compare office",
    "space list",
    "status --all",
    "invite list",
    "grant office --role admin",
    "revoke leaf-2 --dry-run",
    "token create app",
    "token list",
    "token revoke app",
    "space retention 30d --yes",
    *["wait", "ls", "export", "history", "conflicts", "quarantine", "forks", "members", "peers", "charter"],
    *["status", "id", "invite", "log-level", "compact", "verify"],
]


@dataclass(frozen=True)
class Release:
    binary: str

    @property
    def version(self) -> str:
        return subprocess.check_output([self.binary, "--version"], text=True).split()[1]


class Host(Node):
    """A node that either release can serve. It starts on the old one, and commands use the old CLI."""

    def __init__(self, directory: Path, old: Release, new: Release, *flags: str) -> None:
        self.address = free_loopback_address()
        common = [f"--name={directory.name}", f"--listen={self.address}", "--log-level=warn"]
        super().__init__(old.binary, directory, [*common, *flags], timeout=TIMEOUT_SECONDS)
        self.log = directory.with_suffix(".log")
        self.rounds = 0
        self._files = {"starling-old": old, "starling-new": new}
        self._installed = old
        # Held across a restart, so that every write has a definite outcome.
        self.serving = threading.RLock()
        directory.mkdir(mode=0o700)
        (directory / "starling.toml").write_text("mdns = false\n")

    def restart(self, how: signal.Signals = signal.SIGTERM) -> None:
        with self.serving, self.log.open("ab") as log:
            self.stop(how)
            self.start(binary=self._installed.binary, log=log)

    def follow(self, heading: str, how: signal.Signals = signal.SIGTERM) -> None:
        """Runs a procedure of the guide, and emulates its `install` and `systemctl` lines. `how` stops the node."""
        section = GUIDE.read_text().split(f"\n## {heading}\n")[1]
        script = section.split("```sh\n")[1].split("```")[0]
        backup = self.directory.with_suffix(".backup")
        script = script.replace("/root/before-upgrade.backup", str(backup))
        script = script.replace("/var/lib/starling", str(self.directory))
        if "starling backup" in script:
            backup.unlink(missing_ok=True)
        with self.serving:
            for line in script.splitlines():
                match line.removeprefix("sudo ").split():
                    case ["install", "-m", "755", source, "/usr/local/bin/starling"]:
                        self._installed = self._files[source]
                    case ["systemctl", "start" | "restart", "starling"]:
                        self.restart(how)
                    case ["systemctl", "stop", "starling"]:
                        self.stop(how)
                    case ["starling", *args]:
                        command = self.command(*args, binary=self._installed.binary)
                        subprocess.check_output(command, timeout=self.timeout)
                    case ["cp", source, _] if source.endswith("/tokens.json") and not Path(source).exists():
                        pass
                    case ["mv" | "cp", _, _] as command:
                        subprocess.check_call(command)
                    case _:
                        raise ValueError(f"{heading}: cannot run {line!r}")
            if "starling restore" in script:
                until("its own writes return", self._has_own_writes, TIMEOUT_SECONDS)

    def _has_own_writes(self) -> bool:
        found = self.attempt("--output=json", "export").stdout or "{}"
        return bool(json.loads(found).get(self.name) == {"n": self.rounds})

    def write_round(self) -> None:
        with self.serving:
            self.query("inc", "shared", "/count")
            self.query("insert", "shared", "/log/-", json.dumps(self.name))
            self.query("put", self.name, json.dumps({"n": self.rounds + 1}))
            self.rounds += 1

    def level(self) -> Any:
        """The level of the only space, on an upgraded node. The old CLI does not show it."""
        [space] = self.call("GET", "/v1/status")["spaces"]
        return space["level"]

    def names_as_old(self, other: "Host") -> bool:
        warnings = self.query("status").get("warnings", [])
        return any(warning["code"] == "old-version" and other.name in json.dumps(warning) for warning in warnings)


@contextmanager
def writing(fleet: list[Host]) -> Iterator[Callable[[str], None]]:
    """Writes on every host throughout the block. Yields a check that writes continue and reach every host."""
    done = threading.Event()

    def write(host: Host) -> None:
        while not done.wait(0.05):
            host.write_round()

    def check_stage(name: str) -> None:
        goals = {host: host.rounds + ROUNDS_PER_STAGE for host in fleet}

        def has_progressed() -> bool:
            for writer in writers:
                if writer.done():
                    writer.result()
            return all(host.rounds >= goal for host, goal in goals.items())

        until("writes continue", has_progressed, TIMEOUT_SECONDS)
        for host in fleet:
            host.query("wait", host.name, f"--nodes={len(fleet)}", "--timeout=60s")
            peers = host.query("peers")["items"]
            assert not any(peer.get("offences") for peer in peers), peers
        print(f"ok: {name}", flush=True)

    with ThreadPoolExecutor(len(fleet)) as pool:
        writers = [pool.submit(write, host) for host in fleet]
        try:
            yield check_stage
        finally:
            done.set()
    for writer in writers:
        writer.result()


def form(fleet: list[Host], late: Host, secret: Path) -> None:
    """Starts the fleet on the old release. `late` gets a role and a secret, but does not start."""
    hub, *others = fleet
    for host in fleet:
        host.restart()
    hub.query("space", "create", "shop")
    hub.query("put", "shared", '{"count":{"$counter":0},"log":[]}')
    for host in others:
        host.query("join", hub.query("invite")["ticket"], "--wait")
    hub.query("grant", late.query("id")["key"], "--role=writer", f"--name={late.name}")
    hub.query("space", "bootstrap", f"--admin-key={hub.directory}/identity.pem", f"--out={secret}")
    hub.query("wait", f"--nodes={len(fleet)}", "--timeout=60s")


def upgrade(fleet: list[Host], old: Release, new: Release) -> None:
    hub, office, canary, last = fleet
    with writing(fleet) as check_stage:
        check_stage("the fleet runs the old release")
        for host, procedure, how in [
            (canary, UPGRADE, signal.SIGTERM),
            (canary, RESTORE, signal.SIGTERM),
            (canary, UPGRADE, signal.SIGKILL),
            (hub, UPGRADE, signal.SIGTERM),
            (office, UPGRADE, signal.SIGKILL),
            # Only the last host now holds the level back.
            (hub, ROLL_BACK, signal.SIGKILL),
            (hub, UPGRADE, signal.SIGTERM),
            (canary, ROLL_BACK, signal.SIGTERM),
            (canary, UPGRADE, signal.SIGTERM),
        ]:
            host.follow(procedure, how)
            check_stage(f"{host.name}: {procedure}")

        with last.serving:
            last.stop(signal.SIGTERM)
            # Each start is a chance to forget the stopped host.
            for host in hub, office, canary:
                host.restart()
                host.query("wait", "--nodes=2", "--timeout=60s")
            until("the hub names the stopped host", lambda: hub.names_as_old(last), TIMEOUT_SECONDS)
            assert [host.level() for host in (hub, office, canary)] == [old.version] * 3
            last.restart()
        check_stage("a stopped host holds the level back")

        last.follow(UPGRADE)
        version = new.version
        until("the level rises", lambda: all(host.level() == version for host in fleet), TIMEOUT_SECONDS)
        check_stage(f"the level is {version} on every host")


def check_old_release_refuses_store(host: Host, how: signal.Signals) -> None:
    store = host.directory / "store.redb"
    host.stop(how)
    before = store.read_bytes()
    refused = host.attempt("up", "--no-mdns", *host.flags)
    assert refused.returncode != 0 and "schema version" in " ".join(refused.stderr.split()), refused
    assert store.read_bytes() == before, f"the old release changed the store of {host.name}"
    host.restart()
    print(f"ok: the old release refuses the store of {host.name} after {how.name}, and leaves it unchanged", flush=True)


def check_late_host(late: Host, hub: Host, new: Release) -> None:
    """A host that starts on the old release after the level rose is refused, and loses none of its writes."""
    version = new.version

    def has_logged_remedy() -> bool:
        return any("exchange_refused" in line and version in line for line in late.log.read_text().splitlines())

    late.restart()
    until("the late host logs the refusal", has_logged_remedy, TIMEOUT_SECONDS)
    until("the hub names the late host", lambda: hub.names_as_old(late), TIMEOUT_SECONDS)
    late.query("put", "offline", '{"kept":true}')
    assert late.attempt("wait", "offline", "--nodes=2", "--timeout=5s").returncode != 0
    assert "offline" not in hub.query("export") and "shared" not in late.query("export")
    late.follow(UPGRADE)
    late.query("wait", "offline", "--nodes=2", "--timeout=60s")
    until("the write arrives", lambda: hub.query("export").get("offline") == {"kept": True}, TIMEOUT_SECONDS)
    until("the warning ends", lambda: not hub.names_as_old(late), TIMEOUT_SECONDS)
    assert late.level() == version
    print("ok: a late host is refused, and its offline write arrives after its upgrade", flush=True)


def check_content(readers: list[Host], writers: list[Host]) -> None:
    log = sorted(host.name for host in writers for _ in range(host.rounds))
    for host in readers:
        host.query("wait", f"--nodes={len(readers)}", "--timeout=60s")
    export = readers[0].query("export")
    assert export["shared"]["count"] == {"$counter": len(log)}, export
    assert sorted(export["shared"]["log"]) == log, export
    assert all(export[host.name] == {"n": host.rounds} for host in writers), export
    for host in readers:
        assert host.query("export") == export, host.name
        assert not host.run("--output=json", "quarantine"), host.name
        host.query("verify")
    print(f"ok: {3 * len(log)} acknowledged writes are on every host", flush=True)


def check_old_commands(host: Host, member: str) -> None:
    for command in OLD_COMMANDS:
        host.run("--output=json", *command.split())
    # The CLI signs this itself, so it must be able to read the whole membership log.
    host.run("--output=json", "grant", member, "--role=admin", f"--admin-key={host.directory}/identity.pem")
    print(f"ok: {len(OLD_COMMANDS)} commands of the old CLI work on a new node", flush=True)


def main(old: Release, new: Release) -> None:
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        root = Path(directory)
        secret = root / "bootstrap"
        hub = Host(root / "hub", old, new, "--profile=wan")
        seed = f"--join={hub.address}"
        office = Host(root / "office", old, new, "--profile=wan", seed)
        leaves = [Host(root / name, old, new, "--profile=leaf", seed) for name in ("leaf-1", "leaf-2")]
        late = Host(root / "latecomer", old, new, "--profile=leaf", seed, f"--bootstrap={secret}")
        fleet = [hub, office, *leaves]
        for host in *fleet, late:
            stack.callback(host.stop)
        try:
            form(fleet, late, secret)
            upgrade(fleet, old, new)
            check_old_release_refuses_store(hub, signal.SIGKILL)
            check_old_release_refuses_store(leaves[0], signal.SIGTERM)
            check_late_host(late, hub, new)
            check_content([*fleet, late], fleet)
            check_old_commands(hub, leaves[0].query("id")["key"])
        except Exception:
            for log in sorted(root.glob("*.log")):
                print(f"--- {log.name}", *log.read_text().splitlines()[-20:], sep="\n", file=sys.stderr)
            raise


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(Release(sys.argv[1]), Release(sys.argv[2]))
