"""A resumable stream of document changes, for `for` and `async for`.

A thread reads the connection and offers one event at a time. A reader takes it without awaiting anything afterwards, so
a cancelled read loses nothing. Expiring entries are left out, because a position does not cover them.
"""

import asyncio
import json
import logging
import os
import socket
import time
import weakref
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from threading import Condition, Thread
from typing import TYPE_CHECKING, Any, Literal
from urllib.parse import quote

from .backoff import pauses
from .errors import Refused, StarlingError
from .events import events, read_omitted_value
from .transport import FIRST_CONNECT_MAX_S, Request, Transport, connect, next_connect_max_s

if TYPE_CHECKING:
    from typing_extensions import Self

log = logging.getLogger(__package__)


@dataclass(frozen=True)
class WatchEvent:
    """One event of a watch. `synced` and `reset` have only a `kind` and a `position`.

    `synced` means that the watch has caught up, and follows each reconnection too. `reset` means that the position was
    invalid: every existing document follows, and then `synced`.
    """

    kind: Literal["changed", "deleted", "synced", "reset"]
    # Pass it as `since` once the event is handled. That skips nothing, but may repeat events of the same commit.
    position: str
    # The space's ID, and its name if the watch has a pattern of spaces.
    space: str = ""
    space_name: str | None = None
    name: str = ""
    heads: list[str] = field(default_factory=list)
    # Every `changed` event has a value, whatever its size.
    value: dict[str, Any] | None = None


@dataclass(frozen=True)
class WatchOptions:
    prefix: str
    since: str | None
    initial: bool


class Watch:
    """Made by `Space.watch`. It connects at the first read, and reconnects until it is closed or no longer referenced.

    After an error that a retry cannot cure, such as a revoked token, every read raises that error. A forked child must
    make its own watch.
    """

    def __init__(self, transport: Transport, path: str, options: WatchOptions) -> None:
        self._stream = _Stream(transport, path, options)
        # A stream's failure refers to this object through its traceback, so a strong reference would leak both.
        weakref.finalize(self, _close_if_alive, weakref.ref(self._stream))

    def __iter__(self) -> "Watch":
        return self

    def __next__(self) -> WatchEvent:
        return self._stream.read()

    def __aiter__(self) -> "Watch":
        return self

    async def __anext__(self) -> WatchEvent:
        return await self._stream.read_async()

    def close(self) -> None:
        """Ends the connection, and every loop over the watch. Any thread may call it."""
        self._stream.close()

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _close_if_alive(reference: "weakref.ref[_Stream]") -> None:
    if stream := reference():
        stream.close()


class _Stream:
    """The connection of a watch, and its thread. It does not refer to the `Watch`, so that one can be collected."""

    def __init__(self, transport: Transport, path: str, options: WatchOptions) -> None:
        self._transport = transport
        self._path = path
        self._prefix = options.prefix
        self._pid = os.getpid()
        self._thread = Thread(target=self._run, daemon=True)
        # Only the thread uses these four.
        self._position = options.since or ""
        self._wants_state = options.initial
        self._has_begun = False
        self._is_synced = False
        # `_changed` guards the rest.
        self._changed = Condition()
        # The thread waits while this is set, so a slow reader holds the node back and nothing piles up.
        self._offered: WatchEvent | None = None
        self._failure: Exception | None = None
        self._socket: socket.socket | None = None
        self._is_closed = False
        # One for each `async` read in progress.
        self._wakers: set[Callable[[], None]] = set()

    def read(self) -> WatchEvent:
        self._start()
        with self._changed:
            while not (event := self._take()):
                if self._is_closed:
                    raise StopIteration
                self._changed.wait()
            return event

    async def read_async(self) -> WatchEvent:
        self._start()
        loop = asyncio.get_running_loop()
        woken = asyncio.Event()

        def wake() -> None:
            # The loop may have been closed with this read pending.
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(woken.set)

        with self._changed:
            self._wakers.add(wake)
        try:
            while not (event := self._take()):
                if self._is_closed:
                    raise StopAsyncIteration
                await woken.wait()
                woken.clear()
            return event
        finally:
            with self._changed:
                self._wakers.discard(wake)

    def close(self) -> None:
        # In a forked child, a shutdown would end the parent's connection.
        if self._pid != os.getpid():
            return
        with self._changed:
            self._is_closed = True
            self._notify()
            if self._socket:
                with suppress(OSError):
                    # A TLS socket's own method would make the thread read ciphertext.
                    socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def _start(self) -> None:
        if self._pid != os.getpid():
            raise StarlingError("the watch belongs to the parent process; call `watch` after the fork")
        with self._changed:
            if self._thread.ident is None:
                self._thread.start()

    def _take(self) -> WatchEvent | None:
        with self._changed:
            if self._is_closed:
                return None
            if event := self._offered:
                self._offered = None
                self._changed.notify_all()
            elif self._failure:
                raise self._failure.with_traceback(None)
            return event

    def _offer(self, event: WatchEvent) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not self._offered or self._is_closed)
            self._offered = event
            self._notify()

    def _notify(self) -> None:
        self._changed.notify_all()
        for wake in list(self._wakers):
            wake()

    def _run(self) -> None:
        try:
            self._reconnect_until_closed()
        except Exception as error:  # noqa: BLE001 - The reader raises it.
            with self._changed:
                self._failure = error
                self._notify()

    def _reconnect_until_closed(self) -> None:
        deadline = time.monotonic() + self._transport.retry_s
        backoff = pauses()
        connect_max_s = FIRST_CONNECT_MAX_S
        while not self._is_closed:
            self._is_synced = False
            try:
                self._read_connection(connect_max_s)
            except Exception as error:
                if self._is_closed:
                    return
                if self._position and isinstance(error, Refused) and error.code == "position-of-another-store":
                    self._reset()
                    continue
                if not self._transport.may_pass(error, has_begun=self._has_begun):
                    raise
                if not self._has_begun and time.monotonic() >= deadline:
                    raise self._transport.unavailable(error) from error
                if self._is_synced:
                    backoff = pauses()
                connect_max_s = FIRST_CONNECT_MAX_S if self._is_synced else next_connect_max_s(connect_max_s, error)
                log.warning("%s: %s; reconnecting", self._transport.node, error)
                with self._changed:
                    self._changed.wait_for(lambda: self._is_closed, next(backoff))

    def _reset(self) -> None:
        # The event keeps the invalid position, so a program that resumes from it gets the reset again.
        self._offer(WatchEvent("reset", self._position))
        self._position = ""
        self._wants_state = True

    def _read_connection(self, connect_max_s: float) -> None:
        """Returns only once the watch is closed."""
        query = {"prefix": self._prefix, "initial": self._wants_state, "values": True, "markers": True}
        headers = {"Last-Event-ID": self._position} if self._position else {}
        with closing(self._transport.connection()) as connection:
            connect(connection, connect_max_s)
            with self._changed:
                if self._is_closed:
                    return
                self._socket = connection.sock
            request = Request("GET", f"{self._path}/watch", query, headers=headers)
            with self._transport.send(connection, request) as response:
                for fields in events(response):
                    if self._is_closed:
                        return
                    self._receive(fields)
        raise ConnectionError("the node ended the watch")

    def _receive(self, fields: dict[str, str]) -> None:
        # Only a commit's last event has an ID. The position in an event's data would skip the rest of its commit.
        position = fields.get("id", self._position)
        kind = fields.get("event", "message")
        if kind == "synced":
            self._is_synced = True
            self._offer(WatchEvent("synced", position))
        elif kind == "message" and fields.get("data"):
            self._offer_change(json.loads(fields["data"]), position)
        # This comes last, so that the next connection repeats an event whose value could not be read.
        self._position = position
        self._has_begun = self._has_begun or "id" in fields

    def _offer_change(self, data: dict[str, Any], position: str) -> None:
        document = (data["space"], data.get("space_name"), data["name"], data["heads"])
        if data.get("deleted"):
            self._offer(WatchEvent("deleted", position, *document))
            return
        value = data.get("value")
        if value is None:
            path = f"/v1/spaces/{data['space']}/docs/{quote(data['name'], safe='')}"
            value = read_omitted_value(self._transport, path, ",".join(data["heads"]))
        # If the document is gone by now, a later event reports its deletion.
        if value is not None:
            self._offer(WatchEvent("changed", position, *document, value))
