# shellcheck shell=bash
# Two nodes and three partitions.
fleet prod east-1 west-1
starling put config/web '{"log": "info", "replicas": 3, "timeout": 800}'
starling put flags/checkout '{"enabled": false}'
starling put flags/search '{"percent": 10}'
await "starling wait --nodes 2"
cut_link east-1 west-1

#: before get config/web
heal_link east-1 west-1

#: before --wins
cut_link east-1 west-1

#: before conflicts flags/search
heal_link east-1 west-1

#: before inc stats/web
cut_link east-1 west-1

#: before get stats/web
heal_link east-1 west-1
