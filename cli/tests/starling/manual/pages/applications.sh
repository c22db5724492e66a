# shellcheck shell=bash
# One node with flags and hosts. The example addresses are values, which nothing dials.
# needs: curl
fleet shop hub
shown_as /etc/prometheus/starling.token "$HOME/starling.token"
starling put flags/checkout '{"enabled": true}'
starling put flags/search '{"enabled": false}'
starling put hosts/db-1 '{"env": "prod", "port": 5432}'
starling put hosts/web-1 '{"env": "prod", "port": 80}'
starling put hosts/web-2 '{"env": "test", "port": 80}'
#: before --initial
{ await "grep synced '$ROOT/followed'" && starling set flags/search /enabled true; } >/dev/null 2>&1 &
#: before --since
shown_as "$(block 'flags/ --since' | awk 'NR == 1 { print $NF }')" "$(awk '/^synced/ { print $NF }' "$ROOT/followed" | tr -d '\r')"
starling rm flags/checkout
#: settles get svc/till/host-1
#: before /targets
starling rm svc/till/host-2
starling put svc/till/host-1 '{"address": "10.0.0.5:9100", "site": "oslo"}' --ttl 1h
#: before set traefik/edge
eval "$(block 'put traefik/edge')"
