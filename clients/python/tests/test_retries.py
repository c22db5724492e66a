"""Retries through a balancer, whose next attempt may reach another node. `clients/check.sh` runs this."""

import errno
import json
import socket
import time
from collections.abc import Callable
from contextlib import closing
from email.utils import formatdate
from functools import partial
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import product, repeat
from threading import Thread
from typing import Any
from unittest.mock import DEFAULT, Mock, patch

from fixtures import TIMEOUT, NodeTest, Proxy
from nodes import Node, until

from starling_client import Refused, Space, Unavailable

SEED = {"n": {"$counter": 0}, "list": [1, 2, 3], "text": {"$text": "ab"}, "flag": 0}
SET = {"op": "set", "pointer": "/flag", "value": 1}
INCREMENT = {"op": "increment", "pointer": "/n", "by": 1}

# Takes a client, a document and its heads.
Write = Callable[[Space, str, list[str]], object]


def batch(*lines: dict[str, Any]) -> Write:
    return lambda space, doc, _: space.batch({**line, "doc": doc} for line in lines)


def json_patch(**step: object) -> Write:
    return lambda space, doc, _: space.patch(doc, [step, {"op": "replace", "path": "/flag", "value": 1}])


UNREPEATABLE: dict[str, Write] = {
    "increment": lambda space, doc, _: space.increment(doc, "/n"),
    "append": lambda space, doc, _: space.set(doc, "/list/-", 4),
    "if_heads": lambda space, doc, heads: space.set(doc, "/flag", 1, if_heads=heads),
    "if_absent": lambda space, doc, _: space.put(doc, {}, if_absent=True),
    "put if_heads": lambda space, doc, heads: space.put(doc, {"flag": 1}, base=heads, if_heads=heads),
    "delete if_heads": lambda space, doc, heads: space.delete(doc, if_heads=heads),
    "patch test": json_patch(op="test", path="/flag", value=0),
    "patch add": json_patch(op="add", path="/list/0", value=0),
    "patch remove": json_patch(op="remove", path="/list/0"),
    "batch insert": batch(SET, {"op": "insert", "pointer": "/list/0", "value": 0}),
    "batch splice": batch({"op": "splice", "pointer": "/text", "at": 0, "insert": "c"}),
    "batch remove": batch({"op": "remove", "pointer": "/list/0"}),
    "transaction increment": lambda space, doc, _: space.transact([{**INCREMENT, "doc": doc}]),
    "transaction if_heads": lambda space, doc, heads: space.transact([{**SET, "doc": doc, "if_heads": heads}]),
}
REPEATABLE: dict[str, Write] = {
    "put": lambda space, doc, _: space.put(doc, {"flag": 1}),
    "merge": lambda space, doc, _: space.merge(doc, {"flag": 1}),
    "set": lambda space, doc, _: space.set(doc, "/list/0", 9),
    "delete": lambda space, doc, _: space.delete(doc),
    "patch": json_patch(op="add", path="/new", value=1),
    "batch": batch(SET, {"op": "remove", "pointer": "/list"}),
    "transaction": lambda space, doc, _: space.transact([{**SET, "doc": doc}]),
}
# The first node applies the write before these failures.
APPLIED = ["lost", "502", "524"]
REFUSED = ["429", "busy"]
UNSENT = {"timeout": TimeoutError(), "unreachable": OSError(errno.EHOSTUNREACH, "no route to host"), "token": None}


class Balancer(ThreadingHTTPServer):
    """Sends a request to `first` while there are `failures`, and then to `then`."""

    first: Node
    then: Node
    failures: list[str]
    retry_after = "0"
    # Of the last request.
    method: str


class Forward(BaseHTTPRequestHandler):
    server: Balancer

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.method = self.command
        node = self.server.first if self.server.failures else self.server.then
        failure = self.server.failures.pop(0) if self.server.failures else None
        if failure == "429":
            return self.answer(429, [("Retry-After", self.server.retry_after)])
        if failure in ("busy", "joining", "internal"):
            problem = json.dumps({"code": failure, "detail": failure}).encode()
            return self.answer(500 if failure == "internal" else 503, [], problem)
        with closing(node.connect()) as connection:
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            text = response.read()
        if failure is None:
            self.answer(response.status, [h for h in response.getheaders() if h[0].startswith("starling-")], text)
        elif failure != "lost":
            self.answer(int(failure), [])

    def answer(self, status: int, headers: list[tuple[str, str]], body: bytes = b"") -> None:
        self.send_response_only(status)
        for header in headers:
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_PATCH = do_DELETE = forward


def value(space: Space, doc: str) -> object:
    found = space.get(doc)
    return found and found.value


class Retries(NodeTest):
    def setUp(self) -> None:
        super().setUp()
        # The nodes do not replicate, so each one's copy shows what it applied.
        self.other = self.start("two")
        self.other.run("space", "create", "shop")
        self.other_space = Space(f"unix:{self.other.directory}/api.sock", "shop")
        self.balancer = self.stack.enter_context(Balancer(("127.0.0.1", 0), Forward))
        Thread(target=self.balancer.serve_forever, args=[0.01]).start()
        self.stack.callback(self.balancer.shutdown)
        self.url = f"http://127.0.0.1:{self.balancer.server_port}"
        self.stack.enter_context(patch("starling_client.transport.pauses", lambda: repeat(0)))
        self.warn = self.stack.enter_context(patch("starling_client.follower.log.warning"))

    def plan(self, *failures: str, then: Node | None = None) -> None:
        self.balancer.first = self.node
        self.balancer.then = then or self.node
        self.balancer.failures = [*failures]

    def outcome(self, write: Write, doc: str, heads: list[str], failure: str, option: bool) -> str:
        token = Mock(return_value="", side_effect=[OSError(), DEFAULT] if failure == "token" else None)
        errors = [UNSENT[failure], DEFAULT] if UNSENT.get(failure) else None
        with patch("socket.create_connection", wraps=socket.create_connection, side_effect=errors):
            try:
                write(Space(self.url, "shop", token=token, **({} if option else {"at_most_once": False})), doc, heads)
            except Unavailable as error:
                self.assertTrue(error.request_id)
                return "unavailable"
            except Refused as error:
                return str(error.status)
        return "ok"

    def test_each_write_after_each_failure_on_each_node(self) -> None:
        for kind, write in (UNREPEATABLE | REPEATABLE).items():
            cases = [*product([*APPLIED, *REFUSED, *UNSENT], ["same", "other"], [False, True])]
            names = [kind, *(f"{kind}/{number}" for number in range(len(cases)))]
            seed = None if kind == "if_absent" else SEED
            heads = {}
            for where, space in [("same", self.space), ("other", self.other_space)]:
                results = space.batch({"op": "put", "doc": name, "value": seed} for name in names if seed)
                heads[where] = {result.name: result.heads for result in results}
            write(self.space, kind, heads["same"].get(kind, []))
            once = value(self.space, kind)
            for doc, (failure, where, option) in zip(names[1:], cases, strict=True):
                with self.subTest(kind=kind, failure=failure, where=where, at_most_once=option):
                    is_applied = failure in APPLIED
                    is_unknown = failure in ("lost", "502") and where == "other" and kind in UNREPEATABLE
                    if failure == "524" or (is_unknown and option):
                        expected = "unavailable"
                    else:
                        expected = "412" if is_unknown and "if_heads" in kind else "ok"
                    self.plan(*([] if failure in UNSENT else [failure]), then=self.other if where == "other" else None)
                    read = heads["same" if is_applied else where].get(doc, [])
                    self.assertEqual(self.outcome(write, doc, read, failure, option), expected)
                    self.warn.assert_not_called()
                    if kind in UNREPEATABLE:
                        # A proxy may repeat the other methods by itself.
                        self.assertIn(self.balancer.method, ["POST", "PATCH"])
                    self.assertEqual(value(self.space, doc), once if is_applied or where == "same" else seed)
                    is_on_other = where == "other" and expected == "ok"
                    self.assertEqual(value(self.other_space, doc), once if is_on_other else seed)

    def test_the_doubt_about_one_request_of_a_batch_spares_the_others(self) -> None:
        space = Space(self.url, "shop")
        puts = [{"op": "put", "doc": "d", "value": {}}] * 256
        increments = [{**INCREMENT, "doc": "d"}] * 257
        for lines, then in [(puts + increments, self.other), (increments, self.node)]:
            self.plan("lost", then=then)
            self.assertEqual([result.error for result in space.batch(lines)], [None] * len(lines))
        self.assertEqual([value(self.space, "d"), value(self.other_space, "d")], [{"n": {"$counter": 257}}] * 2)

    def test_a_write_over_a_socket_is_not_repeated_on_a_node_that_does_not_know_it(self) -> None:
        link = self.home / "api.sock"
        space = Space(f"unix:{link}", "shop")
        receive = HTTPConnection.getresponse

        def lose_answer(then: Node, connection: HTTPConnection) -> None:
            receive(connection).read()
            link.unlink()
            link.symlink_to(then.directory / "api.sock")
            raise ConnectionResetError

        def increment(then: Node) -> None:
            steps = iter([partial(lose_answer, then), receive])
            with patch.object(HTTPConnection, "getresponse", lambda connection: next(steps)(connection)):
                space.increment("d", "/n")

        link.symlink_to(self.node.directory / "api.sock")
        increment(then=self.node)
        self.assertRaises(Unavailable, increment, then=self.other)
        self.assertEqual([value(self.space, "d"), value(self.other_space, "d")], [{"n": {"$counter": 2}}, None])

    def test_a_first_sync_leaves_no_doubt_about_a_write(self) -> None:
        self.plan("joining", then=self.other)
        self.assertEqual(Space(self.url, "shop").increment("d", "/n").value, 1)

    def test_a_read_outlasts_a_proxy_but_not_an_error_of_the_node(self) -> None:
        self.space.put("d", {"n": 1})
        space = Space(self.url, "shop")
        self.plan("429", "500", "524")
        self.assertEqual(value(space, "d"), {"n": 1})
        self.plan("internal", "internal")
        self.assertEqual([self.refused(call, "d").code for call in [space.get, space.delete]], ["internal"] * 2)

    def test_retry_after_is_honoured_within_the_retry_time(self) -> None:
        date = formatdate(time.time() + 300, usegmt=True)
        for header, least_s, most_s in [("7", 7, 7), (date, 200, 300), ("9999", 500, 600), ("soon", 0, 0)]:
            self.balancer.retry_after = header
            self.plan("429")
            with patch("starling_client.transport.time", wraps=time) as clock:
                clock.sleep = Mock()
                Space(self.url, "shop", retry_s=600).increment("d", "/n")
            self.assertTrue(least_s <= clock.sleep.call_args.args[0] <= most_s, (header, clock.sleep.call_args))

    def test_a_follower_moves_to_another_node_without_advice(self) -> None:
        self.other_space.put("there", {})
        proxy = Proxy(self.node, self.stack)
        with Space(proxy.url, "shop").follow() as follower:
            proxy.node = self.other
            self.node.stop()
            until("it has moved", lambda: follower.get("there") == {}, TIMEOUT)
        logged = [call.args[0] % call.args[1:] for call in self.warn.call_args_list]
        self.assertIn("reconnecting", str(logged))
        self.assertNotIn("position-of-another-store", str(logged))
