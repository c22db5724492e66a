"""The installed package against real nodes. `clients/check.sh` runs this."""

import json
import shutil
import signal
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

from fixtures import CERTIFICATE, TIMEOUT, NodeTest
from nodes import until

from starling_client import Space, Unavailable

EXAMPLES = Path(__file__).parents[3] / "examples/python"


class Requests(NodeTest):
    def test_writes_change_a_document_and_preconditions_guard_it(self):
        space, name = self.space, "a b/é?#%+"
        self.assertIsNone(space.get(name))
        self.assertTrue(space.put(name, {"id": 2**64 - 1, "old": 1, "tags": []}, if_absent=True).created)
        first = space.get(name)
        space.merge(name, {"old": None}, message="tidy up")
        space.patch(name, [{"op": "add", "path": "/tags/-", "value": "eu"}])
        self.assertEqual(self.unconfirmed(space.increment, name, "/n", 2, confirm=1, confirm_s=0.01).value, 2)
        self.assertEqual(space.get(name).value, {"id": 2**64 - 1, "tags": ["eu"], "n": {"$counter": 2}})
        self.assertEqual([space.increment(name, "/n", -2, request_id="once").value for _ in range(2)], [0, 0])
        self.assertIn("tidy up", self.node.run("history", name))
        for condition in [{"if_absent": True}, {"if_heads": first.heads}]:
            self.assertEqual(self.refused(space.put, name, {}, **condition).code, "precondition-failed")
        self.assertRaises(TypeError, space.put, name, {}, if_head=first.heads)
        space.delete(name, if_heads=space.get(name).heads)
        self.assertIsNone(space.get(name))
        self.assertEqual(self.refused(Space(self.address, "other").get, name).code, "unknown-space")

    def test_a_repeated_scalar_is_recorded_and_a_repeated_list_only_with_always(self):
        self.space.put("d", {"on": False, "list": [1]})
        self.assertTrue(self.space.set("d", "/on", False).changed)
        self.assertFalse(self.space.merge("d", {"on": False}).changed)
        self.assertFalse(self.space.set("d", "/list", [1]).changed)
        self.assertTrue(self.space.set("d", "/list", [1], always=True).changed)

    def test_a_write_from_a_base_keeps_later_changes(self):
        self.space.put("d", {"a": 0, "b": 0})
        base = self.space.get("d").heads
        self.space.merge("d", {"a": 1})
        self.assertFalse(self.space.put("d", {"a": 0, "b": 2}, base=base).conflict)
        self.assertEqual(self.space.get("d").value, {"a": 1, "b": 2})
        self.assertTrue(self.space.put("d", {"a": 3, "b": 0}, base=base).conflict)

    def test_an_editor_saves_again_from_the_returned_base(self):
        base = self.space.put("d", {"a": 0, "b": 0}).heads
        for n in range(1, 4):
            self.space.merge("d", {"a": n})
            base = self.space.put("d", {"a": 0, "b": n}, base=base).base
            self.assertEqual(self.space.get("d").value, {"a": n, "b": n})

    def test_a_listing_crosses_pages(self):
        lines = (json.dumps({"op": "put", "doc": f"d/{n}", "value": {"text": "x" * 900_000, "n": n}}) for n in range(6))
        self.node.run("batch", stdin="\n".join(lines))
        self.space.put_entry("d/live", {"n": 5}, 3600)
        self.assertEqual([item.value["n"] for item in self.space.list("d/", values=True)], [*range(6)])
        found = self.space.list("d/", where="@.n == 5", entries=True)
        self.assertEqual([(item.name, item.ttl_ms) for item in found], [("d/5", None), ("d/live", 3_600_000)])

    def test_a_write_applies_once_although_a_proxy_loses_its_responses(self):
        node, faults = self.node, [None, 502, 503, 504]

        class Proxy(BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                with closing(node.connect()) as connection:
                    connection.request("POST", "/" + self.path.split("/starling/")[1], body, dict(self.headers))
                    answer = connection.getresponse().read()
                if status := faults.pop(0) if faults else 200:
                    self.send_response_only(status)
                    self.end_headers()
                    self.wfile.write(answer if status == 200 else b"<html>")

        proxy = self.stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Proxy))
        Thread(target=proxy.serve_forever, args=[0.01]).start()
        self.stack.callback(proxy.shutdown)
        url = f"http://127.0.0.1:{proxy.server_port}/starling/"
        Space(url, "shop").increment("d", "/n")
        faults.append(502)
        with self.assertRaises(Unavailable) as caught:
            Space(url, "shop", retry_s=0).increment("d", "/n")
        self.space.increment("d", "/n", request_id=caught.exception.request_id)
        self.assertEqual(self.space.get("d").value, {"n": {"$counter": 2}})

        for status in [401, 404]:
            faults.extend([None, status])
            with self.assertRaisesRegex(Unavailable, f"may have been applied.*{status}") as caught:
                Space(url, "shop").increment(f"d{status}", "/n")
            self.space.increment(f"d{status}", "/n", request_id=caught.exception.request_id)
            self.assertEqual(self.space.get(f"d{status}").value, {"n": {"$counter": 1}})

    def test_a_joining_node_does_not_report_a_document_as_absent(self):
        self.space.put("d", {"n": 1})
        ticket = self.node.run("invite")
        self.node.send(signal.SIGSTOP)
        shop = self.start("two", "--join", ticket)
        until("the join is pending", lambda: shop.request("GET", "/v1/spaces/shop")[0] == 200, TIMEOUT)
        address = f"unix:{shop.directory}/api.sock"
        with self.assertRaises(Unavailable) as caught:
            Space(address, "shop", retry_s=0).get("d")
        self.assertTrue(caught.exception.__cause__.joining)
        self.assertRaises(Unavailable, Space(address, "shop", retry_s=0.1).follow)
        self.node.send(signal.SIGCONT)
        self.assertEqual(Space(address, "shop").get("d").value, {"n": 1})


class Following(NodeTest):
    def test_tls_needs_the_certificate_and_a_valid_token(self):
        token = self.node.run("token", "create", "till", "--role", "writer") + "\n"
        remote = Space(self.url, "shop", token=token, ca_cert=CERTIFICATE)
        remote.put("d", {"n": 1})
        self.assertRaises(ssl.SSLCertVerificationError, Space(self.url, "shop", token=token).get, "d")
        self.assertEqual(self.refused(Space(self.url, "shop", ca_cert=CERTIFICATE).follow).status, 401)
        with remote.follow() as follower:
            snapshots = iter(follower)
            self.assertEqual(next(snapshots), {"d": {"n": 1}})
            remote.put("d", {"n": True})
            self.assertIs(next(snapshots)["d"]["n"], True)
            self.node.run("token", "revoke", "till")
            self.assertEqual(self.refused(next, snapshots).status, 401)
            self.refused(follower.get, "d")

    def test_a_follower_stays_current_through_a_restart_and_a_rollback(self):
        space, copy = self.space, self.home / "copy"
        space.put("s/kept", {})
        self.node.stop()
        shutil.copytree(self.node.directory, copy, ignore=shutil.ignore_patterns("*.sock"))
        self.node.start()
        space.put("s/deleted", {})
        space.put_entry("s/removed", {}, 3600)
        with ThreadPoolExecutor() as pool, space.register("s/live", {}, 3), space.follow("s/") as follower:
            seen = pool.submit(list, follower)
            self.node.stop()
            until("the loss is noticed", lambda: not follower.is_current, TIMEOUT)
            self.assertEqual(follower.snapshot().keys(), {"s/kept", "s/deleted", "s/removed", "s/live"})
            waiting = pool.submit(space.put, "s/new", {})
            self.node.start()
            waiting.result()
            space.delete("s/deleted")
            space.put_entry("s/removed", {}, 0)
            until("it catches up", lambda: follower.snapshot().keys() == {"s/kept", "s/new", "s/live"}, TIMEOUT)

            self.node.stop()
            shutil.rmtree(self.node.directory)
            copy.rename(self.node.directory)
            self.node.start()
            until("it starts anew", lambda: follower.snapshot().keys() == {"s/kept", "s/live"}, TIMEOUT)
        self.assertTrue(all("s/kept" in values for values in seen.result()))
        self.assertIsNone(space.get("s/live"))

    def test_a_follower_keeps_its_state_while_the_node_may_be_an_empty_replacement(self):
        self.node.run("space", "init", "fleet", "--out", str(self.home / "secret"))
        hub = self.start("hub", f"--bootstrap={self.home}/secret/bootstrap")
        space = Space(f"unix:{hub.directory}/api.sock", "fleet")
        hub.run("dismiss", "not-synced")
        space.put("s/kept", {})
        with space.follow("s/") as follower:
            hub.stop()
            shutil.rmtree(hub.directory)
            hub.start()
            with space.follow("s/", local=True) as new:
                space.put("s/new", {})
                until("a follower without data follows", lambda: "s/new" in new.snapshot(), TIMEOUT)
            self.assertEqual((follower.snapshot().keys(), follower.is_current), ({"s/kept"}, False))
            hub.run("dismiss", "not-synced")
            until("it starts anew", lambda: follower.snapshot().keys() == {"s/new"}, TIMEOUT)

    def test_a_follower_fetches_a_value_that_is_too_large_for_an_event(self):
        for field in "abcde":
            self.space.merge("d", {field: field * 900_000})
        with self.space.follow() as follower:
            self.assertEqual([*follower.get("d")], [*"abcde"])

    def test_the_examples_print_the_current_state(self):
        self.space.put("flags/größe", {"enabled": True})
        for script, arguments, expected in [("flags", [], ["flags/größe"]), ("registry", ["web", "a:80"], ["a:80"])]:
            command = [sys.executable, EXAMPLES / f"{script}.py", self.address, "shop", *arguments]
            example = self.stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
            self.stack.callback(example.kill)
            self.assertEqual(json.loads(example.stdout.readline()), expected)
