//! Benchmark of `tepui run`: the first task of a new `tepui dev`, and later ones compared with `ctr run` and `podman run`.
//! Each command runs `/bin/true` in a stored busybox image, and is timed from its start to its exit.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::cluster::{Registry, busybox_layout, run_command, timed};
use crate::figures::{Figures, Limits, millis, percentile};
use crate::peers::dev::{Dev, tepui};
use crate::peers::engines::{Containerd, Podman};
use crate::peers::in_sandbox;
use crate::worker::is_rerun;

const STARTS: usize = 9;
const ROUNDS: usize = 40;
const WARM_UP: usize = 3;

pub fn run(figures: &mut Figures) -> Result<()> {
    in_sandbox(figures, "run", |figures, dir| {
        let registry = Registry::start(dir)?;
        let image = registry.push(&busybox_layout(dir)?, "busybox")?;
        first_task(figures, dir, &image)?;
        if is_rerun() {
            return Ok(());
        }
        later_tasks(figures, dir, &image)
    })
}

/// The time includes the pull of the image.
fn first_task(figures: &mut Figures, dir: &Path, image: &str) -> Result<()> {
    let mut times = Vec::new();
    for number in 0..STARTS {
        rustix::fs::sync();
        let began = Instant::now();
        let dev = Dev::start(&dir.join(format!("first{number}")))?;
        run_command(tepui()?.args(["run", image, "/bin/true"]))?;
        times.push(began.elapsed());
        dev.stop()?;
    }
    figures.time(
        "start of tepui dev until its first task has run",
        percentile(&times, 50),
        Duration::from_millis(300),
    );
    figures.peak("start of tepui dev, slowest of 9", percentile(&times, 100), Duration::from_millis(400));
    Ok(())
}

fn later_tasks(figures: &mut Figures, dir: &Path, image: &str) -> Result<()> {
    let dev = Dev::start(&dir.join("tepui"))?;
    let containerd = Containerd::start(&dir.join("containerd"))?;
    let podman = Podman::create(&dir.join("podman"))?;
    run_command(&mut containerd.pull(image))?;
    run_command(&mut podman.pull(image))?;

    let mut samples: [Vec<Duration>; 3] = Default::default();
    for round in 0..WARM_UP + ROUNDS {
        let times = [
            timed(tepui()?.args(["run", image, "/bin/true"]))?,
            timed(&mut containerd.run_true(image))?,
            timed(&mut podman.run_true(image))?,
        ];
        if round >= WARM_UP {
            samples.iter_mut().zip(times).for_each(|(all, time)| all.push(time));
        }
    }

    let [ours, containerd, podman] = samples.map(|all| percentile(&all, 50));
    figures.note("run of a stored image: tepui run", &millis(ours));
    for (peer, time, limits) in [
        ("containerd", containerd, Limits { aim: 0.3, bound: 0.5 }),
        ("podman", podman, Limits { aim: 0.2, bound: 0.35 }),
    ] {
        figures.note(&format!("run of a stored image: {peer}"), &millis(time));
        figures.at_most(&format!("run: ratio to {peer}"), ours.div_duration_f64(time), limits);
    }
    dev.stop()
}
