# A Redis Cluster of three masters. The nodes store the addresses of their peers, so these are static.
# shellcheck shell=bash

# The hash tags b, c and a belong to the first, second and third master, so each value is stored on all of them.
write_value() {
    local tag
    for tag in a b c; do
        prints OK inside node1 redis-cli -c set "{$tag}$1" "$2" || return
    done
}

read_value() {
    local tag
    for tag in a b c; do
        inside node1 redis-cli -c get "{$tag}$1" || echo "no answer"
    done | uniq
}

edit() {
    replace compose.yaml 5000 8000
    compose up -d
    await "the new timeout applies" prints $'cluster-node-timeout\n8000' inside node3 redis-cli config get cluster-node-timeout
}

crash() {
    kill_container node2
}
