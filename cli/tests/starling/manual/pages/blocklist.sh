# shellcheck shell=bash
# Two proxies. The second is cut off before the ban ends.
fleet edge proxy-1 proxy-2
block 'deny {{' >deny.j2
await 'starling space retention 7d --dry-run'
#: before now=$(date -u +
starling put 'bans/7d/all; allow all/proxy-1' "{\"until\": {\"\$time\": \"2999-01-01T00:00:00Z\"}}" --confirm 1 --timeout 80s
starling wait --nodes 2 --timeout 80s
#: before now=$(date -u -d
stop proxy-1
#: before rm --prefix
start proxy-1 --join "$(address proxy-2)"
