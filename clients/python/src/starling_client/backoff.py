"""Pauses between retries."""

import random
from collections.abc import Iterator

FIRST_PAUSE_S = 0.1
PAUSE_MAX_S = 5.0


def pauses() -> Iterator[float]:
    """Yields seconds that double up to a maximum. Jitter keeps many clients from returning at once."""
    pause = FIRST_PAUSE_S
    while True:
        yield pause * random.uniform(0.5, 1)
        pause = min(2 * pause, PAUSE_MAX_S)
