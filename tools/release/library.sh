#!/usr/bin/env bash
# Tests and runs examples/rust as a user's project: outside the checkout, with Starling's last commit as a git
# dependency, and so without the workspace's lock file, profiles or cargo configuration.
#
#     tools/release/library.sh TARGET_DIRECTORY
set -euo pipefail
CARGO_TARGET_DIR=$(realpath -m "${1:?usage: library.sh TARGET_DIRECTORY}")
export CARGO_TARGET_DIR
cd "$(dirname "$0")/../.."
repository=$(git rev-parse --path-format=absolute --git-common-dir)
commit=$(git rev-parse HEAD)
project=$(mktemp -d)
trap 'rm -rf "$project"' EXIT

git archive HEAD:examples/rust | tar -x -C "$project"
cd "$project"
sed -i "s|path = \"../../node\"|git = \"file://$repository\", rev = \"$commit\"|" Cargo.toml
cargo test
cargo run -- data <<<"tea tea" >/dev/null
cargo run -- data </dev/null | grep -x "products/tea: 2 sold"
