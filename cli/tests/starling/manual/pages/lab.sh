# shellcheck shell=bash
# The page starts its own labs. Their summary omits a node that is slow to answer, so commands that print it are repeated.
# needs: curl
block 'name = "shop"' >shop.toml
block 'starling lab cut east west' >sell.sh
#: settles lab kill
#: settles lab wait
