//! The benchmarks behind `make bench`. Each result stands beside that of a comparable program from the same run, as a
//! ratio.
//!
//! `bench [container] [launch] [networks] [throughput] [pull] [scale] [allocator] [marathon] [jobs] [names] [gateway] [console]
//! [log_pages] [failover] [kills]` runs the named benchmarks, or all. If a result exceeds its limit, the exit code is 1. The
//! binaries under test must be in the same folder as this one (a release build).

#![forbid(unsafe_code)]

mod allocator;
mod cluster;
mod console;
mod container;
mod failover;
mod figures;
mod gateway;
mod jobs;
mod launch;
mod log_pages;
mod marathon;
mod names;
mod networks;
mod pull;
mod reads;
mod scale;
mod stalls;
mod throughput;

use anyhow::{Result, ensure};
use figures::Figures;

fn main() -> Result<()> {
    let wanted: Vec<String> = std::env::args().skip(1).collect();
    let all = [
        "container",
        "launch",
        "networks",
        "throughput",
        "pull",
        "scale",
        "allocator",
        "marathon",
        "jobs",
        "names",
        "gateway",
        "console",
        "log_pages",
        "failover",
        "kills",
    ];
    for name in &wanted {
        ensure!(all.contains(&name.as_str()), "no benchmark '{name}'; there are: {}", all.join(", "));
    }
    let is_wanted = |name: &str| wanted.is_empty() || wanted.iter().any(|w| w == name);
    let mut figures = Figures::default();
    if is_wanted("container") {
        container::run(&mut figures)?;
    }
    if is_wanted("launch") {
        launch::run(&mut figures)?;
    }
    if is_wanted("networks") {
        networks::run(&mut figures)?;
    }
    if is_wanted("throughput") {
        throughput::run(&mut figures)?;
    }
    if is_wanted("pull") {
        pull::run(&mut figures)?;
    }
    if is_wanted("scale") {
        scale::run(&mut figures)?;
    }
    if is_wanted("allocator") {
        allocator::run(&mut figures)?;
    }
    if is_wanted("marathon") {
        marathon::run(&mut figures)?;
    }
    if is_wanted("jobs") {
        jobs::run(&mut figures)?;
    }
    if is_wanted("names") {
        names::run(&mut figures)?;
    }
    if is_wanted("gateway") {
        gateway::run(&mut figures)?;
    }
    if is_wanted("console") {
        console::run(&mut figures)?;
    }
    if is_wanted("log_pages") {
        log_pages::run(&mut figures)?;
    }
    if is_wanted("failover") {
        failover::run(&mut figures)?;
    }
    if is_wanted("kills") {
        failover::kills::run(&mut figures)?;
    }
    figures.finish()
}
