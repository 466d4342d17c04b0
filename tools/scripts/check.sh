#!/usr/bin/env bash
# Runs the checks that need only the Rust toolchain and a C compiler: formatting, clippy, unit tests and the simulation.
# It needs no root and installs nothing. Tests marked `#[ignore = "needs …"]` are reported as skipped; `test.sh system` runs them.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh

check_formatting
build_with_lints
step "unit tests and simulation"
if command -v cargo-nextest >/dev/null; then
    tools/scripts/nextest.sh check
else
    cargo test --workspace --all-targets --locked --no-fail-fast --quiet
fi
step "all passed"
