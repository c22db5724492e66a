# shellcheck shell=bash
# Two proxies. The second is cut off before the ban ends.
fleet edge proxy-1 proxy-2
block 'deny {{' >deny.j2
await 'starling space retention 7d --dry-run'
#: before now=$(date -u +
for name in '1d/2001:DB8::_48' '7d/all; allow all' 7d/bad; do
    starling put "bans/$name/proxy-1" "{\"until\": {\"\$time\": \"$(date -u -d '1 day' +%FT%TZ)\"}}" --confirm 1 --timeout 80s
done
starling wait --nodes 2 --timeout 80s
#: before now=$(date -u -d
stop proxy-1
#: before rm --prefix
start proxy-1 --join "$(address proxy-2)"
