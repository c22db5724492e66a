#!/usr/bin/env bash
# Builds a tarball in dist/, and on Linux also a Debian package.
#
#     deploy/package.sh [--target TRIPLE] [BINARY]    # default: build for this machine with the dist profile
#
# Needs cargo-deb (`cargo install --locked cargo-deb`) and dpkg-dev on Linux, and GNU tar as `gtar` on macOS.
# --target packages for another Linux architecture, in dist/TRIPLE/. For aarch64-unknown-linux-gnu it needs that Rust
# target, and Debian's gcc-aarch64-linux-gnu, libc6-dev-arm64-cross and qemu-user-static.
set -euo pipefail
triple=
if [[ ${1:-} == --target ]]; then
    triple=${2:?--target needs a triple}
    shift 2
fi
binary=${1:+$(realpath "$1")}
cd "$(dirname "$0")/.."
umask 022

system=linux architecture=$(uname -m) tar=tar strip=strip
if [[ $(uname) == Darwin ]]; then
    system=macos architecture=aarch64 tar=gtar
    [[ $(uname -m) == arm64 ]] || architecture=x86_64
fi
if [[ $triple ]]; then
    if [[ $system != linux || $triple != *-unknown-linux-gnu ]]; then
        echo "cannot package for $triple: --target needs Linux and a triple such as aarch64-unknown-linux-gnu" >&2
        exit 2
    fi
    architecture=${triple%%-*}
    toolchain=$architecture-linux-gnu
    strip=$toolchain-strip
    export "CARGO_TARGET_$(tr a-z- A-Z_ <<<"$triple")_LINKER=$toolchain-gcc"
fi
if [[ $system == linux ]] && ! cargo deb --version >/dev/null 2>&1; then
    echo "cargo-deb is missing; run: cargo install --locked cargo-deb" >&2
    exit 1
fi
if [[ -z $binary ]]; then
    cargo build --locked --profile dist -p starling-cli ${triple:+--target "$triple"}
    binary=${CARGO_TARGET_DIR:-target}/${triple:+$triple/}dist/starling
fi

starling() { ${triple:+"qemu-$architecture-static" -L "/usr/$toolchain"} "$binary" "$@"; }
put() { mkdir -p "$(dirname "$stage/$1")" && cat >"$stage/$1"; }

# [package.metadata.binstall] in cli/Cargo.toml depends on this name.
name=starling-$(starling --version | cut -d ' ' -f 2)-$system-$architecture
out=dist${triple:+/$triple}
stage=dist/stage
rm -rf $stage "$out"/starling* "$out/SHA256SUMS"
mkdir -p "$out" $stage/{bin,share/doc/starling,share/starling}

install -m 755 "$binary" $stage/bin/starling
"$strip" $stage/bin/starling
if [[ $system == linux ]]; then
    put lib/systemd/system/starling.service <deploy/starling.service
    put lib/sysusers.d/starling.conf <deploy/starling.sysusers
fi
starling completions bash | put share/bash-completion/completions/starling
starling completions fish | put share/fish/vendor_completions.d/starling.fish
starling completions zsh | put share/zsh/site-functions/_starling
starling man $stage/share/man/man1 >/dev/null
gzip -9n $stage/share/man/man1/*
install -m 644 README.md CHANGELOG.md SECURITY.md LICENSE-* cli/data/mime-db.LICENSE $stage/share/doc/starling
cp -R docs $stage/share/doc/starling/
install -m 644 deploy/monitoring/{alerts.yml,dashboard.json} $stage/share/starling
"$tar" -czf "$out/$name.tar.gz" --owner=0 --group=0 --sort=name --transform "s,^stage,$name," -C dist stage

if [[ $system == linux ]]; then
    # The tarball is laid out for /usr/local, the package for /usr.
    sed -i 's,/usr/local/bin,/usr/bin,' $stage/lib/systemd/system/starling.service
    mv $stage/share/zsh/{site-functions,vendor-completions}
    cargo deb -p starling-cli --no-build --no-strip --fast ${triple:+--target "$triple"} --output "$out/"
fi

rm -r $stage
(cd "$out" && shasum -a 256 starling* | tee SHA256SUMS)
