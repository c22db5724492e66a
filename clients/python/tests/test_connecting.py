"""Connection attempts that get no answer, and credentials in the wrong place. `clients/check.sh` runs this."""

import socket
import traceback
from itertools import count
from pathlib import Path
from unittest.mock import patch

from fixtures import NodeTest, Proxy

from starling_client import Space, Unavailable


class Connecting(NodeTest):
    def setUp(self) -> None:
        super().setUp()
        self.proxy = Proxy(self.node, self.stack)

    def timeouts_of(self, method: str, *failures: type[OSError]) -> list[float | None]:
        """Records the timeout at each call of a client socket's method. The first calls raise `failures` at once."""
        original = getattr(socket.socket, method)
        timeouts: list[float | None] = []

        def record(sock: socket.socket, *args: object) -> object:
            # The proxy's sockets have no timeout.
            if sock.gettimeout():
                timeouts.append(sock.gettimeout())
                if len(timeouts) <= len(failures):
                    raise failures[len(timeouts) - 1]
            return original(sock, *args)

        self.stack.enter_context(patch.object(socket.socket, method, record))
        return timeouts

    def test_the_limit_grows_after_each_timeout(self) -> None:
        limits = self.timeouts_of("connect", ConnectionRefusedError, *[TimeoutError] * 4)
        Space(self.proxy.url, "shop", retry_s=600).put("doc", {})
        self.assertEqual(limits, [5, 5, 10, 20, 40, 45])

    def test_a_refusal_does_not_hide_the_timeout_of_an_earlier_address(self) -> None:
        addresses = socket.getaddrinfo(*self.proxy.server_address, type=socket.SOCK_STREAM) * 2
        limits = self.timeouts_of("connect", TimeoutError, ConnectionRefusedError)
        with patch("socket.getaddrinfo", return_value=addresses), patch("starling_client.transport.time") as clock:
            clock.monotonic.side_effect = count(step=5)
            Space(self.proxy.url, "shop").put("doc", {})
        self.assertEqual(limits, [5, 5, 10])

    def test_a_follower_drops_unanswered_attempts(self) -> None:
        limits = self.timeouts_of("connect", TimeoutError)
        with self.assertLogs(), Space(self.proxy.url, "shop").follow():
            self.assertEqual(limits[:2], [5, 10])

    def test_a_call_that_cannot_retry_gets_the_full_limit(self) -> None:
        limits = self.timeouts_of("connect")
        for retry_s in [0, 4]:
            Space(self.proxy.url, "shop", retry_s=retry_s).get("doc")
        self.assertEqual(limits, [45, 45])

    def test_a_sent_request_gets_the_full_limit(self) -> None:
        limits = self.timeouts_of("recv_into")
        Space(self.proxy.url, "shop").get("doc")
        self.assertEqual(set(limits), {45})

    def test_the_next_address_is_tried_in_the_same_attempt(self) -> None:
        addresses = socket.getaddrinfo(*self.proxy.server_address, type=socket.SOCK_STREAM) * 2
        limits = self.timeouts_of("connect", TimeoutError)
        with patch("socket.getaddrinfo", return_value=addresses):
            Space(self.proxy.url, "shop").put("doc", {})
        self.assertEqual(limits, [5, 5])


class Credentials(NodeTest):
    def failure(self, node: str, token_file: str | None = None) -> str:
        with self.assertRaises((ValueError, Unavailable)) as caught:
            Space(node, "shop", token=Path(token_file).read_text if token_file else None, retry_s=0).get("doc")
        return "".join(traceback.format_exception(caught.exception))

    def test_no_error_has_the_password_of_a_url(self) -> None:
        for start in ["http://app:", "https://app:a/", "app:", "http://[app:", "http://127.0.0.1:1/"]:
            self.assertNotIn("hunter2", self.failure(start + "hunter2@127.0.0.1:1"))

    def test_no_error_has_a_token_that_was_given_as_a_path(self) -> None:
        token = self.node.run("token", "create", "web").strip()
        self.assertNotIn(token, self.failure(self.address, token))
        self.assertIn("mistyped.token", self.failure(self.address, "mistyped.token"))
