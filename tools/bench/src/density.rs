//! Benchmark: whether a container starts more slowly beside 1,000 others of its image.
//!
//! Each figure is the median of many starts of one more container, which is removed again.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use runtime::protocol::Command;
use runtime::{ContainerId, ContainerSpec, KeeperHandle, Rootfs, Runtime};

use crate::container::{CGROUPS_ROOT, root_file_system, warm_runtime};
use crate::figures::{Figures, Limits, millis, percentile};

const CONTAINERS: usize = 1000;
const ROUNDS: usize = 60;
/// Time for the kernel and new keepers to finish their deferred work.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// A running container, which is removed with this value.
struct Sleeper<'a> {
    runtime: &'a Runtime,
    id: ContainerId,
    start_time: Duration,
}

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    root_file_system(&dir.path().join("layer"))?;
    let runtime = warm_runtime(dir.path())?;

    let first = median_start(&runtime, dir.path(), "first")?;
    let others =
        (1..CONTAINERS).map(|number| Sleeper::start(&runtime, dir.path(), &format!("other-{number}")));
    let others = others.collect::<Result<Vec<_>>>()?;
    let last = median_start(&runtime, dir.path(), "last")?;
    drop(others);
    runtime.host().layout.remove_root(CGROUPS_ROOT)?;

    figures.note("start of an image's first container", &millis(first));
    figures.note("start of its 1,000th", &millis(last));
    let limits = Limits { aim: 1.3, bound: 2.0 };
    figures.at_most("1,000th container: ratio to the first", last.div_duration_f64(first), limits);
    Ok(())
}

fn median_start(runtime: &Runtime, dir: &Path, name: &str) -> Result<Duration> {
    rustix::fs::sync();
    std::thread::park_timeout(SETTLE_TIME);

    let mut times = Vec::new();
    for round in 0..ROUNDS {
        times.push(Sleeper::start(runtime, dir, &format!("{name}-{round}"))?.start_time);
    }
    Ok(percentile(&times, 50))
}

impl<'a> Sleeper<'a> {
    /// Starts a container with an overlay and limits, as a task has them.
    fn start(runtime: &'a Runtime, dir: &Path, name: &str) -> Result<Self> {
        let [upper, work] = ["upper", "work"].map(|part| dir.join(name).join(part));
        fs::create_dir_all(&upper)?;
        fs::create_dir(&work)?;

        let argv = ["/bin/busybox", "sleep", "600"].map(str::to_owned);
        let mut spec = ContainerSpec::new(ContainerId::new(name)?, argv.into());
        spec.rootfs = Rootfs::Overlay { lower: vec![dir.join("layer")], upper, work };
        spec.limits.memory_limit_bytes = Some(32 << 20);

        let began = Instant::now();
        runtime.launch(&spec)?.wait_started()?;
        Ok(Self { runtime, id: spec.id, start_time: began.elapsed() })
    }

    fn remove(&self) -> Result<()> {
        let mut keeper = KeeperHandle::new(self.id.clone(), self.runtime.connect(&self.id)?);
        keeper.send(&Command::Kill { grace_ms: Some(0), why: None })?;
        while keeper.report().is_ok() {}
        Ok(self.runtime.cleanup(&self.id)?)
    }
}

impl Drop for Sleeper<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.remove() {
            eprintln!("the container {} is left: {error:#}", self.id);
        }
    }
}
