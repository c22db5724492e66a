# shellcheck shell=bash
# A hub and a shop. The shop is restored beside the running hub, and again after both have lost their disks.
# needs: curl

configure() { # HOST [SETTING]
    mkdir -m 700 "$ROOT/hosts/$1"
    install -m 600 bootstrap "$ROOT/hosts/$1"
    printf '%s\n' "bootstrap = '$ROOT/hosts/$1/bootstrap'" "${2:-}" >"$ROOT/hosts/$1/starling.toml"
}

default_host shop-2
starling space init shops --out .
configure hub
start hub
configure shop-2 "join = ['$(address hub)']"
start shop-2
on hub put prices '{"tea": 3}'
await "starling get prices && starling compare hub"

#: before systemctl stop
starling set prices /tea 4
await "starling compare hub"

#: before systemctl start
exits 5 starling id rotate | grep -e --allow-stale

#: settles starling members

#: before restore newest.backup
key=$(starling id | grep -oE '[0-9a-f]{64}')
await "on hub members | grep $key"
# The name covers both keys of the rotated host.
on hub readmit --author shop-2 --dry-run
for name in hub shop-2; do
    await "((\$(on $name get prices /tea) == 4)) && warns $name"
done
stop hub KILL
stop shop-2 KILL
rm -r "$ROOT/hosts/hub" "$ROOT/hosts/shop-2"
cp shop-2.backup newest.backup

#: settles starling status

#: end
start hub-2 --bootstrap bootstrap --join "$(address shop-2)"
await "on hub-2 get prices"
