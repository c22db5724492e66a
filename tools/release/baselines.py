"""Checks that two releases accept each other's baselines of merges whose rules differ between them.

Usage: baselines.py OLD_BINARY NEW_BINARY

OLD_BINARY is 0.5.0 or later. Each release is the keeper once. Both must show the same values and conflicts before
and after its prune.
"""

import json
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import Node, free_loopback_address, until

TIMEOUT_SECONDS = 90
# Stands for an undo of the last write before the partition.
UNDO = ["undo"]


def put(value: object) -> list[str]:
    return ["put", json.dumps(value)]


def text(*lines: str) -> list[str]:
    return put({"t": {"$text": "".join(f"{line}\n" for line in lines)}})


TEN = put({"n": {"$counter": 10}})
RECORD = put({"l": [{"id": 1}]})
# The commands before a partition, and those of each side.
STORIES = {
    "similar": ([text("listen 80;")], [text("listen 443 ssl;")], [text("listen 8080;", "listen 443 ssl;")]),
    "back": ([text("off")], [text("on"), text("off")], [text("on")]),
    "tries": ([text("n 4")], [text("n 8"), text("n 16")], [text("n 16"), text("n 8")]),
    "counter": ([TEN, ["inc", "/n", "100"]], [UNDO], [TEN]),
    "record": ([RECORD, put({"l": []})], [UNDO], [RECORD]),
    "deleted": ([put({"a": 1}), ["rm"]], [UNDO], [["set", "/b", "2"]]),
}


def shown(node: Node) -> tuple[Any, list[tuple[str, str]]]:
    conflicts = map(json.loads, node.run("--output=json", "conflicts").splitlines())
    return node.query("export"), [(conflict["doc"], conflict["pointer"]) for conflict in conflicts]


def write_stories(keeper: Node, member: Node) -> None:
    """Writes each story twice, so that each node takes each side."""
    later = []
    for story, (before, *sides) in STORIES.items():
        for nodes in (keeper, member), (member, keeper):
            doc = f"{story}/{nodes[0].name}"
            heads = [keeper.query(verb, doc, *args)["heads"] for verb, *args in before]
            for node, commands in zip(nodes, sides, strict=True):
                for verb, *args in commands:
                    later.append((node, [verb, heads[-1][0], "--doc", doc] if [verb] == UNDO else [verb, doc, *args]))
    keeper.run("wait", "--nodes=2")
    keeper.run("peers", "block", member.name)
    for node, command in later:
        node.run(*command)
    keeper.run("peers", "unblock", member.name)
    keeper.run("wait", "--nodes=2", f"--timeout={TIMEOUT_SECONDS - 10}s")


def check(keepers_binary: str, members_binary: str) -> None:
    with tempfile.TemporaryDirectory() as root, ExitStack() as stack:

        def start(binary: str, name: str) -> Node:
            flags = ["--profile=local", f"--name={name}", f"--listen={free_loopback_address()}"]
            return Node(binary, Path(root, name), flags, timeout=TIMEOUT_SECONDS).start_in(stack)

        keeper = start(keepers_binary, "keeper")
        member = start(members_binary, "member")
        keeper.run("space", "create", "shop")
        member.run("join", keeper.query("invite")["ticket"], "--wait")

        def knows_releases() -> bool:
            return all('"version"' in node.run("--output=json", "members") for node in (keeper, member))

        def has_installed() -> bool:
            status = member.query("space", "retention")
            return bool(status.get("last_prune")) and not status["busy"]

        until("heartbeats arrive", knows_releases, TIMEOUT_SECONDS)
        write_stories(keeper, member)
        before = shown(keeper)
        assert len(before[0]) == 2 * len(STORIES) and before[1], before
        assert shown(member) == before, (shown(member), before)
        keeper.run("space", "retention", "5s", "--yes")
        until("the member installs the baseline", has_installed, TIMEOUT_SECONDS)
        assert shown(keeper) == shown(member) == before, (shown(member), before)
        print(f"ok: {member.run('--version')} accepts a baseline of {keeper.run('--version')}")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    check(sys.argv[1], sys.argv[2])
    check(sys.argv[2], sys.argv[1])
