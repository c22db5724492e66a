# shellcheck shell=bash
# Two sites, which end with a conflict.
# needs: curl openssl
fleet prod east-1 west-1
block '# checkout-state.sh' | sed "s|/var/lib/starling|$STARLING_DATA_DIR|" >checkout-state.sh
block startingwith >flagd.j2
await 'sh checkout-state.sh | grep -x on'
# A stop of another flag does not count.
starling put stops/checkout/wallet/1 '{}'
sh checkout-state.sh | grep -x on
starling rm stops/checkout/wallet/1
#: before rm --prefix
sh checkout-state.sh | grep -x off
#: before conflicts
cut_link east-1 west-1
on west-1 set flags/checkout /percent 0
starling set flags/checkout /percent 50
heal_link east-1 west-1
await 'starling conflicts | grep percent'
