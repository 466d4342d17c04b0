//! Benchmark: how long a scheduler gets no offers after the leading master was killed, with three masters, a real
//! ensemble and two agents, all with default flags.
//!
//! Most of this time is the wait for the end of the dead master's session, which only `--zk_session_timeout` can
//! shorten. So the time since the next master began to lead is measured, too. That moment is in its log: it has read
//! the registry, and accepts agents and schedulers from then on.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use coordination::{LeaderDetector as _, ZooKeeper, ZooKeeperUrl};
use sdk::scheduler::SchedulerEvent;
use sdk::{Client, Notification, Scheduler, SessionOptions};
use wire::media::ContentType;
use wire::v1::FrameworkInfo;

use super::ensemble::Ensemble;
use super::masters::{LogTime, Masters};
use crate::cluster::{Process, free_port, tepui_binary, wait_for_port};
use crate::figures::{Figures, percentile};

const AGENTS: usize = 2;
const KILLS: usize = 7;
/// Mesos: the default of `--zk_session_timeout`, of masters, agents and schedulers.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout from the kill of a leader to the offers of the next one.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let ensemble = Ensemble::start(dir.path())?;
    let url = ensemble.url("/mesos");
    let masters = Masters::start(dir.path(), &url)?;
    let _agents = (0..AGENTS).map(|n| agent(dir.path(), n, &url)).collect::<Result<Vec<_>>>()?;

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let outages = runtime.block_on(kill_leaders(masters, &url.parse()?))?;

    let of = |what: fn(&Outage) -> Duration| outages.iter().map(what).collect::<Vec<Duration>>();
    let text = |times: &[Duration]| {
        let longest = times.iter().max().copied().unwrap_or_default();
        format!("{:.2} s, longest {:.2} s", percentile(times, 50).as_secs_f64(), longest.as_secs_f64())
    };

    figures.note(
        "time-out of sessions with the ensemble",
        &format!("{} s, the default", SESSION_TIMEOUT.as_secs()),
    );
    let what = format!("SIGKILL of the leader to the first offer, median of {KILLS}");
    figures.note(&what, &text(&of(|outage| outage.until_offer)));
    figures.note("SIGKILL of the leader to the next that leads", &text(&of(|outage| outage.until_leader)));
    let after = of(|outage| outage.until_offer.saturating_sub(outage.until_leader));
    figures.note("that to the first offer", &text(&after));
    let longest = after.iter().max().copied().unwrap_or_default();
    figures.peak("election to the first offer, the longest", longest, Duration::from_millis(1200));
    Ok(())
}

/// Times since a leader was killed.
struct Outage {
    until_leader: Duration,
    until_offer: Duration,
}

/// Starts an agent that finds the leading master in the ensemble.
fn agent(dir: &Path, number: usize, url: &str) -> Result<Process> {
    let port = free_port()?;
    let path = |name: &str| dir.join(format!("agent{number}-{name}"));
    let mut command = Command::new(tepui_binary()?);
    command.args(["agent", "--ip=127.0.0.1", "--resources=cpus:4;mem:1024"]);
    command.arg(format!("--port={port}")).arg(format!("--master={url}"));
    command.arg(format!("--work_dir={}", path("work").display()));
    command.arg(format!("--runtime_dir={}", path("run").display()));
    let agent = Process::start(&mut command, &path("log"))?;
    wait_for_port(port)?;
    Ok(agent)
}

/// Kills one leader after another. The next one is killed only after everything has recovered.
async fn kill_leaders(mut masters: Masters, url: &ZooKeeperUrl) -> Result<Vec<Outage>> {
    let detector = ZooKeeper::start(url.clone(), SESSION_TIMEOUT);
    let leader = detector.leader();
    let info = FrameworkInfo {
        user: "root".into(),
        name: "bench".into(),
        failover_timeout: Some(3600.0),
        ..FrameworkInfo::default()
    };
    let client = Client::new(sdk::http::HttpClient::new(), ContentType::Protobuf);
    let mut scheduler = Scheduler::start(&detector, client, SessionOptions::new(info, 1));
    wait_for_offers(&mut scheduler).await?;

    let mut outages = Vec::new();
    for _ in 0..KILLS {
        let killed = masters.leader_index(&leader)?;
        let (at, began) = (LogTime::now()?, Instant::now());
        masters.kill(killed);
        let until_offer = wait_for_offers(&mut scheduler).await?.duration_since(began);

        let next = masters.leader_index(&leader)?;
        ensure!(next != killed, "the master that was killed leads");
        outages.push(Outage { until_leader: masters.leading_since(next)?.since(at), until_offer });
        masters.start_master(killed)?;
    }
    Ok(outages)
}

/// Waits for a new subscription and then for offers of all agents. Returns when the first offer arrived.
async fn wait_for_offers(scheduler: &mut Scheduler) -> Result<Instant> {
    let all = async {
        let (mut subscribed, mut first, mut agents) = (false, None, BTreeSet::new());
        while agents.len() < AGENTS {
            match scheduler.next().await.context("the session ended")? {
                SchedulerEvent::Notice(Notification::Subscribed { .. }) => subscribed = true,
                SchedulerEvent::Notice(Notification::Event(event)) if subscribed => {
                    let offers = event.offers.unwrap_or_default().offers;
                    if !offers.is_empty() {
                        first.get_or_insert_with(Instant::now);
                    }
                    agents.extend(offers.into_iter().map(|offer| offer.agent_id.value));
                }
                SchedulerEvent::Notice(Notification::Failed { why }) => bail!("the session failed: {why}"),
                SchedulerEvent::Refused { error, .. } => bail!("a call was refused: {error}"),
                SchedulerEvent::Notice(_) => {}
            }
        }
        first.context("no offer")
    };
    tokio::time::timeout(RECOVERY_TIMEOUT, all).await.context("waiting for offers")?
}
