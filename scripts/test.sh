#!/usr/bin/env bash
# Runs all tests: formatting, lints, units, properties, simulation, documentation, and integration with real components.
# Prints at the end how long each step took, and why tests failed.
# Use: test.sh [PROFILE]   (a profile of .config/nextest.toml)
#   SIM_SECONDS=20   seconds for the simulation
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
. scripts/common.sh
profile=${1:-default}
junit=$(target_dir)/nextest/$profile/junit.xml
export SIM_SECONDS="${SIM_SECONDS:-20}"
rm -f "$junit"
storm_failures=
trap 'scripts/slowest.sh "$junit"; seconds_per_step; printf %s "$storm_failures"; scripts/failures.sh "$junit"' EXIT

# Packages that tests need, and what their virtual machine is made of.
prepare() {
    scripts/deps.sh test
    integration/vm/kernel.sh target/vm
    integration/vm/debian.sh target/vm
}

step "what this machine lacks"
scripts/deps.sh build
mkdir -p target
if [ "$(id -u)" -eq 0 ]; then
    # It mostly downloads, and is needed only once everything is compiled.
    prepare >target/prepare.log 2>&1 &
    preparing=$!
else
    echo "not root: tests with containers will be skipped; 'sudo -E env PATH=\$PATH make test' runs them too"
    scripts/deps.sh test
fi

step "formatting"
cargo fmt --all --check

step "building and lints"
# The binaries are what integration tests start. Built together with the tests, they share all crates with them.
export RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/rustc_with_lints.sh
cargo build --workspace --all-targets --locked

step "what tests need beside it"
if [ -n "${preparing:-}" ]; then
    wait "$preparing" || die "$(cat target/prepare.log)"
    cat target/prepare.log
fi

step "licences, sources and duplicates of dependencies"
cargo deny --log-level error check bans licenses sources

# By itself: it measures how soon offers come again.
step "everything fails for a minute"
ran=0
storm='package(integration) and test(/^chaos::nothing_is_lost/)'
cargo nextest run --workspace --locked --profile "$profile" -E "$storm" || ran=$?
# The next run of nextest replaces the report.
storm_failures=$(scripts/failures.sh "$junit")$'\n'

# Beside the others: it is one compiler after another.
cargo test --workspace --locked --doc --quiet >target/examples.log 2>&1 &
examples=$!

step "all other tests (simulation for $SIM_SECONDS s)"
share_ensemble
rm -f "$junit"
cargo nextest run --workspace --locked --profile "$profile" -E "not ($storm)" || ran=$?
scripts/skipped.sh "$junit"
[ "$ran" -eq 0 ] || die "tests failed"

step "examples in the documentation"
wait "$examples" || die "$(cat target/examples.log)"

step "all passed"
