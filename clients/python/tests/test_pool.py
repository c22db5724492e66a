"""Connections that are kept between reads. `clients/check.sh` runs this."""

import gc
import multiprocessing
import pickle
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPResponse
from itertools import product
from unittest.mock import Mock, patch

from fixtures import CERTIFICATE, TIMEOUT, NodeTest, Proxy

from starling_client import Space, Unavailable
from starling_client.pool import AGE_MAX_S, IDLE_MAX
from starling_client.transport import Request, Transport

# It closes no client, and reads again in an exit handler that runs after the library's own.
CARELESS_PROGRAM = """
import atexit, gc, sys
atexit.register(lambda: [space.get("d"), connect().get("d")])
from starling_client import Space
def connect():
    return Space(sys.argv[1], "shop", token=sys.argv[2], ca_cert=sys.argv[3])
connect().get("d")
gc.collect()
space = connect()
space.get("d")
"""


class KeptConnections(NodeTest):
    def setUp(self) -> None:
        super().setUp()
        self.space.put("d", {"n": 1})
        self.token = self.node.run("token", "create", "app", "--role", "writer")
        self.proxy = Proxy(self.node, self.stack)
        # The connection of each request, in order.
        self.used: list[HTTPConnection] = []
        send = Transport.send

        def record(transport: Transport, connection: HTTPConnection, request: Request) -> HTTPResponse:
            self.used.append(connection)
            return send(transport, connection, request)

        self.stack.enter_context(patch.object(Transport, "send", record))

    def client(self, address: str) -> Space:
        """Returns a client that has a kept connection, and no retries to hide a failure."""
        space = Space(address, "shop", token=self.token, ca_cert=CERTIFICATE, retry_s=0)
        self.used.clear()
        self.read(space)
        return space

    def addresses(self) -> list[str]:
        return [self.address, self.proxy.url, self.url]

    def read(self, space: Space) -> None:
        self.assertEqual(space.get("d").value, {"n": 1})

    def connections(self) -> list[int]:
        """Numbers the connections of the requests so far."""
        distinct = [*dict.fromkeys(self.used)]
        return [distinct.index(connection) for connection in self.used]

    def count_open(self) -> int:
        return sum(connection.sock is not None for connection in set(self.used))

    def test_reads_share_a_connection(self) -> None:
        for address in self.addresses():
            space = self.client(address)
            self.assertIsNone(space.get("absent"))
            self.assertEqual(len([*space.list()]), 1)
            self.assertEqual(self.connections(), [0, 0, 0])

    def test_reads_move_to_the_new_connection_of_a_write(self) -> None:
        space = Space(self.proxy.url, "shop")
        self.read(space)
        self.proxy.node = self.start("two")
        self.proxy.node.run("space", "create", "shop")
        space.put("new", {})
        self.assertEqual(space.get("new").value, {})
        self.assertEqual((self.connections(), self.count_open()), ([0, 1, 1], 1))

    def test_a_client_that_only_writes_keeps_nothing(self) -> None:
        self.space.put("d", {})
        self.assertEqual(self.count_open(), 0)

    def test_a_watch_has_its_own_connection_and_later_reads_a_new_one(self) -> None:
        space = self.client(self.url)
        with space.watch() as events:
            self.assertEqual(next(events).kind, "synced")
        self.read(space)
        self.assertEqual(self.connections(), [0, 1, 2])

    def test_an_old_connection_is_not_used(self) -> None:
        space = self.client(self.url)
        with patch("starling_client.pool.time") as clock:
            clock.monotonic.return_value = time.monotonic() + AGE_MAX_S
            self.read(space)
        self.assertEqual((self.connections(), self.count_open()), ([0, 1], 1))

    def test_a_restart_fails_no_call_and_each_increment_counts_once(self) -> None:
        for number, address in enumerate(self.addresses()):
            reader, writer = self.client(address), self.client(address)
            self.assertEqual(writer.increment("count", "/n").value, 2 * number + 1)
            self.node.stop()
            self.node.start()
            self.assertEqual(writer.increment("count", "/n").value, 2 * number + 2)
            self.read(reader)

    def test_nothing_is_sent_on_a_connection_that_is_known_to_be_closed(self) -> None:
        space = self.client(self.address)
        self.node.stop()
        self.node.start()
        self.read(space)
        self.assertEqual(self.connections(), [0, 1])

    def test_a_read_outlasts_a_connection_that_fails_after_the_check(self) -> None:
        answers = [b"", b"HTTP/1.1 408 Timeout\r\n\r\n", b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{"]
        for address, answer in product(self.addresses(), answers):
            space = self.client(address)
            near, far = map(self.stack.enter_context, socket.socketpair())
            self.used[0].close()
            self.used[0].sock = near
            far.sendall(answer)
            far.shutdown(socket.SHUT_WR)
            with patch("starling_client.pool._is_quiet", return_value=True):
                self.read(space)
            self.assertEqual(self.connections(), [0, 0, 1])

    def drop_silently(self) -> None:
        """Leaves the first connection open, with nothing that answers on it."""
        near, _ = map(self.stack.enter_context, socket.socketpair())
        self.used[0].close()
        self.used[0].sock = near
        self.stack.enter_context(patch("starling_client.transport.KEPT_SILENCE_MAX_S", 0.01))

    def test_a_silently_dropped_connection_fails_no_call(self) -> None:
        space = self.client(self.url)
        self.drop_silently()
        self.read(space)
        self.assertEqual(self.connections(), [0, 0, 1])
        space = self.client(self.url)
        self.drop_silently()
        self.assertEqual(space.increment("count", "/n").value, 1)
        self.assertEqual(self.connections(), [0, 1])

    def test_a_stale_connection_uses_no_retry_time(self) -> None:
        space = Space(self.proxy.url, "shop", retry_s=1)
        self.read(space)
        clock = self.stack.enter_context(patch("starling_client.transport.time"))
        clock.monotonic.return_value = 0
        failures = iter([5, 0])

        def fail_twice(_: bytes) -> None:
            if (delay_s := next(failures, None)) is not None:
                clock.monotonic.return_value += delay_s
                raise ConnectionError

        self.proxy.on_send = fail_twice
        self.read(space)
        self.assertEqual((self.connections(), clock.sleep.call_count), ([0, 0, 1, 2], 1))

    def test_an_error_closes_the_connection(self) -> None:
        space = self.client(self.url)
        self.refused(list, space.list(where="("))
        self.assertEqual((self.connections(), self.count_open()), ([0, 0], 0))

    def test_connection_close_is_honoured(self) -> None:
        transport = Transport(self.address, None, None, retry_s=0)
        for _ in range(2):
            transport.call(Request("GET", "/v1/spaces", headers={"Connection": "close"}))
        self.assertEqual((self.connections(), self.count_open()), ([0, 1], 0))

    def test_each_read_has_the_current_token(self) -> None:
        renewed = self.node.run("token", "create", "renewed")
        token = Mock(side_effect=[self.token, renewed, OSError()])
        space = Space(self.url, "shop", token=token, ca_cert=CERTIFICATE, retry_s=0)
        self.read(space)
        self.node.run("token", "revoke", "app")
        self.read(space)
        self.assertRaises(Unavailable, space.get, "d")
        self.assertEqual(token.call_count, 3)

    def test_a_forked_child_neither_uses_nor_ends_its_parents_connection(self) -> None:
        space = self.client(self.url)

        def work() -> None:
            self.assertEqual(self.count_open(), 0)
            self.read(space)
            self.assertEqual(self.connections(), [0, 1])

        child = multiprocessing.get_context("fork").Process(target=work, daemon=True)
        child.start()
        child.join(TIMEOUT)
        self.read(space)
        self.assertEqual((child.exitcode, self.connections()), (0, [0, 0]))

    def test_a_pickled_copy_has_its_own_connection(self) -> None:
        space = self.client(self.address)
        self.read(pickle.loads(pickle.dumps(space)))
        self.assertEqual(self.connections(), [0, 1])

    def test_each_thread_gets_its_own_answers(self) -> None:
        numbers = range(4 * IDLE_MAX)
        self.space.batch({"op": "put", "doc": f"d{n}", "value": {"n": n}} for n in numbers)
        space = self.client(self.url)
        with ThreadPoolExecutor(len(numbers)) as threads:
            seen = threads.map(lambda n: {space.get(f"d{n}").value["n"] for _ in range(10)}, numbers)
            self.assertEqual([*seen], [{n} for n in numbers])
        self.assertLessEqual(self.count_open(), IDLE_MAX)

    def test_many_clients_keep_few_connections_and_dropped_ones_none(self) -> None:
        spaces = [Space(self.address, "shop") for _ in range(2 * IDLE_MAX)]
        self.assertTrue(all(space.get("d") for space in spaces))
        self.assertEqual(self.count_open(), IDLE_MAX)
        spaces.clear()
        gc.collect()
        self.assertEqual(self.count_open(), 0)

    def test_a_program_that_closes_nothing_gets_no_warning(self) -> None:
        for address in self.addresses():
            command = [sys.executable, "-B", "-X", "dev", "-c", CARELESS_PROGRAM, address, self.token, CERTIFICATE]
            done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
            self.assertEqual((done.returncode, done.stderr), (0, ""))
