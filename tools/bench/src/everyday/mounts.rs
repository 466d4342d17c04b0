//! `up` of a service that mounts a directory with many small files writable.

use std::fs::{self, File};
use std::io::{Read as _, Seek as _, Write as _};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow};

use super::{Project, medians, report, with_tools};
use crate::cluster::{pause, run_command, timed};
use crate::compose_tools::ComposeTools;
use crate::figures::{Figures, Limits, millis};

const FILES: usize = 50_000;
const FILE_BYTES: usize = 1000;
/// The CLI reads younger files at each command.
const SETTLE_TIME: Duration = Duration::from_secs(4);
/// The busy writer overwrites a file of this many MiB again and again, and never syncs.
const WRITTEN_MIB: usize = 256;

pub fn run(figures: &mut Figures) -> Result<()> {
    with_tools(figures, compare)
}

fn compare(figures: &mut Figures, tools: &ComposeTools) -> Result<()> {
    let project = Project::create(tools, "mounts", "command: /bin/sleep 999, volumes: ['./src:/src']")?;
    write_files(&project.dir.join("src"))?;
    run_command(tools.tepui("run").args([&tools.image, "/bin/true"]))?;
    run_command(&mut Command::new("sync"))?;
    pause(SETTLE_TIME);

    let copy = timed(Command::new("sh").args(["-c", "cp -a src ../copy && sync"]).current_dir(&project.dir))?;
    let [ours, theirs] = medians(1, |tool, _| project.time(tool, "up -d"))?;
    let what = "first up with 50,000 mounted files";
    figures.note(
        what,
        &format!("{}; cp -a and sync: {}; Docker Compose: {}", millis(ours), millis(copy), millis(theirs)),
    );
    figures.at_most(
        &format!("{what} / cp -a and sync"),
        ours.div_duration_f64(copy),
        Limits { aim: 3.0, bound: 8.0 },
    );

    let times = medians(5, |tool, _| project.time(tool, "up -d"))?;
    report(figures, "the same, unchanged", times, Duration::from_millis(200));

    let is_over = AtomicBool::new(false);
    let times = thread::scope(|scope| {
        let writer = scope.spawn(|| keep_writing(&tools.dir.join("busy"), &is_over));
        let times = medians(5, |tool, round| {
            fs::write(project.dir.join("src/d1/100"), format!("{tool:?} {round}"))?;
            project.time(tool, "up -d")
        });
        is_over.store(true, Ordering::Relaxed);
        writer.join().map_err(|_| anyhow!("the writer has panicked"))?.and(times)
    })?;
    report(figures, "the same after one edit, beside a busy writer", times, Duration::from_secs(1));
    project.run_on_both("down")
}

fn write_files(directory: &Path) -> Result<()> {
    let mut random = File::open("/dev/urandom")?;
    let mut content = [0; FILE_BYTES];
    for number in 0..FILES {
        let parent = directory.join(format!("d{}", number / 100));
        fs::create_dir_all(&parent)?;
        random.read_exact(&mut content)?;
        fs::write(parent.join(number.to_string()), content)?;
    }
    Ok(())
}

/// Writes about 100 MB per second.
fn keep_writing(path: &Path, is_over: &AtomicBool) -> Result<()> {
    let mut file = File::create(path)?;
    let block = vec![1; 1 << 20];
    for number in (0..WRITTEN_MIB).cycle() {
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        if number == 0 {
            file.rewind()?;
        }
        file.write_all(&block)?;
        pause(Duration::from_millis(10));
    }
    Ok(())
}
