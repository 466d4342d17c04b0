#!/usr/bin/env bash
# Deploys the stack beside this file on two hosts, and saves pictures of the console in a directory.
# Usage: run.sh DIRECTORY
# tools/scripts/screenshots.sh runs it in the sandbox of confine.sh, and sets WORK, BINARY, IMAGES and CLIENTS.
set -euo pipefail
: "${BENCH_MEMORY_CAP_KB:?run this script through tools/scripts/screenshots.sh}"
HERE=$(cd "$(dirname "$0")/.." && pwd)
out=$(realpath "$1")
# The user's contexts and settings must not lead a client to another cluster.
unset "${!TEPUI_@}" "${!MESOS_@}" "${!XDG_@}" {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
export HOME=$WORK
# shellcheck source=tools/scripts/common.sh
. "$HERE/../../tools/scripts/common.sh"
# shellcheck source=integration/applications/helpers.sh
. "$HERE/helpers.sh"
# shellcheck source=integration/applications/hosts.sh
. "$HERE/hosts.sh"
# shellcheck source=integration/applications/engines/tepui.sh
. "$HERE/engines/tepui.sh"

cp -r "$HERE/screenshots" "$WORK/shop"
cd "$WORK/shop"
openssl rand -hex 16 >password.txt
start_network
start_registry "$IMAGES/registry"
TEPUI_RESOURCES='cpus:4;mem:8192;disk:100000' start_engine
limited "$BINARY" apply -f .
# A second release, so that there is one to roll back to.
sed -i 's/memory: 1g/memory: 2g/' compose.yaml
limited "$BINARY" apply -f .

# A job that fails, so that the console has a problem to show.
limited "$BINARY" job create --name=import-rates --schedule='0 * * * *' --retries=0 --image=nginx \
    --command='echo rates.example answered 503 >&2; exit 22'
limited "$BINARY" job run import-rates || true

await "the shop answers" curl -fsS "http://$(address_of host1):8081/"
node "$HERE/../clients/browser/screenshots.js" "$CLIENTS/browser" "https://$(address_of host1):8000" \
    "$("$BINARY" context token)" "$out"
