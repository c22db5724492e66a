#!/usr/bin/env bash
# Builds a tarball and a Debian package for this machine's architecture in dist/.
#
#     deploy/package.sh [BINARY]    # default: build with the dist profile
#
# Needs cargo-deb (`cargo install --locked cargo-deb`) and dpkg-dev.
set -euo pipefail
binary=${1:+$(realpath "$1")}
cd "$(dirname "$0")/.."
umask 022

if ! cargo deb --version >/dev/null 2>&1; then
    echo "cargo-deb is missing; run: cargo install --locked cargo-deb" >&2
    exit 1
fi
if [[ -z $binary ]]; then
    cargo build --locked --profile dist -p starling-cli
    binary=${CARGO_TARGET_DIR:-target}/dist/starling
fi
name=starling-$("$binary" --version | cut -d ' ' -f 2)-linux-$(uname -m)
stage=dist/stage
rm -rf dist
put() { install -D -m 644 /dev/stdin "$stage/$1"; }

install -D --strip "$binary" $stage/bin/starling
put lib/systemd/system/starling.service <deploy/starling.service
put lib/sysusers.d/starling.conf <deploy/starling.sysusers
"$binary" completions bash | put share/bash-completion/completions/starling
"$binary" completions fish | put share/fish/vendor_completions.d/starling.fish
"$binary" completions zsh | put share/zsh/site-functions/_starling
"$binary" man $stage/share/man/man1 >/dev/null
gzip -9n $stage/share/man/man1/*
install -D -m 644 -t $stage/share/doc/starling README.md CHANGELOG.md LICENSE-* cli/data/mime-db.LICENSE
cp -r docs $stage/share/doc/starling/
install -D -m 644 -t $stage/share/starling deploy/monitoring/{alerts.yml,dashboard.json}
tar -czf "dist/$name.tar.gz" --owner=0 --group=0 --sort=name --transform "s,^stage,$name," -C dist stage

# The tarball is laid out for /usr/local, the package for /usr.
sed -i 's,/usr/local/bin,/usr/bin,' $stage/lib/systemd/system/starling.service
mv $stage/share/zsh/{site-functions,vendor-completions}
cargo deb -p starling-cli --no-build --no-strip --fast --output dist/

rm -r $stage
(cd dist && sha256sum -- *.tar.gz *.deb | tee SHA256SUMS)
