//! Time until one client or ten at once have read a page or call that lists all tasks. The state changes before each
//! measurement, so no response is from an earlier one.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use integration::Scheduler;
use integration::client::Request;
use integration::task::{executor, shell, task_of};
use serde_json::json;
use wire::media::{self, ContentType};
use wire::v1::master::{Call, call::Type};

use super::{Clusters, tear_down};
use crate::figures::{Figures, Limits, millis, percentile};

const TASK_COUNTS: [usize; 2] = [1_000, 5_000];
const CLIENT_COUNTS: [usize; 2] = [1, 10];
const RESOURCES: &str = "cpus:1000;mem:1000000";
/// Number of tasks that start at a time.
const BATCH: usize = 100;
const RUNS: usize = 7;

pub(super) fn run(figures: &mut Figures) -> Result<()> {
    let clusters = Clusters::start(RESOURCES)?;
    let mut schedulers = clusters.subscribe();
    let mut running = 0;
    for tasks in TASK_COUNTS {
        for scheduler in &mut schedulers {
            start_tasks(scheduler, running..tasks)?;
        }
        running = tasks;

        for (name, request) in requests() {
            for clients in CLIENT_COUNTS {
                let mut times = [Vec::new(), Vec::new()];
                for _ in 0..RUNS {
                    for (scheduler, times) in schedulers.iter().zip(&mut times) {
                        scheduler.send(json!({"type": "SUPPRESS"}));
                        times.push(read(scheduler.master(), &request, (clients, tasks))?);
                    }
                }

                let [ours, theirs] = times.map(|times| percentile(&times, 50));
                let what = format!("{name}, {tasks} tasks, {clients} at once");
                figures.note(&what, &format!("{}; Mesos: {}", millis(ours), millis(theirs)));
                figures.at_most(
                    &format!("  {what}, ratio"),
                    ours.as_secs_f64() / theirs.as_secs_f64(),
                    Limits { aim: 0.5, bound: 0.75 },
                );
            }
        }
    }

    schedulers.iter_mut().for_each(tear_down);
    clusters.wait_for_executors()
}

fn requests() -> Vec<(String, Request<'static>)> {
    let pages = ["/master/state", "/master/tasks?limit=10000", "/master/frameworks"];
    let mut all: Vec<_> = pages.map(|path| (path.replace("/master", ""), Request::new("GET", path))).into();
    for kind in [Type::GetState, Type::GetTasks] {
        for (format, name) in [(ContentType::Json, "JSON"), (ContentType::Protobuf, "protobuf")] {
            let call = Call { r#type: Some(kind.into()), ..Call::default() };
            let request = Request::new("POST", "/master/api/v1").body(media::encode_message(format, &call));
            let request = request.header("Content-Type", format.content_type());
            all.push((
                format!("{} in {name}", kind.as_str_name()),
                request.header("Accept", format.content_type()),
            ));
        }
    }
    all
}

/// Starts tasks in one executor, and waits until they run. The framework then gets no more offers.
fn start_tasks(scheduler: &mut Scheduler, numbers: std::ops::Range<usize>) -> Result<()> {
    let executor = executor("many", scheduler.id(), Some(shell(&integration::libmesos::executor())));
    for first in numbers.step_by(BATCH) {
        scheduler.send(json!({"type": "REVIVE"}));
        let offer = scheduler.offer();
        let task = |number| task_of(&executor, &format!("task-{number}"), &offer);
        scheduler.launch(&offer, (first..first + BATCH).map(task).collect());
        for _ in 0..BATCH {
            let status = scheduler.wait("a status", |event| event["update"].get("status").cloned());
            ensure!(status["state"] == "TASK_RUNNING", "a task doesn't run: {status}");
        }
    }
    scheduler.send(json!({"type": "SUPPRESS"}));
    Ok(())
}

/// Time until all clients have their response, which must have room for these tasks.
fn read(master: SocketAddr, request: &Request<'_>, (clients, tasks): (usize, usize)) -> Result<Duration> {
    let read_one = || {
        let reply = request.send(master).context("reading from a master")?;
        ensure!(reply.status == 200 && reply.body.len() > 100 * tasks, "{}: {}", reply.status, reply.text());
        Ok(())
    };
    let began = Instant::now();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..clients).map(|_| scope.spawn(read_one)).collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().map_err(|_| anyhow!("a client has panicked"))?)
    })?;
    Ok(began.elapsed())
}
