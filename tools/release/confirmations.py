#!/usr/bin/env python3
"""Runs every command that confirms, in every layout, and compares its exit code with what the far member holds.

A command must succeed only once the far member has its writes, and exit with 6 if that member cannot get them.
Prints each cell that fails, and then exits with 1. Needs Linux, but no root.
"""

import argparse
import itertools
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, nullcontext
from dataclasses import dataclass
from enum import Enum, IntEnum
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from balancer import Balancer
from hubs_and_leaves import SPACE, TIMEOUT, Fleet
from nodes import Node, until
from two_sites import WRITES_PER_SECOND_MIN

FAR = "shop"
NAMED = f"--confirm-from={FAR}"
# The count is that of all other members, so it needs the far one.
QUORUMS = (NAMED, "--confirm=4", "--confirm=all")
CELLS_AT_ONCE = 24
SUCCESS_TIMEOUT_SECONDS = 60
# A command that must fail gets this long to report a false success.
FAILURE_TIMEOUT_SECONDS = 2
FAILURE_TIMEOUT_ROUND_TRIPS = 12


@dataclass(frozen=True)
class Row:
    # `~` is the cell's own prefix, which holds the documents a and b. `Cell.prepare` creates them, and the files.
    command: str
    # The documents that the command changes.
    changes: str = "a"
    quorums: tuple[str, ...] = (NAMED,)

    @property
    def name(self) -> str:
        return self.command.split()[0]


ROWS = [
    Row("put ~a @files/a.json", quorums=QUORUMS),
    Row("set ~a /v 7"),
    Row("patch ~a @files/a.json"),
    Row("edit ~a"),
    Row("inc ~a /count"),
    Row("insert ~a /list/0 7"),
    Row("splice ~a /text 0 0 x"),
    Row("resolve ~a /v 7"),
    Row("rm ~a"),
    Row("rm --prefix ~ --yes", "ab"),
    Row("revert ~a --to {heads}"),
    Row("revert --prefix ~ --to 1d", "ab"),
    Row("undo {heads} --doc ~a"),
    Row("undo {unit} --prefix ~", "ab"),
    Row("batch lines", "abc", QUORUMS),
    Row("batch lines --atomic", "abc", QUORUMS),
    Row("import files --prefix ~", "ac", QUORUMS),
    Row("apply files --prefix ~", "ac", (*QUORUMS, "")),
    Row("apply files --prefix ~ --prune", "abc", (NAMED, "--confirm=all")),
    Row("apply files --bundle ~c", "c"),
    Row("wait ~a", quorums=("--nodes=5", "--nodes=all")),
    Row("wait", quorums=("--nodes=5", "--nodes=all")),
]


class Layout(Enum):
    """The columns. Each has a title, and the hosts that get its requests."""

    DIRECT = ("directly", "east-2")
    LEAF = ("from a leaf", "office")
    BALANCER = ("behind a balancer", "east", "east-2")
    TOKEN = ("with a prefix token", "east-2")
    WRONG_TOKEN = ("outside a token's prefix", "east-2")


class State(Enum):
    HEALTHY = "healthy"
    # The balancer sends the writes to a host that is cut off, and the other requests to a healthy one.
    CUT_OFF = "writer cut off"
    FULL = "far member full"


class Exit(IntEnum):
    DONE = 0
    NOT_FOUND = 3
    NOT_ALLOWED = 4
    UNCONFIRMED = 6


@dataclass
class Cell:
    row: Row
    quorum: str
    layout: Layout
    state: State
    expected: Exit

    def __str__(self) -> str:
        return f"{self.state.value}, {self.layout.value[0]}: {self.row.command} {self.quorum}".strip()

    def prepare(self, node: Node, directory: Path) -> None:
        """Creates the documents and the files that the command works on."""
        self._directory = directory
        self._prefix = f"{self.layout.name}/{directory.name}/"
        value = {"v": 0, "count": {"$counter": 0}, "list": [], "text": {"$text": ""}}
        writes = [{"op": "put", "doc": self._prefix + name, "value": value} for name in "ab"]
        created = node.call("POST", f"{SPACE}/transactions", {"writes": writes})
        [heads] = created["results"][0]["heads"]
        if self.row.name in ("resolve", "revert"):
            for side in (1, 2):
                node.call("PUT", f"{SPACE}/docs/{self._prefix}a?base={heads}", {**value, "v": side})
        self._before = self._versions(node)
        self._command = self.row.command.replace("~", self._prefix).format(heads=heads, unit=created["unit"])

        (directory / "files").mkdir(parents=True)
        for name in "ac":
            (directory / f"files/{name}.json").write_text('{"v": 7}')
        lines = [{"op": "put", "doc": self._prefix + name, "value": {"v": 7}} for name in "ac"]
        lines.append({"op": "delete", "doc": self._prefix + "b"})
        (directory / "lines").write_text("\n".join(map(json.dumps, lines)))

    def check(self, fleet: Fleet, failure_timeout_seconds: float) -> bool:
        """Runs the command, and prints what is wrong with its outcome."""
        near = [fleet.hosts[name] for name in self.layout.value[1:]]
        written = {*self.row.changes} if self.expected in (Exit.DONE, Exit.UNCONFIRMED) else set()
        if self.row.name == "wait" and written:
            # A wait covers only what the answering node has.
            near[0].call("PUT", f"{SPACE}/docs/{self._prefix}a", {})
            until("the near hosts have the write", lambda: all(map(self._changed, near)), TIMEOUT)
        seconds = failure_timeout_seconds if self.expected is Exit.UNCONFIRMED else SUCCESS_TIMEOUT_SECONDS
        with ExitStack() as stack:
            command = [near[0].binary, *self._route(stack, fleet, near), *f"{self._command} {self.quorum}".split()]
            done = subprocess.run(
                [*command, f"--timeout={round(1_000 * seconds)}ms"],
                cwd=self._directory,
                env={**os.environ, "VISUAL": "cp files/a.json"},
                input="",
                capture_output=True,
                text=True,
                timeout=TIMEOUT,
                check=False,
            )
            far = self._changed(fleet.hosts[FAR])
        fleet.check_firewalls()
        # `apply` also asks the members before it writes.
        if self.row.name == "apply" and done.returncode and "nothing was written" in done.stderr:
            written = set()
        found = outcome(done.returncode, {name for node in near for name in self._changed(node)}, far)
        expected = outcome(self.expected, written, written if self.expected is Exit.DONE else set())
        if found != expected:
            printed = " ".join(done.stderr.split())
            print(f"FAILED {self}\n  expected {expected}\n  found    {found}\n  {printed}", flush=True)
        return found == expected

    def _route(self, stack: ExitStack, fleet: Fleet, near: list[Node]) -> list[str]:
        if self.layout in (Layout.DIRECT, Layout.LEAF):
            return [f"--data-dir={near[0].directory}"]
        if self.layout is not Layout.BALANCER:
            return [f"--node={fleet.url}", "--token-file=../token"]
        turns = itertools.cycle(near)

        def choose(method: str, path: str) -> Node:
            if self.state is not State.CUT_OFF:
                return next(turns)
            return near[0] if method == "GET" or path.endswith(("/wait", "/compare")) else near[1]

        return [f"--node={Balancer(stack, choose).url}"]

    def _versions(self, node: Node) -> set[tuple[str, ...]]:
        items = node.call("GET", f"{SPACE}/docs?prefix={self._prefix}&allow_stale=true")["items"]
        return {(item["name"].removeprefix(self._prefix), *sorted(item["heads"])) for item in items}

    def _changed(self, node: Node) -> set[str]:
        return {version[0] for version in self._versions(node) ^ self._before}


def outcome(code: int, near: set[str], far: set[str]) -> str:
    return f"exit {code:d}, written {sorted(near)}, on {FAR} {sorted(far)}"


def table() -> Iterator[Cell]:
    layouts = (Layout.DIRECT, Layout.LEAF, Layout.BALANCER, Layout.TOKEN)
    for row in ROWS:
        for quorum, layout in itertools.product(row.quorums, layouts):
            if row.command == "wait" and layout is Layout.TOKEN:
                yield Cell(row, quorum, layout, State.HEALTHY, Exit.NOT_ALLOWED)
                continue
            yield Cell(row, quorum, layout, State.HEALTHY, Exit.DONE)
            yield Cell(row, quorum, layout, State.FULL, Exit.UNCONFIRMED)
            if layout is Layout.BALANCER and row.name != "wait":
                yield Cell(row, quorum, layout, State.CUT_OFF, Exit.UNCONFIRMED)
        if NAMED in row.quorums:
            yield Cell(row, "--confirm-from=nobody", Layout.TOKEN, State.HEALTHY, Exit.NOT_FOUND)
        if row.name in ("put", "apply", "wait") or "--atomic" in row.command:
            yield Cell(row, row.quorums[0], Layout.WRONG_TOKEN, State.HEALTHY, Exit.NOT_ALLOWED)


def confirming_commands(binary: str, *path: str) -> Iterator[str]:
    """Yields the commands and subcommands whose help lists `--confirm`."""
    text = subprocess.check_output([binary, *path, "--help"], text=True)
    if re.search(r"^ +(-\w, )?--confirm(-from)? <", text, re.MULTILINE):
        yield " ".join(path)
    for section in re.findall(r"[Cc]ommands:\n((?: .*\n)+)", text):
        for name in re.findall(r"^  (?!help )([a-z][\w-]*)", section, re.MULTILINE):
            yield from confirming_commands(binary, *path, name)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath)
    parser.add_argument("--round-trip-ms", type=int, default=80, help="between the sites")
    parser.add_argument("--busy", action="store_true", help="make 50 other writes a second, in both sites")
    parser.add_argument("--only", type=re.compile, default="", help="run the cells whose title matches this expression")
    args = parser.parse_args()
    if not (cells := [cell for cell in table() if args.only.search(str(cell))]):
        parser.error("no cell matches --only")
    for name in [name for name in os.environ if name.startswith("STARLING_")]:
        del os.environ[name]
    if differing := {"wait", *confirming_commands(args.binary)} ^ {row.name for row in ROWS}:
        sys.exit(f"the rows and the commands with --confirm differ in {sorted(differing)}")
    round_trip_seconds = args.round_trip_ms / 1_000
    failure_timeout_seconds = FAILURE_TIMEOUT_SECONDS + FAILURE_TIMEOUT_ROUND_TRIPS * round_trip_seconds

    def check(state: State, far_writer: str) -> bool:
        began = time.monotonic()
        if not (chosen := [cell for cell in cells if cell.state is state]):
            return True
        load = fleet.load("east-2", far_writer)
        with load.running() if args.busy else nullcontext():
            passed = [*pool.map(lambda cell: cell.check(fleet, failure_timeout_seconds), chosen)]
        print(f"{state.value}: {sum(passed)} of {len(passed)} cells pass, in {time.monotonic() - began:.0f} s", flush=True)
        if args.busy and load.writes_per_second() < WRITES_PER_SECOND_MIN:
            print(f"FAILED {state.value}: the load was only {load.writes_per_second():.1f} writes a second")
            return False
        return all(passed)

    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        pool = stack.enter_context(ThreadPoolExecutor(CELLS_AT_ONCE))
        fleet = Fleet(stack, args.binary, home, round_trip_seconds)
        hub = fleet.hosts["east-2"]
        (home / "token").write_text(hub.run("token", "create", "app", "--role=writer", f"--prefix={Layout.TOKEN.name}/"))
        for number, cell in enumerate(cells):
            cell.prepare(hub, home / str(number))
        hub.run("wait", f"--nodes={len(fleet.hosts)}", f"--timeout={TIMEOUT}s")
        verdicts = [check(State.HEALTHY, FAR)]
        with fleet.cut_off("east-2"):
            verdicts.append(check(State.CUT_OFF, FAR))
        fleet.exhaust_quota(FAR)
        verdicts.append(check(State.FULL, "west"))
    return int(not all(verdicts))


if __name__ == "__main__":
    sys.exit(main())
