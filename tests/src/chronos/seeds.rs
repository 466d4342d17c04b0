//! Runs seeds: `SIM_CHRONOS_COUNT` sets their number, and `SIM_CHRONOS` selects a single one. See
//! [`crate::framework::seeds`].

use super::Simulation;
use crate::framework::seeds;

const DEFAULT_SEEDS: u64 = 8;

#[test]
fn each_due_run_starts_once_or_is_reported_under_random_faults() {
    let Some(totals) = seeds::run(DEFAULT_SEEDS, |seed| Simulation::new(seed, None)) else { return };
    let [seeds, events, starts, missed, dependent] = totals;
    println!("{seeds} seeds: {events} events, {starts} tasks started, {missed} reports of missed runs");
    println!("{dependent} runs of jobs that depend on others");
    assert!(starts > 0 && (seeds < DEFAULT_SEEDS || missed > 0 && dependent > 0), "too little happened");
}

#[test]
fn jobs_go_on_while_faults_last() {
    let begin = |seed| Simulation::new(seed, None).with_lasting_faults();
    let Some([seeds, events, starts, lost, dependent]) = seeds::run(DEFAULT_SEEDS, begin) else { return };
    println!("{seeds} seeds: {events} events, {starts} tasks started, {lost} runs given up on lost hosts");
    assert!(starts > 0 && (seeds < DEFAULT_SEEDS || lost > 0 && dependent > 0), "too little happened");
}
