"""Checks that two releases accept each other's baselines of merges whose rules differ between them.

Usage: baselines.py OLD_BINARY NEW_BINARY

OLD_BINARY is 0.5.0 or later. Each release is the keeper once. Neither may show other values or conflicts after its
prune than before.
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
# Releases before 0.8.0 show or list something else for these. Each has the value that later ones show.
CORRECTED: dict[str, tuple[list[list[str]], list[list[str]], list[list[str]], dict[str, Any]]] = {
    "passed": ([put({"a": 0})], [put({"a": 1}), put({"a": 2})], [put({"a": 1})], {"a": 2}),
    "created": ([], [put({"a": 1, "b": 1}), ["set", "/b", "3"], ["rm"]], [put({"b": 2})], {"b": 2}),
    "again": ([put({"a": 0})], [["set", "/b", "1"], ["rm"]], [["rm"], put({"c": 1})], {"c": 1}),
    "counted": ([], [["inc", "/n", "5"], ["rm"]], [["inc", "/n", "2"]], {"n": {"$counter": 2}}),
}
Shown = dict[str, tuple[Any, list[str]]]


def shown(node: Node) -> Shown:
    """Each document's value, and the pointers of its conflicts."""
    conflicts = [json.loads(line) for line in node.run("--output=json", "conflicts").splitlines()]
    return {
        doc: (value, [conflict["pointer"] for conflict in conflicts if conflict["doc"] == doc])
        for doc, value in node.query("export").items()
    }


def agreed(documents: Shown) -> Shown:
    return {doc: found for doc, found in documents.items() if doc.split("/")[0] in STORIES}


def write_stories(keeper: Node, member: Node, group: str) -> None:
    """Writes each story twice, so that each node takes each side."""
    later = []
    for story, (before, *sides) in (STORIES | {name: story[:3] for name, story in CORRECTED.items()}).items():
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


def check(keepers_binary: str, members_binary: str, is_keeper_new: bool) -> None:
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
        new = keeper if is_keeper_new else member
        write_stories(keeper, member, "merged")
        # A write of the new release records its corrections in the history.
        write_stories(keeper, member, "written")
        for doc in shown(new):
            if doc.split("/")[0] in CORRECTED and "/written/" in doc:
                new.run("set", doc, "/later", "1", "--confirm=1")
        before = shown(keeper), shown(member)
        assert len(agreed(before[0])) == 4 * len(STORIES) and any(listed for _, listed in before[0].values()), before
        assert agreed(before[0]) == agreed(before[1]), before
        for doc, (value, _) in shown(new).items():
            story, group, _ = doc.split("/")
            if story in CORRECTED:
                assert value == CORRECTED[story][3] | ({"later": 1} if group == "written" else {}), (doc, value)
        keeper.run("space", "retention", "5s", "--yes")
        until("the member installs the baseline", has_installed, TIMEOUT_SECONDS)
        after = shown(keeper), shown(member)
        assert after == before, (after, before)
        print(f"ok: {member.run('--version')} accepts a baseline of {keeper.run('--version')}")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    check(sys.argv[1], sys.argv[2], is_keeper_new=False)
    check(sys.argv[2], sys.argv[1], is_keeper_new=True)
