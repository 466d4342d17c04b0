# What life_cycle.sh and bad-day/run.sh begin with: a clean environment, the helpers, and the functions of $ENGINE.
# shellcheck shell=bash

# The user's contexts and settings must not lead a client to another cluster.
unset "${!TEPUI_@}" "${!MESOS_@}" "${!DOCKER_@}" "${!COMPOSE_@}" "${!XDG_@}" {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
export HOME=$WORK
umask 022
# shellcheck source=tools/scripts/common.sh
. "$HERE/../../tools/scripts/common.sh"
# shellcheck source=integration/applications/helpers.sh
. "$HERE/helpers.sh"
# shellcheck source=integration/applications/hosts.sh
. "$HERE/hosts.sh"
# shellcheck source=/dev/null
. "$HERE/engines/$ENGINE.sh"

# The address at which clients find published ports.
HOST=$(address_of host1)
export HOST

begin() {
    echo "$1" >"$WORK/step"
    echo "== [$SECONDS s] $1"
}

describe_failure() {
    TIMEOUT=15
    echo "== the services"
    compose ps -a || true
    compose logs --tail 15 || true
    tail -n 10 "$WORK"/host?.log || true
}

trap '[ $? -eq 0 ] || describe_failure' EXIT
