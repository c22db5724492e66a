"""Prints the enabled feature flags whenever they change.

python3 flags.py unix:/var/lib/starling/api.sock shop
starling put flags/checkout '{"enabled": true}'
"""

import json
import sys

from starling_client import Space

node, name = sys.argv[1:]
with Space(node, name).follow("flags/") as follower:
    for flags in follower:
        print(json.dumps(sorted(name for name, flag in flags.items() if flag.get("enabled"))), flush=True)
