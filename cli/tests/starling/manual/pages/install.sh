# shellcheck shell=bash
# A new node, which then stops.
default_host east-1
start east-1

#: before starling peers
stop east-1
