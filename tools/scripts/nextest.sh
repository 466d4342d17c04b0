#!/usr/bin/env bash
# Runs tests with cargo-nextest: chooses the ones that this host can run, the number of threads and the timeouts.
# Usage: nextest.sh PROFILE [FILTER]   (a profile of .config/nextest.toml, and a nextest filter)
#   TEST_TIMEOUT_SCALE   multiplies all timeouts (1 to 100)
#   TEST_MAY_SKIP        with CI set, the only host features whose tests may be skipped, separated by commas
#   RUN_IGNORED=only     leaves out the tests that need nothing from the host
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh
profile=$1
filter=${2:-all()}
scale=${TEST_TIMEOUT_SCALE:-1}
[[ $scale =~ ^([1-9][0-9]?|100)$ ]] || die "TEST_TIMEOUT_SCALE must be a whole number from 1 to 100, not '$scale'"

is_linux_at_least() {
    printf '%s\n' "$1" "$(uname -r)" | sort --version-sort --check=quiet
}

# Prints the features that tests name in `#[ignore = "needs …"]`, that `make deps` can't provide, and that this host lacks.
missing_features() {
    [ "$(uname -m)" = x86_64 ] || printf '%s\n' "x86-64" "32-bit system calls"
    ! grep -Eqw 'ia32_emulation=(0|false|off)' /proc/cmdline || echo "32-bit system calls"
    grep -qx ID=debian /etc/os-release || echo "Debian"
    [ -e /sys/fs/cgroup/unified/cgroup.procs ] || echo "hybrid cgroups"
    grep -qw cgroup2 /proc/self/mounts || echo "cgroup2"
    is_linux_at_least 6.5 || echo "Linux 6.5"
    is_linux_at_least 5.19 || echo "idmapped mounts"
    [ -e "/sys/dev/block/$(stat --format=%Hd:%Ld "${TMPDIR:-/tmp}")" ] || echo "a disk"
    [ -b "$(losetup --find 2>/dev/null)" ] || echo "loop devices"
    [ -x /usr/bin/chromium ] || echo "chromium"
    [ -e "$(target_dir)/clients/libmesos/stamp" ] || echo "libmesos"
    [ -x "$(target_dir)/clients/cosign/3.0.4/bin/cosign" ] || echo "cosign"
    [ -x "$(target_dir)/clients/rclone/bin/rclone" ] || echo "rclone"
    [ -x "$(target_dir)/clients/proxies/bin/caddy" ] || echo "Caddy"
    [ -x "$(target_dir)/clients/proxies/bin/traefik" ] || echo "Traefik"
    [ -e "$(target_dir)/clients/docker/stamp" ] || echo "Docker"
    [ -e "$(target_dir)/clients/current-docker/stamp" ] || echo "current Docker"
}

# Prints the names of the tests that need a feature.
tests_needing() {
    grep -rhE --include='*.rs' --exclude-dir=target --exclude-dir=node_modules -A 2 \
        "#\[ignore = \"needs (.*, )?$1(, .*)?\"\]" . | sed -nE 's/^ *(async )?fn (\w+).*/\2/p'
    # agent/tests/containers has a harness of its own, without attributes.
    case $1 in
    "a disk") echo operator_disk_limit_is_applied ;;
    "loop devices") echo synced_files_of_a_kept_root_survive_a_power_cut ;;
    "idmapped mounts") printf '%s\n' task_root_is_unprivileged_on_the_host agent_refuses_user_namespaces_without_idmapped_mounts ;;
    esac
}

# Only the tests run as root, so that cargo's files stay this user's.
run_through_sudo() {
    cargo nextest list "${build[@]}" --list-type binaries-only --message-format json >"$scratch/binaries.json"
    cargo metadata --locked --no-deps --format-version 1 >"$scratch/cargo.json"
    mkdir -p "$(target_dir)/nextest/$profile"
    sudo env "PATH=$PATH" "TEST_TIMEOUT_SCALE=$scale" cargo-nextest nextest run \
        --binaries-metadata "$scratch/binaries.json" --cargo-metadata "$scratch/cargo.json" "$@"
}

build=(--locked --workspace)
# The package brings its own tepui.
[ "$profile" != packages ] || build=(--locked --package integration --test all)

options=(--profile "$profile")
if [ "$profile" = check ]; then
    options+=(--test-threads $(($(nproc) * 2)))
elif [[ $profile == main-path || $profile == packages ]]; then
    # Their callers have checked the host.
    options+=(--run-ignored all --test-threads $(($(nproc) * 3)))
elif obstacle=$(tools/scripts/host.sh); then
    # Most of these tests wait for other processes.
    options+=(--run-ignored "${RUN_IGNORED:-all}" --test-threads $(($(nproc) * 3)))
    while read -r feature; do
        names=$(tests_needing "$feature" | paste -sd '|')
        if [ -n "${CI:-}" ] && [[ ,${TEST_MAY_SKIP:-}, != *",$feature,"* ]]; then
            die "this host lacks '$feature', and CI must not skip its tests unless TEST_MAY_SKIP lists it: $names"
        fi
        echo "this host lacks '$feature'; skipping: ${names//|/ }"
        filter="($filter) and not test(/(^|::)($names)\$/)"
    done < <(missing_features)
elif [ -n "${CI:-}" ]; then
    die "CI must not skip tests, but $obstacle"
else
    echo "skipping the tests that need root or other programs: $obstacle"
fi

# nextest reads its timeouts only from a file.
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
awk -v scale="$scale" '
    match($0, /terminate-after = [0-9]+/) { sub(/terminate-after = [0-9]+/, "terminate-after = " substr($0, RSTART + 18) * scale) }
    { print }
' .config/nextest.toml >"$scratch/nextest.toml"
options+=(--config-file "$scratch/nextest.toml" -E "$filter")

if [ "$profile" = main-path ] && [ "$(id -u)" -ne 0 ]; then
    run_through_sudo "${options[@]}"
else
    cargo nextest run "${build[@]}" "${options[@]}"
fi
