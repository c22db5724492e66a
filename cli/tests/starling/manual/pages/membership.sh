# shellcheck shell=bash
# A founder, and a reader that becomes a writer and then crashes.
fleet prod east-1
start web-1
starling invite --role reader --uses 1 | on web-1 join --wait -
await "starling wait --nodes 2"

#: before grant web-1
#: before put status/web-1
await "starling wait --nodes 2"

#: before starling members
stop web-1 KILL
await "starling members --state away | grep web-1"
