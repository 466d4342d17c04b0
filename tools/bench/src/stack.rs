//! Benchmark of `tepui apply` with an unchanged Compose project of 200 services, each with a mounted file.
//!
//! The cluster is that of `tepui dev`, in its own network namespace. The services have no instances, which planning
//! doesn't read.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use integration::network::Network;

use crate::cluster::{Process, run_command, sibling, wait_until};
use crate::figures::{Figures, percentile};

const SERVICES: usize = 200;
const ROUNDS: usize = 5;

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let project = dir.path().join("shop");
    write_project(&project)?;
    let network = Network::with_hosts(1);
    let binary = sibling("tepui")?;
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
    figures.at_most(
        "apply of 200 unchanged services, slowest of 5",
        percentile(&times, 100).as_secs_f64(),
        " s",
        2.0,
    );
    Ok(())
}

fn write_project(dir: &Path) -> Result<()> {
    fs::create_dir(dir)?;
    let mut text = "services:\n".to_owned();
    for number in 0..SERVICES {
        fs::write(dir.join(format!("{number}.conf")), format!("number = {number}\n"))?;
        // A binary tree.
        let dependency = if number == 0 { String::new() } else { format!("s{}", (number - 1) / 2) };
        writeln!(
            text,
            "  s{number}:
    image: example.org/service:{number}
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
