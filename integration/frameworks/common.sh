# Installs a framework, and starts a cluster for it in new network, PID and mount namespaces. See README.md.
# shellcheck shell=bash
set -eu
HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=tools/scripts/common.sh
. "$HERE/../../tools/scripts/common.sh"
BINARY=$(realpath "${BINARY:-$(target_dir)/debug/tepui}")
CLIENTS=$(realpath -m "${CLIENTS:-$(target_dir)/clients}")
SCALE=${TEST_TIMEOUT_SCALE:-1}

# within SECONDS COMMAND…: retries a command until it succeeds.
within() {
    local deadline=$((SECONDS + $1 * SCALE))
    shift
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || return 1
        sleep 0.3
    done
}

# limited SECONDS COMMAND…: runs a command with a timeout.
limited() {
    timeout --kill-after=10 "$(($1 * SCALE))" "${@:2}"
}

# prints TEXT COMMAND…: succeeds if the command's output is exactly the text.
prints() {
    [ "$("${@:2}")" = "$1" ]
}

find_python() {
    local python
    for python in "/usr/bin/python$1" "${PYENV_ROOT:-$HOME/.pyenv}/versions/$1".*/bin/python "python$1"; do
        if "$python" -c 'import ensurepip' 2>/dev/null; then
            echo "$python"
            return
        fi
    done
    die "this test needs Python $1 with the venv module; install it, for example with pyenv"
}

# install_requirements NAME PYTHON_VERSION: installs requirements/NAME.txt once, and sets VENV to its directory.
install_requirements() {
    local requirements=$HERE/requirements/$1.txt
    local python
    VENV=$CLIENTS/frameworks/$1
    if cmp -s "$requirements" "$VENV/installed.txt"; then return; fi
    python=$(find_python "$2")
    "$python" -m venv --clear "$VENV"
    "$VENV/bin/pip" install --quiet --disable-pip-version-check --no-deps -r "$requirements" ||
        die "failed to install $requirements"
    cp "$requirements" "$VENV/installed.txt"
}

# Runs the calling script again in new namespaces, and returns only there, in the empty directory WORK.
# The script is then PID 1, so its exit kills all that it started.
isolate() {
    local status=0
    if [ $$ -eq 1 ] && [ -n "${WORK:-}" ]; then
        trap 'exit 130' INT TERM
        ip link set lo up
        cd "$WORK"
        # The user's contexts and settings must not lead the CLI to another cluster.
        unset "${!TEPUI_@}" "${!MESOS_@}" "${!XDG_@}" {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
        export HOME=$WORK
        return
    fi
    [ "$(id -u)" -eq 0 ] || die "this test needs root"
    WORK=$(mktemp -d /var/tmp/tepui-framework-XXXXXX)
    chmod 755 "$WORK"
    trap : INT
    env WORK="$WORK" BINARY="$BINARY" CLIENTS="$CLIENTS" \
        unshare --net --pid --fork --kill-child --mount-proc "$0" || status=$?
    find /sys/fs/cgroup -depth -type d -path "*/${WORK##*/}-*" -delete || true
    rm -rf "/run/${WORK##*/}"
    if [ "$status" -eq 0 ] && [ -z "${TEPUI_KEEP:-}" ]; then
        rm -rf "$WORK"
    else
        echo "the logs are in $WORK" >&2
    fi
    exit "$status"
}

# start_master PORT FLAG…: starts a master, and sets MASTERS[PORT] to its PID.
start_master() {
    "$BINARY" master --port="$1" --work_dir="$WORK/master$1" "${@:2}" 2>"master$1.log" &
    # shellcheck disable=SC2034 # Tests that kill a master read it.
    MASTERS[$1]=$!
    within 30 curl -sf "127.0.0.1:$1/slaves" || die "the master did not start: $(tail -n 3 "master$1.log")"
}

# spawn_agent NUMBER FLAG…: starts an agent on port 5050 + NUMBER, and sets AGENTS[NUMBER] to its PID.
spawn_agent() {
    "$BINARY" agent --master="${MASTER_URL:-127.0.0.1:5050}" --port=$((5050 + $1)) --vxlan_port=$((4788 + $1)) \
        --hostname=localhost --work_dir="$WORK/agent$1" --runtime_dir="/run/${WORK##*/}/$1" \
        --cgroups_root="${WORK##*/}-$1" "${@:2}" 2>>"agent$1.log" &
    # shellcheck disable=SC2034 # Tests that kill an agent read it.
    AGENTS[$1]=$!
}

# The same, and waits until NUMBER agents are active.
start_agent() {
    spawn_agent "$@"
    within 30 prints "$1" query 5050/slaves '[.slaves[] | select(.active)] | length' ||
        die "agent $1 did not register: $(tail -n 3 "agent$1.log")"
}

start_marathon() {
    "$BINARY" marathon --master=127.0.0.1:5050 --work_dir="$WORK/marathon" 2>marathon.log &
    within 30 curl -sf 127.0.0.1:8080/v2/apps || die "Marathon did not start: $(tail -n 3 marathon.log)"
}

# query PORT/PATH FILTER: applies a jq filter to a local endpoint.
query() {
    curl -sf "127.0.0.1:$1" | jq -r "$2"
}

# count_tasks STATE
count_tasks() {
    query '5050/tasks?limit=1000' "[.tasks[] | select(.state == \"$1\")] | length"
}
