//! Benchmark: the leading master is killed every 20 seconds while 5,000 agents run 50,000 tasks. No task is lost or
//! duplicated, and offers soon continue. `KILLS=180` runs it for an hour (`tools/scripts/soak.sh kills`).
//!
//! Masters and ensemble are real, and so is the scheduler's session. The agents are simulated. Each has its own
//! connection and a history: it reports as many ended tasks as an agent may.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use coordination::{Leader, LeaderDetector as _, ZooKeeper};
use model::random::SeededRng;
use sdk::scheduler::SchedulerEvent;
use sdk::{Client, Notification, Scheduler, SessionOptions};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Endpoint;
use wire::link::agent_link_client::AgentLinkClient;
use wire::link::{FromAgent, History, MAX_COMPLETED, Pong, from_agent, from_master};
use wire::media::ContentType;
use wire::v1::scheduler::{Call, call};
use wire::v1::{Task, TaskId, TaskState, TaskStatus};

use super::ensemble::{Ensemble, check_installed};
use super::masters::{LogTime, Masters};
use crate::figures::{Figures, millis, percentile};
use crate::scale::{agent_id, first_message, framework, raise_descriptor_limit, task};
use crate::worker::is_rerun;

const AGENTS: usize = 5_000;
const TASKS_PER_AGENT: usize = 10;
/// Number of ended tasks that an agent reports when it reregisters: those of its last minute.
const RECENT_TASKS: usize = 10;
const KILLS: usize = 3;
/// Interval between two kills.
const KILL_INTERVAL: Duration = Duration::from_secs(20);
/// The default of `--zk_session_timeout`.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout until all agents are back and offered.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum pause of an agent before it tries again. Mesos: `--registration_backoff_factor`, 1 s.
const MAX_PAUSE_MS: u64 = 1000;

pub fn run(figures: &mut Figures) -> Result<()> {
    check_installed()?;
    raise_descriptor_limit()?;
    let kills = match std::env::var("KILLS") {
        Ok(kills) if !is_rerun() => kills.parse().context("KILLS is a number")?,
        _ => KILLS,
    };

    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let ensemble = Ensemble::start(dir.path())?;
    let url = ensemble.url("/mesos");
    let masters = Masters::start(dir.path(), &url)?;

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let outages = runtime.block_on(async {
        let detector = ZooKeeper::start(url.parse()?, SESSION_TIMEOUT);
        kill_leaders(masters, &detector, kills).await
    })?;

    let first: Vec<Duration> = outages.iter().map(|outage| outage.until_offer).collect();
    let all: Vec<Duration> = outages.iter().map(|outage| outage.until_all_offers).collect();
    figures.note("leaders killed under 5,000 agents with 50,000 tasks", &kills.to_string());
    figures.note("election to the first offer, median", &millis(percentile(&first, 50)));
    figures.aim("election to the first offer, the longest", percentile(&first, 100), Duration::from_secs(3));
    figures.time("election to offers of all agents, median", percentile(&all, 50), Duration::from_secs(3));
    figures.note("the same, the longest", &millis(percentile(&all, 100)));
    Ok(())
}

/// Times since the next master began to lead.
struct Outage {
    until_offer: Duration,
    until_all_offers: Duration,
}

async fn kill_leaders(mut masters: Masters, detector: &ZooKeeper, kills: usize) -> Result<Vec<Outage>> {
    let leader = detector.leader();
    let tasks: Arc<Vec<Task>> = Arc::new((0..TASKS_PER_AGENT).map(task).collect());
    let mut agents = JoinSet::new();
    for number in 0..AGENTS {
        agents.spawn(agent(number, leader.clone(), tasks.clone()));
    }

    let client = Client::new(sdk::http::HttpClient::new(), ContentType::Protobuf);
    let scheduler = Scheduler::start(detector, client, SessionOptions::new(framework(), 1));
    let mut view = SchedulerView {
        scheduler,
        subscribed: false,
        first: None,
        offered: BTreeSet::new(),
        answers: BTreeMap::new(),
    };
    view.run_until("offers of all agents", SchedulerView::has_all_offers).await?;
    view.reconcile().await?;

    let mut outages = Vec::new();
    for _ in 0..kills {
        let killed = masters.leader_index(&leader)?;
        let (at, began) = (LogTime::now()?, Instant::now());
        masters.kill(killed);
        view.subscribed = false;
        view.run_until("offers of all agents after a kill", SchedulerView::has_all_offers).await?;
        let (first, all_offered) = (view.first.context("no offer")?, Instant::now());

        let next = masters.leader_index(&leader)?;
        ensure!(next != killed, "the master that was killed leads");
        let led = began + masters.leading_since(next)?.since(at);
        let since = |moment: Instant| moment.saturating_duration_since(led);
        outages.push(Outage { until_offer: since(first), until_all_offers: since(all_offered) });

        view.reconcile().await?;
        masters.start_master(killed)?;
        view.run_for((began + KILL_INTERVAL).saturating_duration_since(Instant::now())).await?;
    }
    Ok(outages)
}

/// The scheduler's record of the offers and answers that it has received.
struct SchedulerView {
    scheduler: Scheduler,
    subscribed: bool,
    /// When the first offer after the subscription arrived.
    first: Option<Instant>,
    /// Agents whose resources are offered.
    offered: BTreeSet<String>,
    /// Number of the master's answers for each task.
    answers: BTreeMap<String, usize>,
}

impl SchedulerView {
    fn has_all_offers(&self) -> bool {
        self.subscribed && self.offered.len() == AGENTS
    }

    /// Checks that the leader knows every task once, and that it runs.
    async fn reconcile(&mut self) -> Result<()> {
        self.answers.clear();
        let everything = call::Reconcile { tasks: Vec::new() };
        let reconcile = Call {
            r#type: Some(call::Type::Reconcile.into()),
            reconcile: Some(everything),
            ..Call::default()
        };
        self.scheduler.call(reconcile).await;
        let all = AGENTS * TASKS_PER_AGENT;
        self.run_until("an answer for each task", |view| view.answers.len() == all).await?;
        let twice = self.answers.iter().find(|(_, times)| **times > 1);
        ensure!(twice.is_none(), "the master knows a task twice: {twice:?}");
        Ok(())
    }

    async fn run_until(&mut self, what: &str, done: impl Fn(&SchedulerView) -> bool) -> Result<()> {
        let run = async {
            while !done(self) {
                self.handle_next().await?;
            }
            anyhow::Ok(())
        };
        let run = tokio::time::timeout(RECOVERY_TIMEOUT, run).await;
        run.with_context(|| {
            let (offered, answers) = (self.offered.len(), self.answers.len());
            format!(
                "no {what} within {RECOVERY_TIMEOUT:?}: {offered} agents offered, {answers} tasks reported"
            )
        })?
    }

    async fn run_for(&mut self, time: Duration) -> Result<()> {
        let run = async {
            loop {
                self.handle_next().await?;
            }
        };
        tokio::time::timeout(time, run).await.unwrap_or(Ok(()))
    }

    async fn handle_next(&mut self) -> Result<()> {
        match self.scheduler.next().await.context("the session ended")? {
            SchedulerEvent::Notice(Notification::Subscribed { .. }) => {
                (self.subscribed, self.first) = (true, None);
                self.offered.clear();
            }
            SchedulerEvent::Notice(Notification::Event(event)) => {
                for offer in event.offers.into_iter().flat_map(|offers| offers.offers) {
                    self.first.get_or_insert_with(Instant::now);
                    self.offered.insert(offer.agent_id.value);
                }
                event.update.map_or(Ok(()), |update| self.on_status(update.status))?;
            }
            SchedulerEvent::Notice(Notification::Failed { why }) => bail!("the session failed: {why}"),
            SchedulerEvent::Refused { error, .. } => bail!("a call was refused: {error}"),
            SchedulerEvent::Notice(_) => {}
        }
        Ok(())
    }

    fn on_status(&mut self, status: TaskStatus) -> Result<()> {
        ensure!(status.state() == TaskState::TaskRunning, "a task runs, but the master reports {status:?}");
        *self.answers.entry(status.task_id.value).or_default() += 1;
        Ok(())
    }
}

/// Runs an agent that follows the leading master for ever.
async fn agent(number: usize, mut leader: watch::Receiver<Option<Leader>>, tasks: Arc<Vec<Task>>) {
    let (mut random, mut epoch) = (SeededRng::new(number as u64), 0);
    loop {
        let found = leader.wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        let Some(found) = found else { return };
        tokio::time::sleep(Duration::from_millis(random.below(MAX_PAUSE_MS))).await;
        // The agent tries again after any error. The scheduler's offers show whether all agents are back.
        let _ = run_link(number, found.address.port, &tasks, &mut epoch).await;
    }
}

/// Runs one link until it ends.
async fn run_link(number: usize, port: u16, tasks: &[Task], epoch: &mut u64) -> Result<()> {
    let channel = Endpoint::from_shared(format!("http://127.0.0.1:{port}"))?.connect().await?;
    let (sender, outgoing) = mpsc::channel(8);

    let mut first = first_message(number, tasks);
    if let from_agent::Body::Reregister(message) = &mut first {
        message.epoch = *epoch;
        message.completed = history(&message.tasks[0], number, RECENT_TASKS);
    }
    sender.send(FromAgent { body: Some(first) }).await?;
    let mut incoming =
        AgentLinkClient::new(channel).attach(ReceiverStream::new(outgoing)).await?.into_inner();

    while let Some(message) = incoming.message().await? {
        *epoch = message.epoch.max(*epoch);
        match message.body {
            Some(from_master::Body::Ping(ping)) => {
                let pong = Pong { sequence: ping.sequence, problem: None, is_disk_full: None };
                sender.send(FromAgent { body: Some(from_agent::Body::Pong(pong)) }).await?;
            }
            Some(from_master::Body::TellHistory(_)) => {
                let agent_id = agent_id(number);
                let like = Task { agent_id: agent_id.clone(), ..tasks[0].clone() };
                let history =
                    History { agent_id: agent_id.value, completed: history(&like, number, MAX_COMPLETED) };
                sender.send(FromAgent { body: Some(from_agent::Body::History(history)) }).await?;
            }
            Some(from_master::Body::Refused(refused)) => bail!("refused: {}", refused.message),
            _ => {}
        }
    }
    Ok(())
}

/// An agent's last ended tasks.
fn history(like: &Task, number: usize, count: usize) -> Vec<Task> {
    (MAX_COMPLETED - count..MAX_COMPLETED).map(|n| ended_task(like, number, n)).collect()
}

/// An ended task as the agent reports it.
fn ended_task(like: &Task, number: usize, n: usize) -> Task {
    let status = |state: TaskState, n: usize| TaskStatus {
        task_id: TaskId { value: format!("ended-{number}-{n}") },
        state: state.into(),
        timestamp: Some(1_700_000_000.0 + n as f64),
        uuid: Some(((number as u128) << 64 | n as u128).to_be_bytes().to_vec().into()),
        agent_id: Some(like.agent_id.clone()),
        ..TaskStatus::default()
    };
    let statuses = vec![status(TaskState::TaskRunning, 2 * n), status(TaskState::TaskFinished, 2 * n + 1)];
    Task {
        task_id: statuses[0].task_id.clone(),
        state: TaskState::TaskFinished.into(),
        statuses,
        status_update_state: None,
        status_update_uuid: None,
        ..like.clone()
    }
}
