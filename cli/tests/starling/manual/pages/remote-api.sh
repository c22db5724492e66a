# shellcheck shell=bash
# One node with TLS and declared tokens, and a client without a node.
# needs: curl openssl
default_host east-1
block 'openssl req' | sed s/DNS:node.example.org/IP:127.0.0.1/ | bash
starling space init app --out secrets
{ block 'tls_cert =' && block 'allow_origin ='; } | sed "s|0.0.0.0:4711|127.0.0.1:0|; s|/etc/starling|$HOME|" >node.toml
start east-1 --config node.toml --bootstrap secrets/bootstrap --declared-tokens "$HOME/app-tokens.json"
starling dismiss not-synced
await "grep 127.0.0.1: $ROOT/east-1.log"
url=https://$(grep -o '127.0.0.1:[0-9]*' "$ROOT/east-1.log" | sed -n 1p)
shown_as https://node.example.org:4711 "$url"

#: before token revoke deploy
# The variables belong to the client's shell.
export -n STARLING_NODE STARLING_CA_CERT STARLING_TOKEN_FILE
#: before get flags/checkout
export STARLING_NODE STARLING_CA_CERT STARLING_TOKEN_FILE
#: before token create app
export -n STARLING_NODE STARLING_CA_CERT STARLING_TOKEN_FILE
write_with() { # TOKEN_FILE
    starling --node "$url" --ca-cert api.crt --token-file "$1" inc requests /n
}
#: before token create app-2
# From its first success on, no request with the client's file may be refused.
await 'write_with app.token'
cp app.token old.token
#: settles --token-file app-2.token
write_with app.token
export STARLING_NODE STARLING_CA_CERT STARLING_TOKEN_FILE
#: before mv app-2.token
export -n STARLING_NODE STARLING_CA_CERT STARLING_TOKEN_FILE
write_with app.token
#: before token revoke app
write_with app.token
write_with old.token
#: end
write_with app.token
await '! write_with old.token'
write_with app.token
