#!/usr/bin/env bash
# Upgrades a cluster of the last release to this version. See integration/tests/all/upgrade/mod.rs.
# Usage: test_upgrade.sh [COMMIT]     starts from that commit instead
#   TEST_RELEASED_BIN=path   starts from this binary, and builds no release
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh
require_containers

tools/scripts/deps.sh test
step "the release"
TEST_RELEASED_BIN=${TEST_RELEASED_BIN:-$(tools/scripts/released_binary.sh "$@")}
export TEST_RELEASED_BIN
build_with_lints
step "upgrading from $TEST_RELEASED_BIN"
tools/scripts/nextest.sh upgrade
seconds_per_step
