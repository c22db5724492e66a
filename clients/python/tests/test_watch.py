"""Watches through resumptions, cancelled reads, restarts and proxies. `clients/check.sh` runs this."""

import asyncio
import gc
import multiprocessing
import weakref
from contextlib import suppress
from itertools import takewhile

from fixtures import CERTIFICATE, TIMEOUT, NodeTest, Proxy
from nodes import until

from starling_client import Refused, Space, StarlingError, Unavailable, Watch, WatchEvent


def read(watch: Watch) -> WatchEvent:
    return asyncio.run(asyncio.wait_for(anext(watch), TIMEOUT))


def until_synced(watch: Watch) -> list[WatchEvent]:
    with watch:
        return list(takewhile(lambda event: event.kind != "synced", watch))


def summary(events: list[WatchEvent]) -> list[tuple[str, str]]:
    return [(event.kind, event.name) for event in events]


class Watches(NodeTest):
    def begin(self, space: Space) -> Watch:
        watch = self.stack.enter_context(space.watch())
        self.assertEqual(read(watch).kind, "synced")
        return watch

    def test_a_pattern_reports_spaces_heads_values_and_deletions(self) -> None:
        self.node.run("space", "create", "site-1")
        site = Space(self.address, "site-1")
        site.put("other", {})
        heads = site.put("records/a", {"n": 1}).heads
        with Space(self.address, "site-*").watch("records/", initial=True) as watch:
            old = read(watch)
            self.assertEqual((old.space_name, old.name, old.heads, old.value), ("site-1", "records/a", heads, {"n": 1}))
            self.assertEqual(read(watch).kind, "synced")
            Space(self.address, old.space).delete(old.name, if_heads=old.heads)
            self.assertEqual(summary([read(watch)]), [("deleted", "records/a")])
            self.node.run("space", "create", "site-2")
            Space(self.address, "site-2").put("records/a", {})
            new = read(watch)
            self.assertEqual((new.kind, new.space_name, new.value), ("changed", "site-2", {}))

    def test_resuming_inside_a_transaction_skips_nothing(self) -> None:
        watch = self.begin(self.space)
        self.space.transact({"op": "put", "doc": name, "value": {}} for name in "abc")
        events = [read(watch) for _ in "abc"]
        rests = [sorted(rest.name for rest in until_synced(self.space.watch(since=event.position))) for event in events]
        self.assertEqual(rests, [["a", "b", "c"], ["a", "b", "c"], []])

    def test_an_invalid_position_resets_to_the_existing_documents(self) -> None:
        other = self.start("two")
        other.run("space", "create", "shop")
        with Space(f"unix:{other.directory}/api.sock", "shop").watch() as watch:
            position = read(watch).position
        self.space.put("d", {})
        for _ in range(2):
            events = until_synced(self.space.watch(since=position))
            self.assertEqual(summary(events), [("reset", ""), ("changed", "d")])
            position = events[0].position

    def test_a_cancelled_read_loses_nothing(self) -> None:
        watch = self.begin(self.space)

        async def cancel_a_read() -> None:
            pending = asyncio.ensure_future(anext(watch))
            # This lets the read begin. The write then blocks the loop, so the read cannot finish.
            await asyncio.sleep(0)
            self.space.put("d", {})
            until("the event is ready", lambda: watch._stream._offered is not None, TIMEOUT)
            pending.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await pending

        asyncio.run(cancel_a_read())
        self.assertEqual(read(watch).name, "d")

    def test_closing_ends_a_waiting_loop_and_the_connection(self) -> None:
        token = self.node.run("token", "create", "web")
        watch = self.begin(Space(self.url, "shop", token=token, ca_cert=CERTIFICATE))

        async def read_all() -> list[WatchEvent]:
            asyncio.get_running_loop().call_soon(watch.close)
            return [event async for event in watch]

        self.assertEqual((asyncio.run(read_all()), list(watch)), ([], []))
        # An open connection would last until the node's next comment, after 15 s.
        watch._stream._thread.join(10)
        self.assertFalse(watch._stream._thread.is_alive())

    def test_an_abandoned_watch_closes_itself(self) -> None:
        for first_read in [next, read]:
            watch = self.space.watch()
            first_read(watch)
            thread = watch._stream._thread
            del watch
            thread.join(10)
            self.assertFalse(thread.is_alive())

    def test_an_abandoned_watch_that_failed_is_freed(self) -> None:
        watch = self.space.watch(since="nonsense")
        with suppress(Refused):
            next(watch)
        watch._stream._thread.join(TIMEOUT)
        stream = weakref.ref(watch._stream)
        del watch
        gc.collect()
        self.assertIsNone(stream())

    def test_a_watch_outlasts_a_restart_and_the_errors_of_a_proxy(self) -> None:
        proxy = Proxy(self.node, self.stack)
        watch = self.begin(Space(proxy.url, "shop", retry_s=0))
        proxy.status = 404
        self.assertEqual(self.refused(read, Space(proxy.url, "shop").watch()).status, 404)
        with self.assertLogs("starling_client") as logs:
            self.node.stop()
            for proxy.status in [404, 429, 500]:
                until("it is refused", lambda: f"HTTP {proxy.status}" in "".join(logs.output), TIMEOUT)
            self.node.start()
            self.space.put("d", {})
            proxy.status = None
            self.assertEqual(summary([read(watch), read(watch)]), [("changed", "d"), ("synced", "")])

    def test_a_large_value_is_read_even_if_the_first_attempt_fails(self) -> None:
        value = {str(n): "\x01" * 150_000 for n in range(5)}
        for field, text in value.items():
            self.space.merge("large", {field: text})
        proxy = Proxy(self.node, self.stack)
        failures = [ConnectionError()]

        def fail_once(data: bytes) -> None:
            if b"/docs/large?at=" in data and failures:
                raise failures.pop()

        proxy.on_send = fail_once
        with self.assertLogs("starling_client"):
            [event] = until_synced(Space(proxy.url, "shop").watch(initial=True))
        self.assertEqual((event.kind, event.value == value, failures), ("changed", True, []))

    def test_final_errors_are_raised(self) -> None:
        self.assertRaises(Unavailable, read, Space(f"unix:{self.home}/absent", "shop", retry_s=0).watch())
        self.assertEqual(self.refused(read, self.space.watch(since="nonsense")).code, "bad-position")
        token = self.node.run("token", "create", "web")
        watch = self.begin(Space(self.url, "shop", token=token, ca_cert=CERTIFICATE))
        self.node.run("token", "revoke", "web")
        self.assertEqual([self.refused(call, watch).status for call in (read, next)], [401, 401])

    def test_a_forked_child_neither_reads_nor_ends_the_watch(self) -> None:
        watch = self.begin(self.space)

        def work() -> None:
            with watch:
                self.assertRaises(StarlingError, next, watch)

        child = multiprocessing.get_context("fork").Process(target=work, daemon=True)
        child.start()
        child.join(TIMEOUT)
        with self.assertNoLogs("starling_client"):
            self.space.put("d", {})
            self.assertEqual((child.exitcode, read(watch).name), (0, "d"))
