"""HTTP requests to a node, over its socket, TCP or TLS. Threads can share a transport.

Only reads are sent on a kept connection. If one fails, nothing tells whether the request arrived, and a write's second
attempt could reach a node that does not know the first.
"""

import http.client
import json
import math
import os
import re
import socket
import ssl
import time
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar
from urllib.parse import SplitResult, urlencode, urlsplit

from .backoff import pauses, requested_pause_s
from .encoding import encode
from .errors import (
    Refused,
    Unavailable,
    before_sending,
    is_proxy_fault,
    is_transient,
    may_have_applied,
    precedes_request_id,
    suggests_stale_connection,
)
from .pool import Pool, Pooled
from .slots import CALLS_MAX, LOCAL_WAITS_MAX, TOKEN_WAITS_MAX, Slots

# Longest silence on a connection. The node answers `busy` after 30 s, and an idle watch sends a comment every 15 s.
SILENCE_MAX_S = 45.0
# Allows for two lost SYN packets, which TCP repeats after 1 s and 3 s.
FIRST_CONNECT_MAX_S = 5.0
# Longest silence on a kept connection, which a NAT may have dropped. A slower read starts again on a new one.
KEPT_SILENCE_MAX_S = 5.0

NO_REPLAY = (
    "the write may have been applied, and the node that answered its retry did not confirm that;"
    " read the document before you write again"
)

Token = str | Callable[[], str]
Result = TypeVar("Result")


@dataclass
class Request:
    method: str
    path: str
    # Parameters that are None or False are left out.
    query: Mapping[str, object] = field(default_factory=dict)
    body: Any = None
    headers: Mapping[str, str] = field(default_factory=dict)
    # Time for which the request asks the node to wait.
    wait_s: float = 0
    # An encoded body, in place of `body`.
    content: bytes | None = None
    silence_max_s: float = SILENCE_MAX_S
    # A shorter limit for connecting, set by callers that will retry.
    connect_max_s: float = math.inf
    # True for a write that is conditional or can apply twice.
    is_unrepeatable: bool = False
    # Asks for the answer to an earlier attempt. A node that has none writes nothing, and refuses.
    replay_only: bool = False
    # Set by an attempt: the time that it lost on a stale connection, which does not count towards `retry_s`.
    stale_s: float = 0

    def target(self) -> str:
        query = {**self.query, "replay_only": self.replay_only}
        given = {name: value for name, value in query.items() if value is not None and value is not False}
        return f"{self.path}?{urlencode({name: 'true' if value is True else value for name, value in given.items()})}"


class UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: str, timeout: float) -> None:
        super().__init__("localhost", timeout=timeout)
        self.path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self.path)


def connect(connection: http.client.HTTPConnection, connect_max_s: float) -> None:
    """Gives each address and the TLS handshake `connect_max_s`. The answer keeps the connection's own timeout."""
    silence_max_s = connection.timeout
    connection.timeout = min(connect_max_s, silence_max_s or SILENCE_MAX_S)
    deadline = time.monotonic() + connection.timeout
    try:
        connection.connect()
    except OSError as error:
        # Python raises only the last address's error, which can hide the timeout of an earlier one.
        if is_transient(error) and time.monotonic() >= deadline:
            raise TimeoutError("the connection attempt timed out") from error
        raise
    connection.sock.settimeout(silence_max_s)


def next_connect_max_s(last_s: float, error: Exception) -> float:
    """Doubles the limit after a timeout, so that a slow link still connects."""
    return min(2 * last_s, SILENCE_MAX_S) if isinstance(error, TimeoutError) else last_s


def parse_url(node: str) -> SplitResult:
    """The error does not quote the address, which may hold a password."""
    with suppress(ValueError):
        url = urlsplit(node)
        if url.scheme in ("http", "https") and url.hostname and url.username is None and url.port != 0:
            return url
    raise ValueError(
        "invalid node address: use unix:PATH, http://HOST:PORT or https://HOST:PORT, without a user name or password"
    )


def redact(message: str) -> str:
    return re.sub(r"(starling-token-)[\w-]{43}", r"\1(hidden)", message)


class Transport:
    def __init__(
        self,
        node: str,
        token: Token | None,
        ca_cert: str | os.PathLike[str] | None,
        retry_s: float,
        *,
        at_most_once: bool = True,
    ) -> None:
        self.retry_s = retry_s
        self._at_most_once = at_most_once
        self._socket = node.removeprefix("unix:") if node.startswith("unix:") else None
        self._url = urlsplit("") if self._socket else parse_url(node)
        # For messages. A password with a slash reads as a host and a path, and ends at the last `@`.
        self.node = node if self._socket else redact(re.sub(r"://.*@", "://(hidden)@", node))
        self._tls = ssl.create_default_context(cafile=ca_cert) if self._url.scheme == "https" else None
        self._token = token
        self._pool = Pool()
        self._calls = Slots(CALLS_MAX)
        self._waits = Slots(TOKEN_WAITS_MAX if token else LOCAL_WAITS_MAX)
        # When and why a call last ran out of retries, unless one has succeeded since.
        self._outage: tuple[float, str] | None = None

    def connection(self, timeout: float = SILENCE_MAX_S) -> http.client.HTTPConnection:
        """For a write or a watch. It closes the kept connections, because the address may now lead to another node."""
        self._pool.clear()
        return self._new_connection(timeout)

    def _new_connection(self, timeout: float) -> http.client.HTTPConnection:
        if self._socket:
            return UnixConnection(self._socket, timeout)
        if self._tls:
            return http.client.HTTPSConnection(self._url.netloc, timeout=timeout, context=self._tls)
        return http.client.HTTPConnection(self._url.netloc, timeout=timeout)

    def send(self, connection: http.client.HTTPConnection, request: Request) -> http.client.HTTPResponse:
        """Makes one attempt, and returns a successful response before its body is read."""
        root = "" if self._socket else self._url.path.rstrip("/")
        body = request.content if request.body is None else encode(request.body)
        with before_sending():
            headers = {"Content-Type": "application/json", **self._authorization(), **request.headers}
            if not connection.sock:
                connect(connection, request.connect_max_s)
        connection.request(request.method, root + request.target(), body, headers)
        response = connection.getresponse()
        if response.status >= 300:
            raise Refused(response.status, response.read(), response.headers["Retry-After"])
        return response

    def read(self, request: Request) -> tuple[bytes, http.client.HTTPMessage]:
        """Makes one attempt, and returns the body and the headers."""
        timeout = request.silence_max_s + request.wait_s
        if request.method == "GET":
            return self._read_on_kept(request) or self._exchange(Pooled(self._new_connection(timeout)), request)
        # A client that only writes has no use for an idle connection.
        if self._pool.is_empty():
            with closing(self._new_connection(timeout)) as connection:
                response = self.send(connection, request)
                return response.read(), response.headers
        return self._exchange(Pooled(self.connection(timeout)), request)

    def _read_on_kept(self, request: Request) -> tuple[bytes, http.client.HTTPMessage] | None:
        """Returns None if no connection is kept, or it turns out to be stale."""
        if not (kept := self._pool.take()):
            return None
        began = time.monotonic()
        kept.connection.sock.settimeout(min(request.silence_max_s, KEPT_SILENCE_MAX_S) + request.wait_s)
        try:
            return self._exchange(kept, request)
        except Exception as error:
            if not suggests_stale_connection(error):
                raise
        # The others have been idle for longer, and each could cost the same wait.
        self._pool.clear()
        request.stale_s = time.monotonic() - began
        return None

    def _exchange(self, pooled: Pooled, request: Request) -> tuple[bytes, http.client.HTTPMessage]:
        """Sends the request and reads the whole response. Then it keeps the connection or closes it."""
        try:
            response = self.send(pooled.connection, request)
            body = response.read()
        except BaseException as error:
            # After other errors, a balancer gets the chance to choose another node.
            if isinstance(error, Refused) and error.code == "unknown-document":
                self._pool.keep(pooled)
            else:
                pooled.connection.close()
            raise
        self._pool.keep(pooled)
        return body, response.headers

    def attempt(self, request: Request) -> tuple[Any, http.client.HTTPMessage]:
        """Makes one attempt, and returns the decoded body and the headers."""
        body, headers = self.read(request)
        return json.loads(body), headers

    def call(self, request: Request) -> tuple[Any, http.client.HTTPMessage]:
        """Like `attempt`, with retries."""
        return self.retry(request, self.attempt)

    def retry(self, request: Request, attempt: Callable[[Request], Result]) -> Result:
        """Waits for a slot, and repeats an idempotent request until it gets a final answer or `retry_s` has passed."""
        queued_at = time.monotonic()
        slots = self._waits if request.wait_s else self._calls
        with slots.of_this_process():
            # In an outage, each queued call would otherwise add its own `retry_s` to the wait of those behind it.
            if outage := self._outage:
                failed_at, why = outage
                if failed_at > queued_at and time.monotonic() - queued_at >= self.retry_s:
                    raise self.unavailable(why, request.headers.get("Idempotency-Key"))
            result = self._repeat(request, attempt)
            self._outage = None
            return result

    def _repeat(self, request: Request, attempt: Callable[[Request], Result]) -> Result:
        is_in_doubt = False
        deadline, backoff = time.monotonic() + self.retry_s, pauses()
        connect_max_s = FIRST_CONNECT_MAX_S
        while True:
            # Even behind a socket, the node may have been restored, and so have lost the request ID.
            if is_in_doubt and request.is_unrepeatable:
                request = replace(request, replay_only=self._at_most_once)
            can_retry = time.monotonic() + connect_max_s < deadline
            attempted = replace(request, connect_max_s=connect_max_s if can_retry else request.connect_max_s)
            try:
                return attempt(attempted)
            except Exception as error:
                deadline += attempted.stale_s
                self._raise_if_final(request, error, is_in_doubt=is_in_doubt)
                is_in_doubt = is_in_doubt or may_have_applied(error)
                remaining = deadline - time.monotonic()
                if remaining <= 0:
                    self._outage = (time.monotonic(), str(error))
                    raise self.unavailable(error, request.headers.get("Idempotency-Key")) from error
                connect_max_s = next_connect_max_s(connect_max_s, error)
                time.sleep(min(max(next(backoff), requested_pause_s(error)), remaining))

    def _raise_if_final(self, request: Request, error: Exception, *, is_in_doubt: bool) -> None:
        request_id = request.headers.get("Idempotency-Key")
        if request_id and is_proxy_fault(error):
            raise Unavailable(f"the write may have been applied: {error}", request_id) from error
        if self.is_transient(error):
            return
        if request_id and is_in_doubt and precedes_request_id(error):
            raise Unavailable(f"the write may have been applied, and its retry failed: {error}", request_id) from error
        if request.replay_only:
            raise Unavailable(NO_REPLAY, request_id) from error
        raise error

    def is_transient(self, error: Exception) -> bool:
        """A refused token is worth a retry if a function can supply another."""
        return is_transient(error) or (callable(self._token) and isinstance(error, Refused) and error.status == 401)

    def may_pass(self, error: Exception, *, has_begun: bool) -> bool:
        """Returns true if a watch should reconnect after this error."""
        if self.is_transient(error):
            return True
        if not isinstance(error, Refused):
            return False
        # A proxy can answer anything while its backend restarts. Before the watch has begun, its 404 more likely means
        # a wrong URL.
        return error.status >= 500 or error.status == 429 or (error.code is None and has_begun)

    def unavailable(self, why: object, request_id: str | None = None) -> Unavailable:
        message = f"{self.node} is unavailable after {self.retry_s:g} s: {why}; check it with `starling status`"
        return Unavailable(message, request_id)

    def _authorization(self) -> dict[str, str]:
        try:
            token = self._token() if callable(self._token) else self._token
        except Exception as error:
            # The token's source can be away for a while, as the node can.
            failure = ConnectionError(redact(f"the token function failed: {error!r}"))
            # A traceback prints the cause, which quotes a token that was given in place of its file's path.
            if redact(str(error)) != str(error):
                raise failure from None
            raise failure from error
        return {"Authorization": f"Bearer {token.strip()}"} if token else {}
