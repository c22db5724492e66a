# shellcheck shell=bash
# Three nodes behind a stand-in for Compose. tools/release/container_guide.py runs the page's `shell` blocks in containers.
default_host workstation

docker() { # compose exec [-T] NODE starling ARGUMENT...
    shift 2
    [[ $1 != -T ]] || shift
    on "$1" "${@:3}"
}

start_service() { # NODE
    start "$1" --bootstrap secrets/bootstrap --join "$(address node-1)"
    await "on node-1 wait --nodes ${1#node-}"
}

starling space init prod --out secrets
start node-1 --bootstrap secrets/bootstrap
start_service node-2
start_service node-3

#: settles members
#: settles status --check
old_key=$(on node-3 --output json id | grep -o '"key": *"[0-9a-f]*' | cut -d'"' -f4)
stop node-3 KILL
#: settles members
rm -r "$ROOT/hosts/node-3"
start_service node-3
#: end
# The short key that `members` shows is enough for the page's revocation.
on node-1 revoke "${old_key:0:12}" --keep-invite --yes --admin-key secrets/admin.pem
await 'on node-1 status --check'
