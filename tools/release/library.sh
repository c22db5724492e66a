#!/usr/bin/env bash
# Tests and runs examples/rust as a user's project: outside the checkout, with Starling's last commit as a git
# dependency, and so without the workspace's lock file, profiles or cargo configuration. Then builds node/api/examples there.
#
#     tools/release/library.sh TARGET_DIRECTORY [COMMIT]    # takes the examples from COMMIT; default: HEAD
set -euo pipefail
CARGO_TARGET_DIR=$(realpath -m "${1:?usage: library.sh TARGET_DIRECTORY [COMMIT]}")
export CARGO_TARGET_DIR
cd "$(dirname "$0")/../.."
examples=${2:-HEAD}
dependency="git = \"file://$(git rev-parse --path-format=absolute --git-common-dir)\", rev = \"$(git rev-parse HEAD)\""
project=$(mktemp -d)
trap 'rm -rf "$project"' EXIT

git archive "$examples:examples/rust" | tar -x -C "$project"
git archive --prefix=untyped/ "$examples:node/api/examples" | tar -x -C "$project"
cd "$project"
sed -i "s|path = \"../../node\"|$dependency|" Cargo.toml
cargo test
cargo run -- data <<<"tea tea" >/dev/null
cargo run -- data </dev/null | grep -x "products/tea: 2 sold"

mv untyped examples
printf '[dev-dependencies]\nserde_json = "1"\nstarling-api = { %s }\n' "$dependency" >>Cargo.toml
cargo build --examples
