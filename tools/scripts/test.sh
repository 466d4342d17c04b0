#!/usr/bin/env bash
# Runs one tier of the tests. Usage: test.sh [default|system]
#   default   formatting, lints, units, properties, simulation, documentation, and integration with real components
#   system    the slow tests, which are in modules named `system`, the client-only build and the fuzzer's build
# Prints at the end how long each step took, and why tests failed.
#   ONLY='test(NAME)'   builds, and runs only the tests that this nextest filter selects
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh
tier=${1:-default}
junit=$(target_dir)/nextest/$tier/junit.xml
rm -f "$junit"
trap 'tools/scripts/slowest.sh "$junit"; seconds_per_step; tools/scripts/failures.sh "$junit"' EXIT

step "what this machine lacks"
tools/scripts/deps.sh build
mkdir -p target
if [ "$(id -u)" -eq 0 ]; then
    # It mostly downloads, and is needed only once everything is compiled.
    tools/scripts/deps.sh test >target/prepare.log 2>&1 &
    preparing=$!
else
    # In the foreground, since sudo may ask for a password.
    tools/scripts/deps.sh test
fi

[ "$tier" != default ] || check_formatting
build_with_lints

step "what tests need beside it"
if [ -n "${preparing:-}" ]; then
    wait "$preparing" || die "$(cat target/prepare.log)"
    cat target/prepare.log
fi

step "tests"
if [ "$tier" = default ] && [ -z "${ONLY:-}" ]; then
    # Many tests wait for other processes, which leaves CPU time for these.
    {
        nice tools/scripts/lint_scripts.sh
        nice mdbook build docs --dest-dir "$(target_dir)/book"
        nice cargo deny --log-level error check bans licenses sources
        nice cargo test --workspace --locked --doc --quiet
    } >target/checks.log 2>&1 &
    checking=$!
    checks="lints of scripts, the manual, licences of dependencies, examples in doc comments"
elif [ -z "${ONLY:-}" ]; then
    # Only this tier leaves enough CPU time. Both reuse parts of the test build.
    {
        # nextest needs the lock of the build directory for a moment, and would wait for these builds.
        sleep 20
        nice -n 19 cargo check --locked --quiet --package tepui --no-default-features \
            --config profile.dev.package.ring.opt-level=0
        nice -n 19 tools/scripts/fuzz.sh check
    } >target/checks.log 2>&1 &
    checking=$!
    checks="the client-only build and the fuzzer"
fi
share_ensemble
tools/scripts/nextest.sh "$tier" "${ONLY:-}" || die "tests failed"

if [ -n "${checking:-}" ]; then
    step "$checks"
    wait "$checking" || die "$(cat target/checks.log)"
fi
step "all passed"
