#!/usr/bin/env bash
# Debian's PostgreSQL, Redis and nginx keep their data and find each other. The project is left running.
# shellcheck source=integration/docker/common.sh
. ../common.sh

sql() {
    compose exec -T db psql -h db -U postgres -Atc "$1" </dev/null
}

redis() {
    timeout 3 redis-cli -h "$HOST" "$@"
}

look() {
    await "$1, orders" book sql 'select item from orders'
    await "$1, basket" 7 redis get basket
}

mkdir migrations cache
touch cache/.gitkeep
echo 'create table if not exists orders (item text);' >migrations/001.sql
printf '%s\n' "REGISTRY=$REGISTRY" "CACHE_HOST=$CACHE_HOST" "WEB_HOST=$WEB_HOST" VERSION=1 >.env
for image in busybox postgres redis nginx; do push $image; done

step up -d
await page hello get 3000
await backend 1 get 3000/api
see 'client address' get 3000/client "$PATIENCE"
await cache PONG redis ping
see migration log_of migrate
see insert sql "insert into orders values ('book')"
see set timeout "$PATIENCE" redis-cli -h "$HOST" set basket 7
see 'one-off client' compose run --rm -T --no-deps migrate -Atc 'select count(*) from orders'
see 'one-off of a running service' compose run --rm -T --entrypoint psql db -h db -U postgres -Atc 'select 1'

inside db 'killall -QUIT postgres' || true
redis shutdown nosave >&2 || true
look crash

printf '%s\n' EDIT=1 VERSION=2 >>.env
step up -d
look edit
await 'updated backend' 2 get 3000/resolved

step stop
see 'after stop' services
step start
look start
await 'backend after start' 2 get 3000/api

step down
step up -d
await 'after down, basket' 7 redis get basket
see 'after down, orders' sql 'select count(*) from orders'
await 'after down, backend' 2 get 3000/api
