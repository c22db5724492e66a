# shellcheck shell=bash
# Two shops, which later sell from the same stock while they are apart.
fleet shop east-1 west-1
block 'cat sale.ndjson' | grep '^{' >sale.ndjson

#: before conflicts stock/
sale='{"op": "increment", "doc": "stock/tea", "pointer": "/n", "by": -5}'
starling wait --nodes 2 --timeout 80s
stop west-1
starling batch <<<"$sale"
stop east-1
start west-1
on west-1 batch <<<"$sale"
start east-1 --join "$(address west-1)"
await "starling get stock/tea /n | grep -e -1"
await "starling conflicts stock/ 2>&1 | grep breaks"
