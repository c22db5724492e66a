# shellcheck shell=bash
# Three fleets. The first has the admin b, the writer c, and a new host that replaces the dead founder a.
# needs: curl

fleet prod a b
default_host b
OLD=$(on a id | grep -oE '[0-9a-f]{64}')
on a inc sales /n 5 --confirm 1 --timeout 50s
stop a KILL
start c
starling invite --role writer | on c join --wait -
on c put config/web '{"replicas": 2}'
start new
await "starling get config/web && starling members --state away | grep $OLD"

#: settles members --state left

#: before revoke c
on new get sales /n | grep 5
for name in b c new; do
    await "on $name members --state left | grep $OLD"
done
# The founder is not counted.
starling --output json status | grep -E '"others": ?2\b'

#: before set config/web
await "on c status | grep revoked"
await "starling compare new"

#: before grant c
stop c

#: before revoke shop-7
# A hub with two shops. A thief writes from shop-7. The office uses the node of the hub.
enrol() { # HOST SECRET
    start "$1" --bootstrap "$2" --join "$(address hub)"
    await "on hub compare $1 && on $1 compare hub"
}

default_host hub
starling space init shops --out .
start hub --bootstrap bootstrap
on hub dismiss not-synced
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
# The hub syncs with shop-4, which has not heard of it either.
enrol shop-4 bootstrap
for name in hub shop-4; do
    await "((\$(on $name members | wc -l) == 4))"
    on "$name" peers block shop-2
    on "$name" peers block shop-7
done
await "starling --output json status | grep -E '\"peers\": ?1'"
await "on shop-4 --output json status | grep -E '\"peers\": ?1'"
on shop-7 put refunds/1 '{"amount": 900}'
await "on shop-2 get refunds/1"
on shop-2 put sales/1 '{}'
stop shop-7

#: before starling wait
on shop-4 peers unblock shop-2
starling peers unblock shop-2
starling peers add "$(address shop-2)"
await "starling quarantine | grep refunds/1"
await "starling compare shop-2 && warns hub hidden-changes"
fits 'readmitted-all' readmit --author shop-7 --dry-run >preview.json
grep -E '"doc": ?"refunds/1"' preview.json
grep -E '"restored": ?1\b' preview.json

#: before space bootstrap
# This marker keeps the next one from matching the `charter` of step 2.

#: before charter
await "warns shop-2"
exits 3 starling get refunds/1

# The thief tries the closed secret under a shop's name. The warning must not suggest a grant.
start shop-3 --bootstrap bootstrap --join "$(address hub)"
await "warns hub struck"
stop shop-3
starling --output json status | grep -E '"command": ?"starling charter"'
exits 4 starling dismiss struck --admin-key "$ROOT/hosts/shop-2/identity.pem"
fits 'dismissed' dismiss struck --admin-key admin.pem

enrol shop-9 bootstrap-2
await "on shop-9 get sales/1"
starling --output json readmit --all | grep -E '"left_out": ?true'
for restored in 1 0; do
    starling --output json readmit --author shop-7 >readmitted.json
    (($(grep -o '"doc":' readmitted.json | wc -l) == restored))
done
await "on shop-2 get refunds/1"
for name in hub shop-2; do
    await "on $name get sales/1 && ((\$(on $name get prices /tea) == 3)) && warns $name"
done

# The stolen admin belongs to the first fleet.
default_host b
start intruder
on new grant "$(on intruder id | grep -oE '[0-9a-f]{64}')" --name intruder
stop intruder
await "starling charter | grep intruder"

#: before revoke new
# The third fleet has a space for each site.
for name in hub shop-2 shop-4 shop-9; do
    stop "$name"
done
rm -r "$ROOT"/hosts/{office,shop-7,shop-9}
# shellcheck source=cli/tests/starling/manual/sites.sh
source "$REPOSITORY/cli/tests/starling/manual/sites.sh"
starling space init prices --out prices
mkdir -p hubs/prices
cp prices/bootstrap hubs/prices/
for name in hub-1 hub-2; do
    rsync -a --chown=starling: hubs/ "$name:"
    boot "$name"
done
on hub-1 --space prices put tea '{"cents": 350}'
add_sites

#: before for space in
stop new
stop b
add_shop shop-7 --retention 30d --keeper "$HUB_1" --keeper "$HUB_2"
add_shop shop-9
on shop-9 --space shop-9 put only-in-shop-9 '{}'
await "((\$(on hub-1 --space 'shop-*' ls | wc -l) == 3))"
await "((\$(starling --space '*' members | grep -c 'hub-1.*alive') == 11))"
await "starling revoke $HUB_1 --all-spaces --keep-invite --dry-run --admin-key prices/admin.pem"
lose hub-1
on shop-9 --space shop-9 put sales/20270104T101958Z-71c5f08d3e9ba264 '{}' --confirm 1 --timeout 50s
await "starling status | grep 'hub-1: away.*in 11 spaces'"
await "grep 'member is away' $ROOT/hub-2.log"
(($(grep -c 'member is away' "$ROOT/hub-2.log") == 1))
#: before until starling
await 'on hub-1 --space prices get tea'
#: settles '*' wait
#: before revoke "$HUB_1"
await "starling --space '*' wait"
#: before revoke shop-9
await "((\$(on hub-1 --space 'shop-*' ls sales/ | wc -l) == 3))"
lose shop-9
await "starling --space shop-9 get ${sales[shop-9]}"
#: before --dry-run
on shop-9 --space shop-9 get "${sales[shop-9]}"
await "((\$(starling --space '*' members | cut -f2 | grep -c shop-9) == 2))"
exits 2 starling revoke shop-9 --all-spaces --admin-key prices/admin.pem --yes | grep '2 members'
exits 2 starling --space 'shop-*' undo --author shop-9 --since 1h --yes | grep '2 members'
starling --space '*' charter
exits 0 starling --space '*' readmit --all --dry-run | grep '^shop-9: would restore 0 changes'
#: settles '*' members
#: end
starling --space '*' members >members.tsv
exits 1 grep -P '\tshop-7\t' members.tsv
grep -P '^prices\tshop-9\treader' members.tsv
starling --space prices wait --timeout 50s
starling --space prices put coffee '{}'
await "on shop-9 --space prices get coffee"
await "((\$(on shop-7 status | grep -c warning.revoked) == 2))"
exits 3 on shop-7 --space prices get coffee --allow-stale
# The shop has the name of the other's host, and nothing of its space.
exits 1 grep -rqa only-in-shop-9 "$ROOT/hosts/shop-7"
grep -rqa only-in-shop-9 "$ROOT/hosts/shop-9"
# A shop can still be added after the theft.
add_shop shop-70
await "curl -sf --unix-socket $ROOT/hosts/hub-2/api.sock http://localhost/readyz"
