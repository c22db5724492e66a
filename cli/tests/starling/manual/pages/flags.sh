# shellcheck shell=bash
# Two sites, which end with a conflict.
# needs: openssl
fleet prod east-1 west-1
block '# checkout-state.sh' | sed "s|/var/lib/starling|$STARLING_DATA_DIR|" >checkout-state.sh
block startingwith >flagd.j2
await 'sh checkout-state.sh | grep -x on'
# A node that has just started delays its first complete state.
starling sync '' --to first-pass --once
#: before conflicts
starling peers block west-1
on west-1 peers block east-1
on west-1 set flags/checkout /percent 0
# The side with more operations wins.
starling set flags/checkout /percent 40
starling set flags/checkout /percent 50
starling peers unblock west-1
on west-1 peers unblock east-1
await 'starling conflicts | grep percent'
