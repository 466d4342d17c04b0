# shellcheck shell=bash
# Helpers of the scenarios, which run unchanged on Docker and on tepui. Each line of their output is `NAME: OBSERVATION`.
#   COMPOSE    `docker-compose` or `tepui compose`
#   HOST       the address of a host on which ports are published
#   IMAGES     a directory of OCI layouts
#   REGISTRY   the prefix of image names
#   PATIENCE   the timeout of `await`, in seconds
set -euo pipefail
read -ra compose_command <<<"$COMPOSE"

compose() {
    "${compose_command[@]}" "$@"
}

# Runs a Compose command that must succeed.
step() {
    echo "+ compose $* (after $SECONDS s)" >&2
    compose "$@" >&2
}

# inside SERVICE SCRIPT
inside() {
    compose exec -T "$1" sh -c "$2" </dev/null
}

log_of() {
    compose logs --no-log-prefix "$@"
}

# The output of a command on one line, followed by its exit code unless that is 0.
result_of() {
    { "$@" || echo "exit $?"; } | tr -d '\r' | paste -sd ' '
}

# see NAME COMMAND...
see() {
    echo "$1: $(result_of "${@:2}")"
}

# await NAME EXPECTED COMMAND...   The test fails on `TIMEOUT`, but only after the remaining steps.
await() {
    local deadline=$((SECONDS + PATIENCE))
    local result
    until result=$(result_of "${@:3}") && [ "$result" = "$2" ]; do
        if [ $SECONDS -ge $deadline ]; then
            result="TIMEOUT with '$result' instead of '$2'"
            break
        fi
        sleep 0.3
    done
    echo "$1: $result"
}

# push LAYOUT [NAME]
push() {
    skopeo copy --quiet --preserve-digests --dest-tls-verify=false "oci:$IMAGES/$1" "docker://$REGISTRY/${2:-$1}"
}

# get PORT[/PATH] [SECONDS]
get() {
    curl --silent --fail --max-time "${2:-3}" "http://$HOST:$1" || echo unreachable
}

# The services that run, or that the given flags of `ps` select.
services() {
    compose ps --services "$@" | sort
}
