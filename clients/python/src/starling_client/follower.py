"""A local copy of the values under a prefix, kept current from a thread."""

import json
import logging
import os
import socket
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from threading import Condition, RLock, Thread, current_thread
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

from .backoff import pauses
from .changes import Change, describe
from .errors import Refused, StarlingError, Waiting
from .events import events, read_omitted_value
from .failover import Failover
from .local_copy import Applied, LocalCopy, Update, Value, Version
from .transport import FIRST_CONNECT_MAX_S, SILENCE_MAX_S, Request, Transport, connect, next_connect_max_s

if TYPE_CHECKING:
    from typing_extensions import Self

HOLD_DEFAULT_S = 10

log = logging.getLogger(__package__)

# All followers share one lock, which is held during a fork so that the child gets no half-applied state.
_lock = RLock()
_open: set["Follower"] = set()


@dataclass(frozen=True)
class FollowOptions:
    prefix: str
    where: str | None
    local: bool
    on_change: Callable[[list[Change]], object] | None
    hold_s: float = HOLD_DEFAULT_S


class Follower:
    """Made by `Space.follow`. While the node is away, it keeps the last values and reconnects.

    After an error that a retry cannot cure, such as a revoked token, every read raises that error. Values are shared
    between reads, so do not modify them. In a forked child it continues with its own thread and connection.
    """

    def __init__(self, transport: Transport, path: str, options: FollowOptions) -> None:
        self._transport, self._path, self._options = transport, path, options
        # The position of a state that could not be resumed. The node holds back `synced` while it may be an empty
        # replacement.
        self._replaces: str | None = None
        # `_changed` guards the rest.
        self._changed = Condition(_lock)
        self._copy = LocalCopy()
        self._failover = Failover(transport, options.where)
        self._reason: Exception | None = StarlingError("the node has not finished syncing")
        self._failure: Exception | None = None
        self._socket: socket.socket | None = None
        self._is_closed = False
        # True while the connection's events are applied as they arrive.
        self._is_live = False
        # True while the node holds the next state back for the rest of a transaction.
        self._is_held = False
        # By the wall clock, which also runs while the host is suspended.
        self._heard_at = 0.0
        # The number of `catch_up` calls, and how many of them preceded the last connection that went live.
        self._catch_ups_asked = self._catch_ups_done = 0
        try:
            with self._changed:
                _open.add(self)
                self._start()
                self._wait(lambda: self._copy.version > 0)
        except BaseException:
            self.close()
            raise

    @property
    def is_current(self) -> bool:
        """True while the follower has caught up with its node and is connected to it."""
        return self.reason is None

    @property
    def is_whole(self) -> bool:
        """False while the values may have only a part of a transaction, because the rest took longer than `hold_s`."""
        return self._copy.is_whole

    @property
    def reason(self) -> Exception | None:
        """Why the follower is not current: `Waiting`, or the last error. None if it is current."""
        if self._is_closed:
            return StarlingError("the follower is closed")
        if self._pid != os.getpid():
            return StarlingError("the process was forked without Python's fork hooks")
        if not self._reason and abs(time.time() - self._heard_at) > SILENCE_MAX_S:
            return StarlingError(f"the follower has read nothing for {SILENCE_MAX_S:g} s")
        return self._reason or self._failover.reason

    def get(self, name: str) -> Value | None:
        """Returns the value of a full name, without a request."""
        with self._changed:
            self._raise_failure()
            return self._copy.values.get(name)

    def snapshot(self) -> dict[str, Value]:
        """Returns all values by name."""
        with self._changed:
            self._raise_failure()
            return dict(self._copy.values)

    def catch_up(self) -> None:
        """Waits until the follower shows every write that its node has accepted so far, for up to `retry_s`."""
        if current_thread() is self._thread:
            raise RuntimeError("catch_up cannot be called from on_change, which runs on the follower's thread")
        # A write that changes nothing or misses the filter has no event to wait for. A resumed watch has a marker.
        with self._changed:
            self._catch_ups_asked += 1
            asked = self._catch_ups_asked
            if self._is_live:
                self._disconnect()
            self._wait(lambda: self._catch_ups_done >= asked and not self._failover.reason)

    def __iter__(self) -> Iterator[dict[str, Value]]:
        """Yields a snapshot at once and after each change, until `close`. A slow loop skips to the latest."""
        seen = 0
        while True:
            with self._changed:
                while self._copy.version == seen and not self._failure and not self._is_closed:
                    self._changed.wait()
                if self._is_closed:
                    return
                seen, values = self._copy.version, self.snapshot()
            yield values

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            _open.discard(self)
            self._changed.notify_all()
            self._disconnect()

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _wait(self, is_done: Callable[[], bool]) -> None:
        def has_ended() -> bool:
            return is_done() or bool(self._failure) or self._is_closed

        self._changed.wait_for(has_ended, self._transport.retry_s)
        # The node ends a hold by itself.
        self._changed.wait_for(lambda: has_ended() or not self._is_held, self._options.hold_s + SILENCE_MAX_S)
        self._raise_failure()
        if not is_done():
            raise self._transport.unavailable(self.reason or "the follower has not caught up") from self.reason

    def _raise_failure(self) -> None:
        if self._failure:
            raise self._failure.with_traceback(None)

    def _start(self) -> None:
        self._pid = os.getpid()
        self._thread = Thread(target=self._run, daemon=True)
        self._thread.start()

    def _restart_in_child(self) -> None:
        if self._socket:
            # A shutdown would end the parent's watch too.
            with suppress(OSError):
                os.close(self._socket.detach())
        self._socket, self._is_live = None, False
        self._reason = StarlingError("the follower is reconnecting after a fork")
        self._start()

    def _disconnect(self) -> None:
        """Ends the thread's read. The connection may have ended already."""
        if self._socket and self._pid == os.getpid():
            with suppress(OSError):
                # A TLS socket's own method would make the thread read ciphertext.
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def _run(self) -> None:
        backoff = pauses()
        connect_max_s = FIRST_CONNECT_MAX_S
        while not self._is_closed and not self._failure:
            try:
                self._watch(connect_max_s)
            except Exception as error:  # noqa: BLE001 - The thread retries, or passes the error to its readers.
                with self._changed:
                    was_live, self._is_live = self._is_live, False
                    if not was_live:
                        self._end_hold()
                    if self._is_closed or (was_live and self._catch_ups_asked > self._catch_ups_done):
                        continue
                if was_live:
                    backoff = pauses()
                connect_max_s = FIRST_CONNECT_MAX_S if was_live else next_connect_max_s(connect_max_s, error)
                self._recover(error, next(backoff))

    def _end_hold(self) -> None:
        with self._changed:
            self._is_held = False
            self._changed.notify_all()

    def _recover(self, error: Exception, pause_s: float) -> None:
        """Pauses before the next connection, or records the error as final."""
        has_moved = isinstance(error, Refused) and error.code == "position-of-another-store"
        with self._changed:
            self._reason = error
            if has_moved:
                self._replaces = self._copy.position if self._copy.values else None
                self._copy.position = None
            elif not self._transport.may_pass(error, has_begun=self._copy.version > 0):
                self._failure = error
                _open.discard(self)
                self._changed.notify_all()
                return
        # The node's error advises a new watch, which the follower starts by itself.
        if not has_moved:
            log.warning("%s: %s; reconnecting", self._transport.node, error)
        with self._changed:
            self._changed.wait_for(lambda: self._is_closed, pause_s)

    def _watch(self, connect_max_s: float) -> None:
        """Returns if the next connection is due at once."""
        query = {
            "prefix": self._options.prefix,
            "where": self._options.where,
            "initial": True,
            "entries": True,
            "replaces": self._replaces,
            "waiting": True,
            "hold": f"{round(self._options.hold_s * 1000)}ms",
        }
        headers = {"Last-Event-ID": self._copy.position} if self._copy.position else {}
        with closing(self._transport.connection()) as connection:
            connect(connection, connect_max_s)
            with self._changed:
                if self._is_closed:
                    return
                self._socket, catch_ups = connection.sock, self._catch_ups_asked
                self._copy.begin_watch()
            request = Request("GET", f"{self._path}/watch", query, headers=headers)
            with self._transport.send(connection, request) as response:
                self._consume(events(response), response.headers["Starling-Node"], catch_ups)

    def _consume(self, stream: Iterable[dict[str, str]], node: str | None, catch_ups: int) -> None:
        position = self._copy.position
        # An unfinished state may add to the one that is held, but never replace it.
        takes_unfinished = self._options.local and bool(position or not self._copy.values)
        is_state, is_whole = False, True
        for event in stream:
            self._heard_at = time.time()
            kind, position = event.get("event", "message"), event.get("id", position)
            if kind == "message" and event.get("data"):
                self._stage(json.loads(event["data"]))
                is_state = False
            elif kind in ("state", "synced"):
                is_state, is_whole = True, not json.loads(event["data"]).get("partial")
            elif kind == "holding":
                self._is_held = True
            elif kind == "waiting":
                self._reason = Waiting.from_event(json.loads(event["data"]))
                log.warning("%s: %s", self._transport.node, self._reason)
                if not takes_unfinished:
                    self._end_hold()
            if not ((self._is_live and is_state) or kind == "synced" or (kind == "waiting" and takes_unfinished)):
                continue
            if kind == "synced":
                self._copy.stage_removal_of_unconfirmed()
            review = self._failover.review(self._copy.take_staged(), node, is_new_state=not self._copy.position)
            with self._changed:
                if self._is_closed:
                    return
                for name, update in review.released.items():
                    self._copy.stage(name, update)
                self._failover.accept(review)
                applied = self._copy.publish(position, is_whole=is_whole)
                self._is_held = False
                if kind == "synced":
                    self._reason = self._replaces = None
                self._catch_ups_done = catch_ups
                is_live = self._is_live = catch_ups == self._catch_ups_asked
                self._changed.notify_all()
            self._report(applied)
            if not is_live:
                return
        raise ConnectionError("the node ended the watch")

    def _stage(self, event: dict[str, Any]) -> None:
        path = f"/v1/spaces/{event['space']}" if "space_name" in event else self._path
        document = quote(event["name"], safe="")
        value = None if event.get("deleted") else event.get("value")
        if value is None and not event.get("deleted"):
            value = read_omitted_value(self._transport, f"{path}/docs/{document}", ",".join(event["heads"]))
        heads = ",".join(event["heads"]) if value is not None else ""
        version = Version(path, event["name"], tuple(event["heads"])) if event["heads"] else None
        update = Update(value, heads, f"{path}/conflicts/{document}" if heads else None, version)
        self._copy.stage(self._copy.name_of(event), update)

    def _report(self, applied: list[Applied]) -> None:
        if self._options.on_change and applied:
            try:
                self._options.on_change(describe(self._transport, applied))
            except Exception:
                log.exception("on_change failed")


def _restart_all_in_child() -> None:
    for follower in list(_open):
        follower._restart_in_child()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_lock.acquire, after_in_parent=_lock.release, after_in_child=_lock.release)
    os.register_at_fork(after_in_child=_restart_all_in_child)
