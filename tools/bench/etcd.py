"""Runs etcd members on loopback, as a baseline for the benchmarks."""

import base64
import json
import subprocess
import urllib.error
import urllib.request
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from nodes import free_loopback_port, until

# Puts in one transaction of a bulk load.
TRANSACTION_PUTS = 2_000


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Member:
    """One etcd process, with access through its JSON gateway."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.url, self.peer_url = (f"http://127.0.0.1:{free_loopback_port()}" for _ in range(2))
        self.pid = 0

    def start(self, stack: ExitStack, cluster: list["Member"], state: str = "new") -> None:
        settings = {
            "name": self.directory.name,
            "data-dir": self.directory,
            "listen-client-urls": self.url,
            "advertise-client-urls": self.url,
            "listen-peer-urls": self.peer_url,
            "initial-advertise-peer-urls": self.peer_url,
            "initial-cluster": ",".join(f"{member.directory.name}={member.peer_url}" for member in cluster),
            "initial-cluster-state": state,
            "max-txn-ops": TRANSACTION_PUTS,
        }
        command = ["etcd", *(f"--{name}={value}" for name, value in settings.items())]
        process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        stack.callback(process.wait)
        stack.callback(process.kill)
        self.pid = process.pid

    def call(self, path: str, body: object) -> Any:
        with urllib.request.urlopen(f"{self.url}/v3/{path}", json.dumps(body).encode(), timeout=300) as response:
            return json.load(response)

    def has(self, key: str) -> bool:
        """Returns true if the member serves and has the key in its own store."""
        try:
            return "kvs" in self.call("kv/range", {"key": encoded(key), "serializable": True})
        except (urllib.error.URLError, ConnectionError):
            return False

    def is_leader(self) -> bool:
        try:
            status = self.call("maintenance/status", {})
        except (urllib.error.URLError, ConnectionError):
            return False
        return bool(status.get("leader") == status["header"]["member_id"])

    def load(self, rows: list[tuple[str, str]]) -> None:
        for low in range(0, len(rows), TRANSACTION_PUTS):
            page = rows[low : low + TRANSACTION_PUTS]
            puts = [{"requestPut": {"key": encoded(key), "value": encoded(value)}} for key, value in page]
            self.call("kv/txn", {"success": puts})


def cluster(stack: ExitStack, root: Path, size: int) -> list[Member]:
    """Starts a cluster, and returns its members with the leader first."""
    members = [Member(root / f"etcd-{number}") for number in range(size)]
    for member in members:
        member.start(stack, members)
    until("etcd elects a leader", lambda: any(member.is_leader() for member in members), 60)
    return sorted(members, key=Member.is_leader, reverse=True)
