//! Benchmark of a used volume's backups, restores and exports against plain restic and tar, and of the agent's memory for
//! a larger volume.
//!
//! Each round has new random data, so that restic can't deduplicate it.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::cluster::{Cluster, Process, busybox_layout, pause, run_command, tepui_binary, timed, wait_until};
use crate::figures::{Figures, Limits, millis, percentile};
use crate::page_cache;

/// Allows for the allocator's caches.
const MAX_GROWTH_MB: f64 = 10.0;
/// A backup reads younger files again during its pause.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// The content of a volume.
struct Shape {
    name: &'static str,
    files: u64,
    file_bytes: u64,
    rounds: usize,
    /// Against restic.
    limits: Limits,
}

const LARGE: Shape = Shape {
    name: "500 MB in 50 files",
    files: 50,
    file_bytes: 10 << 20,
    rounds: 3,
    limits: Limits { aim: 1.3, bound: 2.0 },
};
const SMALL: Shape = Shape {
    name: "100,000 small files",
    files: 100_000,
    file_bytes: 1000,
    rounds: 1,
    limits: Limits { aim: 2.0, bound: 4.0 },
};
const EXPORT_LIMITS: Limits = Limits { aim: 3.0, bound: 6.0 };

impl Shape {
    /// Writes a percentage of the data anew: the start of each large file, or some of the small ones.
    fn fill(&self, directory: &Path, percent: u64) -> Result<()> {
        let (step, bytes) = if self.files < 100 {
            (1, self.file_bytes * percent / 100)
        } else {
            (100 / percent, self.file_bytes)
        };
        let random = File::open("/dev/urandom")?;
        for number in (0..self.files).step_by(usize::try_from(step)?) {
            let parent = directory.join(format!("d{}", number / 100));
            fs::create_dir_all(&parent)?;
            let mut file = File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .open(parent.join(number.to_string()))?;
            io::copy(&mut (&random).take(bytes), &mut file)?;
        }
        pause(SETTLE_TIME);
        Ok(())
    }
}

struct Bench<'a> {
    dir: &'a Path,
    binary: PathBuf,
    master_port: u16,
}

impl Bench<'_> {
    fn tepui(&self, verb: &str, words: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(verb.split(' ')).arg(format!("--master=127.0.0.1:{}", self.master_port));
        command.args(words.split(' ')).current_dir(self.dir);
        command
    }

    fn shell(&self, line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", line]).current_dir(self.dir);
        command.envs([
            ("RESTIC_REPOSITORY", "plain"),
            ("RESTIC_PASSWORD_FILE", "pass"),
            ("RESTIC_CACHE_DIR", "cache"),
        ]);
        command
    }

    fn data(&self, volume: &str) -> PathBuf {
        self.dir.join(format!("agent/volumes/named/{volume}/data"))
    }

    /// Starts a task with a volume. It exits when the file `running` is gone, as after a failure.
    fn start_user(&self, volume: &str, image: &str) -> Result<Process> {
        let mut user = self.tepui("run", &format!("-v {volume}:/data {image} sh -c"));
        user.arg("touch /data/running; while test -e /data/running; do sleep 1; done");
        let user = Process::start(&mut user, &self.dir.join(format!("{volume}.log")))?;
        wait_until("the volume's user", || self.data(volume).join("running").exists())?;
        Ok(user)
    }

    /// Times a command, once the agent has deleted its last copy.
    fn time(&self, mut command: Command) -> Result<Duration> {
        while fs::read_dir(self.dir.join("agent/volumes/destroyed"))
            .is_ok_and(|mut entries| entries.next().is_some())
        {
            pause(Duration::from_millis(100));
        }
        // Room for a copy and for the repository's new data.
        page_cache::prepare(1000)?;
        timed(&mut command)
    }

    fn compare(&self, figures: &mut Figures, volume: &str, shape: &Shape) -> Result<()> {
        let data = self.data(volume);
        let mut times: [[Vec<Duration>; 2]; 4] = Default::default();
        for round in 0..shape.rounds {
            let copy = format!("{volume}{round}");
            let backup = || self.tepui("volume backup", &format!("{volume} --max_pause=1mins"));
            let plain_backup = || self.shell(&format!("restic backup {}", data.display()));
            let operations = [
                (100, backup(), plain_backup()),
                (1, backup(), plain_backup()),
                (
                    0,
                    self.tepui("volume restore", &format!("{volume} --as={copy}")),
                    self.shell(&format!("restic restore latest --target={copy} && sync -f .")),
                ),
                (
                    0,
                    self.tepui("volume export", &format!("{volume} {copy}.tar --max_pause=1mins")),
                    self.shell(&format!("tar -C {} -cf {copy}.plain . && sync {copy}.plain", data.display())),
                ),
            ];
            for ((percent, ours, theirs), [our_times, their_times]) in operations.into_iter().zip(&mut times)
            {
                if percent > 0 {
                    shape.fill(&data, percent)?;
                }
                our_times.push(self.time(ours)?);
                their_times.push(self.time(theirs)?);
            }
        }

        let rows = [
            ("first backup", "restic"),
            ("backup after a change of 1 %", "restic"),
            ("restore", "restic"),
            ("export", "tar"),
        ];
        for ((operation, peer), times) in rows.into_iter().zip(times) {
            let [ours, theirs] = times.map(|times| percentile(&times, 50));
            let name = format!("{operation}, {}", shape.name);
            figures.note(&name, &format!("{}; {peer} alone: {}", millis(ours), millis(theirs)));
            let limits = if peer == "tar" { EXPORT_LIMITS } else { shape.limits };
            figures.at_most(&format!("{name}, against {peer} alone"), ours.div_duration_f64(theirs), limits);
        }
        Ok(())
    }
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

    let bench = Bench { dir, binary: tepui_binary()?, master_port: cluster.master_port };

    fs::write(dir.join("pass"), "passphrase of the benchmark")?;
    run_command(&mut bench.shell("restic init"))?;
    let users =
        [("large", bench.start_user("large", &image)?), ("small", bench.start_user("small", &image)?)];
    // The agent, which tests the target, has registered by now.
    run_command(bench.tepui("volume target", "--passphrase_file=pass set").arg(dir.join("target")))?;

    let mut peaks = Vec::new();
    for percent in [10, 100] {
        LARGE.fill(&bench.data("large"), percent)?;
        run_command(&mut bench.tepui("volume backup", "large --max_pause=1mins"))?;
        run_command(&mut bench.tepui("volume export", "large data.tar --max_pause=1mins"))?;
        run_command(&mut bench.tepui("volume import", &format!("copy{percent} data.tar")))?;
        fs::remove_file(dir.join("data.tar"))?;
        peaks.push(peak_mb(&cluster.agent)?);
    }
    figures.size(
        "growth of the agent's peak memory for a volume of ten times the size",
        peaks[1] - peaks[0],
        " MB",
        MAX_GROWTH_MB,
    );

    for ((volume, mut user), shape) in users.into_iter().zip([LARGE, SMALL]) {
        bench.compare(figures, volume, &shape)?;
        fs::remove_file(bench.data(volume).join("running"))?;
        user.0.wait()?;
    }
    Ok(())
}
