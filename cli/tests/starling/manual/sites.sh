# shellcheck shell=bash
# Two hubs and their shops, for the pages that have a space for each site. The office uses hub-2's socket in place of the remote API.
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

add_shop() { # SHOP [FLAG OF space init]...
    starling space init "$1" --out "hubs/$1" --admin-key prices/admin.pem "${@:2}"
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

# Sets the hubs' keys, and adds enough sites that the hubs stop greeting every peer in every space.
add_sites() {
    shared prices hub-1 hub-2
    HUB_1=$(on hub-1 id | grep -oE '[0-9a-f]{64}')
    HUB_2=$(on hub-2 id | grep -oE '[0-9a-f]{64}')
    export HUB_1 HUB_2
    await "starling --space prices get tea"
    for number in {1..8}; do
        starling space init "site-$number" --out "hubs/site-$number" --admin-key prices/admin.pem
    done
}
