#!/usr/bin/env bash
# Checks this checkout against every release. Run it after changing a format or a public type, and before a release.
#
#     tools/release-check.sh [upgrade|semver|rustdoc|lint|install|library|deploy|systemd|arm|macos|proxies|clients|recipes|console|lab|idle|confirmations|drill|torture]...    # default: all
#
# Needs git, cargo, python3, Node.js 20 with npm, and chromium. The tools are cached in STARLING_RELEASE_CACHE (default:
# target/release-check), and so are each release's binary (COMMIT.starling) and API description (COMMIT.api).
# STARLING_PACKAGE_BINARY names a ready binary to package, instead of an optimised build, and STARLING_ARM_BINARY one for
# ARM64 Linux. Both must be built from this checkout. The drills use the first too, and run STARLING_DRILL_JOBS at once.
set -euo pipefail
package_binary=${STARLING_PACKAGE_BINARY:+$(realpath "$STARLING_PACKAGE_BINARY")}
arm_binary=${STARLING_ARM_BINARY:+$(realpath "$STARLING_ARM_BINARY")}
cd "$(dirname "$0")/.."

releases=(
    73fb893  # 0.1.0
    136125b3 # 0.2.0
    d92aa916 # 0.3.0
    ecd85466 # 0.4.0
    069e8cc5 # 0.5.0
    698ee408 # 0.6.0
    8c2a9d29 # 0.7.0
)
# 0.5.0 is the only release that merges by line but ignores the merge tags of 0.6.0.
baseline_releases=(069e8cc5 "${releases[-1]}")
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
cache=$(realpath -m "${STARLING_RELEASE_CACHE:-$target/release-check}")
libraries=(starling-crdt starling-store starling-api starling-node starling-simulations)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

checkout_release() { # COMMIT
    [[ -d $cache/$1 ]] || git clone --quiet . "$cache/$1"
    git -C "$cache/$1" checkout --quiet "$1"
}

# The releases share a target directory, to build common dependencies once. This checkout does not use it, because cargo
# would confuse its crates with those of a release with the same version.
build_release() { # COMMIT
    checkout_release "$1"
    (cd "$cache/$1" && cargo build --locked --bin starling --target-dir "$cache/target")
    cp "$cache/target/debug/starling" "$cache/$1.starling"
}

# A mixed fleet under writes, driven by the released CLI.
check_upgrade() {
    cargo build --locked
    for release in "${releases[@]}"; do
        echo "--- upgrade from $release"
        [[ -x $cache/$release.starling ]] || build_release "$release"
        python3 tools/release/upgrade.py "$cache/$release.starling" "$target/debug/starling"
    done
    for release in "${baseline_releases[@]}"; do
        echo "--- baselines of $release"
        python3 tools/release/baselines.py "$cache/$release.starling" "$target/debug/starling"
    done
}

# cargo-semver-checks would resolve and build the dependencies anew for each crate, so it gets rustdoc's JSON instead.
describe_api() { # CHECKOUT OUT
    (cd "$1" && RUSTC_BOOTSTRAP=1 \
        RUSTDOCFLAGS="-Z unstable-options --output-format json --document-private-items --document-hidden-items --cap-lints allow" \
        cargo doc --locked --no-deps --lib --target-dir "$target" "${libraries[@]/#/--package=}")
    mkdir -p "$2"
    mv "$target"/doc/starling_*.json "$2"
}

check_semver() {
    export PATH=$cache/bin:$PATH
    command -v cargo-semver-checks >/dev/null || cargo install --locked --root "$cache" cargo-semver-checks
    describe_api . "$scratch/api"
    local failed=0
    for release in "${releases[@]}"; do
        echo "--- semver against $release"
        if [[ ! -d $cache/$release.api ]]; then
            checkout_release "$release"
            describe_api "$cache/$release" "$cache/$release.api"
        fi
        for library in "${libraries[@]//-/_}"; do
            cargo semver-checks --release-type minor --baseline-rustdoc "$cache/$release.api/$library.json" \
                --current-rustdoc "$scratch/api/$library.json" || failed=1
        done
    done
    return "$failed"
}

check_rustdoc() {
    RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps -F starling-bench/drivers
}

# The crates outside the workspace. Needs Debian's protobuf-compiler and libprotobuf-dev.
# A check does not link libFuzzer, and naming one skips its build.
check_lint() {
    for crate in fuzz tools/figures; do
        cargo fmt --check --manifest-path $crate/Cargo.toml
        CUSTOM_LIBFUZZER_PATH=none/libfuzzer.a cargo clippy --locked --manifest-path $crate/Cargo.toml \
            --target-dir "$target" -- -D warnings
    done
}

# Cargo takes another checkout's build of the same version as current, and would install that.
install_afresh() { # ARGUMENT...
    cargo clean --release --target-dir "$target" "${libraries[@]/#/--package=}" --package=starling-cli
    cargo install --locked --target-dir "$target" "$@"
}

# The demo passes outside the checkout, installed from git and installed from the packaged crates.
check_install() {
    local repository patches=()
    repository=$(git rev-parse --path-format=absolute --git-common-dir)
    install_afresh --root "$scratch/git" --git "file://$repository" --rev "$(git rev-parse HEAD)" starling-cli
    (cd "$scratch" && git/bin/starling demo)

    rm -rf "$target/package"
    cargo package --locked --workspace
    for crate in "${libraries[@]}" starling-cli; do
        mkdir "$scratch/$crate"
        tar -xzf "$target/package/$crate"-[0-9]*.crate --strip-components=1 -C "$scratch/$crate"
    done
    for library in "${libraries[@]}"; do
        patches+=(--config "patch.crates-io.$library.path='$scratch/$library'")
    done
    install_afresh --root "$scratch/packaged" --path "$scratch/starling-cli" "${patches[@]}"
    (cd "$scratch" && packaged/bin/starling demo)
}

# An application that embeds a node builds with the newest dependencies and cargo's default profiles.
check_library() {
    tools/release/library.sh "$cache/library"
}

run_web_script() { # SCRIPT [ARGUMENT]...
    cargo build --locked
    mkdir -p "$cache/web"
    cp tools/release/web/* examples/python/generator.yaml "$cache/web"
    (cd "$cache/web" && npm install --silent && PATH=$PWD/node_modules/.bin:$PATH node "$1" "$target/debug/starling" "${@:2}")
}

# Clients generated from the OpenAPI document call every route.
check_clients() {
    python3 -m venv "$cache/venv"
    "$cache/venv/bin/pip" --quiet install openapi-python-client==0.29.1
    PATH=$cache/venv/bin:$PATH run_web_script clients.mjs
}

# The manual's recipes work. Needs traefik, and Debian's prometheus, nginx, haproxy, curl and openssl.
check_recipes() {
    cargo build --locked
    python3 tools/release/recipes.py "$target/debug/starling"
    python3 tools/release/recipes.py "$target/debug/starling" --busy
    python3 -m venv "$cache/venv"
    "$cache/venv/bin/pip" --quiet install openfeature-provider-flagd==0.6.1
    "$cache/venv/bin/python" tools/release/outages.py "$target/debug/starling"
    "$cache/venv/bin/python" tools/release/outages.py "$target/debug/starling" --busy
}

# The web console in a browser, through a partition and a heal.
check_console() {
    run_web_script console.mjs "$cache/screenshots"
    run_web_script browser.mjs "$cache/screenshots" "$PWD"
    echo "screenshots: $cache/screenshots"
}

# The lab's page in a browser: faults, writes and conflicts.
check_lab() {
    run_web_script lab.mjs "$cache/screenshots"
    echo "screenshots: $cache/screenshots"
}

install_cargo_deb() {
    export PATH=$cache/bin:$PATH
    command -v cargo-deb >/dev/null || cargo install --locked --root "$cache" cargo-deb
}

# Fills dist/ once, so that every check sees the files that are released.
build_packages() {
    [[ ! -e $scratch/packaged.done ]] || return 0
    install_cargo_deb
    deploy/package.sh "$package_binary"
    touch "$scratch/packaged.done"
}

# The packages install, and the container and monitoring files work. Needs root, micromamba, and Debian's bubblewrap,
# dnsmasq-base, dpkg-dev, etcd-server, iproute2, mmdebstrap, netavark, openssl, podman, prometheus, python3-yaml and systemd.
check_deploy() {
    local last=${releases[-1]} base=$cache/bookworm.tar
    promtool test rules deploy/monitoring/alerts.test.yml
    build_packages
    tools/release/packages.sh
    [[ -x $cache/$last.starling ]] || build_release "$last"
    if [[ ! -e $base ]]; then
        mmdebstrap --variant=minbase --include=ca-certificates bookworm "$scratch/base.tar"
        mv "$scratch/base.tar" "$base"
    fi
    if [[ ! -x $cache/kubernetes/bin/helm ]]; then
        micromamba create --yes --quiet --prefix "$cache/kubernetes" --override-channels --channel conda-forge \
            kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4 docker-compose=5
    fi
    PATH=$cache/kubernetes/bin:$PATH python3 tools/release/deployment.py "$base" dist/starling-*.tar.gz "$cache/$last.starling" "$last"
}

# The Debian package and its unit in a booted system. Needs root on Debian, debootstrap, dpkg-dev and systemd-container.
check_systemd() {
    local last=${releases[-1]}
    build_packages
    [[ -x $cache/$last.starling ]] || build_release "$last"
    checkout_release "$last"
    "$cache/$last/deploy/package.sh" "$cache/$last.starling"
    tools/release/systemd.sh "$cache/debian" "$cache/$last/dist" dist
}

# Runs a command with a Rust toolchain that has the standard libraries of the other platforms. It has a target directory
# of its own, because two compilers would rebuild each other's output. Needs micromamba.
with_cross_toolchain() { # COMMAND...
    if [[ ! -x $cache/rust/bin/cargo ]]; then
        micromamba create --yes --quiet --prefix "$cache/rust" --override-channels --channel conda-forge \
            rust=1.94 rust-std-aarch64-unknown-linux-gnu=1.94 rust-std-aarch64-apple-darwin=1.94
    fi
    PATH=$cache/rust/bin:$PATH CARGO_TARGET_DIR=$cache/cross "$@"
}

# The ARM64 packages build, and their binary agrees with the x86-64 one under QEMU. Needs Linux 6.7 on x86-64, and
# Debian's dpkg-dev, iproute2, gcc-aarch64-linux-gnu, libc6-dev-arm64-cross and qemu-user-static.
check_arm() {
    local triple=aarch64-unknown-linux-gnu
    install_cargo_deb
    with_cross_toolchain deploy/package.sh --target $triple "$arm_binary"
    [[ $(dpkg-deb --field dist/$triple/*.deb Architecture) == arm64 ]]
    # cargo-deb only warns if it cannot resolve the libraries.
    dpkg-deb --field dist/$triple/*.deb Depends | grep libc6
    mkdir -p "$scratch/arm"
    tar -xzf dist/$triple/*.tar.gz --strip-components=1 -C "$scratch/arm"
    [[ $package_binary ]] || cargo build --locked
    python3 tools/release/arm.py "${package_binary:-$target/debug/starling}" "$scratch/arm/bin/starling"
}

# The workspace type-checks for macOS. Nothing is linked or run. Zig compiles the C code of the dependencies.
check_macos() {
    python3 -m venv "$cache/venv"
    "$cache/venv/bin/pip" --quiet install cargo-zigbuild==0.24.1 ziglang==0.17.1
    PATH=$cache/venv/bin:$PATH with_cross_toolchain cargo-zigbuild check --locked --workspace --target aarch64-apple-darwin
}

# A shop behind Squid reaches a hub behind nginx. The CLI works through three reverse proxies. Needs root, traefik, and
# Debian's squid, nginx, caddy, openssl, iproute2 and nftables.
check_proxies() {
    cargo build --locked
    python3 tools/release/reverse_proxies.py "$target/debug/starling"
    python3 tools/release/proxies.py "$target/debug/starling"
}

# The tests of real processes do not depend on a slow machine. Run nothing beside this.
check_idle() {
    cargo test --locked --release --workspace --no-fail-fast --test starling --test node
    npm ci --no-audit --no-fund
    clients/check.sh "$target/release/starling"
}

# Every command that confirms, in every layout, over a satellite's round trip and while other hosts write.
check_confirmations() {
    [[ $package_binary ]] || cargo build --locked --release
    python3 tools/release/confirmations.py "${package_binary:-$target/release/starling}" --round-trip-ms 600 --busy
}

# An operator's procedures in random combinations, also during an upgrade from the last release.
check_drill() {
    [[ $package_binary ]] || cargo build --locked
    local last=${releases[-1]} drills=$cache/drills name
    rm -rf "$drills"
    local drill=("${package_binary:-$target/debug/starling}" sim processes --out "$drills") jobs=${STARLING_DRILL_JOBS:-4}
    [[ -x $cache/$last.starling ]] || build_release "$last"
    for name in random-drill retention-drill fleet-drill sites-drill busy-drill keepers-drill; do
        "${drill[@]}" "$name" --jobs "$jobs" --seeds 1..50
        "${drill[@]}" "$name" --jobs "$jobs" --seeds 51..60 --old-binary "$cache/$last.starling"
    done
    "${drill[@]}" simulations/drills/rival-prunes.toml --jobs "$jobs" --seeds 1..4
    # The drills under the load and the round trips of two-busy-sites. One such fleet can fill two cores.
    for name in simulations/drills/in-use/*.toml; do
        "${drill[@]}" "$name" --seeds 1..5
        "${drill[@]}" "$name" --seed 6 --old-binary "$cache/$last.starling"
    done
    python3 tools/release/effects.py "$drills"
}

# The long forms of the randomised tests, with the libraries' own debug assertions. Two tests run only without those:
# redb's read every page when it opens, and automerge's scan the whole text for each insertion.
check_torture() {
    STARLING_TEST_CRASH_ROUNDS=500 STARLING_TEST_MUTATIONS=10000 STARLING_TEST_FUZZ=15000 \
        STARLING_TEST_READ_ERRORS=1000000 STARLING_TEST_EXHAUSTIVE=1 MERGE_SEEDS=200 PROPTEST_CASES=768 \
        cargo test --locked --workspace --config 'profile.dev.package."*".debug-assertions=true' \
        -- --skip fails_only_the_reads_that --skip a_long_text_is_applied
    SMOKE_RUNS=440 simulations/smoke.sh
    simulations/planted.sh
}

(($#)) || set -- upgrade semver rustdoc lint install library deploy systemd arm macos proxies clients recipes console lab idle confirmations drill torture
for check; do
    if ! declare -F "check_$check" >/dev/null; then
        echo "unknown check '$check': expected upgrade, semver, rustdoc, lint, install, library, deploy, systemd, arm, macos, proxies, clients, recipes, console, lab, idle, confirmations, drill or torture" >&2
        exit 2
    fi
    # Playwright refuses an older one. Say so before the other checks have run for an hour.
    if [[ $check == console || $check == lab ]] && ! node -e 'process.exit(parseInt(process.versions.node) >= 20 ? 0 : 1)'; then
        echo "the $check check needs Node.js 20 or newer; Debian 12 has 18" >&2
        exit 2
    fi
done
for check; do
    printf '\n=== %s\n' "$check"
    "check_$check"
done
echo "release check passed: $*"
