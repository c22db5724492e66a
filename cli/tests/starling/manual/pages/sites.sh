# shellcheck shell=bash
# Two hubs and their shops. The office uses hub-2's socket in place of the remote API.
# needs: curl
default_host hub-2
ln -s hub-2 "$ROOT/hosts/office"
declare -gA hubs
declare -gA sales=(
    [shop-7]=sales/20270104T093012Z-5f3a9c1e07d33dc7
    [shop-8]=sales/20270104T094140Z-b81e44d09a2c6f15
    [shop-9]=sales/20270104T095503Z-2d7c90e6f1ab3848
    [shop-70]=sales/20270105T081127Z-e4096b7a53c8d21f
)

rsync() {
    mkdir -p "$ROOT/hosts/${4%%:*}/secrets"
    cp -r "$3". "$ROOT/hosts/${4%%:*}/secrets"
}

# A hub that replaces another takes its address.
boot() { # HOST
    start "$1" --bootstrap "$ROOT/hosts/$1/secrets" --listen "${hubs[$1]:-/ip4/127.0.0.1/tcp/0}" "${hubs[@]/#/--join=}"
    [[ $1 != hub-* ]] || hubs[$1]=$(address "$1")
}

systemctl() {
    if [[ $1 == start ]]; then boot "${host:?}"; else kill -HUP "$(<"$ROOT/$host.pid")"; fi
}

lose() { # HOST
    stop "$1" KILL
    rm -r "$ROOT/hosts/$1"
}

# Waits until each host has caught up with the others in a space.
shared() { # SPACE HOST...
    local name
    for name in "${@:2}"; do
        await "on $name --space $1 wait --nodes $(($# - 1)) --timeout 5s"
    done
}

add_shop() { # SHOP
    starling space init "$1" --out "hubs/$1" --admin-key prices/admin.pem
    mkdir "$1"
    starling space bootstrap --from "hubs/$1/bootstrap" --admin-key prices/admin.pem --out "$1/sales"
    starling space bootstrap --from prices/bootstrap --role reader --admin-key prices/admin.pem --out "$1/prices"
    for host in hub-1 hub-2; do
        rsync -a --chown=starling: hubs/ "$host:"
        systemctl reload starling
    done
    shared "$1" hub-1 hub-2
    rsync -a --chown=starling: "$1/" "$1:"
    boot "$1"
    await "on $1 --space prices compare hub-2"
    on "$1" --space "$1" put "${sales[$1]}" '{"cents": 700}'
    shared "$1" "$1" hub-1 hub-2
}
#: before space init shop-7
shared prices hub-1 hub-2
HUB_1=$(on hub-1 id | grep -oE '[0-9a-f]{64}')
HUB_2=$(on hub-2 id | grep -oE '[0-9a-f]{64}')
export HUB_1 HUB_2
await "starling --space prices get tea"
# Enough sites that the hubs stop greeting every peer in every space.
for number in {1..8}; do
    starling space init "site-$number" --out "hubs/site-$number" --admin-key prices/admin.pem
done
#: before systemctl start
shared shop-7 hub-1 hub-2
#: settles get tea
#: before put sales/
shared shop-7 shop-7 hub-1 hub-2
#: settles 'shop-*' wait
exits 4 on shop-7 --space prices set tea /cents 1
add_shop shop-8
add_shop shop-9
on shop-9 --space shop-9 put only-in-shop-9 '{}'
await "((\$(on hub-1 --space 'shop-*' ls | wc -l) == 4))"
#: before for s in
[[ $(on hub-1 --space 'shop-*' ls sales/ --values) == "$(printf 'shop-%s\t%s\t{"cents":%s}\n' \
    7 "${sales[shop-7]}" 350 8 "${sales[shop-8]}" 700 9 "${sales[shop-9]}" 700)" ]]
grep -F '"space_name":"shop-8"' sales.ndjson
await "((\$(starling --space '*' members | grep -c 'hub-1.*alive') == 12))"
await "starling revoke $HUB_1 --all-spaces --keep-invite --dry-run --admin-key prices/admin.pem"
lose hub-1
on shop-9 --space shop-9 put sales/20270104T101958Z-71c5f08d3e9ba264 '{}' --confirm 1 --timeout 50s
await "starling status | grep 'hub-1: away.*in 12 spaces'"
await "grep 'member is away' $ROOT/hub-2.log"
(($(grep -c 'member is away' "$ROOT/hub-2.log") == 1))
#: before until starling
await 'on hub-1 --space prices get tea'
#: settles '*' wait
#: before revoke "$HUB_1"
await "starling --space '*' wait"
#: before revoke shop-9
await "((\$(on hub-1 --space 'shop-*' ls sales/ | wc -l) == 4))"
lose shop-9
await "starling --space shop-9 get ${sales[shop-9]}"
#: before --space shop-8 export
on shop-9 --space shop-9 get "${sales[shop-9]}"
await "((\$(starling --space '*' members | cut -f2 | grep -c shop-9) == 2))"
exits 2 starling revoke shop-9 --all-spaces --admin-key prices/admin.pem --yes | grep '2 members'
exits 2 starling --space 'shop-*' undo --author shop-9 --since 1h --yes | grep '2 members'
#: before revoke shop-8
stop shop-8
#: before --dry-run
systemctl reload starling
await "grep bootstrap_skipped $ROOT/hub-2.log"
exits 3 starling space show shop-8
starling --space '*' charter
exits 0 starling --space '*' readmit --all --dry-run | grep '^shop-9: would restore 0 changes'
#: settles '*' members
#: before --space prices space rotate-admin
starling --space '*' members >members.tsv
exits 1 grep -P '\tshop-7\t' members.tsv
grep -P '^prices\tshop-9\treader' members.tsv
starling --space prices wait --timeout 50s
starling --space prices put coffee '{}'
await "on shop-9 --space prices get coffee"
await "((\$(on shop-7 status | grep -c warning.revoked) == 2))"
exits 3 on shop-7 --space prices get coffee
# The shop has the name of the other's host, and nothing of its space.
exits 1 grep -rqa only-in-shop-9 "$ROOT/hosts/shop-7"
grep -rqa only-in-shop-9 "$ROOT/hosts/shop-9"
# A shop can still be added after the theft.
add_shop shop-70
await "curl -sf --unix-socket $ROOT/hosts/hub-2/api.sock 'http://localhost/readyz?synced&confirmed'"
#: end
exits 4 starling --space shop-9 invite --admin-key prices/admin.pem
starling --space shop-9 invite --admin-key admin-2.pem
[[ -f hubs-2/shop-9 ]]
starling status | grep 'partly-rotated.*site-'
starling --space '*' space rotate-admin --admin-key prices/admin.pem --to admin-2.pem
starling status | exits 1 grep partly-rotated
