#!/usr/bin/env bash
# Boots Debian under systemd-nspawn, without a network, and runs the scenarios of systemd-host.sh in it.
#
#     tools/release/systemd.sh ROOT OLD_DIST NEW_DIST [SCENARIO]...    # as root; default: all scenarios
#
# ROOT is made with debootstrap if it is absent, and each scenario gets a copy. The other two directories hold the
# output of deploy/package.sh for the last release and for this checkout.
set -euo pipefail
if [[ ${1:-} != --unshared ]]; then
    exec unshare --mount "$0" --unshared "$@"
fi
root=$(realpath -m "$2") old=$(realpath "$3") new=$(realpath "$4")
shift 4
here=$(realpath "$(dirname "$0")")

if [[ ! -d $root ]]; then
    rm -rf "$root.partial"
    # The package needs the C library of the machine that built it.
    suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,procps "$suite" "$root.partial"
    mv "$root.partial" "$root"
fi

# nspawn needs a cgroup v2 of its own and a writable /run. The host need not run systemd.
mount -t tmpfs tmpfs /run
if [[ -d /sys/fs/cgroup/unified ]]; then
    mount --bind /sys/fs/cgroup/unified /sys/fs/cgroup
fi
cgroup=/sys/fs/cgroup/starling-check-$$
scratch=$(mktemp -d)
nspawn=

clean_up() {
    halt
    rm -rf --one-file-system "$scratch"
}
trap clean_up EXIT

# Runs a command in the booted system.
inside() {
    local init
    init=$(pgrep --parent "$nspawn" --exact systemd) &&
        nsenter --all --target "$init" env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin HOME=/root "$@"
}

boot() {
    mkdir "$cgroup"
    (
        echo "$BASHPID" >"$cgroup/cgroup.procs"
        exec systemd-nspawn --directory "$scratch/root" --machine shop --boot --private-network --register=no --keep-unit \
            --link-journal=no --console=pipe --bind-ro "$old:/srv/old" --bind-ro "$new:/srv/new" --bind-ro "$here:/srv/check"
    ) </dev/null &>"$scratch/console" &
    nspawn=$!
    local deadline=$((SECONDS + 180))
    until [[ $(inside systemctl is-system-running 2>/dev/null) =~ running|degraded ]]; do
        if ((SECONDS > deadline)) || ! kill -0 "$nspawn"; then
            cat "$scratch/console"
            echo "Debian did not boot" >&2
            return 1
        fi
        sleep 0.5
    done
}

# Shuts the system down in order.
halt() {
    [[ $nspawn ]] || return 0
    kill "$nspawn" || true
    wait "$nspawn" || true
    nspawn=
    find "$cgroup" -depth -type d -delete
}

(($#)) || set -- fresh watchdog upgrade by_hand tarball
for scenario; do
    echo "--- systemd: $scenario"
    cp -a "$root" "$scratch/root"
    boot
    inside /srv/check/systemd-host.sh "$scenario"
    halt
    boot
    inside /srv/check/systemd-host.sh "${scenario}_rebooted"
    halt
    rm -rf --one-file-system "$scratch/root"
done
