//! Benchmark: 100 instances of busybox's `sleep` on one host, in `tepui dev` and then in Nomad. Both are measured from
//! outside, by the processes and the cgroup of the sandbox, so the figures include shims and log collectors.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::cluster::{busybox_layout, proportional_mb, run_command};
use crate::figures::{Figures, Limits};
use crate::peers::dev::{Dev, tepui};
use crate::peers::nomad::Nomad;
use crate::peers::{in_sandbox, memory_cap_gib};

/// Don't raise it: 300 tasks of Nomad have exhausted a host with 24 GB.
const INSTANCES: usize = 100;
/// Nomad needs more than 8 GiB while it starts them: three processes for each.
const NOMAD_MEMORY_GIB: u64 = 11;
const START_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time for a system to finish its start or a deployment. Nomad watches new instances for 10 s.
const SETTLE_TIME: Duration = Duration::from_secs(15);
const IDLE_TIME: Duration = Duration::from_secs(20);

/// What the instances cost in one system.
struct Cost {
    /// Seconds from the start of the command until all run.
    start: f64,
    /// Growth of the PSS of all processes, per instance.
    memory_mb: f64,
    /// CPU use while nothing changes, in percent of one core.
    idle_cpu: f64,
}

pub fn run(figures: &mut Figures) -> Result<()> {
    in_sandbox(figures, "instances", compare)
}

fn compare(figures: &mut Figures, dir: &Path) -> Result<()> {
    let image = busybox_layout(dir)?;
    let dev = Dev::start(&dir.join("tepui"))?;
    let mut submit = tepui()?;
    submit.args(["app", "create", "--no-wait", "--id=sleep", "--cpus=0.01", "--mem=32"]);
    submit.args([format!("--instances={INSTANCES}"), format!("--image={image}")]);
    let ours = measure(submit.arg("--command=exec /bin/sleep 86400"))?;
    dev.stop()?;
    ours.print(figures, "tepui");

    let Some(program) = Nomad::find() else {
        figures.note("100 instances: Nomad", "skipped; install nomad, or micromamba for deps.sh");
        return Ok(());
    };
    if memory_cap_gib()? < NOMAD_MEMORY_GIB {
        figures.note("100 instances: Nomad", "skipped; it needs a host with 15 GiB of free memory");
        return Ok(());
    }

    let nomad = Nomad::start(program, &dir.join("nomad"))?;
    let theirs = measure(&mut nomad.submit(INSTANCES)?)?;
    theirs.print(figures, "Nomad");

    figures.at_most(
        "start of 100 instances: ratio to Nomad",
        ours.start / theirs.start,
        Limits { aim: 0.05, bound: 0.1 },
    );
    figures.at_most(
        "memory per instance: ratio to Nomad",
        ours.memory_mb / theirs.memory_mb,
        Limits { aim: 0.012, bound: 0.012 },
    );
    figures.at_most(
        "idle CPU: ratio to Nomad",
        ours.idle_cpu / theirs.idle_cpu,
        Limits { aim: 0.012, bound: 0.024 },
    );
    Ok(())
}

impl Cost {
    fn print(&self, figures: &Figures, system: &str) {
        figures.note(&format!("until 100 instances run: {system}"), &format!("{:.2} s", self.start));
        figures.note(&format!("memory (PSS) per instance: {system}"), &format!("{:.2} MB", self.memory_mb));
        figures.note(&format!("idle CPU with them: {system}"), &format!("{:.2} % of a core", self.idle_cpu));
    }
}

/// Measures the instances that `submit` starts.
fn measure(submit: &mut Command) -> Result<Cost> {
    std::thread::park_timeout(SETTLE_TIME);
    ensure!(count_instances()? == 0, "instances of another system still run");
    let memory_before = total_memory_mb()?;
    let began = Instant::now();
    run_command(submit)?;
    loop {
        let count = count_instances()?;
        if count >= INSTANCES {
            break;
        }
        ensure!(began.elapsed() < START_TIMEOUT, "only {count} instances run after {START_TIMEOUT:?}");
        std::thread::park_timeout(POLL_INTERVAL);
    }
    let start = began.elapsed().as_secs_f64();
    std::thread::park_timeout(SETTLE_TIME);
    let cpu_before = total_cpu_time()?;
    let idle_since = Instant::now();
    std::thread::park_timeout(IDLE_TIME);
    let idle_cpu = 100.0 * (total_cpu_time()? - cpu_before).div_duration_f64(idle_since.elapsed());
    ensure!(count_instances()? == INSTANCES, "instances were killed, maybe by the sandbox's memory cap");
    Ok(Cost { start, memory_mb: (total_memory_mb()? - memory_before) / INSTANCES as f64, idle_cpu })
}

/// All processes of the sandbox.
fn pids() -> Result<impl Iterator<Item = u32>> {
    Ok(fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()))
}

fn count_instances() -> Result<usize> {
    let is_instance = |pid: &u32| fs::read(format!("/proc/{pid}/comm")).is_ok_and(|name| name == b"sleep\n");
    Ok(pids()?.filter(is_instance).count())
}

/// Processes that exit meanwhile don't count.
fn total_memory_mb() -> Result<f64> {
    Ok(pids()?.filter_map(|pid| proportional_mb(pid).ok()).sum())
}

fn total_cpu_time() -> Result<Duration> {
    let stat = fs::read_to_string("/sys/fs/cgroup/unified/cpu.stat")
        .or_else(|_| fs::read_to_string("/sys/fs/cgroup/cpu.stat"))
        .context("reading the CPU time of the sandbox")?;
    let micros = stat.lines().find_map(|line| line.strip_prefix("usage_usec ")).context("no usage_usec")?;
    Ok(Duration::from_micros(micros.parse()?))
}
