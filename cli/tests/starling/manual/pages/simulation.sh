# shellcheck shell=bash
# No node is needed.
block 'name = "seats"' >mine.toml
