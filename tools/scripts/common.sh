# Functions that the scripts share: progress with times, commands as root, free ports.
# shellcheck shell=bash

: "${STARTED:=$(date +%s)}"
export STARTED

STEPS=()

# The system tests that don't fit into CI's hour. `make test-applications` and the nightly `make soak` run them.
# Each repeats, at more length, what a test in CI checks.
LONG_TESTS='package(integration) and (
    test(/^system::(chaos::no_work_|many_tasks::|team_console::)/)
    or test(/^system::docker::(binds::|shop::|networks_and_mounts::|crashes_edits_|generated::many_)/)
    or test(/^system::encryption::encryption_survives_/)
    or test(/^system::neighbours::full_disk::/)
    or test(/^system::rolling_upgrade::.*_behind_the_gateway_/)
    or test(/^system::three_servers::(outages_of_|seven_commands_)/)
    or test(/^(system::builds::built_image_outlives_|launch::system::a_debian_image_has_)/)
    or test(/^system::volume_backups::(databases::busy_|interruptions::killed_|single_host::|stacks::(a_stack_on_one_host_|an_undo_))/)
    or test(/^(system::waiting_requests|server::broken_release)::/)
    or test(=system::whole_system::data_and_traffic_survive_the_second_plan)
    or test(/^(released|released_server|several_masters|server::recovery)::system::/)
    or test(/^released_server::replicas_of_4c2d514bd_keep_their_files_when_/)
    or test(/^released_server::(a_server_restores_the_backup|the_target)_of_each_release/))'

# The idle time of all processors since boot, in seconds.
idle_seconds() {
    local idle=0
    [ ! -r /proc/uptime ] || read -r _ idle </proc/uptime
    printf '%s\n' "${idle%.*}"
}

step() {
    local now
    now=$(($(date +%s) - STARTED))
    STEPS+=("$now $(idle_seconds) $*")
    printf '\n== [%3d s] %s\n' "$now" "$*"
}

# A table of the steps so far, each with what it took. More parallelism can save at most a step's idle time.
seconds_per_step() {
    local number from to idle_from idle_to text
    STEPS+=("$(($(date +%s) - STARTED)) $(idle_seconds) in all")
    printf '\nseconds per step, and of those idle on an average processor:\n'
    for ((number = 0; number + 1 < ${#STEPS[@]}; number++)); do
        read -r from idle_from text <<<"${STEPS[number]}"
        read -r to idle_to _ <<<"${STEPS[number + 1]}"
        [ "$to" -eq "$from" ] || printf '%7d s %7d s  %s\n' "$((to - from))" "$(((idle_to - idle_from) / $(nproc)))" "$text"
    done
    printf '%7d s %9s  in all\n' "$to" ''
}

die() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# Runs a command as root: directly, or by sudo where there is one.
as_root() {
    if [ "$(id -u)" -eq 0 ]; then
        "$@"
    elif command -v sudo >/dev/null; then
        sudo "$@"
    else
        die "root is needed for: $*; run make as root, or install sudo"
    fi
}

# Whether as_root works. At a terminal, sudo may ask for a password.
can_be_root() {
    [ "$(id -u)" -eq 0 ] || sudo -n true 2>/dev/null || { [ -t 0 ] && sudo -v 2>/dev/null; }
}

# Prints why containers can't run here, not even through sudo; nothing if they can.
container_obstacle() {
    if can_be_root; then
        as_root tools/scripts/host.sh 2>&1 || true
    else
        echo "containers need root, and this user can't use sudo"
    fi
}

# Exits with the reason unless this very user can run containers.
require_containers() {
    local obstacle
    [ "$(id -u)" -eq 0 ] || die "this runs containers, which need root: sudo env \"PATH=\$PATH\" \"HOME=\$HOME\" make …"
    obstacle=$(tools/scripts/host.sh) || die "$obstacle"
}

# Replaces the entities of XML on standard input with their characters.
unescape_xml() {
    sed -e 's/&apos;/'"'"'/g; s/&quot;/"/g; s/&lt;/</g; s/&gt;/>/g; s/&amp;/\&/g'
}

# Where cargo puts what it builds.
target_dir() {
    printf '%s\n' "${CARGO_TARGET_DIR:-$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)/target}"
}

check_formatting() {
    step "formatting"
    cargo fmt --all --check
}

# Builds all programs and tests. Clippy runs as part of that build.
build_with_lints() {
    step "building and lints"
    export RUSTC_WORKSPACE_WRAPPER=$PWD/tools/scripts/rustc_with_lints.sh
    # With huge pages that it never returns, rustc's allocator causes a seventh of the page faults.
    MALLOC_CONF=thp:always,metadata_thp:always,dirty_decay_ms:-1,narenas:1 cargo build --workspace --all-targets --locked
}

# Says what is skipped and why. Under .ci/run that is a failure.
allow_skip() {
    [ -z "${TEST_STRICT:-}" ] || die "CI must not skip $1"
    echo "skipping $1"
}

# One ZooKeeper ensemble for all tests that don't stop its servers; it ends with this script.
share_ensemble() {
    command -v java >/dev/null || return 0
    coproc ENSEMBLE { exec "$(target_dir)/debug/ensemble"; }
    read -r SHARED_ENSEMBLE <&"${ENSEMBLE[0]}" || die "the ensemble that tests share did not start"
    export SHARED_ENSEMBLE
}

# Programs that tools/scripts/deps.sh installs.
PATH=$PATH:/usr/sbin:/sbin:$(target_dir)/tools

# A port of the loopback that nobody listens on, from $1 upwards.
free_port() {
    local port=$1
    while (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do
        port=$((port + 1))
    done
    printf '%s\n' "$port"
}
