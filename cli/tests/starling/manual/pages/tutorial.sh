# shellcheck shell=bash
# The page starts its own lab. Confirmations that must succeed get a long timeout, and the one that must fail a short one.
export STARLING_PUT_TIMEOUT=80s STARLING_RESOLVE_TIMEOUT=80s
#: settles lab cut
#: before --confirm-from
export STARLING_SET_TIMEOUT=1s
#: settles lab wait
#: before resolve
starling lab on west-0 history flags/checkout | grep 'errors in west'
