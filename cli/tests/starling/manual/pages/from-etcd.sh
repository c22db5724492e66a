# shellcheck shell=bash
# One node and two dumps. The end tries the commands of the page's table.
fleet prod a
cat >etcd.json <<'END'
{"header":{"cluster_id":14841639068965178418,"member_id":10276657743932975437,"revision":3,"raft_term":2},
"kvs":[{"key":"L2FwcC9kYi9wb3J0","create_revision":3,"mod_revision":3,"version":1,"value":"NTQzMg=="},
{"key":"L2FwcC93ZWI=","create_revision":2,"mod_revision":2,"version":1,"value":"eyJyZXBsaWNhcyI6MywiaW1hZ2UiOiJ3ZWI6MSJ9"}],"count":2}
END
echo '[{"key":"app/cache","flags":0,"value":"b24="},{"key":"app/cache/","flags":0,"value":"b2Zm"}]' >consul.json
#: end
heads=$(starling put app/web '{"replicas": 3}')
starling get app/web
starling ls app/
starling history app/web
starling get app/web --at "$heads"
starling watch app/ --initial >initial &
await 'grep synced initial'
starling rm app/web
starling watch app/ --since "$(awk '/synced/ { print $1 }' initial)" >resumed &
await 'grep deleted resumed'
starling rm --prefix app/ --yes
echo '{"op": "put", "doc": "app/web", "value": {}}' >writes.ndjson
starling batch --atomic writes.ndjson
starling put svc/web-1 '{"port": 80}' --ttl 30s
starling members
starling token create web --prefix app/
starling backup --with-identity node.backup
starling restore node.backup --data-dir restored
starling space retention 30d --keeper a --yes
starling compact
start b
on b join "$(starling invite)"
await 'on b get app/web'
starling revoke b --yes
