# shellcheck shell=bash
# The admin b, the writer c, and a new host that replaces the dead founder a.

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

#: before charter
stop c
start intruder
on new grant "$(on intruder id | grep -oE '[0-9a-f]{64}')" --name intruder
stop intruder
await "starling charter | grep intruder"

#: before systemctl stop
await "starling compare new"
