# shellcheck shell=bash
# Three hosts that serve metrics on free ports.
# needs: curl
export STARLING_METRICS_LISTEN=127.0.0.1:0
fleet prod east-1 west-1
name_metrics_port() { # HOST
    await "grep metrics_listening '$ROOT/$1.log'"
    shown_as "$1:4712" "$(sed -n 's/.*metrics_listening.*address=//p' "$ROOT/$1.log")"
}
name_metrics_port east-1
# Nothing listens at west-2's seed address.
starling space init new --out secrets
port=$(address east-1)
start west-2 --bootstrap secrets/bootstrap --join "/ip4/127.0.0.2/tcp/${port##*/}"
name_metrics_port west-2
#: settles /metrics
#: settles east-1:4712/readyz
#: settles status --check
#: settles status --check
stop west-1 KILL
