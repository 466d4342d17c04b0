# Redis with a password from .env. Its data is in a host path, which the stack must find again after `down`.
# shellcheck shell=bash

prepare() {
    echo "REDIS_PASSWORD=$(openssl rand -hex 16)" >.env
}

write_value() {
    prints OK inside redis redis-cli -h redis set "$1" "$2"
}

read_value() {
    inside redis redis-cli -h redis get "$1"
}

edit() {
    replace compose.yaml 64mb 128mb
    compose up -d
    await "the new limit applies" prints "maxmemory"$'\n'$((128 << 20)) inside redis redis-cli config get maxmemory
}

crash() {
    kill_container redis
}
