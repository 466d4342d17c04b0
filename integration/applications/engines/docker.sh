# The Docker engine: Docker Compose and a daemon on host1. It shows that the projects and their checks are valid.
# shellcheck shell=bash

export SRV=$WORK/host1/srv
export DOCKER_HOST=unix://$WORK/host1/docker/socket
PATH=$CLIENTS/docker/bin:$PATH

compose() {
    limited docker-compose --progress=plain "$@"
}

start_single_host() {
    start_engine
}

start_engine() {
    # daemon.sh runs until its standard input is closed.
    boot_host host1 bash -c 'sleep infinity | "$@"' bash "$HERE/../docker/daemon.sh" "$WORK/host1/docker" \
        --dns="$GATEWAY" --cgroup-parent="/$CGROUP_PREFIX" \
        --registry-mirror="http://$REGISTRY" --insecure-registry="$REGISTRY"
    await "Docker answers" compose ls
}
