# shellcheck shell=bash
# The shell in which a guide's commands and its script run. A host is a data directory, and its node listens on loopback.
# All hosts share one working directory. shell.rs sets ROOT, REPOSITORY and PAGE.

export HOME=$ROOT/work TMPDIR=$ROOT TERM=xterm NO_COLOR=1 LANG=C.UTF-8 SHELL=/bin/bash STARLING_DATA_DIR
mkdir "$HOME" "$ROOT/hosts" "$ROOT/outputs"
cd "$HOME" || exit

# Lets the page show one text where this run has another, in commands and in output.
shown_as() { # SHOWN REAL
    printf '%s\t%s\n' "$1" "$2" >>"$ROOT/aliases"
}

# Chooses the host of the script's commands, and of prompts without a name.
default_host() { # HOST
    default=$1
    ln -sfn "$ROOT/hosts/$1" "$ROOT/default"
    select_host "$1"
}

select_host() { # HOST
    host=$1
    STARLING_DATA_DIR=$ROOT/hosts/$1
    shown_as /var/lib/starling "$STARLING_DATA_DIR"
}

on() { # HOST ARGUMENT...
    starling --data-dir "$ROOT/hosts/$1" "${@:2}"
}

# Polls a shell command until it succeeds. The test ends a wait that takes too long.
await() { # COMMAND
    local pause_ms=20
    until eval "$1" >/dev/null 2>&1; do
        sleep "${pause_ms}e-3"
        pause_ms=$((pause_ms < 200 ? 2 * pause_ms : pause_ms))
    done
}

# Fails unless the command ends with this exit code. Prints both of its output streams.
exits() { # CODE COMMAND...
    local code=0
    "${@:2}" 2>&1 || code=$?
    ((code == $1))
}

# Prints the program's JSON output, and saves it. The test compares it with the schema after the page.
fits() { # SCHEMA ARGUMENT...
    starling --output json "${@:2}" | tee "$ROOT/outputs/$1"
}

# Succeeds if these are exactly the host's warnings about a recovery.
warns() { # HOST [CODE]
    local status
    status=$(on "$1" --output json status) || return
    [[ $(grep -oP '"code": ?"\K(hidden-changes|late-changes|struck|not-synced)(?=")' <<<"$status") == "${2:-}" ]]
}

# Starts a node and waits until it serves. After a restart it has another port, and dials the members that it knows.
start() { # HOST [FLAG]...
    local flags=("${@:2}")
    [[ $* == *--profile* ]] || flags+=(--profile local)
    [[ $* == *--listen* ]] || flags+=(--listen /ip4/127.0.0.1/tcp/0)
    [[ $* == *--name* ]] || flags+=(--name "$1")
    starling --data-dir "$ROOT/hosts/$1" up --no-mdns "${flags[@]}" >>"$ROOT/$1.log" 2>&1 &
    echo $! >"$ROOT/$1.pid"
    await "on $1 peers || ! kill -0 $!"
    kill -0 $! 2>/dev/null || ! cat "$ROOT/$1.log"
}

# Without a signal, the node must shut down cleanly, and must have had no trouble with its record of syncs.
stop() { # HOST [SIGNAL]
    kill "-${2:-TERM}" "$(<"$ROOT/$1.pid")"
    wait "$(<"$ROOT/$1.pid")" || [[ ${2:-} ]] || return
    ! grep -F sync.json "$ROOT/$1.log"
} 2>/dev/null

address() { # HOST
    on "$1" --output json status | grep -o '/ip4/127.0.0.1/tcp/[0-9]*' | sed -n 1p
}

# Starts hosts as admins of a new space, and waits until each is connected to all others. The first is the default host.
fleet() { # SPACE HOST...
    local name other
    default_host "$2"
    start "$2"
    starling space create "$1"
    for name in "${@:3}"; do
        start "$name"
        starling invite --role admin --uses 1 | on "$name" join --wait -
    done
    for name in "${@:2}"; do
        for other in "${@:2}"; do
            [[ $name == "$other" ]] || await "on $name compare $other"
        done
    done
}

cut_link() { # HOST HOST
    on "$1" peers block "$2"
    on "$2" peers block "$1"
    await "! on $2 members --state alive | grep $1"
}

# Reconnects a fleet of two, and waits until both have everything.
heal_link() { # HOST HOST
    on "$1" peers unblock "$2"
    on "$2" peers unblock "$1"
    await "on $1 peers add $(address "$2")"
    await "on $1 wait --nodes 2 && on $2 wait --nodes 2"
}

# Prints the page's first code block that contains a text.
block() { # TEXT
    awk -v wanted="$1" '/^ *```/ { if (inside && index(text, wanted)) { printf "%s", text; found = 1; exit }
        inside = !inside; text = ""; next } { text = text $0 "\n" } END { exit !found }' "$PAGE"
}

sudo() { "$@"; }

# The flags with which `systemctl` starts each host.
declare -A service_flags
systemctl() { # ACTION starling
    local flags
    read -ra flags <<<"${service_flags[$host]:-}"
    case $1 in
    start) start "$host" "${flags[@]}" ;;
    stop) stop "$host" ;;
    restart) stop "$host" && start "$host" "${flags[@]}" ;;
    reload) kill -HUP "$(<"$ROOT/$host.pid")" ;;
    *) return 2 ;;
    esac
}

# The functions that shell.rs calls.

prepare() {
    select_host "$default"
    set -e
    eval "$(<"$ROOT/commands")"
    set +e
}

show() { # [HOST]
    select_host "${1:-$default}"
    eval "$(<"$ROOT/commands")"
}

follow() { # [HOST]
    select_host "${1:-$default}"
    # The next request overwrites the file, so the background job must not read it.
    local command
    command=$(<"$ROOT/commands")
    : >"$ROOT/followed"
    script -qefc "stty cols 100 rows 50; echo \$\$ >'$ROOT/followed.pid'; $command" /dev/null >"$ROOT/followed" &
    followed=$!
}

interrupt() {
    kill -- "-$(<"$ROOT/followed.pid")" || { cat "$ROOT/followed" && false; }
    wait "$followed" || true
}

shown_as /home/ops "$HOME"
shown_as /var/lib/starling "$ROOT/default"
default_host a
set -o pipefail
stty cols 100 rows 50 -echo
printf '\036'
while read -ra request; do
    "${request[@]}" </dev/null
    printf '\036%s\036' $?
done
