#!/usr/bin/env bash
# The scenarios that systemd.sh runs in a booted Debian. NAME runs on a new system, and NAME_rebooted after a reboot.
set -eEuo pipefail
[[ -d /srv/check && -d /srv/old ]] || { echo "this script changes the system; run systemd.sh instead" >&2; exit 2; }
trap 'echo "FAILED at line ${LINENO} of ${FUNCNAME[*]}: $BASH_COMMAND"; journalctl -u starling -n 30 --no-pager' ERR
export DEBIAN_FRONTEND=noninteractive

data=/var/lib/starling
enabled=/etc/systemd/system/multi-user.target.wants/starling.service

ok() { echo "ok: $*"; }
unit() { systemctl show --value --property "$1" starling; }
version() { dpkg-deb --field /srv/"$1"/*.deb Version | cut -d - -f 1; }
logged() { journalctl -u starling --grep "$1" &>/dev/null; }
is() { [[ $(unit "$1") == "$2" ]]; }

# The system has no curl.
metric() { # NAME
    { printf 'GET /metrics HTTP/1.0\r\n\r\n' >&0 && sed -n "s/^$1 //p"; } <>/dev/tcp/127.0.0.1/4712
}

eventually() { # COMMAND...
    local deadline=$((SECONDS + 120))
    until "$@"; do
        ((SECONDS < deadline))
        sleep 0.2
    done
}

# Fails unless dpkg is left in a clean state. The output stays in /root/apt.log.
package() { # APT_ARGUMENT...
    apt-get -y -o Dpkg::Use-Pty=0 --allow-downgrades "$@" &>/root/apt.log || { cat /root/apt.log; false; }
    [[ -z $(dpkg --audit) ]]
}

enable_and_write() {
    systemctl enable --quiet --now starling
    starling space create shop &>/dev/null
    starling put till '{"open": true}' &>/dev/null
    starling id 2>/dev/null | grep -v ^addresses >/root/id
}

# The service runs this program and version, with the identity and the document from the start of the scenario.
serves() { # PROGRAM old|new
    is ActiveState active
    [[ $(readlink "/proc/$(unit MainPID)/exe") == "$1" ]]
    [[ $(starling --output json status) =~ \"version\":\ ?\"$(version "$2")\" ]]
    [[ $(starling get till /open) == true ]]
    [[ $(starling id 2>/dev/null | grep -v ^addresses) == "$(</root/id)" ]]
}

# The unit hides /proc/meminfo from the node, which must still find a memory limit.
knows_memory() {
    local limit host_kib
    mkdir /run/systemd/system/starling.service.d
    printf '[Service]\nEnvironment=STARLING_METRICS_LISTEN=127.0.0.1:4712\n' >/run/systemd/system/starling.service.d/metrics.conf
    systemctl daemon-reload
    systemctl restart starling
    limit=$(metric starling_memory_limit_bytes)
    host_kib=$(sed -n 's/^MemTotal: *\([0-9]*\) kB/\1/p' /proc/meminfo)
    echo "memory limit: $limit bytes; host: $host_kib KiB"
    ((limit > 0 && limit / 1024 <= host_kib))
}

fresh() {
    package install /srv/new/*.deb
    is ActiveState inactive
    [[ ! -e $data && ! -L $enabled && $(</root/apt.log) != *starling:\ warning* ]]
    ok "a first install starts nothing and creates no identity"
    enable_and_write
    systemctl reload starling
    eventually logged SIGHUP
    starling verify >/dev/null
    serves /usr/bin/starling new
    is WatchdogUSec 5min
    ok "the node serves, reloads and verifies in the unit's sandbox"
    knows_memory
    ok "the memory limit is at most the host's memory"
}

fresh_rebooted() {
    serves /usr/bin/starling new
    logged 'stopped'
    ok "the node stops cleanly at shutdown and starts at boot"
    package remove starling
    is MainPID 0
    [[ ! -e /usr/bin/starling ]]
    package install /srv/new/*.deb
    serves /usr/bin/starling new
    is UnitFileState enabled
    ok "a removal stops the node, and a reinstall starts it"
    package purge starling
    is MainPID 0
    [[ -s $data/identity.pem && -s $data/store.redb && ! -L $enabled && ! -e /var/lib/misc/starling.removed ]]
    package install /srv/new/*.deb
    is ActiveState inactive
    systemctl start starling
    serves /usr/bin/starling new
    ok "a purge disables the unit and keeps the data"
}

watchdog() {
    local pid holder
    package install /srv/new/*.deb
    mkdir /etc/systemd/system/starling.service.d
    printf '[Service]\nWatchdogSec=6\n' >/etc/systemd/system/starling.service.d/short.conf
    systemctl daemon-reload
    enable_and_write
    pid=$(unit MainPID)
    sleep 20
    is MainPID "$pid"
    ok "an idle node outlives three watchdog timeouts"

    kill -STOP "$pid"
    eventually is NRestarts 1
    eventually is ActiveState active
    logged 'Watchdog timeout'
    serves /usr/bin/starling new
    ok "a stopped process is restarted"

    # Freezing one thread stands in for a disk that hangs: the rest of the process keeps running.
    pid=$(unit MainPID)
    local frozen
    frozen=/sys/fs/cgroup$(unit ControlGroup)/frozen
    mkdir "$frozen"
    echo threaded >"$frozen/cgroup.type"
    grep -lx replica /proc/"$pid"/task/*/comm | cut -d / -f 5 >"$frozen/cgroup.threads"
    echo 1 >"$frozen/cgroup.freeze"
    timeout 1 starling put till '{"open": true}' &>/dev/null || true
    eventually is NRestarts 2
    eventually is ActiveState active
    logged replica_stalled
    serves /usr/bin/starling new
    ok "a node whose replica thread hangs is restarted"

    # A backup holds the store while nobody reads its output.
    head -c 500000 /dev/urandom | base64 -w 0 | sed 's/.*/{"filler": "&"}/' | starling put filler - &>/dev/null
    systemctl stop starling
    mkfifo /root/pipe
    exec 3<>/root/pipe
    starling --data-dir $data backup - >&3 2>/dev/null &
    holder=$!
    read -r -t 60 -N 1 -u 3
    systemctl start --no-block starling
    eventually is StatusText 'waiting for a command that has the store open'
    pid=$(unit MainPID)
    sleep 20
    disown "$holder"
    kill -KILL "$holder"
    eventually is ActiveState active
    is MainPID "$pid"
    ok "a start may take three watchdog timeouts"
}

watchdog_rebooted() {
    serves /usr/bin/starling new
}

# Adds a member on the installed release, and stops it. A sole node would raise its level at the upgrade, and could not go back.
hold_back_level() {
    local peer=(starling --data-dir /root/peer) pid
    "${peer[@]}" up --name peer --profile local --no-mdns --join /ip4/127.0.0.1/tcp/4710 &>/dev/null &
    pid=$!
    eventually "${peer[@]}" peers &>/dev/null
    "${peer[@]}" join "$(starling invite 2>/dev/null)" --wait &>/dev/null
    starling wait --nodes 2 --timeout 60s &>/dev/null
    kill "$pid"
    wait "$pid"
}

upgrade() {
    local pid old_watchdog
    package install /srv/old/*.deb
    enable_and_write
    hold_back_level
    old_watchdog=$(unit WatchdogUSec)
    serves /usr/bin/starling old
    package install /srv/new/*.deb
    serves /usr/bin/starling new
    ok "an upgrade restarts the node"
    package install /srv/old/*.deb
    serves /usr/bin/starling old
    is WatchdogUSec "$old_watchdog"
    ok "a downgrade restores the old program and unit"

    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin /usr/sbin/policy-rc.d
    pid=$(unit MainPID)
    package install /srv/new/*.deb
    is MainPID "$pid"
    is WatchdogUSec "$old_watchdog"
    rm /usr/sbin/policy-rc.d
    ok "policy-rc.d prevents the restart, and the old process keeps its watchdog setting"

    echo 'no_such_key = 1' >$data/starling.toml
    package reinstall /srv/new/*.deb
    grep -q 'did not start' /root/apt.log
    is ActiveState failed
    is NRestarts 0
    rm $data/starling.toml
    ok "a failed restart is reported, and leaves the package configured"

    systemctl restart starling
    systemctl stop starling
    package reinstall /srv/new/*.deb
    is ActiveState inactive
    ok "an upgrade leaves a stopped node stopped"
}

upgrade_rebooted() {
    serves /usr/bin/starling new
    ok "the upgraded node starts at boot"
}

# Installs the package over a manual installation, and follows the advice that it prints.
move_to_package() {
    local pid
    systemd-sysusers 2>/dev/null
    systemctl daemon-reload
    enable_and_write
    pid=$(unit MainPID)
    package install /srv/new/*.deb
    package purge starling
    is MainPID "$pid"
    is UnitFileState enabled
    ok "installing and purging the package leaves a manual installation running"
    package install /srv/new/*.deb
    serves /usr/local/bin/starling old
    grep -E '^    (rm|systemctl) ' /root/apt.log | tee /root/advice
    sh -e /root/advice
    hash -r
    serves /usr/bin/starling new
    ok "the printed commands move the host to the package"
}

# The steps of "From source" in docs/operate/install.md.
by_hand() {
    tar -xzf /srv/old/*.tar.gz --strip-components=1 -C /opt
    install -m 755 /opt/bin/starling /usr/local/bin/
    install -m 644 /opt/lib/sysusers.d/starling.conf /usr/lib/sysusers.d/
    install -m 644 /opt/lib/systemd/system/starling.service /etc/systemd/system/
    move_to_package
}

by_hand_rebooted() { upgrade_rebooted; }

tarball() {
    tar -xzf /srv/old/*.tar.gz --strip-components=1 --keep-directory-symlink -C /usr/local
    move_to_package
}

tarball_rebooted() { upgrade_rebooted; }

"$1"
