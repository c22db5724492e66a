"""Prints the enabled feature flags whenever they change.

python3 flags.py SOCKET SPACE
starling put flags/checkout '{"enabled": true}'
"""

import json
import sys

from starling import Space

socket_path, space = sys.argv[1:]
for flags in Space(socket_path, space).follow("flags/"):
    print(json.dumps(sorted(name for name, flag in flags.items() if flag.get("enabled"))), flush=True)
