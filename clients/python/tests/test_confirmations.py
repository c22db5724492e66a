"""Confirmations of several writes. `clients/check.sh` runs this."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from unittest.mock import patch

from fixtures import CERTIFICATE, TIMEOUT, NodeTest

from starling_client import Confirmation, Space, Unconfirmed

SALE = [{"op": "put", "doc": "sales/order", "value": {"sku": "tea"}}, {"op": "delete", "doc": "sales/0"}]
# One document more than a wait takes.
IMPORT = [{"op": "put", "doc": f"sales/{n}", "value": {}} for n in range(257)]


class MockNode(BaseHTTPRequestHandler):
    """A node whose members confirm each subject in the order of `server.holders`. The first answers.

    The subjects are the space, the first 256 documents of `IMPORT`, and its last. The key is the number of documents.
    """

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if "writes" in body:
            answer = {"unit": "u", "results": [{**line, "heads": ["0"], "changed": True} for line in body["writes"]]}
        else:
            keys = self.server.holders[len(body.get("docs", []))][: body["nodes"]]
            groups = {"holders": keys, "missing": [key for key in "abc" if key not in keys], "not_waited_for": []}
            answer = {group: [{"key": key, "name": key} for key in members] for group, members in groups.items()}
            answer.update(satisfied=len(keys) == body["nodes"], position="0")
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())


class Confirmations(NodeTest):
    def test_only_members_with_every_part_count(self) -> None:
        server = self.stack.enter_context(HTTPServer(("127.0.0.1", 0), MockNode))
        Thread(target=server.serve_forever, args=[0.01]).start()
        self.stack.callback(server.shutdown)
        for holders, expected in [
            (["abc", "ab", "ac"], Confirmation(False, [], ["b", "c"])),
            (["abc", "abc", "acb"], Confirmation(True, ["b"], ["c"])),
            (["abc", "cba", "cba"], Confirmation(True, ["b"], ["c"])),
            (["ab", "cd", "cd"], Confirmation(False, [], ["b", "c", "d"])),
        ]:
            server.holders = dict(zip([0, 256, 1], holders, strict=True))
            space = Space(f"http://127.0.0.1:{server.server_port}", "shop")
            space.transact(IMPORT)
            result = space.confirm(nodes=1) if expected.confirmed else self.unconfirmed(space.confirm, nodes=1)
            self.assertEqual(result, expected, holders)

    def test_a_wait_for_the_reachable_members_needs_one_of_them(self) -> None:
        a, b, c = ({"key": key, "name": key} for key in "abc")
        answer = {"satisfied": True, "holders": [a, b], "missing": [], "not_waited_for": [c]}
        with patch("starling_client.transport.Transport.attempt", return_value=(answer, {})) as attempt:
            self.assertEqual(self.space.confirm(nodes="reachable"), Confirmation(True, ["b"], ["c"]))
            answer.update(holders=[a], not_waited_for=[b, c])
            result = self.unconfirmed(self.space.confirm, nodes="reachable")
            self.assertEqual(result, Confirmation(False, [], ["b", "c"]))
            # For "all", the node leaves out only members that will not return.
            self.assertTrue(self.space.confirm(nodes="all").confirmed)
            answer.update(satisfied=False, problem={"detail": "an edit is overdue", "hint": "readmit it"})
            self.assertRaisesRegex(Unconfirmed, "an edit is overdue; readmit it", self.space.confirm, nodes="all")
        asked = [call.args[0].body["nodes"] for call in attempt.call_args_list]
        self.assertEqual(asked, ["reachable", "reachable", "all", "all"])

    def test_a_prefix_token_confirms_its_documents(self) -> None:
        two = self.start("two")
        two.run("join", self.node.run("invite"))
        token = self.node.run("token", "create", "till", "--role=writer", "--prefix=sales/")
        till = Space(self.url, "shop", token=token, ca_cert=CERTIFICATE)
        self.assertEqual(self.refused(till.confirm, nodes=1).code, "not-allowed")
        till.batch({"op": "put", "doc": f"sales/{n}", "value": {}} for n in range(260))
        self.assertTrue(till.transact(SALE, confirm=1, confirm_s=TIMEOUT).confirmed)
        self.assertEqual(till.confirm(nodes=1, timeout_s=TIMEOUT), Confirmation(True, ["two"], []))
        two.stop()
        self.space.put("sales/other", {})
        self.assertEqual(self.unconfirmed(till.confirm, nodes=1, timeout_s=0.01), Confirmation(False, [], ["two"]))
