# shellcheck shell=bash
# A thief has written from shop-7, which is revoked. Then the hub is lost, and hub-2 takes its address.
# needs: curl

default_host hub
starling space init shops --out .
start hub --bootstrap bootstrap
hub=$(address hub)
ln -s hub-2 "$ROOT/hosts/office"
for name in shop-2 shop-7; do
    start $name --bootstrap bootstrap --join "$hub"
    await "on hub compare $name && on $name compare hub"
done
on shop-2 put prices '{"tea": 3}' --confirm 2 --timeout 50s
on shop-7 set prices /tea 0 --confirm 2 --timeout 50s
on shop-2 put sales/1 '{}'
stop shop-7
starling revoke shop-7 --close-invites --yes --admin-key admin.pem
starling undo --author shop-7 --since 24h --yes
starling wait --nodes 2 --timeout 50s
stop shop-2
stop hub

default_host hub-2
mkdir -m 700 "$ROOT/hosts/hub-2"
# shellcheck disable=SC2034 # shell.sh reads it.
service_flags["hub-2"]="--bootstrap $ROOT/hosts/hub-2/bootstrap --listen $hub --join $hub"

#: before readyz
# The stolen host dials first. It lacks the revocation, so it does not end the wait, even as a seed.
starling put after-theft '{}'
start shop-7 --bootstrap bootstrap --join "$hub"
await "starling members --state alive | grep shop-7"
starling peers add "$(address shop-7)"
exits 5 starling space bootstrap --admin-key admin.pem --out unsafe
if starling wait after-theft --nodes 2 --timeout 2s; then false; fi
warns hub-2 not-synced
exits 5 starling revoke shop-7 --yes --admin-key admin.pem | grep -e --allow-stale
start shop-2 --bootstrap bootstrap --join "$hub"

#: end
for name in hub-2 shop-2; do
    await "on $name get sales/1 && on $name get after-theft && ((\$(on $name get prices /tea) == 3)) && warns $name"
done
exits 3 on shop-7 get after-theft --allow-stale
