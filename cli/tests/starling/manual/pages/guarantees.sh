# shellcheck shell=bash
# Two nodes and one partition. east-1 wins the conflict because /owner is its second operation, and west-1's first.
fleet prod east-1 west-1
cut_link() {
    on east-1 peers block west-1
    on west-1 peers block east-1
    await "on west-1 members --state away | grep east-1"
}
heal_link() {
    on east-1 peers unblock west-1
    on west-1 peers unblock east-1
    on east-1 peers add "$(address west-1)" || true
    await "on west-1 wait --nodes 1"
    await "on east-1 wait --nodes 1"
}

#: before flags/checkout /percent 0
cut_link

#: before get locks/deploy
heal_link
