#!/usr/bin/env bash
# Runs for hours: 100,000 seeds of the simulation and its largest cluster, the long form of every test, 10,000 real tasks,
# 20 seeds of the whole-system test, a compressed year, long fuzzing, and an hour in which the leader of 5,000 agents is killed
# again and again.
# Usage: soak.sh [seeds|tests|system|year|fuzz|kills]…     all of them if none is named
#   SIM_SEEDS=100000   seeds of the simulation; SIM_FIRST=0 is the first
#   SIM_CONTENDING     seeds with masters that contend, as many as SIM_SEEDS
#   SIM_OPERATIONS=400 seeds with operations on reservations and volumes
#   SIM_MARATHONS      seeds of the Marathon scheduler, as many as SIM_SEEDS
#   SIM_CHRONOS_COUNT  seeds of the Chronos scheduler, as many as SIM_SEEDS
#   SOAK_PERCENT=100   how many of their additional repetitions the long forms of tests make
#   TASKS=10000        tasks through one agent
#   TERMS=50           leaders that lose their sessions, one after another
#   SYSTEM_SEEDS=20    seeds of the whole-system test
#   YEAR_DEPLOYS=1000  deploys of the compressed year, at least 60; its disks and its length shrink with them
#   YEAR_RUNS          its job runs, ten for each deploy
#   FUZZ_SECONDS=300   for each fuzz target
#   KILLS=180          leaders killed under 5,000 agents, one every 20 s
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh

# Shows the output at once, since it has the progress. The build is optimised, but with all checks of a test build.
seeds() {
    step "the simulation: ${SIM_SEEDS:=100000} seeds"
    SIM_SEEDS="$SIM_SEEDS" SIM_AUDIT="${SIM_AUDIT:-7}" cargo nextest run --profile soak --cargo-profile soak --no-capture \
        -p simulation -E 'test(=seeds::single_master_invariants_hold_for_all_seeds)'
    step "the simulation: ${SIM_CONTENDING:=$SIM_SEEDS} seeds with masters that contend"
    SIM_SEEDS="$SIM_CONTENDING" SIM_AUDIT="${SIM_AUDIT:-7}" cargo nextest run --profile soak --cargo-profile soak --no-capture \
        -p simulation -E 'test(=seeds::no_task_is_lost_under_master_and_zookeeper_faults)'
    step "the simulation: ${SIM_OPERATIONS:=400} seeds with operations on reservations and volumes"
    SIM_SEEDS="$SIM_OPERATIONS" SIM_AUDIT="${SIM_AUDIT:-1}" cargo nextest run --profile soak --cargo-profile soak --no-capture \
        -p simulation -E 'test(=seeds::no_operation_is_lost_or_done_twice)'
    step "the simulation: as many elections as seeds"
    SIM_ELECTIONS="$SIM_SEEDS" cargo nextest run --profile soak --cargo-profile soak --no-capture \
        -p simulation -E 'test(/^election::/)'
    step "the simulation: ${SIM_MARATHONS:=$SIM_SEEDS} seeds of the Marathon scheduler"
    SIM_MARATHONS="$SIM_MARATHONS" cargo nextest run --profile soak --cargo-profile soak --no-capture \
        -p simulation -E 'test(/^marathon::seeds::/)'
    step "the simulation: ${SIM_CHRONOS_COUNT:=$SIM_SEEDS} seeds of the Chronos scheduler"
    SIM_CHRONOS_COUNT="$SIM_CHRONOS_COUNT" cargo nextest run --profile soak --cargo-profile soak --no-capture \
        -p simulation -E 'test(/^chronos::seeds::/)'
    step "the simulation: as many seeds with changes of quota, and with named volumes"
    SIM_SEEDS="$SIM_SEEDS" cargo nextest run --profile soak --cargo-profile soak --no-capture \
        -p simulation -E 'test(/^(sharing|named_volumes|stack_records)::/)'
    step "the simulation: as many seeds of the switch of encryption"
    SIM_SEEDS="$SIM_SEEDS" cargo nextest run --profile soak --cargo-profile soak -p cluster -E 'test(encryption_model)'
    step "the simulation: 50,000 agents and 500,000 tasks"
    SOAK=1 cargo nextest run --profile soak --cargo-profile soak --no-capture -p simulation --run-ignored all -E 'test(/^large::/)'
}

tests() {
    build_with_lints
    step "every test in its long form, ${TASKS:=10000} tasks through one agent"
    share_ensemble
    SOAK=1 TASKS="$TASKS" TERMS="${TERMS:-50}" tools/scripts/nextest.sh soak \
        'not test(/^large::|^election::|^system::whole_system::|^year::/) and not test(/^seeds::(single_master|no_task_is_lost|no_operation)|^(marathon|chronos)::seeds::/)'
}

system() {
    build_with_lints
    local seed
    for seed in $(seq 1 2 "${SYSTEM_SEEDS:-20}"); do
        step "the whole system: seeds $seed and $((seed + 1))"
        SOAK=1 SYSTEM_SEED="$seed" tools/scripts/nextest.sh soak 'test(/^system::whole_system::/)'
    done
}

year() {
    build_with_lints
    step "a compressed year: ${YEAR_DEPLOYS:-1000} deploys on small disks"
    tools/scripts/nextest.sh soak 'package(integration) and test(/^year::/)'
}

fuzz() {
    step "fuzzing each parser for ${FUZZ_SECONDS:=300} s"
    tools/scripts/fuzz.sh "$FUZZ_SECONDS"
}

kills() {
    step "${KILLS:=180} leaders killed under 5,000 agents with 50,000 tasks"
    tools/scripts/deps.sh bench
    cargo build --release --workspace --bins --locked
    KILLS="$KILLS" "$(target_dir)/release/bench" kills
}

if [ $# -eq 0 ]; then set -- seeds tests system year fuzz kills; fi
if [[ $* =~ tests|system|year|kills ]]; then require_containers; fi
tools/scripts/deps.sh test
for part in "$@"; do
    # In a subshell, so that its build settings and its ensemble end with it.
    case "$part" in
    seeds | tests | system | year | fuzz | kills) ("$part") ;;
    *) die "use: $0 [seeds|tests|system|year|fuzz|kills]…" ;;
    esac
done
step "all passed"
