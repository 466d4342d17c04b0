#!/usr/bin/env bash
# Runs one tier of the tests. Usage: test.sh [default|system]
#   default   unit tests and the simulation, and the main path with real components if this host can run containers
#   system    all other tests of CI, formatting, the lints of scripts, the client-only build and the fuzzer's build
# Prints at the end how long each step took, why tests failed, and what was skipped.
#   ONLY='test(NAME)'   builds, and runs only the tests that this nextest filter selects
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh

# These may use only what `deps.sh main-path` installs.
MAIN_PATH='package(integration) and (
    test(=pull::second_task_uses_the_cached_image)
    or test(=launch::run_returns_its_tasks_output_and_exit_code)
    or test(=isolation::a_container_has_its_own_namespaces)
    or test(=isolation::privileges_are_bounded)
    or test(=several_masters::tasks_keep_running_when_the_leader_is_killed)
    or test(=marathon::an_app_is_created_scaled_restarted_and_deleted)
    or test(=chronos::image_job_works_through_all_api_versions)
    or test(=compose_commands::runbook_commands_act_on_the_replicas_of_a_service))'

tier=${1:-default}
logs=$(target_dir)
# Why the tests with containers don't run.
obstacle=

report() {
    local junit
    for junit in "$logs"/nextest/*/junit.xml; do tools/scripts/slowest.sh "$junit"; done
    seconds_per_step
    for junit in "$logs"/nextest/*/junit.xml; do tools/scripts/failures.sh "$junit"; done
    [ -z "$obstacle" ] || printf '\nskipped: %s\nbecause: %s\n' \
        "the tests with a real registry, containers, master and agent, ZooKeeper, Marathon, Chronos and Compose" "$obstacle"
}

# Runs a command while it installs what any test needs, which mostly waits for downloads.
while_installing() {
    tools/scripts/deps.sh test >"$logs/prepare.log" 2>&1 &
    local preparing=$!
    "$@"

    step "what tests need beside it"
    wait "$preparing" || die "$(cat "$logs/prepare.log")"
    cat "$logs/prepare.log"
}

run_selected() {
    obstacle=$(tools/scripts/host.sh) || true
    if [ -z "$obstacle" ]; then
        while_installing build_with_lints
        share_ensemble
    else
        tools/scripts/deps.sh runner
        build_with_lints
    fi

    step "tests"
    tools/scripts/nextest.sh "$tier" "$ONLY" || die "tests failed"
}

run_unit_tests() {
    step "unit tests and simulation"
    if command -v cargo-nextest >/dev/null; then
        tools/scripts/nextest.sh check 'not kind(test)'
    else
        cargo test --workspace --lib --bins --locked --no-fail-fast --quiet
    fi
}

run_default() {
    obstacle=$(container_obstacle)
    if [ -z "$obstacle" ] && ! tools/scripts/deps.sh main-path 2>&1 | tee "$logs/prepare.log"; then
        obstacle=$(tail -n 1 "$logs/prepare.log" | sed 's/^error: //')
    fi
    [ -z "$obstacle" ] || allow_skip "the main path: $obstacle"

    build_with_lints
    run_unit_tests || die "tests failed"

    # Sudo may have forgotten the password by now.
    [ -n "$obstacle" ] || obstacle=$(container_obstacle)
    if [ -n "$obstacle" ]; then
        allow_skip "the main path: $obstacle"
        return
    fi
    step "the main path"
    tools/scripts/nextest.sh main-path "$MAIN_PATH" || die "tests failed"
}

run_self_contained() {
    check_formatting
    build_with_lints
    step "the crates' integration tests that need nothing from the host"
    tools/scripts/nextest.sh check 'kind(test)' || die "tests failed"
}

run_system() {
    tools/scripts/deps.sh runner
    while_installing run_self_contained

    step "tests with real components"
    # Many tests wait for other processes, which leaves CPU time for these.
    {
        nice -n 19 tools/scripts/lint_scripts.sh
        nice -n 19 mdbook build docs --dest-dir "$(target_dir)/book"
        nice -n 19 cargo deny --log-level error check bans licenses sources
        # By now nextest no longer needs the lock of the build directory.
        nice -n 19 cargo test --workspace --locked --doc --quiet
        # The client-only build. As a test of the workspace it reuses the libraries, and doesn't replace the tested binary.
        nice -n 19 cargo test --workspace --locked --quiet --no-run --bin tepui --no-default-features
        nice -n 19 tools/scripts/fuzz.sh check
    } >"$logs/checks.log" 2>&1 &
    local checking=$!
    share_ensemble
    RUN_IGNORED=only tools/scripts/nextest.sh system "not ($MAIN_PATH) and not ($LONG_TESTS)" || die "tests failed"

    step "lints of scripts, the manual, licences, examples in doc comments, the client-only build and the fuzzer"
    wait "$checking" || die "$(cat "$logs/checks.log")"
}

step "what this machine lacks"
[ "$tier" = default ] || require_containers
tools/scripts/deps.sh build
mkdir -p "$logs"
rm -f "$logs"/nextest/*/junit.xml
trap report EXIT
if [ -n "${ONLY:-}" ]; then run_selected; else "run_$tier"; fi
step "all passed"
