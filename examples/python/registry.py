"""Registers an instance of a service, and prints all its instances whenever they change.

python3 registry.py unix:/var/lib/starling/api.sock shop web 10.0.0.5:80
"""

import json
import sys

from starling_client import Space

node, name, service, address = sys.argv[1:]
space = Space(node, name)
with space.register(f"svc/{service}/{address}", {"address": address}, 30), space.follow(f"svc/{service}/") as follower:
    for instances in follower:
        print(json.dumps(sorted(value["address"] for value in instances.values() if "address" in value)), flush=True)
