# shellcheck shell=bash
# No node is needed.
for name in rivals one-way bridge flapping registry lost-disk; do
    block "name = \"$name\"" >"$name.toml"
done
