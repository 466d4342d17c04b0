#!/usr/bin/env bash
# The effect of each supported key on a container and on its clients.
# shellcheck source=integration/docker/common.sh
. ../common.sh

# BusyBox has no UDP server, but the kernel counts the datagrams for closed ports.
has_datagrams() {
    inside named_service 'cat /proc/net/snmp' | awk -v least="$1" '/^Udp: [0-9]/ && $3 >= least { print "arrived" }'
}

ipc_namespaces() {
    for service in host offline plain; do inside $service 'readlink /proc/self/ns/ipc'; done | uniq | wc -l
}

export APP_SHELL=inherited
export HOST_DIRECTORY=${PWD%/*}/host
mkdir -p data files/nested
printf '#!/bin/sh\necho executable\n' >files/nested/run
chmod +x files/nested/run
echo seed >data/file
echo hunter2 >password
printf 'APP_FILE="quoted value"\r\nAPP_BOTH=file\r\n' >app.env
push busybox
push declaring
signals=${PWD%/*}
await 'host directories' prepared cat "$signals.state"

step up -d
for service in $(compose config --services | sort); do
    await "$service" 'probe: done' log_of --tail 1 "$service"
    log_of "$service" | tr -d '\r' | sed "s/^/$service /"
done
see services services --all
see 'IPC namespaces' ipc_namespaces
see 'project directory' cat data/file
see 'host path' ls "$HOST_DIRECTORY/created"
see 'shared volume' inside client 'ls /state'
touch "$signals.mount"
await 'later mount on the host' mounted cat "$signals.state"
see 'later mount below a read-only path' inside offline 'find /media'

for name in named_service NAMED_SERVICE keys-container box nickname api.example.test linked; do
    await "name $name" served inside client "timeout 3 wget -qO- $name"
done
for port in 3000 3001 3002 3005; do
    await "port $port" served get $port
done
echo hello >"/dev/udp/$HOST/3003"
await 'UDP port' arrived has_datagrams 1
inside client 'timeout 1 tftp -g -r file -l - named_service' || true
await 'UDP by name' arrived has_datagrams 2
see 'loopback port from outside' get 3004
see 'loopback port on the host' inside host "timeout $PATIENCE wget -qO- 127.0.0.1:3004"
see 'published port from a container' inside client "timeout $PATIENCE wget -qO- $HOST:3000"
see 'own service name' inside named_service "timeout $PATIENCE wget -qO- named_service"
step -f neighbour.yaml up -d
await 'external network' served compose -p neighbour exec -T visitor timeout 3 wget -qO- named_service </dev/null
await 'service of another project' found inside client 'nslookup -type=a visitor. >/dev/null && echo found'
for name in neighbour-visitor-1 neighbour-visitor-2 visitor.keys neighbour-visitor-1.keys; do
    see "name $name" inside client "nslookup -type=a $name. >/dev/null 2>&1 && echo found || echo unknown"
done
step -p neighbour down

see 'exec defaults' inside process 'id -u; pwd; env | grep APP_BOTH; exit 7'
see 'exec without a working directory' inside interactive pwd
see 'exec as root' compose exec -T -u root process id -u </dev/null
see 'exec flags' compose exec -T -u web -w /tmp -e APP_A=1 plain sh -c 'id -u; pwd; env | grep ^APP_; cat' <<<input
see 'exec as root' compose exec -T -u root process sh -c 'id -u; grep CapEff /proc/self/status' </dev/null
see 'run with mounts' compose run --rm -T --entrypoint 'sh -c' -e APP_A=1 mounting \
    'cat /data/file /run/secrets/password -; env | grep APP_A; wget -qO- nickname; exit 3' <<<input
see 'run in a profile' compose run --rm -T --entrypoint id -u web optional -u
step down
see 'marker after down' compose run --rm -T --entrypoint ls plain /.dockerenv </dev/null
step down --volumes
