//! The benchmarks behind `make bench`. Each time is judged as a ratio to a comparable program, or else to the last release,
//! in the same run.
//!
//! `bench [NAME ...]` runs the named benchmarks, or all. The exit code is 1 if a result breaks its bound, and 2 if a
//! benchmark can't run. The binaries under test must be in the same directory as this one (a release build).

#![forbid(unsafe_code)]

mod allocator;
mod build;
mod cluster;
mod compose_tools;
mod console;
mod container;
mod density;
mod everyday;
mod failed_requests;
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
mod page_cache;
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
mod worker;

use std::process::ExitCode;
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};
use figures::Figures;

/// The memory allocator of `tepui`, since some benchmarks run its code in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Benchmark = fn(&mut Figures) -> Result<()>;

const BENCHMARKS: &[(&str, Benchmark)] = &[
    ("container", container::run),
    ("density", density::run),
    ("run", run::run),
    ("instances", instances::run),
    ("launch", launch::run),
    ("seccomp", launch::run_with_profile),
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
    ("updates", everyday::updates::run),
    ("mounts", everyday::mounts::run),
    ("streams", everyday::streams::run),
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
    let wanted: Vec<String> = env::args().skip(1).collect();
    let all: Vec<&str> = BENCHMARKS.iter().map(|(name, _)| *name).collect();
    for name in &wanted {
        ensure!(all.contains(&name.as_str()), "no benchmark '{name}'; there are: {}", all.join(", "));
    }
    let mut selected =
        BENCHMARKS.iter().filter(|(name, _)| wanted.is_empty() || wanted.iter().any(|wanted| wanted == name));
    let Some(results_file) = env::var_os(worker::RESULTS_FILE) else {
        return Ok(run_workers(selected.map(|(name, _)| *name)));
    };
    let (name, run) = selected.next().context("a worker needs a benchmark")?;
    let mut figures = Figures::default();
    run(&mut figures).with_context(|| format!("bench {name}"))?;
    fs::write(results_file, serde_json::to_vec(&figures)?)?;
    Ok(ExitCode::SUCCESS)
}

/// Runs the benchmarks one after another, and sums up.
fn run_workers<'a>(names: impl Iterator<Item = &'a str>) -> ExitCode {
    let mut summary = Vec::new();
    let mut code = 0;
    for name in names {
        println!("== {name}");
        match worker::run_benchmark(name) {
            Ok(figures) => {
                if !figures.unmet_aims.is_empty() {
                    summary.push(format!("{name}: unmet aims: {}", figures.unmet_aims.join("; ")));
                }
                if !figures.broken_bounds.is_empty() {
                    summary
                        .push(format!("error: {name}: broken bounds: {}", figures.broken_bounds.join("; ")));
                    code = code.max(1);
                }
            }
            Err(error) => {
                summary.push(format!("error: {name}: {error:#}"));
                code = 2;
            }
        }
    }

    for line in summary {
        eprintln!("{line}");
    }
    ExitCode::from(code)
}
