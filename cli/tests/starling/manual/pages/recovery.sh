# shellcheck shell=bash
# Two fleets. In the first, the admin b has admitted c with a ticket.

fleet prod b
start c
starling invite --role writer --uses 5 | on c join --wait -

#: before systemctl stop
await "starling compare c"

#: before rotate-admin
# A hub with a shop and an intruder. The office uses the node of the hub.
stop c
stop b
enrol() { # HOST SECRET
    start "$1" --bootstrap "$2" --join "$(address hub)"
    await "on hub compare $1 && on $1 compare hub"
}

default_host hub
starling space init shops --out .
start hub --bootstrap bootstrap
ln -s hub "$ROOT/hosts/office"
enrol shop-2 bootstrap
on shop-2 put sales/1 '{}' --confirm 1 --timeout 50s
enrol intruder bootstrap
await "starling --output json status | grep -E '\"state\": ?\"confirmed\"'"
await "starling compare shop-2"

#: end
exits 4 starling revoke shop-2 --yes --admin-key admin.pem
await "on intruder status | grep revoked"
starling members | exits 1 grep offline
stop intruder
enrol shop-9 bootstrap-2
await "on shop-9 get sales/1"
fits 'admin-rotated' space rotate-admin --admin-key admin-2.pem --out admin-3.pem
await "warns hub && warns shop-2"
