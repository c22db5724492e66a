# shellcheck shell=bash
# Two fleets of one node, and the files that the page prints.
fleet staging staging
fleet prod east-1
mkdir -p config/db
for file in config/web.yaml config/db/main.toml flags.json hosts.csv; do
    block "cat $file" | awk -v file="$file" '/^\$ / { inside = $2 == "cat" && $3 == file; next } inside' >"$file"
done
