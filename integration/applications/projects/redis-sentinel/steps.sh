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

list_replicas() {
    sentinel replicas main | field ip
}

# Compares addresses, because Sentinel takes a while to flag a dead one.
lists_only_the_replica() {
    local address
    address=$(inside master redis-cli info replication | sed -n 's/^slave0:ip=\([^,]*\),.*/\1/p')
    [ -n "$address" ] && prints "$address" list_replicas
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
    await "Sentinel knows the replica" lists_only_the_replica
    kill_container replica
    await "the replica has reconnected" inside replica sh -c 'redis-cli info replication | grep master_link_status:up'
    await "Sentinel lists no dead replica" lists_only_the_replica
}
