#!/usr/bin/env bash
# Plants one defect after the other, and prints a table: what found it. Each must be found by at least
# two pairs of seeds.toml, or else by the random search; and without any defect all pairs must hold.
# One build serves all of them: our own crates, with STARLING_PLANTED set, in a directory of their own.
#
#   simulations/planted.sh [DEFECT ...]   all of them and none, or only those named; "" names none
#
# PLANTED_RUNS, if set, is a directory for the runs that found something, for `starling-sim explain`.
# PLANTED_PROFILE is the profile to build with: dev or release, which takes far longer to build.
# The starling-sim built beside takes one by hand: starling-sim run --plant DEFECT ...
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1

all=(announce-before-persist write-on-after-failed-commit never-recover skip-signature-check
    reuse-incarnation forget-requests lose-last-record summary-without-own accept-foreign-actor
    drop-orphan-silently blame-the-relay forget-want-after-timeout apply-in-arrival-order
    keep-revoked-changes keep-gossip-key keep-first-branch forget-cut-edits expire-by-wall-clock
    never-retry-seed talk-without-end ignore-merge-tags ignore-stamps delete-by-clearing edit-any-record
    admit-pruned-changes drop-overdue-silently merge-rivals-silently expire-without-sync
    prune-past-later-changes prune-without-waiting readmit-twice lose-increments-in-base new-host-confirms
    confirm-orphans snapshot-often list-often "")
# The random search must find each of these from fresh seeds, and the drills' model the last one.
searched=(erase-without-writers erase-without-scrub answer-unfinished trust-any-heartbeat)
# It does not reach this one, so that runs only by name. docs/internals/testing.md gives the reason.
unreached=(prove-only-first-join)
modelled=undo-drops-increments
search_cpu_seconds_max=300
# Pairs of one defect may take this long together, in seconds: a defect may not hang the search for it.
defect_seconds_max=900

(($#)) || set -- "${all[@]}" "${searched[@]}" "$modelled"
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-target}/planted"
# Our crates too are built to run: a few minutes for the build, and one or two for all pairs of all defects.
export CARGO_PROFILE_DEV_OPT_LEVEL="${CARGO_PROFILE_DEV_OPT_LEVEL:-2}"
profile="${PLANTED_PROFILE:-dev}"
# The features of the tests.
STARLING_PLANTED=1 cargo build --quiet --profile "$profile" --workspace --locked --example seeds --example search --bin starling-sim || exit 1
built=$CARGO_TARGET_DIR/${profile/#dev/debug}

# Prints the row of a defect that the random search must find.
search() { # DEFECT
    local output
    output=$(
        ulimit -t "$search_cpu_seconds_max"
        "$built/examples/search" --plant "$1" --seeds 1000000 --shrink-runs 0 --out "${PLANTED_RUNS:-$built/runs}/$1"
    )
    (($? == 1)) || return 1
    echo "| $1 | $(sed -n 's/^[0-9]* s, \(.* CPU minutes\), .*/the search, in \1/p' <<<"$output") |" \
        "$(sed -n '1s/^\(seed [0-9]*\) violates \([^:]*\):.*/\1 | \2/p' <<<"$output") |"
}

# Prints the row of a defect that the comparison of replicas with the drills' model must find.
model() { # DEFECT
    local seed
    # The CLI has no library. Selecting it keeps the features of the build above, without building the node.
    seed=$(STARLING_PLANTED=1 STARLING_PLANT=$1 MODEL_FROM=$RANDOM$RANDOM MODEL_SEEDS=2000 \
        cargo test --quiet --profile "$profile" -p starling-simulations -p starling-cli --locked --lib -- replicas_follow_the_model 2>&1 |
        sed -n 's/^MODEL_FROM=\([0-9]*\) .*/\1/p')
    [[ $seed ]] && echo "| $1 | the model | seed $seed | |"
}

pairs() { # DEFECT
    timeout --kill-after=10 "$defect_seconds_max" "$built/examples/seeds" \
        simulations/seeds.toml "$1" ${PLANTED_RUNS:+"$PLANTED_RUNS/${1:-none}"}
}

failed=0
printf '| defect | found by | pairs | properties (pairs) |\n| --- | --- | --- | --- |\n'
for defect in "$@"; do
    if [[ $defect == "$modelled" ]]; then
        model "$defect"
    elif [[ $defect && " ${searched[*]} ${unreached[*]} " == *" $defect "* ]]; then
        search "$defect"
    else
        pairs "$defect"
    fi || {
        echo "not as wanted: ${defect:-nothing planted}" >&2
        failed=1
    }
done
exit $failed
