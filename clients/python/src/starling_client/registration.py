"""Refreshes an expiring entry from a thread."""

import logging
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from threading import Event, Thread

from .backoff import pauses
from .errors import Refused
from .transport import FIRST_CONNECT_MAX_S, Request, Transport, next_connect_max_s

# Refreshes per TTL. The entry survives the loss of one.
REFRESHES = 3
INTERVAL_MAX_S = 60

log = logging.getLogger(__package__)


@contextmanager
def registered(transport: Transport, put: Request, ttl_s: float) -> Iterator[None]:
    """Raises the error of the first put. Later errors are logged, and the refresh is tried again."""
    if ttl_s < 1:
        raise ValueError(f"a TTL of {ttl_s} s is too short: use at least 1 s")
    interval_s = min(ttl_s / REFRESHES, INTERVAL_MAX_S)
    # The holder keeps the removal from hitting a successor.
    put = replace(put, query={**put.query, "holder": time.time_ns() // 1000})
    transport.call(put)
    stop = Event()
    thread = Thread(target=_refresh, args=(transport, put, interval_s, stop), daemon=True)
    thread.start()
    owner = os.getpid()
    try:
        yield
    finally:
        # A forked child leaves the block too, but the entry is its parent's.
        if os.getpid() == owner:
            stop.set()
            # A refresh that arrived after the removal would bring the entry back.
            thread.join()
            _remove(transport, put)


def _remove(transport: Transport, put: Request) -> None:
    try:
        transport.attempt(replace(put, query={**put.query, "ttl": "0s"}))
    except Exception as error:  # noqa: BLE001 - The entry expires if it cannot be removed.
        if isinstance(error, Refused) and error.code == "not-allowed":
            return  # Another node has taken the entry over.
        log.warning("cannot remove %s, so it stays until it expires: %s", put.path, error)


def _refresh(transport: Transport, put: Request, interval_s: float, stop: Event) -> None:
    pause, backoff = interval_s, pauses()
    connect_max_s = FIRST_CONNECT_MAX_S
    while not stop.wait(pause):
        began = time.monotonic()
        try:
            transport.attempt(replace(put, silence_max_s=interval_s, connect_max_s=connect_max_s))
            connect_max_s = FIRST_CONNECT_MAX_S
            pause, backoff = interval_s, pauses()
        except Exception as error:  # noqa: BLE001 - The thread must keep refreshing.
            log.warning("cannot refresh %s, retrying: %s", put.path, error)
            connect_max_s = next_connect_max_s(connect_max_s, error)
            pause = min(next(backoff), began + interval_s - time.monotonic())
