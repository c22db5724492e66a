# shellcheck shell=bash
# An admin, and a host that is about to join.
fleet shops office
start shop-1
