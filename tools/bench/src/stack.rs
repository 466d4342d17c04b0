//! Benchmarks of Compose projects: `up`, an edit, `down` and the requests that an update fails beside Docker Compose, and
//! the planning of a large project.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use integration::docker;
use integration::network::Network;

use crate::cluster::{Process, Registry, busybox_layout, run_command, tepui_binary, timed, wait_until};
use crate::compose_tools::{ComposeTools, TOOLS};
use crate::failed_requests;
use crate::figures::{Figures, Limits, millis, percentile};
use crate::worker::is_rerun;

const SERVICES: usize = 200;
const ROUNDS: usize = 5;
/// The compared project has four tiers of five services. Each service depends on one in the tier before.
const COMPARED_SERVICES: usize = 20;
const TIER: usize = 5;

/// A timed command.
struct Step {
    name: &'static str,
    arguments: &'static [&'static str],
    /// The value of a variable of the last service.
    edit: &'static str,
    /// Limits of the ratio to Docker Compose's time.
    limits: Option<Limits>,
}

const STEPS: [Step; 4] = [
    Step {
        name: "up -d",
        arguments: &["up", "-d"],
        edit: "1",
        limits: Some(Limits { aim: 0.12, bound: 0.3 }),
    },
    Step { name: "up -d, unchanged", arguments: &["up", "-d"], edit: "1", limits: None },
    Step {
        name: "up -d, one edited",
        arguments: &["up", "-d"],
        edit: "2",
        limits: Some(Limits { aim: 0.25, bound: 0.5 }),
    },
    Step { name: "down", arguments: &["down"], edit: "2", limits: Some(Limits { aim: 0.15, bound: 0.35 }) },
];

pub fn run(figures: &mut Figures) -> Result<()> {
    plan_large_project(figures)?;
    if is_rerun() {
        return Ok(());
    }
    if docker::is_installed() {
        return compare(figures);
    }
    figures.note("Docker Compose", "skipped: it is not installed");
    Ok(())
}

/// Docker and `tepui server --agent` take turns on one host. The first round pulls the image and doesn't count.
fn compare(figures: &mut Figures) -> Result<()> {
    let tools = ComposeTools::start()?;
    let project = tools.dir.join("tiers");
    write_tiers(&project, &tools.image)?;

    let mut times: [[Vec<Duration>; 2]; STEPS.len()] = Default::default();
    for _ in 0..=ROUNDS {
        for (side, tool) in TOOLS.into_iter().enumerate() {
            for (step, times) in STEPS.iter().zip(&mut times) {
                let mut compose = tools.compose(tool);
                compose.args(step.arguments).env("EDIT", step.edit).current_dir(&project);
                times[side].push(timed(&mut compose)?);
            }
        }
    }

    for (step, times) in STEPS.iter().zip(times) {
        let [ours, theirs] = times.map(|times| percentile(&times[1..], 50));
        let what = format!("{COMPARED_SERVICES} services, {}", step.name);
        figures.note(&what, &format!("{}; Docker Compose: {}", millis(ours), millis(theirs)));
        if let Some(limits) = step.limits {
            figures.at_most(&format!("{what} / Docker Compose"), ours.div_duration_f64(theirs), limits);
        }
    }

    failed_requests::compare(figures, &tools)
}

fn write_tiers(dir: &Path, image: &str) -> Result<()> {
    fs::create_dir(dir)?;
    let mut text = "services:\n".to_owned();
    for number in 0..COMPARED_SERVICES {
        let dependency = number.checked_sub(TIER).map(|other| format!("s{other}")).unwrap_or_default();
        let variable = if number + 1 == COMPARED_SERVICES { "EDIT" } else { "" };
        // Without an init, `sleep` would ignore SIGTERM under Docker.
        writeln!(
            text,
            "  s{number}: {{image: '{image}', init: true, restart: always, mem_limit: 32m, command: /bin/sleep 999, \
             depends_on: [{dependency}], environment: [{variable}]}}"
        )?;
    }
    Ok(fs::write(dir.join("compose.yaml"), text)?)
}

/// Applies an unchanged project in which each service mounts a file. It has no instances, which planning doesn't read.
fn plan_large_project(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let project = dir.path().join("shop");
    let network = Network::with_hosts(1);
    let registry = Registry::start(dir.path())?;
    write_project(&project, &registry.push(&busybox_layout(dir.path())?, "busybox")?)?;

    let binary = tepui_binary()?;
    let tepui = || network.host(0).command(&binary);
    let mut dev = tepui();
    dev.args(["dev", "--no-ensemble", "--cgroups_root=tepui-bench-stack"]);
    dev.args(["work_dir", "runtime_dir"].map(|name| format!("--{name}={}", dir.path().join(name).display())));
    let log = dir.path().join("dev.log");
    let _dev = Process::start(&mut dev, &log)?;
    wait_until("the first apply", || run_command(tepui().arg("apply").current_dir(&project)).is_ok())
        .with_context(|| fs::read_to_string(&log).unwrap_or_default())?;

    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        let began = Instant::now();
        let output = tepui().arg("apply").current_dir(&project).output()?;
        times.push(began.elapsed());
        ensure!(output.stdout == b"shop: up to date\n", "apply has changed something: {output:?}");
    }
    figures.time("apply of 200 unchanged services", percentile(&times, 50), Duration::from_millis(700));
    Ok(())
}

fn write_project(dir: &Path, image: &str) -> Result<()> {
    fs::create_dir(dir)?;
    let mut text = "services:\n".to_owned();
    for number in 0..SERVICES {
        fs::write(dir.join(format!("{number}.conf")), format!("number = {number}\n"))?;
        // A binary tree.
        let dependency = if number == 0 { String::new() } else { format!("s{}", (number - 1) / 2) };
        writeln!(
            text,
            "  s{number}:
    image: '{image}'
    environment: {{NUMBER: '{number}', HOME: /srv}}
    volumes: ['./{number}.conf:/etc/service.conf:ro']
    healthcheck: {{test: [CMD, check]}}
    depends_on: [{dependency}]
    labels: {{traefik.http.routers.s{number}.rule: 'Host(`s{number}.example`)'}}
    expose: [80]
    deploy: {{replicas: 0}}"
        )?;
    }
    Ok(fs::write(dir.join("compose.yaml"), text)?)
}
