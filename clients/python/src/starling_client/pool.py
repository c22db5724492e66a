"""Connections that are kept open between reads.

All clients of a process share one limit, because a program may have a client for each of a thousand spaces. There is
no lock, which could stay held across a fork: a connection belongs to the thread that removes it from the list.
"""

import atexit
import os
import socket
import ssl
import time
from contextlib import suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection

# Idle connections of a process. Beyond it, the longest idle one is closed. A node holds 1,024 for all its clients.
IDLE_MAX = 8
# A node closes a connection after 60 idle seconds. Counting from the opening also moves a busy reader to the node that
# its address now leads to.
AGE_MAX_S = 30.0


@dataclass(eq=False)
class Pooled:
    connection: HTTPConnection
    opened_at: float = field(default_factory=time.monotonic)
    # The IDs of the process and the pool. A server that forks in C may not run Python's fork hooks.
    owner: tuple[int, int] | None = None


# The most recently used is last.
_idle: list[Pooled] = []


class Pool:
    """One client's idle connections. They are closed when it is dropped, and a pickled copy has none."""

    def take(self) -> Pooled | None:
        """Returns a connection that is not known to be stale. It can still fail."""
        for pooled in reversed(self._own()):
            if _claim(pooled):
                if time.monotonic() - pooled.opened_at < AGE_MAX_S and _is_quiet(pooled.connection.sock):
                    return pooled
                pooled.connection.close()
        return None

    def keep(self, pooled: Pooled) -> None:
        """Takes over a connection whose last response was read to its end."""
        # `http.client` has dropped the socket if the response said `Connection: close`.
        if pooled.connection.sock:
            pooled.owner = (os.getpid(), id(self))
            _idle.append(pooled)
            _close(_idle[:-IDLE_MAX])

    def is_empty(self) -> bool:
        return not self._own()

    def clear(self) -> None:
        _close(self._own())

    __del__ = clear

    def _own(self) -> list[Pooled]:
        owner = (os.getpid(), id(self))
        return [pooled for pooled in _idle.copy() if pooled.owner == owner]


def _claim(pooled: Pooled) -> bool:
    """Returns false if another thread was first."""
    try:
        _idle.remove(pooled)
    except ValueError:
        return False
    return True


def _close(connections: list[Pooled]) -> None:
    for pooled in filter(_claim, connections):
        pooled.connection.close()


def _is_quiet(sock: socket.socket) -> bool:
    """Returns false if the server has closed the connection or sent something. `select` fails above 1,023 files."""
    with suppress(OSError):
        sock.settimeout(0)
        try:
            sock.recv(1)
        except (BlockingIOError, ssl.SSLWantReadError):
            return True
    return False


def _close_all() -> None:
    _close(_idle.copy())


atexit.register(_close_all)
if hasattr(os, "register_at_fork"):
    # This sends nothing, so the parent's connections stay usable.
    os.register_at_fork(after_in_child=_close_all)
