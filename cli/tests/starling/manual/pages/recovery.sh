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
for name in hub shop-2 shop-7; do
    await "((\$(on $name members | wc -l) == 3)) && warns $name"
done
on shop-2 put prices '{"tea": 3}' --confirm 2 --timeout 50s
on shop-7 set prices /tea 0 --confirm 2 --timeout 50s
await "on hub compare shop-7 && on hub compare shop-2"

# The thief's last write reaches shop-2 alone, which goes on selling.
on shop-7 peers add "$(address shop-2)"
starling peers block shop-2
starling peers block shop-7
await "starling --output json status | grep -E '\"peers\": ?0'"
on shop-7 put refunds/1 '{"amount": 900}'
await "on shop-2 get refunds/1"
on shop-2 put sales/1 '{}'
stop shop-7

#: before starling wait
starling peers unblock shop-2
starling peers add "$(address shop-2)"
await "starling quarantine | grep refunds/1"
await "starling compare shop-2 && warns hub hidden-changes"
fits 'readmitted-all' readmit --author shop-7 --dry-run >preview.json
grep -E '"doc": ?"refunds/1"' preview.json
grep -E '"restored": ?1\b' preview.json

#: before rotate-admin
await "warns shop-2"
exits 3 starling get refunds/1

# The thief tries the closed secret under a shop's name. The warning must not suggest a grant.
start shop-3 --bootstrap bootstrap --join "$(address hub)"
await "warns hub struck"
stop shop-3
starling --output json status | grep -E '"command": ?"starling charter"'
exits 4 starling dismiss struck --admin-key "$ROOT/hosts/shop-2/identity.pem"
fits 'dismissed' dismiss struck --admin-key admin.pem

enrol intruder bootstrap-2
await "starling compare shop-2"

#: end
exits 4 starling revoke shop-2 --yes --admin-key admin.pem
await "on intruder status | grep revoked"
starling members | exits 1 grep offline
stop intruder
enrol shop-9 bootstrap-4
await "on shop-9 get sales/1"
fits 'admin-rotated' space rotate-admin --admin-key admin-2.pem --out admin-3.pem
for restored in 1 0; do
    starling --output json readmit --all >readmitted.json
    (($(grep -o '"doc":' readmitted.json | wc -l) == restored))
done
await "on shop-2 get refunds/1"
for name in hub shop-2; do
    await "on $name get sales/1 && ((\$(on $name get prices /tea) == 3)) && warns $name"
done
