#!/usr/bin/env bash
# Takes every figure of docs/reference/performance.md, with one build of the profile that `cargo install` uses. It takes four to six hours.
#
#     docs/performance.sh [SECTION...]
#
# The sections are: fleet leaves metered sites writes waits confirmed thin transactions removal everyday realistic large limit loads scale sql statements memory histories revocation retention simulator calibration churn.
# Data goes below TMPDIR. STARLING_BIN names a directory with `starling`, `figures` and `departed`, instead of building them.
# STARLING_OLD names a build of an earlier release, which the sections writes, waits, thin, transactions, everyday, realistic, large, loads, scale and sites then run too.
# Needs root on Debian, for network namespaces and for the packages that it installs. Nothing else should run meanwhile.
# Exits 1 if a benchmark fails. Most benchmarks only report figures.
set -uo pipefail
old=()
[[ -z ${STARLING_OLD:-} ]] || old=(--old "$(realpath "$STARLING_OLD")")
(($#)) || set -- fleet leaves metered sites writes waits confirmed thin transactions removal everyday realistic large limit loads scale sql statements memory histories revocation retention simulator calibration churn
cd "$(dirname "$0")/.." || exit 1

# Debian starts etcd and Redis when it installs them, and they would share the disk.
install_packages() {
    local missing=() pair
    for pair in etcd:etcd-server redis-server:redis-server wrk:wrk nft:nftables ip:iproute2 jq:jq protoc:protobuf-compiler; do
        command -v "${pair%:*}" >/dev/null || missing+=("${pair#*:}")
    done
    ((${#missing[@]})) || return 0
    apt-get -q update &&
        DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 apt-get -qy install --no-install-recommends "${missing[@]}" libprotobuf-dev || return 1
    systemctl stop redis-server etcd 2>/dev/null || true
}

install_packages || exit 1
if [[ -z ${STARLING_BIN:-} ]]; then
    cargo build --profile release --locked --workspace --bin starling --bin departed -F starling-bench/drivers || exit 1
    cargo build --release --locked --manifest-path tools/figures/Cargo.toml --target-dir "${CARGO_TARGET_DIR:-target}" || exit 1
fi
bin=$(realpath "${STARLING_BIN:-${CARGO_TARGET_DIR:-target}/release}")
new=$bin/starling
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
printf '%s, %s cores, %s\n' "$(uname -sr)" "$(nproc)" "$(etcd --version | head -1)"

failed=0
run() {
    printf '\n=== %s\n' "$*"
    time "$@" || failed=1
}

for section in "$@"; do
    case $section in
    fleet)
        run tools/bench/fleet.py "$new" --hubs 1 --leaves 30
        run tools/bench/fleet.py "$new" --hubs 2 --leaves 30 --loss 5 --delay 80
        ;;
    leaves)
        run tools/bench/metered.py "$new" --profile leaf --leaves 30
        run tools/bench/metered.py "$new" --profile leaf --leaves 240
        ;;
    metered)
        for fleet in '--leaves 30' '--leaves 30 --dead 30' '--leaves 30 --hubs 2'; do
            # shellcheck disable=SC2086
            run tools/bench/metered.py "$new" $fleet
        done
        run tools/bench/first_sync.py "$new"
        ;;
    sites) run tools/bench/sites.py "$new" "${old[@]}" ;;
    writes)
        run tools/bench/writes.py "$new" "${old[@]}"
        run "$bin/figures" "$new" "$scratch"
        ;;
    waits) run tools/bench/waits.py "$new" "${old[@]}" ;;
    confirmed) run tools/bench/confirmed.py "$new" ;;
    thin) run tools/bench/thin_link.py "$new" "${old[@]}" ;;
    transactions) run tools/bench/transactions.py "$new" "${STARLING_OLD:-$new}" ;;
    removal) run tools/bench/removal.py "$new" ;;
    everyday) run tools/bench/everyday.py "$new" "${old[@]}" ;;
    realistic) run tools/bench/realistic.py "$new" "${old[@]}" ;;
    large) run tools/bench/large_documents.py "$new" "${old[@]}" ;;
    limit) for size in 5 50; do run tools/bench/memory_limit.py "$new" --megabytes "$size"; done ;;
    loads) run tools/bench/loads.py "$new" "${old[@]}" ;;
    scale)
        run tools/bench/scale.py "$new" join 100000 1000000 "${old[@]}"
        run tools/bench/scale.py "$new" deleted 100000 "${old[@]}"
        ;;
    sql) run tools/bench/scale.py "$new" sql 1000000 ;;
    statements) run tools/bench/scale.py "$new" statements 100 10000 ;;
    retention) run env STARLING_BENCH_DIR="$scratch" cargo bench --profile release --locked -p starling-bench -F drivers --bench retention ;;
    memory) run tools/bench/scale.py "$new" churn 1000000 ;;
    histories) run python3 tools/bench/aging.py "$new" status 1000 1000000 ;;
    revocation) run python3 tools/bench/revocation.py "$new" ;;
    churn) run python3 tools/bench/churn.py "$new" "$bin/departed" ;;
    calibration) run python3 tools/bench/calibration.py "$new" ;;
    simulator)
        run "$new" sim run simulations/figures/hundred-nodes.toml --out "$scratch"
        run jq -c '.propagation.points' "$scratch/hundred-nodes-1.json"
        run "$new" sim run simulations/figures/two-hundred-shops.toml
        run "$new" sim run simulations/figures/thousand-shops.toml
        run "$new" sim run simulations/figures/thousand-leaves.toml
        ;;
    *)
        echo "unknown section: $section" >&2
        exit 2
        ;;
    esac
done
exit "$failed"
