#!/usr/bin/env bash
# Takes one project through its life cycle on one engine. See README.md.
# Usage: life_cycle.sh PROJECT tepui|docker
# tools/scripts/test_applications.sh runs it in the sandbox of confine.sh, and sets WORK, BINARY, IMAGES and CLIENTS.
set -euo pipefail
: "${BENCH_MEMORY_CAP_KB:?run this script through tools/scripts/test_applications.sh}"
HERE=$(cd "$(dirname "$0")" && pwd)
PROJECT=$1
ENGINE=$2
# shellcheck source=integration/applications/setup.sh
. "$HERE/setup.sh"

KEYS=()
RUN_ID=$RANDOM$RANDOM

# A project may override this.
prepare() { :; }
# shellcheck source=/dev/null
. "$HERE/projects/$PROJECT/steps.sh"

# Reads all earlier values back, and then stores one more under the given key.
check_data() {
    local key
    for key in "${KEYS[@]}"; do
        await "the value '$key' is read back" prints "$key-$RUN_ID" read_value "$key"
    done
    await "the value '$1' is written" write_value "$1" "$1-$RUN_ID"
    await "the value '$1' is read" prints "$1-$RUN_ID" read_value "$1"
    KEYS+=("$1")
}

begin boot
mkdir "$WORK/projects"
cp -r "$HERE/projects/$PROJECT" "$WORK/projects/"
cd "$WORK/projects/$PROJECT"
start_network
start_registry "$IMAGES/registry"
start_engine

begin up
prepare
compose up -d

begin write
check_data first

begin edit
edit
check_data edited

begin crash
crash
check_data crashed

begin restart
compose restart
check_data restarted

begin "down and up"
compose down
compose up -d
check_data recreated

begin reboot
power_off_hosts
start_engine
check_data rebooted

begin "done"
