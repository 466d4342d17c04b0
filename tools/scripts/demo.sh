#!/usr/bin/env bash
# A whole cluster on this machine: builds tepui, starts a registry, a master, two agents and schedulers that share them, runs
# apps that answer HTTP requests, and kills the agent of one, which goes on. At a terminal everything stays until Ctrl-C, else
# it is taken away at once.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh

if [ "${1:-}" != cluster ]; then
    step "what this machine lacks"
    obstacle=$(container_obstacle)
    [ -z "$obstacle" ] || die "the demo can't run here: $obstacle"
    tools/scripts/deps.sh demo
    step "building; the first time this takes some minutes"
    cargo build --profile demo --locked --bin tepui
    # Containers need root; building doesn't.
    as_root env PATH="$PATH" STARTED="$STARTED" CI="${CI:-}" CARGO_TARGET_DIR="$(target_dir)" "$0" cluster
    exit
fi

tepui=$(target_dir)/demo/tepui
dir=$(mktemp -d /var/tmp/tepui-demo.XXXXXX)
cgroup=$(basename "$dir")
registry=127.0.0.1:$(free_port 5000)
image=$registry/busybox
registry_pid='' dev_pid='' agent_pid='' other_pid=''

# Sends a signal to one of our servers, and waits for its end.
end() {
    if [ -n "$2" ] && kill "-$1" "$2" 2>/dev/null; then wait "$2" 2>/dev/null || true; fi
}

finish() {
    local code=$? left
    trap '' INT TERM
    step "ending everything"
    # First the tasks, as long as their schedulers hear of it.
    end USR1 "$agent_pid"
    end INT "$dev_pid"
    end TERM "$other_pid"
    end TERM "$registry_pid"
    if [ "$code" -ne 0 ]; then
        echo "the demo failed; the last lines of the logs:" >&2
        tail -n 20 "$dir"/*.log >&2 || true
    fi
    find /sys/fs/cgroup -depth -type d -path "*/$cgroup*" -exec rmdir {} + 2>/dev/null || true
    left=$(grep -c "$dir" /proc/self/mountinfo || true)
    rm -rf "$dir"
    echo "left behind: $left mounts, $(find /sys/fs/cgroup -maxdepth 2 -name "$cgroup*" | wc -l) cgroups"
    exit "$code"
}

# Waits until a command succeeds, at most 30 seconds.
until_works() {
    local deadline=$(($(date +%s) + 30))
    until "$@" >/dev/null 2>&1; do
        [ "$(date +%s)" -lt "$deadline" ] || die "in vain for 30 s: $*"
        # Only between two looks at a condition with a deadline.
        sleep 0.2
    done
}

# By bash itself: Debian's static busybox can crash when it looks up hosts.
fetch() (
    address=${1%%/*} path=
    case $1 in */*) path=${1#*/} ;; esac
    exec 3<>"/dev/tcp/${address%:*}/${address##*:}" || exit 1
    printf 'GET /%s HTTP/1.0\r\nHost: %s\r\n\r\n' "$path" "$address" >&3
    read -r -t 5 -u 3 _ status _
    [ "$status" = 200 ] || exit 1
    while read -r -t 5 -u 3 line && [ "${line%$'\r'}" != "" ]; do :; done
    cat <&3
)

has_agents() {
    [ "$("$tepui" agents list | grep -c ' active')" -eq "$1" ]
}

make_image() {
    local layout=$1 tree=$dir/tree name
    mkdir -p "$tree"
    cp /bin/busybox "$tree/busybox"
    for name in $(/bin/busybox --list); do
        [ "$name" = busybox ] || ln -s busybox "$tree/$name"
    done
    umoci init --layout "$layout"
    umoci new --image "$layout:latest"
    umoci insert --image "$layout:latest" "$tree" /bin
    umoci config --image "$layout:latest" --config.env PATH=/bin --config.cmd sh
}

# What `tepui dev` printed after this word.
address_of() {
    sed -n "s|^.*\b$1 http://\([0-9.:]*\).*|\1|p" "$dir/dev.out"
}

# All servers get sessions of their own, so that Ctrl-C reaches only this script, which ends them in order.
start_agent() {
    setsid "$tepui" agent --ip=127.0.0.2 --port="$agent_port" --resources='ports:[33000-34000]' --cgroups_root="$cgroup" \
        --work_dir="$dir/agent" --runtime_dir="$dir/run" >>"$dir/agent.log" 2>&1 &
    agent_pid=$!
}

# Creates an app whose instance says which task it is; `address` is where.
create() {
    local said
    # The instance expands this.
    # shellcheck disable=SC2016
    said=$("$tepui" app create - --image="$image" --cpus=0.1 --mem=32 \
        --command='echo "hello from task $MESOS_TASK_ID" >index.html; exec httpd -f -p $PORT' "$@")
    echo "$said"
    address=${said##* at }
    until_works fetch "$address"
    echo "http://$address answers: $(fetch "$address")"
}

trap finish EXIT
trap 'exit 130' INT TERM

step "a registry on $registry, and busybox in it"
cat >"$dir/registry.yml" <<END
version: 0.1
log: {level: error}
storage: {filesystem: {rootdirectory: $dir/registry}}
http: {addr: "$registry"}
END
setsid docker-registry serve "$dir/registry.yml" >"$dir/registry.log" 2>&1 &
registry_pid=$!
make_image "$dir/layout"
until_works fetch "$registry/v2/"
skopeo --insecure-policy copy --quiet --dest-tls-verify=false "oci:$dir/layout:latest" "docker://$image"
# Whatever is pulled from now on comes over HTTP.
rm -rf "$dir/layout" "$dir/tree"

step "a cluster: tepui dev, and one more agent"
setsid "$tepui" dev --work_dir="$dir/dev" --cgroups_root="$cgroup-dev" >"$dir/dev.out" 2>"$dir/dev.log" &
dev_pid=$!
until_works grep -q marathon "$dir/dev.out"
head -n 1 "$dir/dev.out"
TEPUI_MASTER=$(address_of master)
TEPUI_MARATHON=$(address_of marathon)
TEPUI_CHRONOS=$(address_of chronos)
agent_port=$(address_of agent | cut -d : -f 2)
export TEPUI_MASTER TEPUI_MARATHON TEPUI_CHRONOS
start_agent
until_works has_agents 2
"$tepui" agents list

step "a container from an image of the registry"
on_host=$(for n in pid ipc uts mnt cgroup; do readlink "/proc/self/ns/$n"; done | tr '\n' ' ')
code=0
# The script runs inside the container: nothing of it is for this shell to expand.
# shellcheck disable=SC2016
"$tepui" run -e "ON_HOST=$on_host" "$image" sh -c '
    echo "hello from $(hostname), task $MESOS_TASK_ID"
    echo "namespaces on the host:      $ON_HOST"
    echo "namespaces in the container: $(for n in pid ipc uts mnt cgroup; do readlink /proc/self/ns/$n; done | tr "\n" " ")"
    echo "processes that it sees:      $(ls -d /proc/[0-9]* | wc -l)"
    echo "privileges:                  $(grep -E "^(Seccomp|NoNewPrivs|CapEff):" /proc/self/status | tr -s "\t\n" "  ")"
    echo "can it mount?                $(mount -t tmpfs tmpfs /tmp 2>&1 || true)"
    exit 7' || code=$?
echo "its exit code:               $code"
[ "$code" -eq 7 ] || die "expected 7"

step "an app on the second agent, and an app of a second scheduler in the same cluster"
other=127.0.0.1:$(free_port 8090)
setsid "$tepui" marathon --framework_name=another-team --http_port="${other#*:}" --work_dir="$dir/other" \
    >"$dir/other.log" 2>&1 &
other_pid=$!
until_works fetch "$other/v2/apps"
create --id=shop --marathon="$other" <<<'{}'
create --id=web <<<'{"constraints": [["hostname", "LIKE", "127.0.0.2"]]}'
"$tepui" frameworks list

step "a job, which Chronos runs each night, and now"
# The task expands its name by itself.
# shellcheck disable=SC2016
"$tepui" job create --name=nightly --schedule='30 2 * * *' --mem=32 --image="$image" \
    --command='echo "hello from job $CHRONOS_JOB_NAME"'
"$tepui" job run nightly
"$tepui" job logs nightly

step "the second agent is killed, and the app goes on"
before=$(fetch "$address")
# Nothing may come between: without an agent nobody would end its tasks.
trap '' INT TERM
end KILL "$agent_pid"
without_agent=$(fetch "$address" || true)
start_agent
trap 'exit 130' INT TERM
echo "without its agent: $without_agent"
[ "$without_agent" = "$before" ] || die "expected: $before"
until_works fetch "127.0.0.2:$agent_port/health"
echo "with a new agent:  $(fetch "$address")"

if [ ! -t 0 ] || [ ! -t 1 ] || [ -n "${CI:-}" ]; then
    printf '\nat a terminal it would stay until Ctrl-C\n'
    exit
fi
step "the cluster stays until Ctrl-C"
cat <<END
In a browser: http://$TEPUI_MASTER/
In another terminal, as root:
  export PATH=\$PATH:$(dirname "$tepui")
  export TEPUI_MASTER=$TEPUI_MASTER TEPUI_MARATHON=$TEPUI_MARATHON TEPUI_CHRONOS=$TEPUI_CHRONOS
  tepui ps                           # tasks; 'tepui top' shows what they use
  tepui run alpine echo hello        # any image of a registry that this machine can reach
  tepui app scale web 3              # docs/workloads/apps.md shows more
  curl -s http://$TEPUI_MASTER/state      # Mesos' HTTP API
END
trap 'exit 0' INT TERM
wait "$dev_pid" || true
die "the cluster ended by itself"
