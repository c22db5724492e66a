# shellcheck shell=bash
# A hub with two shops. A thief writes from shop-7, and an intruder joins later. The office uses the node of the hub.

enrol() { # HOST SECRET
    start "$1" --bootstrap "$2" --join "$(address hub)"
    await "on hub compare $1 && on $1 compare hub"
}

default_host hub
starling space init shops --out .
start hub --bootstrap bootstrap
ln -s hub "$ROOT/hosts/office"
enrol shop-2 bootstrap
enrol shop-7 bootstrap
await "starling --output json status | grep -E '\"state\": ?\"confirmed\"'"
starling put prices '{"tea": 3}'
await "on shop-7 get prices"
on shop-7 set prices /tea 0
await "on hub compare shop-7 && on hub compare shop-2"

# The thief's last write reaches shop-2 alone.
on shop-7 peers add "$(address shop-2)"
starling peers block shop-2
starling peers block shop-7
await "starling --output json status | grep -E '\"peers\": ?0'"
on shop-7 put refunds/1 '{"amount": 900}'
await "on shop-2 get refunds/1"
stop shop-7

#: before starling wait
starling peers unblock shop-2
starling peers add "$(address shop-2)"
await "starling quarantine | grep refunds/1"
await "starling compare shop-2"

#: before rotate-admin
enrol intruder bootstrap-2
await "starling compare shop-2"
