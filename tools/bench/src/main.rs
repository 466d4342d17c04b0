//! The benchmarks behind `make bench`. Each result stands beside that of a comparable program from the same run, as a
//! ratio.
//!
//! `bench [NAME ...]` runs the named benchmarks, or all. The exit code is 1 if a result breaks its bound, and 2 if a
//! benchmark can't run. The binaries under test must be in the same directory as this one (a release build).

#![forbid(unsafe_code)]

mod allocator;
mod build;
mod cluster;
mod console;
mod container;
mod failover;
mod figures;
mod gateway;
mod instances;
mod jobs;
mod launch;
mod log_pages;
mod marathon;
mod mesos;
mod names;
mod networks;
mod peers;
mod pull;
mod push;
mod reads;
mod release;
mod rollout;
mod run;
mod scale;
mod server;
mod stack;
mod stalls;
mod throughput;
mod update;
mod volume_backups;
mod volume_pauses;
mod volumes;

use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use figures::Figures;

/// The memory allocator of `tepui`, since some benchmarks run its code in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Benchmark = fn(&mut Figures) -> Result<()>;

const BENCHMARKS: &[(&str, Benchmark)] = &[
    ("container", container::run),
    ("run", run::run),
    ("instances", instances::run),
    ("launch", launch::run),
    ("server", server::run),
    ("networks", networks::run),
    ("throughput", throughput::run),
    ("mesos", mesos::run),
    ("pull", pull::run),
    ("update", update::run),
    ("rollout", rollout::run),
    ("scale", scale::run),
    ("allocator", allocator::run),
    ("marathon", marathon::run),
    ("jobs", jobs::run),
    ("stack", stack::run),
    ("build", build::run),
    ("push", push::run),
    ("volumes", volumes::run),
    ("volume_backups", volume_backups::run),
    ("volume_pauses", volume_pauses::run),
    ("names", names::run),
    ("gateway", gateway::run),
    ("console", console::run),
    ("log_pages", log_pages::run),
    ("takeover", failover::reregistration::run),
    ("failover", failover::run),
    ("kills", failover::kills::run),
];

fn main() -> ExitCode {
    run_selected().unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(2)
    })
}

fn run_selected() -> Result<ExitCode> {
    let wanted: Vec<String> = std::env::args().skip(1).collect();
    let all: Vec<&str> = BENCHMARKS.iter().map(|(name, _)| *name).collect();
    for name in &wanted {
        ensure!(all.contains(&name.as_str()), "no benchmark '{name}'; there are: {}", all.join(", "));
    }
    let mut figures = Figures::default();
    for (name, run) in BENCHMARKS {
        if wanted.is_empty() || wanted.iter().any(|wanted| wanted == name) {
            run(&mut figures).with_context(|| format!("bench {name}"))?;
        }
    }
    Ok(figures.finish())
}
