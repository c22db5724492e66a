# shellcheck shell=bash
# Two keepers and a ship that misses a prune. A retention of seconds stands in for the months that pass.

# `erase` lists members in the order of their keys, so the keys get their names in that order.
for key in 1 2 3; do
    start "$key"
    echo "$(on "$key" id | grep -oE '[0-9a-f]{64}') $key" >>keys
    stop "$key"
done
for name in west-1 east-1 ship; do
    read -r _ key
    mv "$ROOT/hosts/$key" "$ROOT/hosts/$name"
done < <(sort keys)
fleet prod east-1 west-1 ship
starling put config/web '{"colour": "white", "replicas": 2}' --confirm 2 --timeout 80s
first=$(starling get config/web --heads | cat)
shown_as 3f9a1c07 "${first:0:8}"
await 'starling space retention 30d --dry-run'
#: before retention 30d --keeper
#: settles starling space retention
starling wait --nodes 3 --timeout 80s
stop ship
starling set config/web /replicas 3 --confirm 1 --timeout 80s
starling space retention 5s --grace 5s --yes
for keeper in east-1 west-1; do
    await "changes=\$(on $keeper history) && [[ -z \$changes ]]"
done
starling space retention 30d --grace 90d --yes
starling wait --nodes 2 --timeout 80s
shown_as 2027-02-14T09:12:55.871Z "$(starling space retention | grep -oE '[0-9-]+T[0-9:.]+Z')"
#: before get config/web --at
#: before get config/web
stop west-1
stop east-1
start ship
on ship set config/web /colour '"red"'
on ship set config/web /replicas 5
start east-1 --join "$(address ship)"
start west-1 --join "$(address ship)" --join "$(address east-1)"
await 'on ship quarantine | grep replicas && starling get config/web | grep red'
#: settles quarantine
#: settles get config/web /replicas
#: before set config/db
starling put config/db '{"password": "hunter2"}' --confirm 2 --timeout 80s
await 'starling compare ship && starling compare west-1 && starling status --check'
