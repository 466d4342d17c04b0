//! Short tasks per second on an agent with room for twenty, and the time from the end of a task to the next offer.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use integration::Scheduler;
use integration::client::Next;
use integration::task::{is_terminal, program, task};
use serde_json::Value;

use super::{Clusters, tear_down};
use crate::figures::{Figures, Limits, millis, percentile};

const TASKS: usize = 300;
/// Room for twenty tasks.
const RESOURCES: &str = "cpus:2;mem:8192";
const RUNS: usize = 3;
const EVENT_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn run(figures: &mut Figures) -> Result<()> {
    let clusters = Clusters::start(RESOURCES)?;
    let (mut times, mut waits) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for _ in 0..RUNS {
        for (at, mut scheduler) in clusters.subscribe().into_iter().enumerate() {
            times[at].push(run_tasks(&mut scheduler, &mut waits[at])?);
            tear_down(&mut scheduler);
        }
        clusters.wait_for_executors()?;
    }
    let [ours, theirs] = times.map(|times| TASKS as f64 / percentile(&times, 50).as_secs_f64());
    figures.note("short tasks per second, default flags", &format!("{ours:.1}; Mesos: {theirs:.1}"));
    figures.at_least("  tasks per second: ratio to Mesos", ours / theirs, Limits { aim: 12.0, bound: 6.0 });
    let [ours, theirs] = waits.map(|waits| percentile(&waits, 50));
    figures.aim("from the end of a task to the next offer, p50", ours, Duration::from_millis(12));
    figures.note("  the same of Mesos", &millis(theirs));
    figures.at_most(
        "  time to the next offer: ratio to Mesos",
        ours.div_duration_f64(theirs),
        Limits { aim: 0.023, bound: 0.06 },
    );
    Ok(())
}

/// Fills each offer with tasks until all have finished. Returns the time for that, and adds the time from each end to
/// the next offer to `waits`.
fn run_tasks(scheduler: &mut Scheduler, waits: &mut Vec<Duration>) -> Result<Duration> {
    let (mut began, mut launched, mut finished, mut ends) = (None, 0, 0, Vec::<Instant>::new());
    while finished < TASKS {
        let Next::Record(event) = scheduler.next(EVENT_TIMEOUT) else {
            bail!("no event for {EVENT_TIMEOUT:?}")
        };

        let status = &event["update"]["status"];
        if status["state"].as_str().is_some_and(is_terminal) {
            ensure!(status["state"] == "TASK_FINISHED", "a task has failed: {status}");
            finished += 1;
            if launched < TASKS {
                ends.push(Instant::now());
            }
        }

        while let Some(offer) = scheduler.take_offer() {
            began.get_or_insert_with(Instant::now);
            waits.extend(ends.drain(..).map(|end| end.elapsed()));
            let numbers = launched..TASKS.min(launched + room(&offer));
            launched = numbers.end;
            let tasks =
                numbers.map(|number| task(&format!("task-{number}"), &offer, program(&["/bin/true"])));
            scheduler.launch(&offer, tasks.collect());
        }
    }
    Ok(began.context("no offer")?.elapsed())
}

/// Number of tasks that fit into an offer, by its CPUs.
fn room(offer: &Value) -> usize {
    let resources = offer["resources"].as_array().into_iter().flatten();
    let cpus = resources.filter(|it| it["name"] == "cpus").filter_map(|it| it["scalar"]["value"].as_f64());
    let cpus: f64 = cpus.sum();
    (1..).take_while(|tasks| f64::from(*tasks) * 0.1 < cpus + 0.001).count()
}
