#!/usr/bin/env bash
# Runs third-party frameworks on real clusters. See integration/frameworks/README.md.
# Usage: test_frameworks.sh [NAME]…     all of them if none is named
#   BINARY=path   tests this tepui instead of building one
set -euo pipefail
[ -z "${BINARY:-}" ] || BINARY=$(realpath "$BINARY")
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh

all=()
for script in integration/frameworks/*.sh; do
    [[ $script == *common.sh ]] || all+=("$(basename "$script" .sh)")
done
[ $# -gt 0 ] || set -- "${all[@]}"
for name; do
    [[ " ${all[*]} " == *" $name "* ]] || die "unknown framework $name; choose from: ${all[*]}"
done
require_containers

tools/scripts/deps.sh frameworks
if [ -z "${BINARY:-}" ]; then
    step "building"
    cargo build --locked --bin tepui
fi

failed=()
for name; do
    step "$name"
    "integration/frameworks/$name.sh" </dev/null || failed+=("$name")
done
seconds_per_step
[ "${#failed[@]}" -eq 0 ] || die "failed: ${failed[*]}"
echo "passed: $*"
