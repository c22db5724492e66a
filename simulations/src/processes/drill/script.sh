#!/usr/bin/env bash
# Repeats the commands of a drill on loopback. Needs jq. `peers block` stands in for a partition.
# STARLING is the program, STARLING_OLD the earlier release, and PORT the first port.
set -u
T=$(mktemp -d)
declare -A dir pid program port seeds blocked
# A job that is killed before it starts its program runs this trap too.
trap '[[ $BASHPID != "$$" ]] || { jobs -p | xargs -r kill -9; wait 2>/dev/null; rm -rf "$T"; }' EXIT

run() { "${program[$1]:-${STARLING:-starling}}" --data-dir "${dir[$1]}" "${@:2}" </dev/null; }
on() { echo "$1\$ starling ${*:2}"; run "$@" | tee "$T/out"; }
edit() { VISUAL="cp $2" on "$1" edit "${@:3}"; }
field() { jq -rs ".[0]$1"' | if type == "array" then join(",") else . end' "$T/out"; }
key() { run "$1" id --output json | jq -r .key; }
write() { mkdir -p "${1%/*}" && echo "$2" >"$1"; }
copy() { (umask 077 && mkdir -p "${2%/*}") && cp -a "$1" "$2"; }
address() { echo "/ip4/127.0.0.1/tcp/$((${PORT:-47100} + $1))"; }
host() { dir[$1]=$T/$2 port[$1]=$2 seeds[$1]=${*:3}; } # NAME NUMBER SEED...
old() { program[$1]=$STARLING_OLD; }
upgrade() { unset "program[$1]"; }
peers() { [[ -z ${pid[$1]:-} || ! -d ${dir[$2]} ]] || run "$1" peers "$3" "$(key "$2")" >/dev/null 2>&1; }
cut() { blocked[$1 $2]=1 blocked[$2 $1]=1 && peers "$1" "$2" block; peers "$2" "$1" block; }
heal() { unset "blocked[$1 $2]" "blocked[$2 $1]" && peers "$1" "$2" unblock; peers "$2" "$1" unblock; }
stop() { kill "-$2" "${pid[$1]}" && wait "${pid[$1]}" 2>/dev/null; unset "pid[$1]"; }
reload() { kill -HUP "${pid[$1]}"; }
interrupt() { sleep 1 && kill "$!"; }
spawn() { "${program[$1]:-${STARLING:-starling}}" --data-dir "${dir[$1]}" "${@:2}" >>"$T/$1.log" 2>&1 </dev/null & }
start() {
    local other joins=()
    for other in ${seeds[$1]}; do joins+=("--join=$(address "$other")"); done
    for other in "${!pid[@]}"; do [[ -z ${blocked[$1 $other]:-} ]] || peers "$other" "$1" block; done
    spawn "$1" up --no-mdns --name "$1" --listen "$(address "${port[$1]}")" "${joins[@]}"
    pid[$1]=$!
    until run "$1" log-level >/dev/null 2>&1; do kill -0 "${pid[$1]}" || exit 1; sleep 0.1; done
}
paste() { # HOST WARNING FLAG...
    local line
    line=$(run "$1" status --output json | jq -r --arg code "$2" 'first(.warnings[] | select(.code == $code).command)')
    [[ -z $line ]] || eval "on $1 ${line#starling }" '"${@:3}"'
}
