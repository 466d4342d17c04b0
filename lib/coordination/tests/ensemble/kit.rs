//! Helpers shared by these tests.

use std::time::Duration;

use coordination::{
    CandidateInfo, HostPort, Leader, LeaderContender as _, LeaderTerm, Leadership, ZooKeeper, ZooKeeperUrl,
};
use integration::Ensemble;
use tokio::sync::watch;
use zookeeper_client::Client;

/// Session timeout in these tests: four of the ensemble's ticks.
pub const SESSION: Duration = Duration::from_secs(2);
/// Timeout of every wait.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

pub fn url(ensemble: &Ensemble, path: &str) -> ZooKeeperUrl {
    ensemble.url(path).parse().unwrap()
}

/// With a login.
pub fn url_as(ensemble: &Ensemble, login: &str, path: &str) -> ZooKeeperUrl {
    format!("zk://{login}@{}{path}", ensemble.connect_string()).parse().unwrap()
}

/// Waits until the client's server has all writes so far. It may be behind the servers that others write to.
pub async fn catch_up(client: &Client) {
    client.sync("/").await.unwrap();
}

pub fn address(port: u16) -> HostPort {
    HostPort { host: "127.0.0.1".to_owned(), port }
}

/// A master that contends.
pub struct Candidate {
    pub zookeeper: ZooKeeper,
    pub leadership: watch::Receiver<Leadership>,
    pub port: u16,
}

impl Candidate {
    pub fn start(url: ZooKeeperUrl, port: u16) -> Candidate {
        Candidate::with_session(url, port, SESSION)
    }

    pub fn with_session(url: ZooKeeperUrl, port: u16, session: Duration) -> Candidate {
        let zookeeper = ZooKeeper::start(url, session);
        let leadership = contend(&zookeeper, port);
        Candidate { zookeeper, leadership, port }
    }

    /// Waits until it leads.
    pub async fn wait_until_leading(&mut self) -> LeaderTerm {
        let port = self.port;
        let led =
            with_timeout(format!("{port} leads"), self.leadership.wait_for(|now| now.term().is_some())).await;
        led.unwrap().term().unwrap().clone()
    }

    /// Waits until it doesn't lead.
    pub async fn wait_until_standby(&mut self) {
        let port = self.port;
        let stood =
            with_timeout(format!("{port} stands by"), self.leadership.wait_for(|now| now.term().is_none()));
        drop(stood.await.unwrap());
    }

    pub fn is_leading(&self) -> bool {
        self.leadership.borrow().term().is_some()
    }
}

pub fn contend(zookeeper: &ZooKeeper, port: u16) -> watch::Receiver<Leadership> {
    let info = format!(
        r#"{{"address":{{"hostname":"m{port}","ip":"127.0.0.1","port":{port}}},"hostname":"m{port}","id":"x","ip":16777343,"port":{port}}}"#
    );
    zookeeper.contend(CandidateInfo { leader: address(port).into(), info })
}

pub async fn with_timeout<T>(what: impl std::fmt::Display, work: impl Future<Output = T>) -> T {
    match tokio::time::timeout(testkit::timeout(TEST_TIMEOUT), work).await {
        Ok(done) => done,
        Err(_) => panic!("timed out: {what}"),
    }
}

/// Waits until the master with this port is published as the leader.
pub async fn wait_for_leader(leader: &mut watch::Receiver<Option<Leader>>, port: Option<u16>) {
    let wanted = |now: &Option<Leader>| now.as_ref().map(|leader| leader.address.port) == port;
    drop(
        with_timeout(format!("{port:?} is published as the leader"), leader.wait_for(wanted)).await.unwrap(),
    );
}
