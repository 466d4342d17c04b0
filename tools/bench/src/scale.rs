//! Benchmark of a master with ten thousand agents: memory for each link, agent and task, and the cost of /state and
//! GET_STATE while agents keep sending status updates.
//!
//! The agents are simulated. Each has its own connection and gRPC stream to a real master process.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use model::Role;
use model::random::uuid_text;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;
use wire::link::agent_link_client::AgentLinkClient;
use wire::link::{self, FromAgent, Pong, Register, Reregister, from_agent, from_master};
use wire::v1;

use crate::cluster::{Process, free_port, tepui_binary, wait_for_port};
use crate::figures::{Figures, millis};
use crate::reads;

const LINKS: usize = 5_000;
const AGENTS: usize = 10_000;
const TASKS_PER_AGENT: usize = 10;
/// Number of links that are opened at a time.
const MAX_CONNECTING: usize = 64;
/// Number of descriptors: one for each connection, and some more.
const DESCRIPTORS: u64 = 15_000;
const FRAMEWORK: &str = "bench-framework";

pub fn run(figures: &mut Figures) -> Result<()> {
    raise_descriptor_limit()?;
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let per_agent = links_and_agents(figures, dir.path())?;
    tasks_and_reads(figures, &dir.path().join("second"), per_agent)
}

/// Opens links without messages, then registers their agents. Returns the memory in KB of a link with its agent.
fn links_and_agents(figures: &mut Figures, dir: &Path) -> Result<f64> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (master, port) = start_master(dir, &["--registry=in_memory"])?;
    master.wait_until_idle()?;
    let idle = master.resident_mb()?;
    let simulated = runtime.block_on(SimulatedAgents::connect(port, LINKS, Vec::new(), false))?;
    master.wait_until_idle()?;
    let links = master.resident_mb()?;
    let simulated = runtime.block_on(simulated.register())?;
    let agents = master.resident_mb()?;
    let each = |megabytes: f64| megabytes * 1024.0 / LINKS as f64;
    figures.size("memory of a link in the master, at 5,000", each(links - idle), " KB", 28.0);
    let text = format!("{:.2} KB", each(agents - links));
    figures.note("memory of an agent in the master, without its link", &text);
    drop((runtime, simulated));
    Ok(each(agents - idle))
}

/// Starts another master, with which the agents reregister with ten tasks each, as after a failover.
fn tasks_and_reads(figures: &mut Figures, dir: &Path, per_agent: f64) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (master, port) = start_master(dir, &["--registry=in_memory"])?;
    master.wait_until_idle()?;
    let idle = master.resident_mb()?;

    let tasks = (0..TASKS_PER_AGENT).map(task).collect();
    let started = Instant::now();
    let simulated = runtime.block_on(SimulatedAgents::connect(port, AGENTS, tasks, true))?;
    let simulated = runtime.block_on(simulated.register())?;
    figures.note("10,000 agents with 100,000 tasks come back within", &millis(started.elapsed()));
    let registered_at = Instant::now();

    let all = master.resident_mb()?;
    let tasks_kb = (all - idle) * 1024.0 - per_agent * AGENTS as f64;
    figures.note(
        "memory of a task in the master, at 100,000",
        &format!("{:.2} KB", tasks_kb / (AGENTS * TASKS_PER_AGENT) as f64),
    );

    simulated.busy.store(true, Ordering::Relaxed);
    runtime.block_on(reads::read_state(figures, port, registered_at))?;
    let sent = simulated.updates.load(Ordering::Relaxed);
    figures.note("updates that agents sent meanwhile", &sent.to_string());
    ensure!(sent > 0, "no agent sent an update meanwhile, so the master had nothing to do");
    figures.note("resident memory of the master after these", &format!("{:.0} MB", master.resident_mb()?));
    drop((runtime, simulated));
    Ok(())
}

/// Raises the limit of open files of this process, and so of the master that it starts: both have a connection for each
/// agent.
pub fn raise_descriptor_limit() -> Result<()> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let wanted = maximum.map_or(DESCRIPTORS, |limit| limit.min(DESCRIPTORS));
    ensure!(
        wanted >= DESCRIPTORS,
        "this needs {DESCRIPTORS} descriptors, and only {wanted} are allowed (ulimit -Hn)"
    );
    setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum })
        .context("raising the limit of descriptors")
}

/// Starts a master with additional flags, and waits until it listens.
pub fn start_master(dir: &Path, flags: &[&str]) -> Result<(Process, u16)> {
    fs::create_dir_all(dir)?;
    let port = free_port()?;
    let mut command = Command::new(tepui_binary()?);
    command.args(["master", "--ip=127.0.0.1"]).args(flags);
    command.arg(format!("--port={port}")).arg(format!("--work_dir={}", dir.join("master").display()));
    let master = Process::start(&mut command, &dir.join("master.log"))?;
    wait_for_port(port)?;
    Ok((master, port))
}

/// Simulated agents with a link each. They answer pings until this is dropped.
pub struct SimulatedAgents {
    count: usize,
    /// Whether the agents may send their first message.
    may_register: watch::Sender<bool>,
    admitted: mpsc::Receiver<()>,
    /// Whether the agents send updates for their tasks after each ping.
    busy: Arc<AtomicBool>,
    /// Number of updates that were sent.
    updates: Arc<AtomicU64>,
}

/// Data that all agents share.
#[derive(Clone)]
struct Shared {
    port: u16,
    tasks: Arc<Vec<v1::Task>>,
    permits: Arc<Semaphore>,
    linked: mpsc::Sender<()>,
    may_register: watch::Receiver<bool>,
    admitted: mpsc::Sender<()>,
    busy: Arc<AtomicBool>,
    updates: Arc<AtomicU64>,
}

impl SimulatedAgents {
    /// Opens links for agents with these tasks. They register at once, or send nothing yet.
    pub async fn connect(
        port: u16,
        count: usize,
        tasks: Vec<v1::Task>,
        at_once: bool,
    ) -> Result<SimulatedAgents> {
        let (linked_sender, mut linked) = mpsc::channel(count);
        let (admitted_sender, admitted) = mpsc::channel(count);
        let (may_register, may_register_receiver) = watch::channel(at_once);
        let (busy, updates) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let shared = Shared {
            port,
            tasks: Arc::new(tasks),
            permits: Arc::new(Semaphore::new(MAX_CONNECTING)),
            linked: linked_sender,
            may_register: may_register_receiver,
            admitted: admitted_sender,
            busy: busy.clone(),
            updates: updates.clone(),
        };

        for number in 0..count {
            let shared = shared.clone();
            tokio::spawn(async move {
                if let Err(error) = agent(number, shared).await {
                    eprintln!("simulated agent {number}: {error:#}");
                }
            });
        }
        drop(shared);

        all_of(count, &mut linked).await.context("linking the agents")?;
        Ok(SimulatedAgents { count, may_register, admitted, busy, updates })
    }

    /// Lets the agents register, and waits until the master has admitted all of them.
    pub async fn register(mut self) -> Result<SimulatedAgents> {
        self.may_register.send_replace(true);
        all_of(self.count, &mut self.admitted).await.context("registering the agents")?;
        Ok(self)
    }
}

async fn all_of(count: usize, received: &mut mpsc::Receiver<()>) -> Result<()> {
    let all = async {
        for _ in 0..count {
            received.recv().await.context("an agent gave up")?;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(Duration::from_secs(300), all).await?
}

/// Runs one agent until its link ends.
async fn agent(number: usize, shared: Shared) -> Result<()> {
    let permit = shared.permits.acquire().await?;
    let to = format!("http://127.0.0.1:{}", shared.port);
    let channel = Endpoint::from_shared(to)?.connect().await?;
    drop(permit);

    let (sender, outgoing) = mpsc::channel(8);
    let mut client = AgentLinkClient::new(channel);
    // The master answers the call only after the agent's first message.
    let attached = client.attach(ReceiverStream::new(outgoing));
    let mut may_register = shared.may_register.clone();
    let first_sent = async {
        shared.linked.send(()).await?;
        may_register.wait_for(|may| *may).await?;
        let permit = shared.permits.acquire().await?;
        sender.send(FromAgent { body: Some(first_message(number, &shared.tasks)) }).await?;
        anyhow::Ok(permit)
    };
    let (attached, permit) = tokio::join!(attached, first_sent);
    let (mut incoming, mut permit) = (attached?.into_inner(), Some(permit?));

    while let Some(message) = incoming.message().await? {
        match message.body {
            Some(from_master::Body::Registered(_)) => {
                permit.take();
                shared.admitted.send(()).await?;
            }
            Some(from_master::Body::Ping(ping)) => {
                let pong = Pong { sequence: ping.sequence, problem: None, is_disk_full: None };
                sender.send(FromAgent { body: Some(from_agent::Body::Pong(pong)) }).await?;
                if shared.busy.load(Ordering::Relaxed) {
                    send_updates(number, ping.sequence, &shared, &sender).await?;
                }
            }
            Some(from_master::Body::Refused(refused)) => anyhow::bail!("refused: {}", refused.message),
            _ => {}
        }
    }
    Ok(())
}

/// Sends an update for each task: it is still running.
async fn send_updates(
    number: usize,
    sequence: u64,
    shared: &Shared,
    sender: &mpsc::Sender<FromAgent>,
) -> Result<()> {
    for (i, task) in shared.tasks.iter().enumerate() {
        let mut status = task.statuses[0].clone();
        status.task_id = task_id(number, i);
        status.agent_id = Some(agent_id(number));
        let uuid = (number as u128) << 96 | (i as u128) << 64 | u128::from(sequence);
        status.uuid = Some(uuid.to_be_bytes().to_vec().into());
        let status = link::Status {
            framework_id: FRAMEWORK.to_owned(),
            status: Some(status),
            latest_state: v1::TaskState::TaskRunning.into(),
            end_reason: None,
            launch_id: launch_id(number, i),
        };
        sender.send(FromAgent { body: Some(from_agent::Body::Status(status)) }).await?;
        shared.updates.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

pub fn agent_id(number: usize) -> v1::AgentId {
    v1::AgentId { value: format!("bench-S{number}") }
}

fn task_id(number: usize, i: usize) -> v1::TaskId {
    v1::TaskId { value: format!("task-{number}-{i}") }
}

fn launch_id(number: usize, i: usize) -> String {
    uuid_text(&((number as u128) << 64 | i as u128).to_be_bytes())
}

/// An agent's description without its id.
pub fn description(number: usize) -> v1::AgentInfo {
    let total = model::resources::parse("cpus:16;mem:65536;disk:100000;ports:[31000-32000]", &Role::star());
    v1::AgentInfo {
        hostname: format!("host{number}.example"),
        port: Some(5051),
        resources: total.expect("these are resources").to_wire(),
        ..Default::default()
    }
}

/// An agent's first message: with tasks it reregisters.
pub fn first_message(number: usize, tasks: &[v1::Task]) -> from_agent::Body {
    let id = agent_id(number);
    let agent = description(number);
    let address = format!("10.{}.{}.{}:5051", number >> 16, (number >> 8) & 255, number & 255);
    let capabilities = vec!["MULTI_ROLE".to_owned(), "HIERARCHICAL_ROLE".to_owned()];
    let (version, incarnation) = ("1.11.0".to_owned(), format!("{number}"));

    if tasks.is_empty() {
        let register = Register {
            version,
            agent: Some(agent),
            address,
            capabilities,
            incarnation,
            level: wire::link::LEVEL,
            ..Default::default()
        };
        return from_agent::Body::Register(register);
    }

    let agent = v1::AgentInfo { id: Some(id.clone()), ..agent };
    let agent_tasks = tasks.iter().enumerate().map(|(i, task)| v1::Task {
        task_id: task_id(number, i),
        agent_id: id.clone(),
        ..task.clone()
    });
    from_agent::Body::Reregister(Reregister {
        version,
        agent: Some(agent),
        address,
        capabilities,
        incarnation,
        tasks: agent_tasks.collect(),
        frameworks: vec![framework()],
        level: wire::link::LEVEL,
        launch_ids: (0..tasks.len()).map(|i| launch_id(number, i)).collect(),
        ..Default::default()
    })
}

/// The framework to which these tasks belong.
pub fn framework() -> v1::FrameworkInfo {
    v1::FrameworkInfo {
        user: "root".to_owned(),
        name: "bench".to_owned(),
        id: Some(v1::FrameworkId { value: FRAMEWORK.to_owned() }),
        failover_timeout: Some(3600.0),
        checkpoint: Some(true),
        ..Default::default()
    }
}

/// A running task as an agent reports it.
pub fn task(_: usize) -> v1::Task {
    let resources = model::resources::parse("cpus:0.5;mem:512", &Role::star()).expect("these are resources");
    let status = v1::TaskStatus {
        state: v1::TaskState::TaskRunning.into(),
        timestamp: Some(1_700_000_000.5),
        uuid: Some(vec![7; 16].into()),
        ..Default::default()
    };
    v1::Task {
        name: "bench".to_owned(),
        framework_id: v1::FrameworkId { value: FRAMEWORK.to_owned() },
        state: v1::TaskState::TaskRunning.into(),
        resources: resources.allocated_to(Some(&Role::star())).to_wire(),
        statuses: vec![status],
        status_update_state: Some(v1::TaskState::TaskRunning.into()),
        status_update_uuid: Some(vec![7; 16].into()),
        ..Default::default()
    }
}
