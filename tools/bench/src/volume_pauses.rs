//! Benchmark of how long an app is frozen for a backup, and down for a move. Its volume has 2 GB in 200 files on ext4, and
//! it rewrites two of those every second.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use integration::network::Network;
use serde_json::Value;

use crate::cluster::{Process, busybox_layout, run_command, tepui_binary, timed, wait_until};
use crate::figures::{Figures, Limits, millis};
use crate::page_cache;

const FILES: u64 = 200;
const FILE_BYTES: u64 = 10 << 20;
const EXT4: i128 = 0xEF53;
/// Logs the time since the boot when it starts and stops.
const WRITER: &str = "cd /data; trap 'cat /proc/uptime >>times; exit' TERM; cat /proc/uptime >>times; \
    while :; do for n in 0 1; do dd if=/dev/urandom of=$n bs=1M count=10 conv=notrunc 2>/dev/null; done & sleep 1 & wait; done";

fn read_times(data: &Path) -> Vec<f64> {
    let lines = fs::read_to_string(data.join("times")).unwrap_or_default();
    lines.lines().filter_map(|line| line.split(' ').next()?.parse().ok()).collect()
}

/// The data of the volume on an agent of `tepui dev`.
fn find_data(work_dir: &Path) -> Option<std::path::PathBuf> {
    let agents = fs::read_dir(work_dir).ok()?.flatten();
    agents.map(|agent| agent.path().join("volumes/named/data/data")).find(|data| data.join("times").exists())
}

pub fn run(figures: &mut Figures) -> Result<()> {
    let scratch = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let dir = scratch.path();
    if i128::from(rustix::fs::statfs(dir)?.f_type) != EXT4 {
        figures.note("pauses of volumes", "skipped: /var/tmp is not on ext4");
        return Ok(());
    }

    let network = Network::with_hosts(1);
    let image = busybox_layout(dir)?;
    let binary = tepui_binary()?;
    let tepui = |words: &str| {
        let mut command = network.host(0).command(&binary);
        command.args(words.split(' ')).current_dir(dir);
        command
    };

    let work_dir = dir.join("work_dir");
    let mut dev = tepui("dev --no-ensemble --agents=2 --cgroups_root=tepui-bench-pauses");
    dev.args(["work_dir", "runtime_dir"].map(|name| format!("--{name}={}", dir.join(name).display())));
    let _dev = Process::start(&mut dev, &dir.join("dev.log"))?;
    let create = format!("app create --id=db --image={image} --mem=128 --volume=data:/data");
    wait_until("the app", || run_command(tepui(&create).arg(format!("--command={WRITER}"))).is_ok())?;
    wait_until("its volume", || find_data(&work_dir).is_some())?;

    let data = find_data(&work_dir).context("the volume is gone")?;
    for number in 2..FILES {
        io::copy(
            &mut File::open("/dev/urandom")?.take(FILE_BYTES),
            &mut File::create(data.join(number.to_string()))?,
        )?;
    }

    fs::write(dir.join("pass"), "passphrase of the benchmark")?;
    run_command(tepui("volume target --passphrase_file=pass set").arg(dir.join("target")))?;
    page_cache::prepare((FILES * FILE_BYTES) >> 20)?;
    let copy = timed(Command::new("cp").arg("-a").arg(&data).arg(dir.join("copy")))?;
    fs::remove_dir_all(dir.join("copy"))?;

    let json = |words: &str| -> Result<Value> {
        let output = tepui(words).output()?;
        ensure!(output.status.success(), "{words} has failed: {output:?}");
        Ok(serde_json::from_slice(&output.stdout)?)
    };
    let pause = json("volume backup data --json")?["pause_secs"].as_f64().filter(|pause| *pause > 0.0);
    let pause = Duration::from_secs_f64(pause.context("nothing was paused")?);
    figures.note("backup of 2 GB: pause", &format!("{}; cp -a: {}", millis(pause), millis(copy)));
    figures.at_most("the same / cp -a", pause.div_duration_f64(copy), Limits { aim: 0.02, bound: 0.05 });

    let volume_agent = json("volume list --json")?["volumes"][0]["agent_id"].clone();
    let agents = json("agents list --json")?;
    let other = agents["slaves"].as_array().into_iter().flatten().find(|agent| agent["id"] != volume_agent);
    let other = other.and_then(|agent| agent["id"].as_str()).context("no second agent")?;

    let whole = timed(&mut tepui(&format!("volume move data {other}")))?;
    let times = || find_data(&work_dir).map(|data| read_times(&data)).unwrap_or_default();
    wait_until("the app's start", || times().len() == 3)?;
    let down = Duration::from_secs_f64(times()[2] - times()[1]);
    figures.note("move of 2 GB: downtime", &format!("{}; the whole move: {}", millis(down), millis(whole)));
    figures.at_most(
        "the same / the whole move",
        down.div_duration_f64(whole),
        Limits { aim: 0.03, bound: 0.06 },
    );
    run_command(&mut tepui("app delete db --wait"))
}
