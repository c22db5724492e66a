"""Transactions and rules. `clients/check.sh` runs this."""

from fixtures import TIMEOUT, NodeTest, Proxy

from starling_client import Space, TransactionResult, Unavailable

SALE = [
    {"op": "put", "doc": "order", "value": {"sku": "tea"}, "if_absent": True},
    {"op": "increment", "doc": "stock", "pointer": "/n", "by": -1},
]


class Transactions(NodeTest):
    def test_all_lines_are_written_as_one_unit(self) -> None:
        heads = self.space.put("till", {}).heads
        done = self.space.transact([*SALE, {"op": "put", "doc": "till", "value": {}, "if_heads": heads}], message="tea")
        stored = [TransactionResult(item.name, item.heads, item.name != "till") for item in self.space.list()]
        self.assertEqual((done.results, done.confirmed), (stored, None))
        self.assertIn("tea", self.node.run("history", "stock"))
        self.node.run("undo", done.unit, "--yes")
        self.assertIsNone(self.space.get("order"))

    def test_a_failed_or_misplaced_precondition_writes_nothing(self) -> None:
        stale = self.space.put("till", {}).heads
        self.space.put("till", {"open": True})
        line = {"op": "put", "doc": "till", "value": {}}
        for condition in [{"if_heads": stale}, {"if_absent": True}]:
            error = self.refused(self.space.transact, [*SALE, line | condition])
            self.assertEqual((error.status, error.line, error.rule), (412, 3, None))
        self.refused(self.space.transact, [*SALE, line | {"if_head": stale}])
        self.assertRaises(TypeError, self.space.transact, SALE, if_absent=True)
        self.assertEqual([item.name for item in self.space.list()], ["till"])

    def test_a_refusal_names_its_rule(self) -> None:
        self.space.put(".starling-rules", {"stock": "@.n >= 0"})
        error = self.refused(self.space.transact, SALE)
        self.assertEqual((error.code, error.line, error.rule), ("bad-value", 2, "stock"))
        self.assertIsNone(self.space.get("order"))
        error = self.refused(self.space.put, "stock", {"n": -1})
        self.assertEqual((error.line, error.rule), (None, "stock"))

    def test_a_repeat_after_a_restart_counts_once(self) -> None:
        first = self.space.transact(SALE, request_id="sale")
        self.node.stop()
        with self.assertRaises(Unavailable) as caught:
            Space(self.address, "shop", retry_s=0).transact(SALE, request_id="sale")
        self.node.start()
        self.assertEqual(self.space.transact(SALE, request_id=caught.exception.request_id).unit, first.unit)
        self.assertEqual(self.space.get("stock").value, {"n": {"$counter": -1}})

    def test_only_a_node_with_the_writes_confirms_them(self) -> None:
        two = self.start("two")
        two.run("join", self.node.run("invite"))
        proxy = Proxy(self.node, self.stack)
        space = Space(proxy.url, "shop")
        self.assertIs(space.transact(SALE, confirm=1, confirm_s=TIMEOUT).confirmed, True)
        two.stop()
        sale = self.unconfirmed(space.transact, SALE[1:], confirm=1, confirm_s=0.01)
        self.assertEqual(sale.results, [TransactionResult("stock", space.get("stock").heads, True)])
        self.node.stop()
        two.start()
        proxy.node = two
        self.assertTrue(space.confirm("order", nodes=0, timeout_s=TIMEOUT).confirmed)
        self.unconfirmed(space.confirm, "stock", nodes=0, timeout_s=0.01)
