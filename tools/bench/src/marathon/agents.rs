//! Simulated agents that report each task as running when it is launched, and as ended when it is killed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};
use wire::link::agent_link_client::AgentLinkClient;
use wire::link::agent_tunnel_client::AgentTunnelClient;
use wire::link::{FromAgent, Piece, Pong, Status, from_agent, from_master};
use wire::v1::task_status::Source;
use wire::v1::{AgentId, Task, TaskId, TaskState, TaskStatus};

use crate::scale::first_message;

/// Timeout until all agents are registered, or all tasks run or have ended.
const TASKS_TIMEOUT: Duration = Duration::from_secs(300);
/// Number of agents that register at a time.
const MAX_REGISTERING: usize = 64;

/// Registered agents, each with its own link. They disconnect when this is dropped.
pub struct Agents {
    /// Number of running tasks on all agents.
    running: watch::Sender<usize>,
    _links: JoinSet<()>,
}

impl Agents {
    /// Registers new agents with the master on this port.
    pub async fn register(port: u16, count: usize) -> Result<Agents> {
        Agents::reregister(port, count, Vec::new()).await
    }

    /// Reregisters agents that each have these tasks already. These tasks keep running and aren't counted.
    pub async fn reregister(port: u16, count: usize, tasks: Vec<Task>) -> Result<Agents> {
        let (tasks, permits) = (Arc::new(tasks), Arc::new(Semaphore::new(MAX_REGISTERING)));
        let (running, _) = watch::channel(0);
        let (registered_sender, mut registered) = mpsc::channel(count);

        let mut links = JoinSet::new();
        for number in 0..count {
            let (registered_sender, running) = (registered_sender.clone(), running.clone());
            let (tasks, permits) = (tasks.clone(), permits.clone());
            links.spawn(async move {
                let first = first_message(number, &tasks);
                if let Err(error) = agent(number, port, first, permits, registered_sender, running).await {
                    eprintln!("simulated agent {number}: {error:#}");
                }
            });
        }
        drop(registered_sender);

        let all = async {
            for _ in 0..count {
                registered.recv().await.context("an agent gave up")?;
            }
            anyhow::Ok(())
        };
        tokio::time::timeout(TASKS_TIMEOUT, all).await.context("registering the agents")??;
        Ok(Agents { running, _links: links })
    }

    /// Waits until this many tasks run.
    pub async fn wait_for_tasks(&self, count: usize) -> Result<()> {
        let mut running = self.running.subscribe();
        let reached =
            tokio::time::timeout(TASKS_TIMEOUT, running.wait_for(|running| *running == count)).await;
        reached.with_context(|| format!("{} tasks run, not {count}", *self.running.borrow()))??;
        Ok(())
    }
}

/// Runs one agent until its link ends.
async fn agent(
    number: usize,
    port: u16,
    first: from_agent::Body,
    permits: Arc<Semaphore>,
    registered: mpsc::Sender<()>,
    running: watch::Sender<usize>,
) -> Result<()> {
    let mut permit = Some(permits.acquire().await?);
    let channel = Endpoint::from_shared(format!("http://127.0.0.1:{port}"))?.connect().await?;
    let (sender, outgoing) = mpsc::channel(64);
    sender.send(FromAgent { body: Some(first) }).await?;
    let mut incoming =
        AgentLinkClient::new(channel.clone()).attach(ReceiverStream::new(outgoing)).await?.into_inner();

    let mut statuses = Statuses { number, agent: AgentId::default(), last_update: 0 };
    let mut tasks = BTreeSet::new();
    while let Some(message) = incoming.message().await? {
        let answer: from_agent::Body = match message.body {
            Some(from_master::Body::Registered(message)) => {
                statuses.agent.value = message.agent_id;
                permit.take();
                registered.send(()).await?;
                continue;
            }
            Some(from_master::Body::Ping(ping)) => {
                Pong { sequence: ping.sequence, problem: None, is_disk_full: None }.into()
            }
            Some(from_master::Body::RunTask(run)) => {
                let framework = run.framework.and_then(|framework| framework.id);
                let framework = framework.context("a task of no framework")?.value;
                let task = run.task.context("nothing to run")?.task_id;
                tasks.insert(task.value.clone());
                running.send_modify(|running| *running += 1);
                statuses.next((framework, task, run.launch_id), TaskState::TaskRunning).into()
            }
            // If a scheduler gets no update after a kill, it sends the kill again.
            Some(from_master::Body::KillTask(kill)) if tasks.remove(&kill.task_id) => {
                running.send_modify(|running| *running -= 1);
                let task = TaskId { value: kill.task_id };
                statuses.next((kill.framework_id, task, kill.launch_id), TaskState::TaskKilled).into()
            }
            Some(from_master::Body::OpenTunnel(request)) => {
                tokio::spawn(serve_tunnel(channel.clone(), Piece { data: request.token }));
                continue;
            }
            Some(from_master::Body::Refused(refused)) => bail!("refused: {}", refused.message),
            _ => continue,
        };
        sender.send(FromAgent { body: Some(answer) }).await?;
    }
    Ok(())
}

/// Responds to each HTTP request with 404. A request is short enough to arrive in a single message.
async fn serve_tunnel(channel: Channel, token: Piece) -> Result<()> {
    const RESPONSE: &[u8] = b"HTTP/1.1 404 Not Found\r\ncontent-length: 7\r\n\r\nno file";

    let (pieces, outgoing) = mpsc::channel(1);
    pieces.send(token).await?;
    let mut requests =
        AgentTunnelClient::new(channel).open(ReceiverStream::new(outgoing)).await?.into_inner();
    while requests.message().await?.is_some() {
        pieces.send(Piece { data: RESPONSE.into() }).await?;
    }
    Ok(())
}

/// Sends an agent's status updates.
struct Statuses {
    number: usize,
    agent: AgentId,
    last_update: u64,
}

impl Statuses {
    fn next(
        &mut self,
        (framework_id, task_id, launch_id): (String, TaskId, String),
        state: TaskState,
    ) -> Status {
        self.last_update += 1;
        let uuid = (self.number as u128) << 64 | u128::from(self.last_update);
        let status = TaskStatus {
            task_id,
            state: state.into(),
            source: Some(Source::Executor.into()),
            agent_id: Some(self.agent.clone()),
            timestamp: Some(1_700_000_000.5 + self.last_update as f64),
            uuid: Some(uuid.to_be_bytes().to_vec().into()),
            ..TaskStatus::default()
        };
        let latest_state = state.into();
        Status { framework_id, status: Some(status), latest_state, end_reason: None, launch_id }
    }
}
