# shellcheck shell=bash
# Two hubs and their shops. The office uses hub-2's socket in place of the remote API.
# needs: curl
default_host hub-2
ln -s hub-2 "$ROOT/hosts/office"
declare -gA hubs

rsync() {
    mkdir -p "$ROOT/hosts/${4%%:*}/secrets"
    cp -r "$3". "$ROOT/hosts/${4%%:*}/secrets"
}

boot() { # HOST
    start "$1" --bootstrap "$ROOT/hosts/$1/secrets" "${hubs[@]}"
    [[ $1 != hub-* ]] || hubs[$1]=--join=$(address "$1")
}

systemctl() {
    if [[ $1 == start ]]; then boot "${host:?}"; else kill -HUP "$(<"$ROOT/$host.pid")"; fi
}

lose() { # HOST
    stop "$1"
    rm -r "$ROOT/hosts/$1"
    unset "hubs[$1]"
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
    on "$1" --space "$1" put sales/1 '{"cents": 700}'
    shared "$1" "$1" hub-1 hub-2
}
#: before space init shop-7
shared prices hub-1 hub-2
HUB_1=$(on hub-1 id | grep -oE '[0-9a-f]{64}')
HUB_2=$(on hub-2 id | grep -oE '[0-9a-f]{64}')
export HUB_1 HUB_2
#: before systemctl start
shared shop-7 hub-1 hub-2
#: settles get tea
#: before put sales/1
shared shop-7 shop-7 hub-1 hub-2
#: settles 'shop-*' wait
add_shop shop-8
add_shop shop-9
#: before for s in
await "starling revoke $HUB_1 --all-spaces --keep-invite --dry-run --admin-key prices/admin.pem"
lose hub-1
#: before until starling
await 'on hub-1 --space prices get tea'
#: settles '*' wait
#: before revoke "$HUB_1"
await "starling --space '*' wait"
#: before revoke shop-9
lose shop-9
#: before revoke shop-8
stop shop-8
#: before --dry-run
stop shop-7
#: settles '*' members
