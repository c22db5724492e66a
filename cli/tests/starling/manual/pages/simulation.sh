# shellcheck shell=bash
# No node is needed. The simulator draws progress on a terminal, so its standard error goes through a file.
block 'name = "seats"' >mine.toml
starling() {
    local code=0
    command starling "$@" 2>errors || code=$?
    cat errors
    return $code
}
