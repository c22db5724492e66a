"""Registers an instance of a service, and prints all its instances whenever they change.

python3 registry.py SOCKET SPACE web 10.0.0.5:80
"""

import json
import sys
from threading import Thread

from starling import Space

socket_path, name, service, address = sys.argv[1:]
space = Space(socket_path, name)
Thread(target=space.keep_alive, args=(f"svc/{service}/{address}", {"address": address}, 6), daemon=True).start()
for instances in space.follow(f"svc/{service}/"):
    print(json.dumps(sorted(instance["address"] for instance in instances.values() if "address" in instance)), flush=True)
