"""Checks that two releases accept each other's baselines of concurrent writes.

Usage: baselines.py OLD_BINARY NEW_BINARY

OLD_BINARY is the last release. Each release is the keeper once. Both must show the same values and conflicts, before
and after the prune.
"""

import json
import signal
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
STORIES: dict[str, tuple[list[list[str]], ...]] = {
    "similar": ([text("listen 80;")], [text("listen 443 ssl;")], [text("listen 8080;", "listen 443 ssl;")]),
    "back": ([text("off")], [text("on"), text("off")], [text("on")]),
    "tries": ([text("n 4")], [text("n 8"), text("n 16")], [text("n 16"), text("n 8")]),
    "counter": ([TEN, ["inc", "/n", "100"]], [UNDO], [TEN]),
    "record": ([RECORD, put({"l": []})], [UNDO], [RECORD]),
    "deleted": ([put({"a": 1}), ["rm"]], [UNDO], [["set", "/b", "2"]]),
    "passed": ([put({"a": 0})], [put({"a": 1}), put({"a": 2})], [put({"a": 1})]),
    "created": ([], [put({"a": 1, "b": 1}), ["set", "/b", "3"], ["rm"]], [put({"b": 2})]),
    "again": ([put({"a": 0})], [["set", "/b", "1"], ["rm"]], [["rm"], put({"c": 1})]),
    "counted": ([], [["inc", "/n", "5"], ["rm"]], [["inc", "/n", "2"]]),
}
Shown = dict[str, tuple[Any, list[str]]]


def shown(node: Node) -> Shown:
    """Each document's value, and the pointers of its conflicts."""
    conflicts = [json.loads(line) for line in node.run("--output=json", "conflicts").splitlines()]
    return {
        doc: (value, [conflict["pointer"] for conflict in conflicts if conflict["doc"] == doc])
        for doc, value in node.query("export").items()
    }


def write_stories(keeper: Node, member: Node, group: str) -> None:
    """Writes each story twice, so that each node takes each side."""
    later = []
    for story, (before, *sides) in STORIES.items():
        for nodes in (keeper, member), (member, keeper):
            doc = f"{story}/{group}/{nodes[0].name}"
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


def check(old_binary: str, new_binary: str, upgraded: str) -> None:
    with tempfile.TemporaryDirectory() as root, ExitStack() as stack:

        def start(name: str) -> Node:
            flags = ["--profile=local", f"--name={name}", f"--listen={free_loopback_address()}"]
            return Node(old_binary, Path(root, name), flags, timeout=TIMEOUT_SECONDS).start_in(stack)

        # A space that the new release created alone would refuse the old one.
        keeper = start("keeper")
        member = start("member")
        keeper.run("space", "create", "shop")
        member.run("join", keeper.query("invite")["ticket"], "--wait")

        def knows_releases() -> bool:
            return all('"version"' in node.run("--output=json", "members") for node in (keeper, member))

        def has_installed() -> bool:
            status = member.query("space", "retention")
            return bool(status.get("last_prune")) and not status["busy"]

        until("heartbeats arrive", knows_releases, TIMEOUT_SECONDS)
        new = keeper if upgraded == keeper.name else member
        new.stop(signal.SIGTERM)
        new.binary = new_binary
        new.start()
        write_stories(keeper, member, "merged")
        # A write on top of a merge can add changes that record its result.
        write_stories(keeper, member, "written")
        for doc in shown(new):
            if "/written/" in doc:
                new.run("set", doc, "/later", "1", "--confirm=1")
        before = shown(keeper), shown(member)
        assert len(before[0]) == 4 * len(STORIES) and any(listed for _, listed in before[0].values()), before
        assert before[0] == before[1], before
        keeper.run("space", "retention", "5s", "--yes")
        until("the member installs the baseline", has_installed, TIMEOUT_SECONDS)
        after = shown(keeper), shown(member)
        assert after == before, (after, before)
        print(f"ok: {member.run('--version')} accepts a baseline of {keeper.run('--version')}")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    check(sys.argv[1], sys.argv[2], upgraded="member")
    check(sys.argv[1], sys.argv[2], upgraded="keeper")
