"""Prints whether checkout may run. It is off while a stop exists, and whenever that is unknown.

python3 kill_switch.py unix:/var/lib/starling/api.sock shop
starling put "stops/checkout/$(openssl rand -hex 16)" '{}'
"""

import sys
import time
from contextlib import suppress

from starling_client import Space, StarlingError

node, name = sys.argv[1:]
space = Space(node, name, retry_s=0)
STOPS = "stops/checkout/"


def is_stopped() -> bool:
    # A name with a further slash is not a stop of this flag.
    return any("/" not in stop.name.removeprefix(STOPS) for stop in space.list(STOPS))


def is_on() -> bool:
    with suppress(StarlingError, OSError):
        # A node that has just restarted may lack the latest stops.
        return space.is_ready() and not is_stopped()
    return False


shown = ""
while True:
    if (state := "on" if is_on() else "off") != shown:
        print(state, flush=True)
        shown = state
    time.sleep(0.5)
