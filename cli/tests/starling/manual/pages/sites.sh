# shellcheck shell=bash
# Two hubs and three shops.
# needs: curl
# shellcheck source=cli/tests/starling/manual/sites.sh
source "$REPOSITORY/cli/tests/starling/manual/sites.sh"
#: before space init shop-7
add_sites
#: before systemctl start
shared shop-7 hub-1 hub-2
#: settles get tea
#: before put sales/
shared shop-7 shop-7 hub-1 hub-2
#: settles 'shop-*' wait
exits 4 on shop-7 --space prices set tea /cents 1
add_shop shop-8
add_shop shop-9
on shop-9 --space shop-9 put only-in-shop-9 '{}'
await "((\$(on hub-1 --space 'shop-*' ls | wc -l) == 4))"
#: before --space shop-8 export
[[ $(on hub-1 --space 'shop-*' ls sales/ --values) == "$(printf 'shop-%s\t%s\t{"cents":%s}\n' \
    7 "${sales[shop-7]}" 350 8 "${sales[shop-8]}" 700 9 "${sales[shop-9]}" 700)" ]]
grep -F '"space_name":"shop-8"' sales.ndjson
#: before revoke shop-8
stop shop-8
#: before --space prices space rotate-admin
systemctl reload starling
await "grep bootstrap_skipped $ROOT/hub-2.log"
exits 3 starling space show shop-8
#: end
exits 4 starling --space shop-9 invite --admin-key prices/admin.pem
starling --space shop-9 invite --admin-key admin-2.pem
[[ -f hubs-2/shop-9/bootstrap ]]
starling status | grep 'partly-rotated.*site-'
starling --space '*' space rotate-admin --admin-key prices/admin.pem --to admin-2.pem
starling status | exits 1 grep partly-rotated
