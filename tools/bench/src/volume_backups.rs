//! Benchmark of a volume's backup against plain restic, and of the agent's memory for a larger volume.
//!
//! Each round has new random data, so that restic can't deduplicate it.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::cluster::{Cluster, Process, busybox_layout, run_command, tepui_binary, timed, wait_until};
use crate::figures::{Figures, Limits, millis, percentile};
use crate::page_cache;

const FILES: u64 = 50;
const MEGABYTES: u64 = 500;
const ROUNDS: usize = 3;
/// Allows for the allocator's caches.
const MAX_GROWTH_MB: f64 = 10.0;

fn fill(directory: &Path, megabytes: u64) -> Result<()> {
    for number in 0..FILES {
        let mut file = File::create(directory.join(number.to_string()))?;
        io::copy(&mut File::open("/dev/urandom")?.take((megabytes << 20) / FILES), &mut file)?;
        file.sync_all()?;
    }
    Ok(())
}

fn peak_mb(process: &Process) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{}/status", process.0.id()))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    Ok(peak.context("no VmHWM")?.parse::<f64>()? / 1024.0)
}

pub fn run(figures: &mut Figures) -> Result<()> {
    let scratch = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let dir = scratch.path();
    let image = busybox_layout(dir)?;
    let cluster = Cluster::start(dir)?;

    let binary = tepui_binary()?;
    let tepui = |verb: &str, words: &str| {
        let mut command = Command::new(&binary);
        command.args(verb.split(' ')).arg(format!("--master=127.0.0.1:{}", cluster.master_port));
        command.args(words.split(' ')).current_dir(dir);
        command
    };
    let restic = |words: &str| {
        let mut command = Command::new("restic");
        command
            .args(["-r", "plain", "-p", "pass", "--cache-dir=cache"])
            .args(words.split(' '))
            .current_dir(dir);
        command
    };

    fs::write(dir.join("pass"), "passphrase of the benchmark")?;
    run_command(&mut restic("init"))?;
    let data = dir.join("agent/volumes/named/data/data");
    let mut user = tepui("run", &format!("-v data:/data {image} sh -c"));
    // It also exits when a failure removes the directory.
    user.arg("touch /data/running; while test -e /data/running; do sleep 1; done");
    let mut user = Process::start(&mut user, &dir.join("task.log"))?;
    wait_until("the volume's user", || data.join("running").exists())?;
    // The agent, which tests the target, has registered by now.
    run_command(tepui("volume target", "--passphrase_file=pass set").arg(dir.join("target")))?;

    let mut peaks = Vec::new();
    for megabytes in [MEGABYTES / 10, MEGABYTES] {
        fill(&data, megabytes)?;
        run_command(&mut tepui("volume backup", "data --max_pause=1mins"))?;
        run_command(&mut tepui("volume export", "data data.tar --max_pause=1mins"))?;
        run_command(&mut tepui("volume import", &format!("copy{megabytes} data.tar")))?;
        fs::remove_file(dir.join("data.tar"))?;
        peaks.push(peak_mb(&cluster.agent)?);
    }
    figures.size(
        "growth of the agent's peak memory for a volume of ten times the size",
        peaks[1] - peaks[0],
        " MB",
        MAX_GROWTH_MB,
    );

    let [mut backups, mut plain]: [Vec<Duration>; 2] = Default::default();
    for _ in 0..ROUNDS {
        fill(&data, MEGABYTES)?;
        // Room for the snapshot and for the repository's new data.
        page_cache::prepare(2 * MEGABYTES)?;
        backups.push(timed(&mut tepui("volume backup", "data --max_pause=1mins"))?);
        page_cache::prepare(2 * MEGABYTES)?;
        plain.push(timed(restic("backup --force").arg(&data))?);
    }

    let [backup, plain] = [backups, plain].map(|times| percentile(&times, 50));
    figures.note("backup of 500 MB", &format!("{}; restic alone: {}", millis(backup), millis(plain)));
    figures.at_most(
        "backup of 500 MB, against restic alone",
        backup.div_duration_f64(plain),
        Limits { aim: 1.5, bound: 2.0 },
    );

    fs::remove_file(data.join("running"))?;
    user.0.wait()?;
    Ok(())
}
