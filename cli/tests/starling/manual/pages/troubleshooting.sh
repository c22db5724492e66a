# shellcheck shell=bash
# west-1 is first stopped, and then at its quota. west-2 has another space of the same name.
fleet prod east-1 west-1
stop west-1
#: before doctor --data-dir
printf 'profile = "local"\n' >"$ROOT/hosts/west-1/starling.toml"
chmod 644 "$ROOT/hosts/west-1/identity.pem"
#: settles doctor 192
chmod 600 "$ROOT/hosts/west-1/identity.pem"
# Another test may take the stopped node's port, but only on 127.0.0.1.
port=$(address east-1)
shown_as 192.0.2.21:4710 "127.0.0.2:${port##*/}"
#: before space list
start west-2
on west-2 space create prod
#: settles compare west-1
echo 'space_quota = "1MiB"' >>"$ROOT/hosts/west-1/starling.toml"
start west-1
for part in 1 2; do
    printf '{"data": "%s"}' "$(head -c 400000 /dev/urandom | base64 -w0)" | on west-1 put "images/$part" -
done
await 'starling compare west-1'
starling put config/web '{"port": 8080}'
#: settles starling status
status=0
on west-1 put refused "{}" || status=$?
test "$status" = 9
#: settles compare west-1
