#!/usr/bin/env bash
# Installs the tarball and the Debian package from dist/ into scratch roots, and runs the demo from each.
set -euo pipefail
dist=$(realpath "$(dirname "$0")/../../dist")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cd "$scratch"

mkdir -p tar/usr/local deb/etc deb/var/lib/dpkg
tar -xzf "$dist"/*.tar.gz --strip-components=1 -C tar/usr/local
# The scratch root has no other packages; the binary uses this machine's C library.
dpkg=(unshare --map-root-user dpkg --root="$scratch/deb" --log=/dev/null --force-script-chrootless --force-depends --force-bad-path)
"${dpkg[@]}" --install "$dist"/*.deb
grep -q '^starling:' deb/etc/passwd

for prefix in tar/usr/local deb/usr; do
    ls "$prefix"/share/{man/man1/starling-up.1.gz,bash-completion/completions/starling,zsh/*/_starling}
    program=$(sed -n 's/^ExecStart=\([^ ]*\).*/\1/p' "$prefix/lib/systemd/system/starling.service")
    "${prefix%%/*}$program" demo
done
"${dpkg[@]}" --purge starling
[[ ! -e deb/usr/bin/starling ]]
