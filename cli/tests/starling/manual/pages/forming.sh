# shellcheck shell=bash
# Three fleets, one after another. The laptop uses east-1's socket in place of the remote API.
# needs: curl
start a
start b
start c
#: settles starling members
await 'on b compare a'
#: before space init
stop c
stop b
stop a
#: before systemctl start
export service_flags
service_flags["east-1"]="--bootstrap secrets/bootstrap"
#: before systemctl start
service_flags["west-1"]="--bootstrap secrets/bootstrap --join $(address east-1)"
ln -s east-1 "$ROOT/hosts/laptop"
#: settles starling members
for name in east-1 west-1; do
    await "curl -sf --unix-socket $ROOT/hosts/$name/api.sock http://localhost/readyz"
    await "on $name wait --nodes 2"
done
#: before systemctl stop
STARLING_DRAIN_TIMEOUT=60s start worker-1 --bootstrap workers --join "$(address east-1)"
await 'on worker-1 wait --nodes 3 && on east-1 compare worker-1'
#: settles members --state left
#: before put sensors/door
stop west-1
for name in leaf-1 leaf-2; do
    start "$name" --profile leaf --bootstrap bootstrap-2 --join "$(address east-1)"
    await "on $name compare east-1"
done
#: settles get sensors/door
