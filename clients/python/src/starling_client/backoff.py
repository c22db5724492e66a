"""Pauses between retries."""

import random
import time
from collections.abc import Iterator
from email.utils import parsedate_to_datetime

from .errors import Refused, is_rate_limit

FIRST_PAUSE_S = 0.1
PAUSE_MAX_S = 5.0


def pauses() -> Iterator[float]:
    """Yields seconds that double up to a maximum. Jitter keeps many clients from returning at once."""
    pause = FIRST_PAUSE_S
    while True:
        yield pause * random.uniform(0.5, 1)
        pause = min(2 * pause, PAUSE_MAX_S)


def requested_pause_s(error: Exception) -> float:
    """Returns the `Retry-After` of a proxy's 429, which is seconds or a date (RFC 9110, section 10.2.3), or else 0."""
    if not (isinstance(error, Refused) and is_rate_limit(error) and error.retry_after):
        return 0
    if error.retry_after.strip().isdecimal():
        return float(error.retry_after)
    try:
        return parsedate_to_datetime(error.retry_after).timestamp() - time.time()
    except (ValueError, OverflowError):
        return 0
