# shellcheck shell=bash
# Two nodes and two partitions. east-1 wins the conflict because /timeout is its second operation, and west-1's first.
fleet prod east-1 west-1
cut_link() {
    on east-1 peers block west-1
    on west-1 peers block east-1
    await "! on west-1 members --state alive | grep east-1"
}
heal_link() {
    on east-1 peers unblock west-1
    on west-1 peers unblock east-1
    on east-1 peers add "$(address west-1)" || true
    await "on west-1 wait --nodes 1"
    await "on east-1 wait --nodes 1"
}
starling put config/web '{"log": "info", "replicas": 3, "timeout": 800}'
starling put flags/checkout '{"enabled": false}'
await "starling wait --nodes 1"
cut_link

#: before get config/web
heal_link

#: before inc stats/web
cut_link

#: before get stats/web
heal_link
