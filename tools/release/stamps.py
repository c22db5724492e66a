"""Checks that a node which stored stamped changes under 0.8.0 shows the later write after its upgrade.

Usage: stamps.py OLD_BINARY NEW_BINARY

Only for 0.8.0: it ignores stamps, and can receive some from a member that has not yet learned of the level's rise.
To get such a store without that race, the check restores a new node's backup with the old release.
"""

import hashlib
import json
import signal
import sqlite3
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import Node, free_loopback_address

TIMEOUT_SECONDS = 120
# The long document gets a snapshot.
EARLIER_WRITES = {"short": 3, "long": 600}
MAGIC = b"starling-backup\n"
FRAME_HEAD_BYTES = 5
END_FRAME = 3


def race(stack: ExitStack, root: Path, new: str) -> Node:
    """East sets each document many times in a partition, and west then sets it to 0. Returns east."""
    addresses = {name: free_loopback_address() for name in ("east", "west")}
    east, west = (
        Node(new, root / name, [f"--name={name}", f"--listen={address}"], timeout=TIMEOUT_SECONDS).start_in(stack)
        for name, address in addresses.items()
    )
    east.run("space", "create", "shop")
    for doc in EARLIER_WRITES:
        east.run("put", doc, '{"n":-1}')
    west.run("join", east.query("invite")["ticket"], "--wait")
    east.run("peers", "block", "west")
    for doc, count in EARLIER_WRITES.items():
        lines = (json.dumps({"op": "set", "doc": doc, "pointer": "/n", "value": n + 1}) for n in range(count))
        east.run("batch", stdin="\n".join(lines))
        west.run("set", doc, "/n", "0")
    east.run("peers", "unblock", "west")
    east.run("peers", "add", addresses["west"])
    west.run("wait", "--nodes=2", "--timeout=60s")
    west.stop(signal.SIGTERM)
    return east


def without_level(backup: bytes) -> bytes:
    """Gives a backup version 2, and renames the row that makes the old release refuse the store."""
    end = len(MAGIC)
    while backup[end] != END_FRAME:
        end += FRAME_HEAD_BYTES + int.from_bytes(backup[end + 1 : end + FRAME_HEAD_BYTES], "big")
    frames = bytearray(backup[:end].replace(b"needs-0.9", b"needs-0.8"))
    # The version is the first value of the header's map.
    frames[len(MAGIC) + FRAME_HEAD_BYTES + 2] = 2
    return bytes(frames) + backup[end:].replace(hashlib.sha256(backup[:end]).digest(), hashlib.sha256(frames).digest())


def shown(node: Node, copy: Path) -> dict[str, Any]:
    """Syncs the SQLite copy once, checks that it equals the node's export, and returns each document's number."""
    node.run("sync", "", f"--to={copy}", "--sqlite", "--once")
    with closing(sqlite3.connect(copy)) as database:
        rows = {name: json.loads(value) for name, value in database.execute("select name, value from docs")}
    assert rows == node.query("export"), rows
    return {doc: value["n"] for doc, value in rows.items()}


def main(old: str, new: str) -> None:
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        root = Path(directory)
        backup = root / "backup"
        east = race(stack, root, new)
        later = shown(east, root / "east.db")
        assert later == dict.fromkeys(EARLIER_WRITES, 0), later
        east.run("backup", "--with-identity", str(backup))
        east.stop(signal.SIGTERM)
        backup.write_bytes(without_level(backup.read_bytes()))

        node = Node(old, root / "old", ["--name=east", f"--listen={free_loopback_address()}"], timeout=TIMEOUT_SECONDS)
        node.run("restore", str(backup))
        node.start_in(stack)
        node.run("dismiss", "not-synced")
        assert shown(node, root / "copy.db") == EARLIER_WRITES
        node.run("compact")
        node.stop(signal.SIGTERM)

        node.binary = new
        node.start()
        assert shown(node, root / "copy.db") == later
        node.run("verify")
        print("ok: stamped changes that the old release stored show the later write after the upgrade")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(sys.argv[1], sys.argv[2])
