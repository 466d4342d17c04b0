//! Benchmark of `tepui volume list` and `tepui status` with 10,000 named volumes.
//!
//! The cluster is a `tepui server` with its agent, in its own network namespace. The agent finds the volumes on its
//! disk, and the master adopts them.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use integration::network::Network;

use crate::cluster::{Process, run_command, tepui_binary, wait_until};
use crate::figures::{Figures, percentile};

const VOLUMES: usize = 10_000;
const TEAMS: usize = 20;
const ROUNDS: usize = 5;

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let network = Network::with_hosts(1);
    let binary = tepui_binary()?;
    let work_dir = dir.path().join("server");

    let tepui = |words: &str| {
        let mut command = network.host(0).command(&binary);
        command
            .args(words.split(' '))
            .env("HOME", dir.path())
            .env_remove("XDG_CONFIG_HOME")
            .env_remove("TEPUI_CONTEXT");
        command
    };

    let work_flag = format!("--work_dir={}", work_dir.display());
    let mut server = tepui("server --agent --cgroups_root=tepui-bench-volumes");
    server.arg(&work_flag).arg(format!("--runtime_dir={}", dir.path().join("run").display()));
    let log = dir.path().join("server.log");
    let _server = Process::start(&mut server, &log)?;
    let read_log = || fs::read_to_string(&log).unwrap_or_default();
    wait_until("a healthy server", || run_command(tepui("status").arg(&work_flag)).is_ok())
        .with_context(read_log)?;

    let token = tepui("token create user --name=bench --role=admin --path=/").arg(&work_flag).output()?;
    run_command(&mut tepui(&format!("login --join={}", String::from_utf8_lossy(&token.stdout).trim())))?;

    write_volumes(&dir.path().join("named"))?;
    fs::create_dir_all(work_dir.join("agent/volumes"))?;
    fs::rename(dir.path().join("named"), work_dir.join("agent/volumes/named"))?;
    let listed = || {
        tepui("volume list").output().map(|output| String::from_utf8_lossy(&output.stdout).lines().count())
    };
    wait_until("all volumes", || listed().is_ok_and(|lines| lines == VOLUMES + 1)).with_context(read_log)?;

    for words in ["volume list", "volume list --json", "status"] {
        let mut times = Vec::new();
        for _ in 0..ROUNDS {
            let began = Instant::now();
            let output = tepui(words).output()?;
            times.push(began.elapsed());
            ensure!(output.status.success(), "{words} has failed: {output:?}");
        }
        figures.time(
            &format!("{words} with 10,000 volumes"),
            percentile(&times, 50),
            Duration::from_millis(350),
        );
    }
    Ok(())
}

fn write_volumes(root: &Path) -> Result<()> {
    for number in 0..VOLUMES {
        let volume = root.join(&*model::file_names::encode(&format!("team{}/v{number}", number % TEAMS)));
        fs::create_dir_all(volume.join("data"))?;
        fs::write(volume.join("id"), format!("{number:012x}"))?;
    }
    Ok(())
}
