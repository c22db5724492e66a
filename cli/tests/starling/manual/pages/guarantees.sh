# shellcheck shell=bash
# Two nodes and one partition.
fleet prod east-1 west-1
#: before flags/checkout /percent 0
cut_link east-1 west-1
await "on west-1 members --state away | grep east-1"

#: before get locks/deploy
heal_link east-1 west-1
