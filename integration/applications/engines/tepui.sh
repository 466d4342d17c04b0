# The tepui engine: a server with an agent on host1, and a second agent on host2.
# shellcheck shell=bash

# Only this host gets the files that an application expects in /srv.
export SRV=$WORK/host2/srv

compose() {
    limited "$BINARY" compose "$@"
}

# boot_tepui HOST ARGUMENT…: the client is another machine, so the host doesn't see the projects.
boot_tepui() {
    mkdir -p "$WORK/projects"
    HIDDEN_DIRECTORY=$WORK/projects boot_host "$1" "$BINARY" "${@:2}" --ip="$(address_of "$1")" --work_dir="$WORK/$1/tepui" \
        --cgroups_root="$CGROUP_PREFIX/$1" --registry_mirrors="docker.io=http://$REGISTRY"
}

# Prints the join token of a user or an agent, from the server's first start.
join_token() {
    grep -m 1 -o "tepui-$1@[^ ]*" "$WORK/host1.log"
}

has_agents() {
    [ "$(limited "$BINARY" agents list | grep -cw active)" -eq "$1" ]
}

log_in() {
    [ -z "${IS_LOGGED_IN:-}" ] || return 0
    await "the server prints the token for users" join_token user
    await "the login succeeds" limited "$BINARY" login --join="$(join_token user)"
    IS_LOGGED_IN=true
}

start_single_host() {
    boot_tepui host1 server --agent
    log_in
    await "the agent is active" has_agents 1
}

start_engine() {
    boot_tepui host1 server --agent ${CLUSTER_DNS_PORT:+"--dns_port=$CLUSTER_DNS_PORT"}
    await "the server prints the token for agents" join_token agent
    boot_tepui host2 agent --join="$(join_token agent)"
    log_in
    await "both agents are active" has_agents 2
}
