# shellcheck shell=bash
# A fleet with two documents, and a stand-in for git.
fleet prod east-1 east-2 west-1
starling put config/web '{"timeout_ms": 800}'
starling put config/legacy '{"port": 8080}'
git() { echo 9fceb02d0ae598e95dc970b74767f19372d61af8; }
#: before git rev-parse
sed -i s/800/500/ config/web.json
rm config/legacy.json
#: before cat .starling-rules.yaml
block 'cat .starling-rules.yaml' | grep ^config/ >.starling-rules.yaml
#: settles --timeout
starling get .starling-rules | grep timeout_ms
stop west-1
