# shellcheck shell=bash
# The default lab. Its summary omits a node that is slow to answer, so commands that print it are repeated.
starling lab up
#: settles lab cut
#: settles lab wait
#: end
starling lab down
