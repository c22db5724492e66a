"""HTTP requests to a node, over its socket, TCP or TLS. Each has its own connection, so threads can share this."""

import http.client
import json
import math
import os
import socket
import ssl
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar
from urllib.parse import urlencode, urlsplit

from .backoff import pauses
from .encoding import encode
from .errors import Refused, Unavailable, is_transient

# Longest silence on a connection. The node answers `busy` after 30 s, and an idle watch sends a comment every 15 s.
SILENCE_MAX_S = 45.0
# Allows for two lost SYN packets, which TCP repeats after 1 s and 3 s.
FIRST_CONNECT_MAX_S = 5.0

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

    def target(self) -> str:
        given = {name: value for name, value in self.query.items() if value is not None and value is not False}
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


class Transport:
    def __init__(self, node: str, token: Token | None, ca_cert: str | os.PathLike[str] | None, retry_s: float) -> None:
        self.node = node
        self.retry_s = retry_s
        self._url = urlsplit(node)
        self._socket = node.removeprefix("unix:") if node.startswith("unix:") else None
        if not (self._socket or self._url.scheme in ("http", "https") and self._url.hostname):
            raise ValueError(f"invalid node address {node!r}: use unix:PATH, http://HOST:PORT or https://HOST:PORT")
        self._tls = ssl.create_default_context(cafile=ca_cert) if self._url.scheme == "https" else None
        self._token = token

    def connection(self, timeout: float = SILENCE_MAX_S) -> http.client.HTTPConnection:
        if self._socket:
            return UnixConnection(self._socket, timeout)
        if self._tls:
            return http.client.HTTPSConnection(self._url.netloc, timeout=timeout, context=self._tls)
        return http.client.HTTPConnection(self._url.netloc, timeout=timeout)

    def send(self, connection: http.client.HTTPConnection, request: Request) -> http.client.HTTPResponse:
        """Makes one attempt, and returns a successful response before its body is read."""
        root = "" if self._socket else self._url.path.rstrip("/")
        headers = {"Content-Type": "application/json", **self._authorization(), **request.headers}
        body = request.content if request.body is None else encode(request.body)
        if not connection.sock:
            connect(connection, request.connect_max_s)
        connection.request(request.method, root + request.target(), body, headers)
        response = connection.getresponse()
        if response.status >= 300:
            raise Refused(response.status, response.read())
        return response

    def read(self, request: Request) -> tuple[bytes, http.client.HTTPMessage]:
        """Makes one attempt, and returns the body and the headers."""
        with closing(self.connection(request.silence_max_s + request.wait_s)) as connection:
            response = self.send(connection, request)
            return response.read(), response.headers

    def attempt(self, request: Request) -> tuple[Any, http.client.HTTPMessage]:
        """Makes one attempt, and returns the decoded body and the headers."""
        body, headers = self.read(request)
        return json.loads(body), headers

    def call(self, request: Request) -> tuple[Any, http.client.HTTPMessage]:
        """Like `attempt`, with retries."""
        return self.retry(request, self.attempt)

    def retry(self, request: Request, attempt: Callable[[Request], Result]) -> Result:
        """Repeats an idempotent request until it gets a final answer or `retry_s` has passed."""
        deadline, backoff = time.monotonic() + self.retry_s, pauses()
        connect_max_s = FIRST_CONNECT_MAX_S
        while True:
            can_retry = time.monotonic() + connect_max_s < deadline
            try:
                return attempt(replace(request, connect_max_s=connect_max_s) if can_retry else request)
            except Exception as error:
                if not self.is_transient(error):
                    raise
                remaining = deadline - time.monotonic()
                if remaining <= 0:
                    raise self.unavailable(error, request.headers.get("Idempotency-Key")) from error
                connect_max_s = next_connect_max_s(connect_max_s, error)
                time.sleep(min(next(backoff), remaining))

    def is_transient(self, error: Exception) -> bool:
        """A refused token is worth a retry if a function can supply another."""
        return is_transient(error) or (callable(self._token) and isinstance(error, Refused) and error.status == 401)

    def unavailable(self, why: object, request_id: str | None = None) -> Unavailable:
        message = f"{self.node} is unavailable after {self.retry_s:g} s: {why}; check it with `starling status`"
        return Unavailable(message, request_id)

    def _authorization(self) -> dict[str, str]:
        try:
            token = self._token() if callable(self._token) else self._token
        except Exception as error:
            # The token's source can be away for a while, as the node can.
            raise ConnectionError(f"the token function failed: {error!r}") from error
        return {"Authorization": f"Bearer {token.strip()}"} if token else {}
