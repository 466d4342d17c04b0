#!/usr/bin/env bash
# Runs tests with cargo-nextest: chooses the ones that this host can run, the number of threads and the timeouts.
# Usage: nextest.sh check|default|system|soak [FILTER]   (a profile of .config/nextest.toml, and a nextest filter)
#   TEST_TIMEOUT_SCALE   multiplies all timeouts (1 to 100)
#   TEST_MAY_SKIP        with CI set, the only host features whose tests may be skipped, separated by commas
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
    "idmapped mounts") printf '%s\n' task_root_is_unprivileged_on_the_host agent_refuses_user_namespaces_without_idmapped_mounts ;;
    esac
}

options=(--workspace --locked --profile "$profile")
if [ "$profile" = check ]; then
    options+=(--test-threads $(($(nproc) * 2)))
elif [ "$(id -u)" -eq 0 ]; then
    # Most of these tests wait for other processes. Those of the default tier have the smallest clusters.
    if [ "$profile" = default ]; then per_processor=4; else per_processor=3; fi
    options+=(--run-ignored all --test-threads $(($(nproc) * per_processor)))
    while read -r feature; do
        names=$(tests_needing "$feature" | paste -sd '|')
        if [ -n "${CI:-}" ] && [[ ,${TEST_MAY_SKIP:-}, != *",$feature,"* ]]; then
            die "this host lacks '$feature', and CI must not skip its tests unless TEST_MAY_SKIP lists it: $names"
        fi
        echo "this host lacks '$feature'; skipping: ${names//|/ }"
        filter="($filter) and not test(/(^|::)($names)\$/)"
    done < <(missing_features)
elif [ -n "${CI:-}" ]; then
    die "CI must not skip tests, and many need root"
else
    echo "not root: skipping the tests that need root or other programs; to run them: sudo -E env \"PATH=\$PATH\" make test"
fi

# nextest reads its timeouts only from a file.
config=$(mktemp --suffix=.toml)
trap 'rm -f "$config"' EXIT
awk -v scale="$scale" '
    match($0, /terminate-after = [0-9]+/) { sub(/terminate-after = [0-9]+/, "terminate-after = " substr($0, RSTART + 18) * scale) }
    { print }
' .config/nextest.toml >"$config"
cargo nextest run --config-file "$config" "${options[@]}" -E "$filter"
