#!/usr/bin/env bash
# A project's life: up, crash, edit, new image, scale, restart, stop, start and down.
# shellcheck source=integration/docker/common.sh
. ../common.sh

runs() {
    inside client "wc -l </runs/$1"
}

# look WHEN PAGE
look() {
    await "$1, page" "$2" get 3000
    await "$1, page by name" "$2" inside client 'timeout 3 wget -qO- web'
    see "$1, starts" inside web 'grep -c . /state/starts /anonymous/starts /named/starts /project/starts'
    see "$1, root filesystem" inside web 'grep -c . /tmp/starts; ls /copied /bin/yes 2>/dev/null'
    see "$1, signals" inside web 'cat /named/signals'
}

# Adds a file to the root filesystem of web, and deletes one of its image.
change_root() {
    step cp compose.yaml web:/copied
    inside web 'rm /bin/yes'
}

count() {
    compose ps -q "$@" | wc -l
}

distinct_workers() {
    for index in 1 2 3; do compose exec -T --index $index worker hostname -i; done | sort -u | wc -l
}

images() {
    compose --project-directory . config --images | sed 's,.*/,,' | sort
}

stats_lines() {
    compose stats --no-stream "$@" | wc -l
}

# field NAME SERVICE
field() {
    compose ps --all --format json "$2" | jq -r ".$1"
}

export EDIT=first
push busybox
push declaring app
step up -d
look up '1 first'
await 'finished service' once services --status exited
see 'log of a finished service' log_of once
see 'log without health checks' compose logs --no-color web
see 'health of the image' field Health web
see projects compose ls -q
see version step version
see images images
see stats stats_lines worker
see 'published port' compose port web 80
step exec -d client sh -c 'sleep 1; echo late >/tmp/detached'
await 'detached command' late inside client 'cat /tmp/detached'
address=$(inside client 'nslookup -type=a web. 127.0.0.11' | sed -n 's/^Address: \([0-9.]*\)$/\1/p')

change_root
step up -d
look unchanged '1 first'
await 'finished service after another up' 2 runs once
see 'root filesystem of a finished service' runs once-root

inside web 'killall -KILL httpd' || true
await 'restart after a crash' 2 inside web 'grep -c . /named/starts'
look crash '1 first'
await 'address after a crash' '1 first' inside client "timeout 3 wget -qO- $address"

EDIT=second
step up -d
look edit '1 second'
await 'dependent with restart' 2 runs follower
see 'root filesystem of that dependent' inside follower 'wc -l </tmp/starts'
see 'dependent without restart' runs client

push declaring-2 app
step up -d web
look push '1 second'
step pull web
look pull '1 second'
step up -d web
look 'up after pull' '2 second'
push declaring app
step up -d --pull always web
look 'up with pull' '1 second'
step up -d --force-recreate --no-deps web
look recreate '1 second'
change_root
step restart web
look restart '1 second'
echo '# edited' >>server.sh
step restart web
look 'restart with an edited file' '1 second'
see 'log after restart' log_of web

see replicas count worker
step up -d --scale worker=3 worker
see 'scaled up' count worker
see 'replicas by index' distinct_workers
step stop web worker slow
see 'after stop' services
see 'port after stop' get 3000
see 'grace period' runs graceful
see 'exec after stop' inside web true
see 'mount of a run' compose run --rm -T --no-deps -v ./compose.yaml:/given:ro client head -n 1 /given </dev/null
step run --rm -T --no-deps --service-ports --use-aliases --entrypoint sh web -c \
    'echo one-off >/tmp/index.html; httpd -h /tmp; until [ -e /named/seen ]; do sleep 0.2; done' </dev/null &
await 'port of a run' one-off get 3000
await 'name of a run' one-off inside client 'timeout 3 wget -qO- web'
step run --rm -T --no-deps -v named:/named client touch /named/seen </dev/null
wait $!
step start web worker
look start '1 second'
see 'log after start' log_of web
see 'replicas after start' count worker
step up -d
see 'replicas after up' count worker
await 'up after stop' 'client follower slow web worker' services
look 'up after restarts' '1 second'
step stop web
step up -d --no-deps web
look 'stop and up' '1 second'
step stop web
echo '# edited again' >>server.sh
step up -d --no-deps web
look 'stop and up with an edited file' '1 second'
step stop web
step up -d --force-recreate --no-deps web
look 'stop and recreate' '1 second'
change_root

# exit NAME CODE RUNS: exits in its first RUNS runs, once all services have started.
compose exec -T client sh -c 'cat >/runs/exit' <<'END'
until [ -e /runs/go ]; do sleep 0.2; done
echo >>/runs/$1
[ $(wc -l </runs/$1) -gt $3 ] || exit $2
exec sleep 1000
END
step up -d never default always success limited policy
inside client 'touch /runs/go'
await 'restart unless-stopped' 3 runs always
await 'restart on-failure:2' 3 runs limited
await 'exhausted restarts' 'limited never policy success' services --status exited limited never policy success
for service in never default success limited policy; do
    see "runs of $service" runs $service
done
see 'exit code' field ExitCode never
see 'wait for an unhealthy service' step up --wait sick
see 'unhealthy service' field 'State, .Health' sick
see 'exit code of an attached up' step up --exit-code-from tests tests
see 'runs of an attached up' runs tests
step rm -f never client
see 'after rm' services --all never client
step down --volumes worker
see 'after down of one service' services worker web

step run -d --no-deps client sleep 1000
step --profile '*' down --remove-orphans
see 'containers after down' count --all
see 'projects after down' compose ls -q
see 'port after down' get 3000
step up -d client
look 'down and up' '1 second'
see 'log after down and up' log_of web
step down --volumes
step up -d web
await 'named volume after down --volumes' 1 inside web 'grep -c . /named/starts'
step down
