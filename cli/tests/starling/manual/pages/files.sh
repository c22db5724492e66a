# shellcheck shell=bash
# One node, and a stand-in for the reload.
fleet prod web-1
mkdir -p bin etc/app etc/nginx/conf.d
shown_as /etc/ "$HOME/etc/"
printf '#!/bin/sh\n' >bin/systemctl
chmod +x bin/*
PATH=$HOME/bin:$PATH
block 'docs|items' >web.j2
starling put svc/web/host-1 '{"address": "10.0.0.5:80"}' --ttl 1h
starling put svc/web/host-2 '{"address": "10.0.0.6:80", "weight": 2}' --ttl 1h
#: before --min
starling rm svc/web/host-1
starling rm svc/web/host-2
