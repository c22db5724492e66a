# shellcheck shell=bash
# The last release, and the parts of tools/release-check.sh. Part NAME is the function check_NAME.
#
# That script sets `target`, `cache`, `scratch`, `package_binary` and `arm_binary`. It sets `is_long` for the long forms.
# shellcheck disable=SC2034,SC2154

last_release=e786a2cb # 0.8.0
# In the order in which they run.
parts=(upgrade programs rustdoc lint install library deploy systemd arm macos proxies clients recipes console lab idle
    confirmations drill search merges planted torture)
# These run only by name, or with `all`.
long_parts=(confirmations torture)

# A part that has an entry here is needed only if one of these files has changed since the last release. They are git
# pathspecs, in which `*` matches a slash too.
manifests='*Cargo.toml Cargo.lock .cargo'
packages='deploy/package.sh deploy/debian deploy/starling.* cli/Cargo.toml'
browser='cli/src/console* tools/release/web/nodes.mjs tools/release/web/package.json'
declare -A covered=(
    [library]="$manifests examples/rust node/api/examples tools/release/library.sh"
    [deploy]="deploy cli/Cargo.toml .dockerignore node/src/monitoring/metrics* docs/operate/containers.md
        docs/operate/install.md docs/operate/remote-api.md tools/release/packages.sh tools/release/deployment.py
        tools/release/cluster.py tools/release/container*"
    [systemd]="$packages node/src/process* docs/operate/install.md tools/release/systemd*"
    [arm]="$manifests $packages node/src/process/platform.rs tools/release/arm.py tools/nodes.py"
    [macos]="$manifests *.rs"
    [proxies]="node/src/network/transport* node/api/src/client/connection.rs node/api/src/client/exchange.rs
        node/api/src/client/tls* docs/operate/networks.md tools/release/*proxies.py tools/bench/fleet_network.py tools/nodes.py"
    [clients]="node/src/http/openapi* examples/python/generator.yaml tools/release/web/client* tools/release/web/calls.mjs
        tools/release/web/nodes.mjs tools/release/web/package.json"
    [recipes]="docs/build/applications.md docs/build/bundles.md docs/build/deploying.md docs/build/files.md docs/build/flags.md
        docs/operate/remote-api.md node/src/http/targets.rs tools/release/recipes.py tools/release/outages.py
        tools/release/code_blocks.py tools/two_sites.py tools/nodes.py"
    [console]="$browser cli/src/commands/ui.rs node/src/http/cors.rs clients/javascript examples/browser
        tools/release/web/console.mjs tools/release/web/browser.mjs"
    [lab]="$browser cli/src/commands/lab* simulations/src/report* tools/release/web/lab.mjs tools/release/web/reports.mjs"
)

libraries=(starling-crdt starling-store starling-api starling-node starling-simulations)

checkout_last_release() {
    [[ -d $cache/$last_release ]] || git clone --quiet . "$cache/$last_release"
    git -C "$cache/$last_release" checkout --quiet "$last_release"
}

# Builds `$cache/$last_release.starling`. It has a target directory of its own, because cargo would confuse its crates
# with this checkout's if their versions were equal.
build_last_release() {
    [[ ! -x $cache/$last_release.starling ]] || return 0
    checkout_last_release
    (cd "$cache/$last_release" && cargo build --locked --bin starling --target-dir "$cache/target")
    cp "$cache/target/debug/starling" "$cache/$last_release.starling"
}

# A mixed fleet under writes, driven by the last release's CLI. The tests open the recorded stores of every release.
check_upgrade() {
    cargo build --locked
    build_last_release
    python3 tools/release/upgrade.py "$cache/$last_release.starling" "$target/debug/starling"
    python3 tools/release/baselines.py "$cache/$last_release.starling" "$target/debug/starling"
    python3 tools/release/stamps.py "$cache/$last_release.starling" "$target/debug/starling"
}

# Programs written for the last release work unchanged: its Rust examples build against this checkout, and its Python and
# JavaScript clients pass their tests, which run their examples, against new nodes.
check_programs() {
    tools/release/library.sh "$cache/library" "$last_release"
    cargo build --locked
    checkout_last_release
    # Only for 0.8.0: its tests expect that a repeated `set` records nothing.
    sed -i '/set("d", "\/on", false)/s/assert(!/assert(/' "$cache/$last_release/clients/javascript/test/client.mjs"
    sed -i '/set("d", "\/on", False)/s/assertFalse/assertTrue/' "$cache/$last_release/clients/python/tests/test_client.py"
    # They also expect that a lone host with a secret is synced, and that the CLI sends a conditional deletion as DELETE.
    sed -i -e '/empty replacement/,/kept/s|await space.put("s/kept", {});|hub.run("dismiss", "not-synced"); &|' \
        -e 's|empty = await space.follow("s/"|&, { local: true }|' "$cache/$last_release/clients/javascript/test/client.mjs"
    sed -i -e '/empty_replacement/,$s|space.put("s/kept", {})|hub.run("dismiss", "not-synced"); &|' \
        -e 's|follow("s/") as new|follow("s/", local=True) as new|' "$cache/$last_release/clients/python/tests/test_client.py"
    sed -i 's|data.startswith(b"DELETE ")|& or b"/transactions" in data[:200]|' "$cache/$last_release/clients/python/tests/test_collectors.py"
    (cd "$cache/$last_release" && npm ci --no-audit --no-fund && clients/check.sh "$target/debug/starling")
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

# Cargo takes another checkout's build of the same version as current, and would install that. The target directory is
# separate, so that this does not delete the release build of other parts.
install_afresh() { # ARGUMENT...
    cargo clean --release --target-dir "$cache/install" "${libraries[@]/#/--package=}" --package=starling-cli
    cargo install --locked --target-dir "$cache/install" "$@"
}

# The demo passes outside the checkout, installed from git and installed from the packaged crates.
check_install() {
    local repository settings=()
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
        settings+=(--config "patch.crates-io.$library.path='$scratch/$library'")
    done
    # The installation from git has optimised the same code. This one shows that the packages are complete.
    if [[ ! $is_long ]]; then
        for crate in "${libraries[@]}" starling-cli; do
            settings+=(--config "profile.release.package.$crate.opt-level=0")
        done
    fi
    install_afresh --root "$scratch/packaged" --path "$scratch/starling-cli" "${settings[@]}"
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
    "$cache/venv/bin/pip" --quiet install openfeature-provider-flagd==0.6.1 'openfeature-sdk==0.11.*'
    "$cache/venv/bin/python" tools/release/outages.py "$target/debug/starling"
    "$cache/venv/bin/python" tools/release/outages.py "$target/debug/starling" --busy
}

# The web console in a browser, through a partition and a heal.
check_console() {
    run_web_script console.mjs "$cache/screenshots"
    run_web_script browser.mjs "$cache/screenshots" "$PWD"
    echo "screenshots: $cache/screenshots"
}

# The lab's page in a browser, through faults, writes and conflicts, and the simulator's reports.
check_lab() {
    run_web_script lab.mjs "$cache/screenshots"
    run_web_script reports.mjs "$cache/screenshots" "$PWD"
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
    local base=$cache/bookworm.tar
    promtool test rules deploy/monitoring/alerts.test.yml
    build_packages
    tools/release/packages.sh
    build_last_release
    if [[ ! -e $base ]]; then
        mmdebstrap --variant=minbase --include=ca-certificates bookworm "$scratch/base.tar"
        mv "$scratch/base.tar" "$base"
    fi
    if [[ ! -x $cache/kubernetes/bin/helm ]]; then
        micromamba create --yes --quiet --prefix "$cache/kubernetes" --override-channels --channel conda-forge \
            kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4 docker-compose=5
    fi
    PATH=$cache/kubernetes/bin:$PATH python3 tools/release/deployment.py "$base" dist/starling-*.tar.gz \
        "$cache/$last_release.starling" "$last_release"
}

# The Debian package and its unit in a booted system. Needs root on Debian, debootstrap, dpkg-dev and systemd-container.
check_systemd() {
    build_packages
    build_last_release
    checkout_last_release
    "$cache/$last_release/deploy/package.sh" "$cache/$last_release.starling"
    tools/release/systemd.sh "$cache/debian" "$cache/$last_release/dist" dist
}

# Runs a command with a Rust toolchain that has the standard libraries of the other platforms. It has a target directory
# of its own, because two compilers would rebuild each other's output. Needs micromamba.
with_cross_toolchain() { # COMMAND...
    if [[ ! -x $cache/rust-1.100/bin/cargo ]]; then
        micromamba create --yes --quiet --prefix "$cache/rust-1.100" --override-channels --channel conda-forge \
            rust=1.100 rust-std-aarch64-unknown-linux-gnu=1.100 rust-std-aarch64-apple-darwin=1.100
    fi
    PATH=$cache/rust-1.100/bin:$PATH CARGO_TARGET_DIR=$cache/cross "$@"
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
    "$cache/venv/bin/pip" --quiet install cargo-zigbuild==0.25.1 ziglang==0.17.1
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

# Prints the arguments of one drill for each seed. The last seeds also upgrade from the last release.
drill_runs() { # SCENARIO FIRST_SEED PLAIN_SEEDS UPGRADING_SEEDS
    local seed
    for ((seed = $2; seed < $2 + $3 + $4; seed++)); do
        printf '%s --seed %d' "$1" "$seed"
        ((seed < $2 + $3)) || printf ' --old-binary %q' "$cache/$last_release.starling"
        echo
    done
}

# An operator's procedures in random combinations. The commit chooses 40 seeds; the long form runs 400 fixed ones.
# A drill runs thousands of commands, so a debug build would fill the cores.
check_drill() {
    [[ $package_binary ]] || cargo build --locked --release
    build_last_release
    local drills=$cache/drills name
    local drill=("${package_binary:-$target/release/starling}" sim processes --out "$drills")
    local first=$((16#$(git rev-parse --short=8 HEAD))) random=(4 1) rivals=(4 0) in_use=(1 0) effects=(--allow-missed)
    [[ ! $is_long ]] || first=1 random=(50 10) in_use=(5 1) effects=()
    rm -rf "$drills"
    {
        for name in random-drill retention-drill fleet-drill sites-drill busy-drill keepers-drill; do
            drill_runs "$name" "$first" "${random[@]}"
        done
        drill_runs simulations/drills/rival-prunes.toml "$first" "${rivals[@]}"
    } | xargs --verbose -L 1 -P "${STARLING_DRILL_JOBS:-4}" "${drill[@]}"
    # The drills under the load and the round trips of two-busy-sites. One such fleet can fill two cores.
    for name in simulations/drills/in-use/*.toml; do
        drill_runs "$name" "$first" "${in_use[@]}"
    done | xargs --verbose -L 1 "${drill[@]}"
    python3 tools/release/effects.py "$drills" "${effects[@]}"
}

# The random search, with fresh seeds.
check_search() {
    simulations/search.sh --seeds 4000 --out "$cache/search"
}

# Every combination of short edit sequences, of which the tests take a sample.
check_merges() {
    STARLING_TEST_EXHAUSTIVE=1 cargo test --locked --workspace --test crdt merging::sequences
}

# The simulator finds each defect that a special build injects into the core.
check_planted() {
    simulations/planted.sh
}

# The long forms of the randomised tests, with the libraries' own debug assertions. Two tests run only without those:
# redb's read every page when it opens, and automerge's scan the whole text for each insertion.
check_torture() {
    STARLING_TEST_CRASH_ROUNDS=500 STARLING_TEST_MUTATIONS=10000 STARLING_TEST_FUZZ=15000 \
        STARLING_TEST_READ_ERRORS=1000000 STARLING_TEST_EXHAUSTIVE=1 MERGE_SEEDS=200 PROPTEST_CASES=768 \
        cargo test --locked --workspace --config 'profile.dev.package."*".debug-assertions=true' \
        -- --skip fails_only_the_reads_that --skip a_long_text_is_applied --skip merging::sequences
    SMOKE_RUNS=440 simulations/smoke.sh
}
