"""A client whose address moves to a node that is behind. `clients/check.sh` runs this."""

import subprocess
import sys
from unittest.mock import patch

from fixtures import TIMEOUT, NodeTest, Proxy
from nodes import until

from starling_client import Space


class Failover(NodeTest):
    def setUp(self) -> None:
        super().setUp()
        for name in ["changed", "deleted", "unmatched", "other", "deleted-there"]:
            self.space.put(name, {"n": 0})
        self.backup = self.start("two")
        self.backup.run("join", "--wait", self.node.run("invite"))
        self.backup.run("sql", "", "select 1")
        until("the nodes part", lambda: self.backup.attempt("peers", "block", "one").returncode == 0, TIMEOUT)
        self.proxy = Proxy(self.node, self.stack)
        self.remote = Space(self.proxy.url, "shop")
        self.follower = self.stack.enter_context(self.remote.follow(where="@.n < 9"))
        self.remote.put("changed", {"n": 1})
        self.remote.put("new", {"n": 1})
        self.remote.put("unmatched", {"n": 9})
        self.remote.delete("deleted")
        self.follower.catch_up()
        self.backup.run("put", "other", '{"n": 2}')
        self.backup.run("rm", "deleted-there")
        self.proxy.node = self.backup
        self.node.stop()
        until("other documents flow", lambda: self.follower.get("other") == {"n": 2}, TIMEOUT)

    def test_nothing_goes_back_or_is_confirmed_until_the_node_has_caught_up(self) -> None:
        expected = {"changed": {"n": 1}, "new": {"n": 1}, "other": {"n": 2}}
        self.assertEqual((self.follower.snapshot(), self.follower.is_current), (expected, False))
        for name in ["changed", "deleted", "new", None]:
            self.unconfirmed(self.remote.confirm, name, nodes=0, timeout_s=0)
        self.backup.run("peers", "unblock", "one")
        self.node.start()
        until("it is current", lambda: self.follower.is_current, TIMEOUT)
        self.assertEqual(self.follower.snapshot(), expected)
        self.assertTrue(self.remote.confirm(nodes=1, timeout_s=TIMEOUT).confirmed)

    def test_heads_that_never_arrive_are_given_up(self) -> None:
        with patch.multiple("starling_client.failover", HOLD_MAX_S=0, REVIEW_PERIOD_S=0), self.assertLogs():
            self.follower.catch_up()
        self.assertEqual((self.follower.get("changed"), self.follower.get("new")), ({"n": 0}, None))


class KillSwitch(NodeTest):
    def test_the_example_is_off_after_a_stop_and_without_its_node(self) -> None:
        command = [sys.executable, "examples/python/kill_switch.py", self.address, "shop"]
        example = self.stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        self.stack.callback(example.kill)
        assert example.stdout
        self.assertIn("on\n", example.stdout)
        self.space.put("stops/checkout/1", {})
        self.assertEqual(next(example.stdout), "off\n")
        self.space.delete("stops/checkout/1")
        self.assertEqual(next(example.stdout), "on\n")
        self.node.stop()
        self.assertEqual(next(example.stdout), "off\n")
        self.assertFalse(self.space.is_ready())
