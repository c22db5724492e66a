"""Batches, conflicts, confirmations and refused values. `clients/check.sh` runs this."""

import asyncio
import pickle
import signal
from contextlib import closing

from fixtures import CERTIFICATE, TIMEOUT, NodeTest
from nodes import until

from starling_client import BatchFailed, Confirmation, Freshness, Refused, Space, Unavailable, Unconfirmed


class Writes(NodeTest):
    def test_a_name_that_a_proxy_could_change_is_refused(self) -> None:
        for name in ["", "a//b", "/a", "a/", "a/../b", "."]:
            for call in [self.space.get, self.space.delete, self.space.conflicts]:
                with self.assertRaisesRegex(Refused, "^bad-document-name: the name"):
                    call(name)
        self.assertTrue(self.space.put(".a/..b/50% é?", {}).created)

    def test_a_batch_reports_each_line(self) -> None:
        self.space.put("old", {})
        lines = [
            {"op": "put", "doc": "d", "value": {"a": 1}},
            {"op": "increment", "doc": "d", "pointer": "/n", "by": 2},
            {"op": "put", "doc": "bad", "value": 1},
            {"op": "delete", "doc": "old"},
        ]
        with self.assertRaisesRegex(BatchFailed, "^1 of 4 lines failed.*line 3: root-not-object") as caught:
            self.space.batch(lines, message="stock take")
        self.assertNotIsInstance(caught.exception, Refused | Unavailable)
        results = pickle.loads(pickle.dumps(caught.exception)).results
        outcomes = [(result.name, result.error and result.error.code) for result in results]
        self.assertEqual(outcomes, [("d", None), ("d", None), ("bad", "root-not-object"), ("old", None)])
        found = [(item.name, item.value, item.heads) for item in self.space.list(values=True)]
        self.assertEqual(found, [("d", {"a": 1, "n": {"$counter": 2}}, results[1].heads)])
        self.assertIn("stock take", self.node.run("history", "d"))
        self.assertEqual(self.space.batch([]), [])

    def test_an_unconfirmed_write_is_stored_and_its_error_invites_no_repeat(self) -> None:
        for name, options in {"plain": {}, "conditional": {"if_absent": True}}.items():
            with self.assertRaisesRegex(Unconfirmed, "^the write is stored.*do not repeat it") as caught:
                self.space.put(name, {}, confirm=1, confirm_s=0.01, **options)
            self.assertNotIsInstance(caught.exception, Refused | Unavailable)
            result = pickle.loads(pickle.dumps(caught.exception)).result
            self.assertEqual((result.heads, result.created), (self.space.get(name).heads, True))

    def test_a_conditional_put_or_delete_answers_like_a_plain_one(self) -> None:
        space = self.space
        first = space.put("d", {"n": 1}, if_heads=[])
        self.assertEqual((first.created, first.changed, first.base, first.confirmed), (True, True, None, None))
        self.assertFalse(space.put("d", {"n": 1}, if_heads=first.heads).changed)
        second = space.put("d", {"n": 2}, base=first.heads, if_heads=first.heads)
        self.assertEqual((second.created, second.conflict, second.base), (False, False, space.get("d").heads))
        space.put("d", {"n": 1, "m": 1}, base=first.heads, if_heads=second.heads)
        self.assertEqual(space.get("d").value, {"n": 2, "m": 1})
        error = self.refused(space.delete, "d", if_heads=first.heads)
        self.assertEqual((error.code, error.line), ("precondition-failed", None))
        self.assertNotIn("line", str(error))
        self.assertRaises(TypeError, space.delete, "d", if_heads=first.heads, confrim=1)
        self.assertFalse(space.delete("d", if_heads=space.get("d").heads).created)

    def test_a_batch_of_several_requests_counts_once_when_it_is_repeated_after_a_restart(self) -> None:
        lines = [{"op": "increment", "doc": f"d/{n % 20}", "pointer": "/n", "by": 1} for n in range(300)]
        self.space.batch(lines[:270], request_id="sales")
        self.node.stop()
        self.node.start()
        self.assertEqual([result.error for result in self.space.batch(lines, request_id="sales")], [None] * 300)
        self.assertEqual([item.value for item in self.space.list(values=True)], [{"n": {"$counter": 15}}] * 20)

    def test_conflicts_are_listed_until_they_are_resolved(self) -> None:
        space = self.space
        base = space.put("d", {"a": 0, "b": 0}).heads
        space.put("d", {"a": 1, "b": 1})
        space.put("d", {"a": 2, "b": 2}, base=base)
        conflicts, shown = space.conflicts("d"), space.get("d").value
        sides = [(each.name, each.pointer, sorted(side.value for side in each.values)) for each in conflicts]
        self.assertEqual(sides, [("d", "/a", [1, 2]), ("d", "/b", [1, 2])])
        self.assertEqual(conflicts[0].values[0].value, shown["a"])
        self.assertEqual([*space.list_conflicts()], conflicts)
        space.resolve("d", "/a")
        space.resolve("d", "/b", None)
        self.assertEqual(space.get("d").value, {"a": shown["a"], "b": None})
        self.assertEqual((space.conflicts("d"), space.conflicts("absent")), ([], []))

    def test_a_winning_set_beats_a_concurrent_put_and_is_marked(self) -> None:
        space = self.space
        base = space.put("d", {"a": 0, "b": 0}).heads
        space.set("d", "/b", 1, wins=True)
        space.batch([{"op": "set", "doc": "d", "pointer": "/a", "value": 1}], wins=True)
        space.put("d", {"a": 2, "b": 2}, base=base)
        conflicts = space.conflicts("d")
        sides = [[(side.value, side.wins) for side in each.values] for each in conflicts]
        self.assertEqual(sides, [[(1, True), (2, False)]] * 2)
        self.assertEqual([*space.list_conflicts()], conflicts)

    def test_bytes_and_awaitables_are_refused(self) -> None:
        self.space.put("d", {"port": 80})
        with closing(asyncio.new_event_loop()) as loop:
            future = loop.create_future()
            future.set_result({"port": 81})
        for value in [future, b"", {"key": b"\x01"}, {"later": future}]:
            self.assertRaises(TypeError, self.space.put, "d", value)
            lines = [{"op": "delete", "doc": "d"}, {"op": "put", "doc": "e", "value": value}]
            self.assertRaises(TypeError, self.space.batch, lines)
        self.space.merge("d", {2024: (1, 2)})
        self.assertEqual(self.space.get("d").value, {"port": 80, "2024": [1, 2]})

    def test_confirmation_and_freshness_follow_another_node(self) -> None:
        self.assertEqual(self.space.freshness(), Freshness(None, "unconfirmed", others=0, connected=0))
        two = self.start("two")
        two.run("join", self.node.run("invite"))
        self.space.increment("d", "/n")
        self.assertEqual(self.space.confirm("d", nodes=1, timeout_s=TIMEOUT), Confirmation(True, ["two"], []))
        joined = Space(f"unix:{two.directory}/api.sock", "shop")
        until("the copy is confirmed", lambda: joined.freshness().state == "confirmed", TIMEOUT)
        self.assertIsInstance(joined.freshness().age_s, float)

        narrow = Space(self.url, "shop", token=self.node.run("token", "create", "till"), ca_cert=CERTIFICATE)
        until("a heartbeat matches", lambda: narrow.freshness().age_s is not None, TIMEOUT)
        freshness = narrow.freshness()
        self.assertEqual((freshness.state, freshness.others, freshness.connected), (None, 1, 1))

        two.send(signal.SIGSTOP)
        self.space.delete("d")
        for nodes in [1, "all"]:
            result = self.unconfirmed(self.space.confirm, nodes=nodes, timeout_s=0.01)
            self.assertEqual(result, Confirmation(False, [], ["two"]))
