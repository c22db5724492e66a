# shellcheck shell=bash
# A hub with two leaves, and a third leaf whose proxy refuses every tunnel.
# needs: python3
default_host hub
starling space init shops --out secrets
start hub --bootstrap secrets/bootstrap
hub=$(address hub)
shown_as /ip4/192.0.2.10/tcp/4710 "$hub"
shown_as 192.0.2.10:4710 "127.0.0.1:${hub##*/}"
start shop-1 --profile leaf --bootstrap secrets/bootstrap
start shop-2 --profile leaf --bootstrap secrets/bootstrap --join "$hub"
await 'on shop-2 compare hub'

#: before peers add
#: settles starling peers
await 'on shop-1 members | grep shop-2'
await 'on shop-2 members | grep shop-1'
#: settles members
#: settles members
#: before doctor
python3 -u - >proxy.port 2>/dev/null <<'PROXY' &
import http.server, socketserver
class Proxy(http.server.BaseHTTPRequestHandler):
    def do_CONNECT(self):
        self.send_error(403)
server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Proxy)
print(server.server_address[1])
server.serve_forever()
PROXY
await 'test -s proxy.port'
shown_as proxy.example.org:3128 "127.0.0.1:$(<proxy.port)"
mkdir -m 700 "$ROOT/hosts/shop-3"
printf 'profile = "leaf"\nproxy = "http://127.0.0.1:%s"\n' "$(<proxy.port)" >"$ROOT/hosts/shop-3/starling.toml"
start shop-3 --profile leaf --bootstrap secrets/bootstrap
