//! Benchmark: 40,000 agents with 400,000 tasks reregister with a master that has just begun to lead. Measured are the
//! time until the last agent is registered, and the master's processor time.
//!
//! The master runs as in production: a process of the release binary whose registry knows all of the agents. The time
//! includes its port, HTTP/2, the gRPC link, the checks of the agents' messages, the event loop, and the answers. It
//! begins when the agents may send their first messages, which are encoded beforehand, each on a stream of its own; it
//! ends when the last agent has read that it is registered. A thousand agents wait for an answer at any time. Not
//! included are the election, reading the registry, and opening the connections. One thing differs from a cluster: four
//! agents share a connection, since two processes of one host can't have 40,000 descriptors. The agents are simulated
//! on the same processors, so their processor time affects the total time, but not the processor time of the master.
//!
//! Each agent has a history of 200 ended tasks, which it sends when the master requests it.
//!
//! For comparison: Mesos 1.5.0 in the benchmark of its developers, from which the load is taken: ten tasks of five
//! frameworks on each agent, ten labels on each task, messages prepared beforehand, and local message passing. It ran
//! on another machine, so no ratio is given; their progress report of December 2017 has the result.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use coordination::HostPort;
use sdk::http::{HttpClient, HttpRequest};
use tokio::runtime::Runtime;
use wire::link::{self, from_agent};
use wire::v1;

use super::agent_connections::{AgentConnections, EncodedMessages};
use crate::cluster::{Process, wait_until};
use crate::figures::{Figures, millis};
use crate::reads::LONGEST_TURN_AIM;
use crate::scale::{agent_id, first_message, raise_descriptor_limit, start_master, task};

const AGENTS: usize = 40_000;
const TASKS_PER_AGENT: usize = 10;
/// As in Mesos' benchmark.
const FRAMEWORKS: usize = 5;
/// Ended tasks of each agent: the most that it reports.
const HISTORY: usize = 200;
const LABELS: usize = 10;
const AGENTS_PER_CONNECTION: usize = 4;
const MESOS_RESULT: &str = "19 s (1.5.0, 2015 MacBook Pro, local messages)";

pub fn run(figures: &mut Figures) -> Result<()> {
    raise_descriptor_limit()?;
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    admit_agents(&runtime, dir.path())?;

    let (master, port) = start_leader(&runtime, dir.path())?;
    let messages = first_messages(TASKS_PER_AGENT)?;
    let bytes: usize = messages.iter().map(EncodedMessages::bytes).sum();
    let mut connections = runtime.block_on(AgentConnections::connect(port, messages, history))?;
    master.wait_until_idle()?;

    let (before, began) = (master.processor_times()?, Instant::now());
    runtime.block_on(connections.register())?;
    let (took, after) = (began.elapsed(), master.processor_times()?);

    let longest = runtime.block_on(metric(port, "tepui/loop/longest_ms"))?;
    let longest_ran = runtime.block_on(metric(port, "tepui/loop/longest_ran_ms"))?;
    let began = Instant::now();
    runtime.block_on(metric(port, "master/elected"))?;
    let snapshot = began.elapsed();

    let registered = runtime.block_on(counts(port))?;
    let expected = [AGENTS, AGENTS * TASKS_PER_AGENT].map(|count| count as f64);
    ensure!(registered == expected, "the master has {registered:?} agents and tasks");
    let resident = master.resident_mb()?;
    drop((connections, master));

    figures.time("40,000 agents with 400,000 tasks are taken back in", took, Duration::from_secs(2));
    figures.peak(
        "longest iteration of the master's loop meanwhile",
        Duration::try_from_secs_f64(longest / 1e3)?,
        LONGEST_TURN_AIM,
    );
    figures.note("of it on a processor", &format!("{longest_ran:.2} ms"));
    figures.note("/metrics/snapshot afterwards", &millis(snapshot));

    let [user, kernel] = [0, 1].map(|n| after[n].saturating_sub(before[n]).as_secs_f64());
    let text = format!("{user:.2} s of its own, {kernel:.2} s of the kernel's");
    figures.note("processor time of the master for it, all threads", &text);
    let each = (user + kernel) * 1e6 / AGENTS as f64;
    figures.note("the same for each agent", &format!("{each:.0} µs"));

    figures.note("the same load in Mesos' own benchmark", MESOS_RESULT);
    figures.note("size of the agents' messages", &format!("{} MB", bytes >> 20));
    figures.note("resident memory of the master with them", &format!("{resident:.0} MB"));
    let text = format!("{:.2} s", touch_memory(resident).as_secs_f64());
    figures.note("as much memory, only touched, one thread", &text);
    Ok(())
}

/// How long the host takes to provide this much memory. On virtual machines that is a large part of the time that a
/// master needs to grow.
fn touch_memory(megabytes: f64) -> Duration {
    let (began, mut held) = (Instant::now(), Vec::new());
    while (held.len() as f64) < megabytes {
        let mut megabyte = vec![0u8; 1 << 20];
        megabyte.iter_mut().step_by(4096).for_each(|byte| *byte = 1);
        held.push(megabyte);
    }
    began.elapsed()
}

/// Lets an earlier master admit all agents to the registry, and kills it.
fn admit_agents(runtime: &Runtime, dir: &Path) -> Result<()> {
    let (master, port) = start_leader(runtime, dir)?;
    let mut connections = runtime.block_on(AgentConnections::connect(port, first_messages(0)?, history))?;
    runtime.block_on(connections.register())?;
    drop(master);
    Ok(())
}

/// Starts a master with its registry in this directory, and waits until it leads.
fn start_leader(runtime: &Runtime, dir: &Path) -> Result<(Process, u16)> {
    let (master, port) = start_master(dir, &[])?;
    wait_until("the master to lead", || {
        runtime.block_on(metric(port, "master/elected")).is_ok_and(|elected| elected == 1.0)
    })?;
    Ok((master, port))
}

/// The first messages of all agents, grouped by shared connection, with this many tasks for each agent.
fn first_messages(tasks: usize) -> Result<Vec<EncodedMessages>> {
    let connections = (0..AGENTS).step_by(AGENTS_PER_CONNECTION);
    connections
        .map(|first| {
            EncodedMessages::encode(
                first,
                (first..first + AGENTS_PER_CONNECTION).map(|n| reregister_message(n, tasks)).collect(),
            )
        })
        .collect()
}

/// The first message of an agent that reregisters.
fn reregister_message(number: usize, tasks: usize) -> from_agent::Body {
    // In the other benchmark, agents without tasks have no id.
    let tasks_or_one: Vec<_> = (0..tasks.max(1)).map(task).collect();
    let mut body = first_message(number, &tasks_or_one);
    if let from_agent::Body::Reregister(message) = &mut body {
        message.tasks.truncate(tasks);
        message.launch_ids.truncate(tasks);
        let named = |n: usize| v1::FrameworkId { value: format!("bench-framework-{}", n % FRAMEWORKS) };
        for (n, task) in message.tasks.iter_mut().enumerate() {
            task.framework_id = named(n);
            task.labels = Some(v1::Labels { labels: (0..LABELS).map(label).collect() });
        }
        let frameworks = if tasks == 0 { 0 } else { FRAMEWORKS };
        let info = message.frameworks[0].clone();
        message.frameworks =
            (0..frameworks).map(|n| v1::FrameworkInfo { id: Some(named(n)), ..info.clone() }).collect();
    }
    body
}

/// The ended tasks of an agent.
fn history(number: usize) -> from_agent::Body {
    let mut ended = task(0);
    ended.framework_id.value = "bench-framework-0".to_owned();
    ended.agent_id = agent_id(number);
    ended.set_state(v1::TaskState::TaskFinished);
    ended.statuses[0].set_state(v1::TaskState::TaskFinished);
    let named =
        |n| v1::Task { task_id: v1::TaskId { value: format!("ended-{number}-{n}") }, ..ended.clone() };
    let completed = (0..HISTORY).map(named).collect();
    from_agent::Body::History(link::History { agent_id: agent_id(number).value, completed })
}

fn label(n: usize) -> v1::Label {
    v1::Label { key: format!("key-{n}"), value: Some(format!("value-{n}")) }
}

/// Number of active agents and running tasks in the master's metrics.
async fn counts(port: u16) -> Result<[f64; 2]> {
    Ok([metric(port, "master/slaves_active").await?, metric(port, "master/tasks_running").await?])
}

async fn metric(port: u16, key: &str) -> Result<f64> {
    let to: HostPort = format!("127.0.0.1:{port}").parse()?;
    let request = HttpRequest { timeout: Duration::from_secs(30), ..HttpRequest::get("/metrics/snapshot") };
    let reply = HttpClient::new().send_request(&to, &request).await?;
    let metrics: serde_json::Value = serde_json::from_slice(&reply.body)?;
    metrics[key].as_f64().with_context(|| format!("the master has no metric {key}"))
}
