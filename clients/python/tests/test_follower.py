"""Followers through forks, proxies, new tokens and waiting nodes. `clients/check.sh` runs this."""

import multiprocessing
import signal
from queue import Queue

from fixtures import CERTIFICATE, TIMEOUT, NodeTest, Proxy
from nodes import until

from starling_client import Change, Space, Unavailable, Waiting


class Followers(NodeTest):
    def test_parent_and_child_both_follow_after_a_fork(self) -> None:
        remote = Space(self.url, "shop", token=self.node.run("token", "create", "web"), ca_cert=CERTIFICATE)
        context = multiprocessing.get_context("fork")
        answers, registration = context.Queue(), self.space.register("live", {}, 3600)
        with registration, remote.follow() as follower:

            def work() -> None:
                self.space.increment("d", "/n")
                until("the child follows", lambda: "d" in follower.snapshot(), TIMEOUT)
                answers.put((follower.get("d"), follower.is_current))
                follower.close()
                registration.__exit__(None, None, None)

            child = context.Process(target=work, daemon=True)
            child.start()
            self.assertEqual(answers.get(timeout=TIMEOUT), ({"n": {"$counter": 1}}, True))
            child.join()
            self.assertEqual(child.exitcode, 0)
            self.space.increment("d", "/n")
            until("the parent follows", lambda: follower.get("d") == {"n": {"$counter": 2}}, TIMEOUT)
            self.assertEqual(self.space.get("live").value, {})

    def test_a_follower_shows_only_whole_transactions(self) -> None:
        totals: list[int] = []

        def add_total(_: object) -> None:
            totals.append(sum(value["n"] for value in follower.snapshot().values()))

        with self.space.follow(on_change=add_total) as follower:
            for n in range(1, 51):
                self.space.transact([{"op": "put", "doc": doc, "value": {"n": by}} for doc, by in [("a", n), ("b", -n)]])
            until("it has the last", lambda: follower.get("b") == {"n": -50} and totals, TIMEOUT)
        self.assertEqual(set(totals), {0})

    def test_a_hold_outlasts_the_retry_time_and_then_marks_the_state(self) -> None:
        # The first part uses up the quota, which keeps the second out.
        other = self.start("two", "--space-quota=64KiB")
        other.run("join", "--wait", self.node.run("invite"))
        self.space.transact([{"op": "put", "doc": doc, "value": {"text": "x" * 70_000}} for doc in ["a", "b"]])
        until("a part arrives", lambda: other.run("ls"), TIMEOUT)
        space = Space(f"unix:{other.directory}/api.sock", "shop", retry_s=3)
        with space.follow(hold_s=8, local=True) as follower:
            self.assertEqual((len(follower.snapshot()), follower.is_whole), (1, False))
            other.stop()
            other.flags = other.flags[:-1]
            other.start()
            until("the rest arrives", lambda: follower.is_whole, TIMEOUT)
            self.assertEqual(len(follower.snapshot()), 2)

    def test_a_follower_outlasts_the_errors_of_a_proxy(self) -> None:
        proxy = Proxy(self.node, self.stack)
        self.space.put("old", {})
        with Space(proxy.url, "shop").follow() as follower:
            proxy.status = 404
            self.assertEqual(self.refused(Space(proxy.url, "shop").follow).status, 404)
            self.node.stop()
            for proxy.status in [404, 429, 500]:
                until("it is refused", lambda: getattr(follower.reason, "status", None) == proxy.status, TIMEOUT)
                self.assertEqual((follower.snapshot(), follower.is_current), ({"old": {}}, False))
            self.node.start()
            self.space.delete("old")
            self.space.increment("new", "/n", 3)
            proxy.status = None
            follower.catch_up()
            self.assertEqual((follower.snapshot(), follower.is_current), ({"new": {"n": {"$counter": 3}}}, True))

    def test_a_follower_continues_with_a_renewed_token(self) -> None:
        tokens = [self.node.run("token", "create", "first")]
        remote = Space(self.url, "shop", token=lambda: tokens[-1], ca_cert=CERTIFICATE)
        with remote.follow() as follower:
            self.node.run("token", "revoke", "first")
            until("it is refused", lambda: getattr(follower.reason, "status", None) == 401, TIMEOUT)
            self.space.put("d", {"n": 1})
            self.assertEqual((follower.snapshot(), follower.is_current), ({}, False))
            tokens.append(self.node.run("token", "create", "second"))
            follower.catch_up()
            self.assertEqual((follower.get("d"), remote.get("d").value), ({"n": 1}, {"n": 1}))

    def test_the_spaces_of_a_pattern_stay_apart(self) -> None:
        first, second = Space(self.address, "shop-1"), Space(self.address, "shop-2")
        self.node.run("space", "create", "shop-1")
        first.put("sale", {"cents": 100})
        with Space(self.address, "shop-*").follow() as follower:
            self.node.run("space", "create", "shop-2")
            second.put("sale", {"cents": 250})
            second.put_entry("till", {}, 3600)
            follower.catch_up()
            rest = {"shop-2/sale": {"cents": 250}, "shop-2/till": {}}
            self.assertEqual(follower.snapshot(), {"shop-1/sale": {"cents": 100}, **rest})
            first.delete("sale")
            follower.catch_up()
            self.assertEqual(follower.snapshot(), rest)

    def test_a_local_follower_starts_while_a_space_is_joining(self) -> None:
        self.space.put("d", {"n": 1})
        ticket = self.node.run("invite")
        self.node.send(signal.SIGSTOP)
        two = self.start("two", "--join", ticket)
        until("the join is pending", lambda: two.request("GET", "/v1/spaces/shop")[0] == 200, TIMEOUT)
        with Space(f"unix:{two.directory}/api.sock", "shop").follow(local=True) as follower:
            self.assertIsInstance(follower.reason, Waiting)
            self.assertEqual((follower.snapshot(), follower.is_current, follower.reason.spaces), ({}, False, ["shop"]))
            self.node.send(signal.SIGCONT)
            until("it is current", lambda: follower.is_current, TIMEOUT)
            self.assertEqual(follower.snapshot(), {"d": {"n": 1}})

    def test_catch_up_waits_for_the_callers_own_writes(self) -> None:
        with self.space.follow(where="@.on == true") as follower:
            for n in range(20):
                value = {"on": n % 3 > 0, "n": n // 2}
                self.space.put("d", value)
                follower.catch_up()
                self.assertEqual((follower.get("d"), follower.is_current), (value if value["on"] else None, True))
        self.assertFalse(follower.is_current)
        self.assertRaises(Unavailable, follower.catch_up)

    def test_a_callback_gets_names_previous_values_and_conflicts(self) -> None:
        space = self.space
        calls: Queue[list[Change]] = Queue()

        def on_change(changes: list[Change]) -> None:
            calls.put(changes)
            raise RuntimeError("the follower must outlast this")

        base = space.put("d", {"a": 0}).heads
        with self.assertLogs("starling_client", "ERROR"), space.follow(on_change=on_change):
            space.put("d", {"a": 1})
            self.assertEqual(calls.get(timeout=TIMEOUT), [Change("d", {"a": 1}, {"a": 0}, conflict=False)])
            space.put("d", {"a": 2}, base=base)
            shown = space.get("d").value
            self.assertEqual(calls.get(timeout=TIMEOUT), [Change("d", shown, {"a": 1}, conflict=True)])
            space.resolve("d", "/a")
            self.assertEqual(calls.get(timeout=TIMEOUT), [Change("d", shown, shown, conflict=False)])
            self.node.stop()
            self.node.start()
            space.delete("d")
            self.assertEqual(calls.get(timeout=TIMEOUT), [Change("d", None, shown, conflict=False)])
