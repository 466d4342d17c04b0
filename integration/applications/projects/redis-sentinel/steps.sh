# Redis with a replica and three Sentinels, without static addresses. Sentinel remembers every address that a replica has had.
# shellcheck shell=bash

sentinel() {
    inside sentinel redis-cli -p 26379 sentinel "$@"
}

# Prints the values of a field in a reply that alternates names and values.
field() {
    sed -n "/^$1\$/{n;p}"
}

# Writes as a client of Sentinel does: to the master that it names.
write_value() {
    local address
    address=$(sentinel master main | field ip) && prints OK inside sentinel redis-cli -h "$address" set "$1" "$2"
}

read_value() {
    inside replica redis-cli get "$1"
}

has_quorum() {
    sentinel ckquorum main | grep '^OK 3 usable'
}

has_one_live_replica() {
    sentinel replicas main | field flags | paste -sd ' ' | grep -x slave
}

has_timeout() {
    sentinel master main | field down-after-milliseconds | grep -x "$1"
}

edit() {
    replace sentinel.conf 60000 90000
    compose up -d --no-deps --force-recreate sentinel
    await "the new timeout applies" has_timeout 90000
    await "the Sentinels know each other" has_quorum
}

crash() {
    await "Sentinel knows the replica" has_one_live_replica
    kill_container replica
    await "the replica is back" prints PONG inside replica redis-cli ping
    await "Sentinel lists the replica once, as connected" has_one_live_replica
}
