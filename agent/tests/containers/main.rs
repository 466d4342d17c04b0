//! Tests of a whole agent with real containers, driven by a test master over the real link.
//!
//! This program has its own test harness: the keepers of its containers are this program again, started with
//! `supervise`, which has to be detected before any thread exists. Every scenario needs root, so the harness treats all
//! of them as `#[ignore = "needs root"]`.

#![allow(clippy::unwrap_used)]
#![forbid(unsafe_code)]

#[path = "../../../runtime/tests/all/canary.rs"]
mod canary;
mod checks;
#[path = "../common/mod.rs"]
mod common;
mod defaults;
mod disk_space;
mod fetch;
mod image;
mod isolation;
mod kept_roots;
mod lifecycle;
#[path = "../../../runtime/tests/all/loop_disk.rs"]
mod loop_disk;
mod memory;
mod policies;
mod privileges;
mod seccomp;
mod steps;
mod threats;
mod undo_log;
mod volumes;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.first().is_some_and(|arg| arg == "supervise") {
        network::supervise_main();
    }
    if args.first().is_some_and(|arg| arg == "agent") {
        return world::agent(&args[1..]);
    }
    let flag = |name: &str| args.iter().any(|arg| arg == name);
    let filters: Vec<&String> = args.iter().filter(|arg| !arg.starts_with('-')).collect();
    let all = [
        lifecycle::SCENARIOS,
        disk_space::SCENARIOS,
        isolation::SCENARIOS,
        threats::SCENARIOS,
        steps::SCENARIOS,
        fetch::SCENARIOS,
        volumes::SCENARIOS,
        privileges::SCENARIOS,
        seccomp::SCENARIOS,
        defaults::SCENARIOS,
        checks::SCENARIOS,
        policies::SCENARIOS,
        kept_roots::SCENARIOS,
        memory::SCENARIOS,
    ];
    let chosen = all.into_iter().flatten().filter(|(name, _)| {
        let fits =
            |filter: &&String| if flag("--exact") { name == *filter } else { name.contains(filter.as_str()) };
        filters.iter().all(|filter| *filter == "terse") || filters.iter().any(fits)
    });
    if flag("--list") {
        chosen.for_each(|(name, _)| println!("{name}: test"));
        return;
    }
    if !flag("--ignored") && !flag("--include-ignored") {
        chosen.for_each(|(name, _)| println!("test {name} ... ignored, needs root"));
        return;
    }
    undo_log::listen();
    let mut failed = 0;
    for (name, scenario) in chosen {
        let outcome = catch_unwind(AssertUnwindSafe(|| world::run_scenario(name, *scenario)));
        println!("test {name} ... {}", if outcome.is_ok() { "ok" } else { "FAILED" });
        failed += i32::from(outcome.is_err());
    }
    std::process::exit(failed.min(1));
}
