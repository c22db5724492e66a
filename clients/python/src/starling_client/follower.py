"""A local copy of the values under a prefix, kept current from a thread."""

import json
import logging
import socket
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from threading import Condition, Event, Thread
from typing import Any
from urllib.parse import quote

from .backoff import pauses
from .errors import Refused, is_transient
from .events import events
from .transport import Request, Transport

Value = dict[str, Any]

log = logging.getLogger(__package__)


class Follower:
    """Made by `Space.follow`. While the node is away, it keeps the last values and reconnects.

    After an error that a retry cannot cure, such as a revoked token, every read raises that error. Values are shared
    between reads, so do not modify them.
    """

    def __init__(self, transport: Transport, path: str, prefix: str, where: str | None) -> None:
        self._transport, self._path = transport, path
        self._query = {"prefix": prefix, "where": where, "initial": True, "entries": True}
        # Only the thread uses these: the position of `_values`, and which of them are expiring entries.
        self._position: str | None = None
        self._entries: set[str] = set()
        # `_changed` guards these.
        self._changed = Condition()
        self._values: dict[str, Value] = {}
        self._version = 0
        self._is_current = False
        self._failure: Exception | None = None
        self._socket: socket.socket | None = None
        self._interruption: object = "the node has not finished syncing"
        self._closed = Event()
        Thread(target=self._run, daemon=True).start()
        try:
            with self._changed:
                if not self._changed.wait_for(lambda: self._version or self._failure, transport.retry_s):
                    raise transport.unavailable(self._interruption)
                self._raise_failure()
        except BaseException:
            self.close()
            raise

    @property
    def is_current(self) -> bool:
        """False from a lost connection until the follower has caught up again."""
        return self._is_current

    def get(self, name: str) -> Value | None:
        """Returns the value of a full name, without a request."""
        with self._changed:
            self._raise_failure()
            return self._values.get(name)

    def snapshot(self) -> dict[str, Value]:
        """Returns all values by name."""
        with self._changed:
            self._raise_failure()
            return dict(self._values)

    def __iter__(self) -> Iterator[dict[str, Value]]:
        """Yields a snapshot at once and after each change, until `close`. A slow loop skips to the latest."""
        seen = 0
        while True:
            with self._changed:
                while self._version == seen and not self._failure and not self._closed.is_set():
                    self._changed.wait()
                if self._closed.is_set():
                    return
                seen, values = self._version, self.snapshot()
            yield values

    def close(self) -> None:
        with self._changed:
            self._closed.set()
            self._is_current = False
            self._changed.notify_all()
            if self._socket:
                # This ends the thread's read. The connection may have ended already.
                with suppress(OSError):
                    self._socket.shutdown(socket.SHUT_RDWR)

    def __enter__(self) -> "Follower":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _raise_failure(self) -> None:
        if self._failure:
            raise self._failure.with_traceback(None)

    def _run(self) -> None:
        backoff = pauses()
        while not self._closed.is_set():
            try:
                self._watch()
            except Exception as error:
                if self._is_current:
                    backoff = pauses()
                self._is_current = False
                if self._closed.is_set() or not self._recover(error):
                    return
            self._closed.wait(next(backoff))

    def _recover(self, error: Exception) -> bool:
        """Returns true if another connection is worth a try."""
        if isinstance(error, Refused) and error.code == "position-of-another-store":
            # The node then holds back `synced` while it may be an empty replacement.
            self._query["replaces"] = self._position if self._values else None
            self._position = None
        elif isinstance(error, Refused) and error.status == 400 and self._query.get("replaces"):
            # A node before 0.4.0 does not know the parameter.
            del self._query["replaces"]
        elif not (is_transient(error) or isinstance(error, Refused) and error.status >= 500):
            with self._changed:
                self._failure = error
                self._changed.notify_all()
            return False
        self._interruption = error
        log.warning("%s: %s; reconnecting", self._transport.node, error)
        return True

    def _watch(self) -> None:
        headers = {"Last-Event-ID": self._position} if self._position else {}
        with closing(self._transport.connection()) as connection:
            connection.connect()
            with self._changed:
                if self._closed.is_set():
                    return
                self._socket = connection.sock
            request = Request("GET", f"{self._path}/watch", self._query, headers=headers)
            with self._transport.send(connection, request) as response:
                self._consume(events(response))
        raise ConnectionError("the node ended the watch")

    def _consume(self, stream: Iterable[dict[str, str]]) -> None:
        # Changes go into a copy until `synced`. It starts without entries, because the node resends the live ones.
        values = {name: value for name, value in self._values.items() if self._position and name not in self._entries}
        entries: set[str] = set()
        for event in stream:
            kind = event.get("event", "message")
            if kind == "message" and event.get("data"):
                self._apply(json.loads(event["data"]), values, entries)
            elif kind == "synced":
                with self._changed:
                    differs = not self._version or _differ(values, self._values)
                    self._values, self._entries, self._is_current = values, entries, not self._closed.is_set()
                    self._version += differs
                    self._changed.notify_all()
            if values is self._values:
                self._position = event.get("id", self._position)

    def _apply(self, change: dict[str, Any], values: dict[str, Value], entries: set[str]) -> None:
        name = change["name"]
        value = None if change.get("deleted") else change["value"] if "value" in change else self._fetch(name)
        with self._changed:
            if values is self._values and _differ(values.get(name), value):
                self._version += 1
                self._changed.notify_all()
            entries.discard(name)
            if value is None:
                values.pop(name, None)
            else:
                values[name] = value
                if "ttl_ms" in change:
                    entries.add(name)

    def _fetch(self, name: str) -> Any:
        """Reads a value that is too large for an event."""
        try:
            return self._transport.attempt(Request("GET", f"{self._path}/docs/{quote(name, safe='')}"))[0]
        except Refused as error:
            if error.code == "unknown-document":
                return None
            raise


def _differ(first: object, second: object) -> bool:
    # Python's own comparison takes 1 and True to be equal.
    return json.dumps(first, sort_keys=True) != json.dumps(second, sort_keys=True)
