"""The collectors in `examples`, through kills and edits. `clients/check.sh` runs this."""

import json
import os
import re
import shlex
import sqlite3
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from threading import Event

from fixtures import BINARY, TIMEOUT, NodeTest, Proxy
from nodes import until

from starling_client import Space

EXAMPLES = Path(__file__).parents[3] / "examples"
# A conditional deletion can be sent as a transaction.
DELETION = re.compile(rb"DELETE |POST \S+/transactions")
# Text that would break a command or a statement that included it.
AWKWARD = """é '); drop table records; -- "$(exit 1)" `exit 1` %s \\n"""


class PythonCollector(NodeTest):
    def command(self, url: str) -> list[str]:
        return [sys.executable, str(EXAMPLES / "python/collect.py"), url, "site-*", str(self.database)]

    def setUp(self) -> None:
        super().setUp()
        self.database = self.home / "records.db"
        (self.home / "starling").symlink_to(BINARY)
        for name in ["site-1", "site-2"]:
            self.node.run("space", "create", name)
        self.sites = [Space(self.address, name) for name in ["site-1", "site-2"]]

    def collect(self, on_delete: Callable[[], None] = lambda: None) -> subprocess.Popen[bytes]:
        """Starts a collector. `on_delete` runs before each of its deletions reaches the node."""
        proxy = Proxy(self.node, self.stack)
        proxy.on_send = lambda data: on_delete() if DELETION.match(data) else None
        environment = {**os.environ, "PATH": f"{self.home}:{os.environ['PATH']}"}
        collector = subprocess.Popen(self.command(proxy.url), env=environment, stdout=subprocess.DEVNULL)
        self.stack.callback(collector.wait, TIMEOUT)
        self.stack.callback(collector.terminate)
        return collector

    def rows(self) -> list[tuple[str, object]]:
        with closing(sqlite3.connect(self.database, timeout=TIMEOUT)) as database:
            rows = database.execute("select name, value from records order by name, value").fetchall()
        return [(name, json.loads(value)) for name, value in rows]

    def left(self) -> int:
        return sum(len(list(site.list("records/"))) for site in self.sites)

    def await_collection(self) -> None:
        until("no record is left", lambda: self.left() == 0, TIMEOUT)

    def kill_at_deletion(self, number: int) -> None:
        """Kills a collector that has stored a record, and whose deletion of it never arrives."""
        passes = iter(range(number - 1))
        reached = Event()
        killed = Event()

        def on_delete() -> None:
            if next(passes, None) is None:
                reached.set()
                killed.wait(TIMEOUT)
                raise ConnectionError

        collector = self.collect(on_delete)
        self.assertTrue(reached.wait(TIMEOUT))
        collector.kill()
        collector.wait(TIMEOUT)
        killed.set()

    def test_no_record_is_lost_doubled_or_left_after_kills(self) -> None:
        records = [(f"records/{n} {AWKWARD}", {"n": n, "text": AWKWARD}) for n in range(5)]
        for site in self.sites:
            site.put("settings", {})
            site.put_entry("records/live", {}, 3600)
            for name, value in records:
                site.put(name, value)
        for deleted in [1, 2, 3]:
            self.kill_at_deletion(2)
            self.assertEqual((len(self.rows()), self.left()), (deleted + 1, 10 - deleted))
        collectors = [self.collect(), self.collect()]
        self.await_collection()
        self.sites[0].put("records/late", {})
        self.await_collection()
        self.assertEqual(self.rows(), [record for record in records for _ in self.sites] + [("records/late", {})])
        self.assertTrue(all(site.get("settings") and site.get("records/live") for site in self.sites))
        self.assertEqual([collector.poll() for collector in collectors], [None, None])

    def test_a_record_that_is_edited_meanwhile_is_read_again(self) -> None:
        self.sites[0].put("records/a", {"n": 1})
        left_at_deletions: list[int] = []

        def edit_once() -> None:
            left_at_deletions.append(self.left())
            if len(left_at_deletions) == 1:
                self.sites[0].put("records/a", {"n": 2})

        self.collect(edit_once)
        self.await_collection()
        # The rows alone prove too little: a watch may see the edit just before a deletion without a condition.
        self.assertEqual(left_at_deletions, [1, 1])
        self.assertEqual(self.rows(), [("records/a", {"n": 1}), ("records/a", {"n": 2})])

    def test_a_value_that_events_omit_is_collected(self) -> None:
        value = {str(n): "\x01" * 150_000 for n in range(5)}
        for field, text in value.items():
            self.sites[0].merge("records/large", {field: text})
        self.collect()
        self.await_collection()
        self.assertTrue(self.rows() == [("records/large", value)])


class ShellCollector(PythonCollector):
    def command(self, url: str) -> list[str]:
        script = shlex.join([str(EXAMPLES / "shell/collect.sh"), str(self.database)])
        watch = ["watch", "records/", "--initial", "--exec", script]
        return [BINARY, "--node", url, "--space=site-*", *watch]
