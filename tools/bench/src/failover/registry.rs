//! Benchmark: writes of the registry per second in a real ensemble. They are fenced and split into shards, as a leading
//! master makes them: one at a time, and with many waiting agents.
//!
//! Each write is one transaction that checks the leader's own node and updates the head. If many agents wait, the
//! registrar passes all their writes on, and at most 250 share a transaction. For comparison, one client writes as many
//! bytes to one node with plain `setData`, one at a time. Both use the same server, in turn.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use coordination::{
    CandidateInfo, FencedStore as _, HostPort, Leader, LeaderContender as _, RecordChange, Session,
    ZooKeeper, ZooKeeperStore, ZooKeeperUrl,
};
use prost::Message as _;
use zookeeper_client::{Acls, Client, CreateMode};

use super::ensemble::Ensemble;
use crate::figures::Figures;
use crate::scale::description;

/// Number of agents that are admitted at once, and whose records are changed at once.
const WAITING_AGENTS: usize = 10_000;
/// Number of rounds with single writes, and their duration.
const ROUNDS: usize = 5;
const ROUND_TIME: Duration = Duration::from_secs(1);
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const PEER_NODE: &str = "/peer";

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let ensemble = Ensemble::start(dir.path())?;
    let url: ZooKeeperUrl = ensemble.url_of_one("/bench").parse()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    runtime.block_on(measure(figures, &url))
}

async fn measure(figures: &mut Figures, url: &ZooKeeperUrl) -> Result<()> {
    let coordination = ZooKeeper::start(url.clone(), SESSION_TIMEOUT);
    let mut records = ZooKeeperStore::new(become_leader(&coordination).await?, "tepui_registry");
    records.lead(1).await?;
    let admitted = all_at_once(&mut records, 0).await?;
    let changed = all_at_once(&mut records, 1).await?;

    let peer = Client::connector().with_session_timeout(SESSION_TIMEOUT).connect(&url.servers()).await?;
    let value = record(0, 0);
    peer.create(PEER_NODE, &value, &CreateMode::Persistent.with_acls(Acls::anyone_all())).await?;
    let (mut ours, mut theirs) = (WriteRate::default(), WriteRate::default());
    for _ in 0..ROUNDS {
        ours.add(one_at_a_time(&mut records).await?);
        theirs.add(write_plain(&peer, &value).await?);
    }

    let per_second = |what: &str, rate: f64| figures.note(what, &format!("{rate:.0}/s"));
    let what = format!("plain setData of {} bytes, one at a time", value.len());
    per_second(&what, theirs.per_second());
    per_second("registry writes to the ensemble, one at a time", ours.per_second());
    per_second("registry writes, 10,000 agents admitted at once", admitted);
    per_second("registry writes, 10,000 records changed at once", changed);

    let ratio = |rate: f64| format!("{:.2}", rate / theirs.per_second());
    figures.note("registry writes: ratio to setData, one at a time", &ratio(ours.per_second()));
    figures.note("registry writes: ratio to setData, all at once", &ratio(changed));
    Ok(())
}

/// Opens the session of a leader, whose own node fences its writes.
async fn become_leader(coordination: &ZooKeeper) -> Result<Session> {
    let address: HostPort = "127.0.0.1:5050".parse()?;
    let info = r#"{"address":{"ip":"127.0.0.1","port":5050}}"#.to_owned();
    let mut leadership = coordination.contend(CandidateInfo { leader: Leader::from(address), info });
    let won = leadership.wait_for(|now| now.term().is_some());
    let won = tokio::time::timeout(Duration::from_secs(30), won).await.context("waiting to be elected")??;
    won.term().and_then(|term| term.session.clone()).context("a leader without a session")
}

/// An agent's record in the registry.
fn record(agent: usize, version: usize) -> Vec<u8> {
    let mut info = description(agent);
    info.port = i32::try_from(version).ok();
    info.encode_to_vec()
}

fn put(agent: usize, version: usize) -> RecordChange {
    RecordChange::Put { key: format!("bench-S{agent}"), value: record(agent, version) }
}

/// Writes per second if all of them wait from the beginning.
async fn all_at_once(records: &mut ZooKeeperStore, version: usize) -> Result<f64> {
    let changes: Vec<RecordChange> = (0..WAITING_AGENTS).map(|agent| put(agent, version)).collect();
    let began = Instant::now();
    records.write(changes).await?;
    Ok(WAITING_AGENTS as f64 / began.elapsed().as_secs_f64())
}

/// Number of writes and their total time.
#[derive(Default)]
struct WriteRate {
    writes: u32,
    took: Duration,
}

impl WriteRate {
    fn add(&mut self, (writes, took): (u32, Duration)) {
        self.writes += writes;
        self.took += took;
    }

    fn per_second(&self) -> f64 {
        f64::from(self.writes) / self.took.as_secs_f64()
    }
}

async fn one_at_a_time(records: &mut ZooKeeperStore) -> Result<(u32, Duration)> {
    let (mut writes, began) = (0, Instant::now());
    while began.elapsed() < ROUND_TIME {
        records.write(vec![put(writes as usize % WAITING_AGENTS, 2)]).await?;
        writes += 1;
    }
    Ok((writes, began.elapsed()))
}

async fn write_plain(client: &Client, value: &[u8]) -> Result<(u32, Duration)> {
    let (mut writes, began) = (0, Instant::now());
    while began.elapsed() < ROUND_TIME {
        client.set_data(PEER_NODE, value, None).await?;
        writes += 1;
    }
    Ok((writes, began.elapsed()))
}
