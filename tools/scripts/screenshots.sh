#!/usr/bin/env bash
# Makes the pictures of the web console that the README shows: starts a cluster with apps and jobs, and looks at it in Chromium.
# Use: screenshots.sh [TEPUI]      as root; TEPUI is the binary, by default that of `make release`
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh

tepui=${1:-$(target_dir)/release/tepui}
[ -x "$tepui" ] || die "$tepui is missing: run make release, or name another binary"
[ "$(id -u)" -eq 0 ] || die "containers need root"
tools/scripts/deps.sh test
clients=$(target_dir)/clients
integration/clients/install.sh "$clients"

dir=$(mktemp -d /var/tmp/tepui-screenshots.XXXXXX)
dev_pid=''
finish() {
    local code=$?
    if [ -n "$dev_pid" ] && kill -INT "$dev_pid" 2>/dev/null; then wait "$dev_pid" || true; fi
    [ "$code" -eq 0 ] || tail -n 20 "$dir/dev.log" >&2 || true
    rm -rf "$dir"
    exit "$code"
}
trap finish EXIT
trap 'exit 130' INT TERM

step "a cluster of five agents"
setsid "$tepui" dev --json --cluster=fra1 --agents=5 --resources='cpus:16;mem:61440' --work_dir="$dir/work" \
    --port=0 --agent_port=0 --marathon_port=0 --chronos_port=0 --dns_port=0 --dns_http_port=0 --gateway_port=0 \
    --ingress_port=0 --ensemble=false \
    >"$dir/dev.out" 2>"$dir/dev.log" &
dev_pid=$!
deadline=$(($(date +%s) + 30))
until jq -e .marathon "$dir/dev.out" >/dev/null 2>&1; do
    [ "$(date +%s)" -lt "$deadline" ] || die "the cluster did not start within 30 s"
    # Only between two looks at a condition with a deadline.
    sleep 0.2
done

step "docs/console-cluster.png and docs/console-task.png"
node integration/clients/browser/screenshots.js "$clients/browser" "$dir/dev.out" docs
# A third of the size, where this program is there.
! command -v pngquant >/dev/null || pngquant --force --ext .png 64 docs/console-{cluster,task}.png
