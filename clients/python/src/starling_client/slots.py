"""Limits a client's calls in progress, so that many threads queue and do not use up the process's files."""

import os
from threading import Semaphore

# A node serves 128 requests of one token at once, and 512 of local callers. Calls and waits together stay within that.
CALLS_MAX = 64
TOKEN_WAITS_MAX = 64
LOCAL_WAITS_MAX = 384


class Slots:
    """A semaphore for each process: a child lacks the threads that would release its parent's slots."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._by_process: dict[int, Semaphore] = {}

    def of_this_process(self) -> Semaphore:
        # This is one atomic call, because a lock could stay held across a fork.
        return self._by_process.setdefault(os.getpid(), Semaphore(self._count))

    def __reduce__(self) -> tuple[type["Slots"], tuple[int]]:
        """`multiprocessing` pickles a task's arguments, and a semaphore cannot be pickled."""
        return Slots, (self._count,)
