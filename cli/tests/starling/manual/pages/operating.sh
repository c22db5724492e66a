# shellcheck shell=bash
# Two hosts with one document. The flags of `start` override the page's profile, so both stay on loopback.
fleet prod east-1 west-1
starling put config/web '{"port": 8080}' --confirm 1 --timeout 80s
#: before systemctl stop
starling compact
starling verify --repair
#: before systemctl start
starling verify
starling verify --repair
#: before space leave prod --dry-run
await 'on west-1 wait --nodes 2'
#: end
starling get config/web
