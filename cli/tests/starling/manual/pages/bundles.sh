# shellcheck shell=bash
# Two hosts, and stand-ins for a certificate, its key and the reload.
fleet prod deploy web-1
mkdir -p bin etc web/tls edge
shown_as /etc/ "$HOME/etc/"
printf '#!/bin/sh\n' >bin/systemctl
chmod +x bin/systemctl
PATH=$HOME/bin:$PATH
printf '%1090s' certificate >web/tls/web.crt
printf '%1704s' key >web/tls/web.key
echo 'port = 443' >web/web.conf
cp -r web/tls edge
block '# edge/nginx.conf' >edge/nginx.conf
#: before sync bundles/web
#: before apply web
: >web/web.conf
#: end
starling get bundles/web | grep 'port = 443'
