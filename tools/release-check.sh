#!/usr/bin/env bash
# Checks this checkout against the last release. tools/release/parts.sh has the parts, and CONTRIBUTING.md describes them.
#
#     tools/release-check.sh                # the parts that a release needs
#     tools/release-check.sh PART...        # these parts, even if they have passed
#     tools/release-check.sh all [PART...]  # every part, or these, in the long form
#
# In a clean tree, each part that passes is recorded for the commit, and a run without names skips it.
#
# Needs git, cargo, python3, Node.js 26 with npm, and chromium. STARLING_RELEASE_CACHE (default: target/release-check)
# holds the tools, the last release's checkout (COMMIT) and binary (COMMIT.starling), and the records (passed/COMMIT).
# STARLING_PACKAGE_BINARY names a ready binary to package, instead of an optimised build, and STARLING_ARM_BINARY one for
# ARM64 Linux. Both must be built from this checkout. The drills use the first too, and run STARLING_DRILL_JOBS at once.
set -euo pipefail
package_binary=${STARLING_PACKAGE_BINARY:+$(realpath "$STARLING_PACKAGE_BINARY")}
arm_binary=${STARLING_ARM_BINARY:+$(realpath "$STARLING_ARM_BINARY")}
cd "$(dirname "$0")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
cache=$(realpath -m "${STARLING_RELEASE_CACHE:-$target/release-check}")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
# shellcheck source=tools/release/parts.sh
source tools/release/parts.sh

is_long=
if [[ ${1:-} == --help ]]; then
    sed -n '2,/^[^#]/s/^# \?//p' tools/release-check.sh
    exit
elif [[ ${1:-} == all ]]; then
    is_long=1
    shift
fi

is_among() { # WORD LIST...
    local word
    for word in "${@:2}"; do [[ $word != "$1" ]] || return 0; done
    return 1
}

# Prints the commit that is checked out, or nothing if the tree differs from it.
clean_commit() {
    [[ $(git status --porcelain --untracked-files=normal) ]] || git rev-parse HEAD
}

workspace_version() { # reads Cargo.toml
    sed -n 's/^version = "\(.*\)"$/\1/p'
}

# Lists the files that differ from the last release's in more than the version number.
list_changed_files() {
    local old new modes file
    old=$(git show "$last_release:Cargo.toml" | workspace_version)
    new=$(workspace_version <Cargo.toml)
    local mask=(sed -E "s/\b(${old//./\\.}|${new//./\\.})\b/VERSION/g")
    git ls-files --others --exclude-standard -z -- "$@"
    git diff --raw --no-renames -z "$last_release" -- "$@" | while read -rd '' -a modes && IFS= read -rd '' file; do
        # An added or deleted file has the mode 000000 on one side.
        if [[ ${modes[0]} != ":${modes[1]}" ]] || ! cmp -s <(git show "$last_release:$file" | "${mask[@]}") <("${mask[@]}" "$file"); then
            printf '%s\0' "$file"
        fi
    done
}

# Succeeds if the last release had another function for this part.
has_new_steps() { # PART
    local old
    old=$(git show "$last_release:tools/release/parts.sh")
    [[ $(declare -f "check_$1") != "$(bash -c "$old"$'\n'"declare -f check_$1")" ]]
}

# Prints why a run without names leaves a part out, or nothing if it must run.
reason_to_skip() { # PART
    local patterns changed
    if [[ $commit && (-e $passed/$1.long || (-e $passed/$1 && ! $is_long)) ]]; then
        echo "it has passed at this commit"
    elif [[ $is_long ]]; then
        return
    elif is_among "$1" "${long_parts[@]}"; then
        echo "it takes too long; name it, or run \`all\`"
    elif [[ ${covered[$1]:-} ]]; then
        read -ra patterns <<<"${covered[$1]//$'\n'/ }"
        changed=$(list_changed_files "${patterns[@]}" | wc -c)
        ((changed > 0)) || has_new_steps "$1" || echo "no file that it covers has changed since the last release, $last_release"
    fi
}

# A failure of git must stop the script, and must not read as "nothing has changed".
shopt -s inherit_errexit
commit=$(clean_commit)
passed=$cache/passed/$commit
selected=("$@") skipped=()
if (($# == 0)); then
    for part in "${parts[@]}"; do
        reason=$(reason_to_skip "$part")
        if [[ $reason ]]; then skipped+=("skipped $part: $reason"); else selected+=("$part"); fi
    done
fi
for part in "${selected[@]}"; do
    if ! is_among "$part" "${parts[@]}"; then
        echo "unknown part '$part': expected any of ${parts[*]}, optionally after all" >&2
        exit 2
    fi
done

((${#skipped[@]} == 0)) || printf '%s\n' "${skipped[@]}"
[[ $commit ]] || echo "the tree has uncommitted changes, so no part is recorded as passed"
for part in "${selected[@]}"; do
    printf '\n=== %s\n' "$part"
    # A part that fails now has not passed, whatever it did before. One that passes keeps the record of its long form.
    record=$passed/$part
    [[ ! $is_long && ! -e $record.long ]] || record+=.long
    [[ ! $commit ]] || rm -f "$passed/$part" "$passed/$part.long"
    began=$SECONDS
    # The parts use variables of their own, and change PATH.
    ("check_$part")
    echo "=== $part passed in $((SECONDS - began)) s"
    if [[ $commit && $commit == "$(clean_commit)" ]]; then
        mkdir -p "$passed"
        touch "$record"
    fi
done
echo
((${#skipped[@]} == 0)) || printf '%s\n' "${skipped[@]}"
echo "release check passed: ${selected[*]:-no part was left to run}"
