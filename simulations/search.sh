#!/usr/bin/env bash
# The random search: draws a scenario from each seed, runs it, and shrinks the first violation to a file.
#
#     simulations/search.sh [--from SEED] [--seeds N] [--keep-going] [--show]    # --help has all flags
#
# Exits 0 if no seed violated anything, 1 if one did, and 2 if the search could not run.
set -euo pipefail
cd "$(dirname "$0")/.."
# The profile and features of the tests, so that nothing else is built for this.
cargo build --quiet --locked --workspace --example search || exit 2
exec "${CARGO_TARGET_DIR:-target}/debug/examples/search" "$@"
