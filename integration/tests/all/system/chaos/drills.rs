//! Faults that only one particular fence can stop. A fence is a check that keeps a deposed leader from acting: the
//! lease, the ensemble's check of a registry write, or the epoch. Each drill stops and continues processes so that all
//! other fences have no effect, and is repeated until its fence was seen to act, since a busy machine may be too slow
//! for one try.

use std::io;
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use integration::freezer::{Freezer, Threads};
use integration::http2::{Connection, message};
use integration::masters::PATH;
use integration::{OrFail, zookeeper};
use prost::Message as _;
use wire::link::from_master::Body;
use wire::link::{FromMaster, Ping};

use super::cluster::{ChaosCluster, MASTERS};
use super::registry::History;
use super::scheduler::ChaosScheduler;
use super::short_lived_agents::{ADMISSION_ONLY, send_registration};
use super::{ROUND_PAUSE, logs, run_round};

/// Maximum number of tries of each drill.
const MAX_TRIES: usize = 15;
/// Time for a call to reach the leader's event loop.
const QUEUE_DELAY: Duration = Duration::from_millis(200);
/// Timeout until the cluster is ready for a try, and for the session of a frozen master to end.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for steps that must happen within a lease.
const WITHIN_LEASE: Duration = Duration::from_millis(1300);
/// Timeout until a fence's log line appears.
const LOG_TIMEOUT: Duration = Duration::from_secs(1);
/// Name of the thread in which a master decides.
const EVENT_LOOP: &str = "loop";
/// Log messages of masters and agents. They must be the same as in the product.
const LEADING: &str = " leading epoch=";
const TAKEN_OVER: &str = " registry taken over ";
const FOLLOWING: &str = " following a new leading master ";
const LEASE_RAN_OUT: &str = "its lease expired";
const REFUSED: &str = "the agent has seen epoch";
const IGNORED: &str = "Ignoring a master of epoch";

/// A drill, named for what happens in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drill {
    /// Tests the lease. A leader is frozen until its session has ended, with launches in its event loop's queue. Then
    /// the loop continues before all other threads: only the lease shows it that another master leads now.
    LoopContinuesFirst,
    /// Tests the ensemble's check. A leader is frozen for a moment, and its node is removed by hand. Then it continues,
    /// well within its lease and its session, with a write of the registry to make: only the ensemble can refuse that.
    LateWrite,
    /// Tests the epoch. A leader continues within its lease without learning that its node was removed, and an agent
    /// that has followed its successor is connected to it again: it refuses the agent only because the agent sends its
    /// last epoch. Then the agent is connected to a master that doesn't check the epoch: only the agent itself can
    /// refuse that one.
    AgentReturns,
}

const ALL: [Drill; 3] = [Drill::LoopContinuesFirst, Drill::LateWrite, Drill::AgentReturns];

/// Checks that every drill has shown its fence.
#[track_caller]
pub fn check_all_seen(cluster: &ChaosCluster) {
    for drill in ALL {
        assert!(drill.fence_count(cluster) > 0, "{drill:?}: its fence was never seen at work");
    }
}

impl Drill {
    /// How often its fence has acted so far.
    fn fence_count(self, cluster: &ChaosCluster) -> usize {
        match self {
            Drill::LoopContinuesFirst => {
                (0..MASTERS).map(|master| logs::count(&cluster.masters.log(master), LEASE_RAN_OUT)).sum()
            }
            Drill::LateWrite => History::from_transactions(&cluster.masters.ensemble.history()).late_writes(),
            Drill::AgentReturns => {
                let logged = |what| logs::count(&cluster.log_behind_proxy(), what);
                logged(REFUSED).min(logged(IGNORED))
            }
        }
    }

    /// Runs the drill. The checker finds out later whether a wrong action got through.
    pub fn run(self, cluster: &mut ChaosCluster, schedulers: &mut [ChaosScheduler]) {
        for number in 1..=MAX_TRIES {
            let before = while_working(cluster, schedulers, || self.fence_count(cluster));
            let Some(leader) = wait_ready(cluster, schedulers) else { continue };
            match self {
                Drill::LoopContinuesFirst => loop_continues_first(cluster, schedulers, leader),
                Drill::LateWrite => late_write(cluster, leader),
                Drill::AgentReturns => agent_returns(cluster, leader),
            }
            cluster.network.heal();
            // A master that was deposed by hand leads until its lease ends, and only the tested fence stops it: until
            // then the schedulers must not send it work.
            poll_until(testkit::timeout(READY_TIMEOUT), || at_most_one_leads(cluster).then_some(()));
            let seen = || poll_until(LOG_TIMEOUT, || (self.fence_count(cluster) > before).then_some(()));
            if while_working(cluster, schedulers, seen).is_some() {
                println!("           its fence was seen at try {number}");
                return;
            }
        }
        println!("           its fence was not seen");
    }
}

/// Runs `work` on another thread while the schedulers keep working.
fn while_working<T: Send>(
    cluster: &ChaosCluster,
    schedulers: &mut [ChaosScheduler],
    work: impl FnOnce() -> T + Send,
) -> T {
    std::thread::scope(|scope| {
        let work = scope.spawn(work);
        while !work.is_finished() {
            run_round(cluster, schedulers);
            std::thread::park_timeout(ROUND_PAUSE);
        }
        work.join().or_fail("the work on the other thread")
    })
}

/// Whether at most one master reports that it leads.
fn at_most_one_leads(cluster: &ChaosCluster) -> bool {
    (0..MASTERS).filter(|master| cluster.masters.leads(*master)).count() <= 1
}

/// Waits until a master leads and the agent behind the test's proxy is registered with it.
fn wait_ready(cluster: &ChaosCluster, schedulers: &mut [ChaosScheduler]) -> Option<u16> {
    poll_until(testkit::timeout(READY_TIMEOUT), || {
        run_round(cluster, schedulers);
        let leader = cluster.leader()?;
        let led = logs::epoch(&cluster.masters.log(leader), LEADING)?;
        let offers = schedulers.iter().map(ChaosScheduler::offers).sum::<usize>();
        let is_registered = logs::epoch(&cluster.log_behind_proxy(), FOLLOWING) == Some(led);
        (offers > 0 && is_registered && cluster.masters.leads(leader)).then_some(leader)
    })
}

fn loop_continues_first(cluster: &ChaosCluster, schedulers: &mut [ChaosScheduler], leader: u16) {
    let Some(pid) = cluster.masters.pid(leader) else { return };
    let epoch = logs::epoch(&cluster.masters.log(leader), LEADING);
    let freezer = Freezer::of(pid, EVENT_LOOP);
    freezer.freeze(Threads::Named);
    schedulers.iter_mut().for_each(ChaosScheduler::launch_without_waiting);
    std::thread::park_timeout(QUEUE_DELAY);
    freezer.freeze(Threads::Others);
    poll_until(testkit::timeout(READY_TIMEOUT), || {
        run_round(cluster, schedulers);
        other_master_with(cluster, leader, epoch, LEADING)
    });
    let log = cluster.masters.log(leader);
    let before = logs::count(&log, LEASE_RAN_OUT);
    freezer.thaw(Threads::Named);
    poll_until(LOG_TIMEOUT, || (logs::count(&log, LEASE_RAN_OUT) > before).then_some(()));
}

fn late_write(cluster: &ChaosCluster, leader: u16) {
    let Some(pid) = cluster.masters.pid(leader) else { return };
    let epoch = logs::epoch(&cluster.masters.log(leader), LEADING);
    let freezer = Freezer::of(pid, EVENT_LOOP);
    freezer.freeze(Threads::Named);
    // The agent's admission is the write of the registry.
    let registration = send_registration(cluster.masters.address(leader), ADMISSION_ONLY);
    std::thread::park_timeout(QUEUE_DELAY);
    freezer.freeze(Threads::Others);
    if remove_leader_node(cluster, leader).is_ok() {
        poll_until(WITHIN_LEASE, || other_master_with(cluster, leader, epoch, TAKEN_OVER));
    }
    // The loop decides first, so its write is under way when the ensemble reports the removal.
    freezer.thaw(Threads::Named);
    freezer.thaw(Threads::Others);
    poll_until(LOG_TIMEOUT, || (Drill::LateWrite.fence_count(cluster) > 0).then_some(()));
    drop(registration);
}

fn agent_returns(cluster: &ChaosCluster, leader: u16) {
    let epoch = logs::epoch(&cluster.masters.log(leader), LEADING);
    let host = cluster.masters()[usize::from(leader)].clone();
    cluster.network.drop_packets(&cluster.servers(), &[host]);
    if remove_leader_node(cluster, leader).is_err() {
        return;
    }
    let Some(next) = poll_until(WITHIN_LEASE, || other_master_with(cluster, leader, epoch, LEADING)) else {
        return;
    };
    cluster.agent_proxy.redirect(cluster.masters.address(next));
    let follows = || logs::epoch(&cluster.log_behind_proxy(), FOLLOWING).filter(|now| Some(*now) > epoch);
    if let (Some(_), Some(epoch)) = (poll_until(WITHIN_LEASE, follows), epoch) {
        expect_refusal(cluster, REFUSED, epoch, || {
            cluster.agent_proxy.redirect(cluster.masters.address(leader));
        });
        // The agent's log shows whether it followed this master.
        expect_refusal(cluster, IGNORED, epoch, || drop(connect_fake_master(cluster, epoch)));
    }
    cluster.agent_proxy.redirect(cluster.masters.address(next));
}

/// Runs `act`, and waits until the agent behind the proxy logs that message once more, or follows that epoch.
fn expect_refusal(cluster: &ChaosCluster, what: &str, epoch: u64, act: impl FnOnce()) {
    let log = cluster.log_behind_proxy();
    let before = logs::count(&log, what);
    act();
    poll_until(LOG_TIMEOUT, || {
        let follows = logs::epoch(&log, FOLLOWING) == Some(epoch);
        (follows || logs::count(&log, what) > before).then_some(())
    });
}

/// Connects the agent to a fake master that accepts any agent and sends a message with this epoch.
fn connect_fake_master(cluster: &ChaosCluster, epoch: u64) -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    listener.set_nonblocking(true)?;
    cluster.agent_proxy.redirect(listener.local_addr()?);
    let accepted = poll_until(testkit::timeout(READY_TIMEOUT), || listener.accept().ok());
    let (socket, _) = accepted.ok_or(io::ErrorKind::TimedOut)?;
    socket.set_nonblocking(false)?;
    let mut master = Connection::from_socket(socket);
    master.set_timeout(LOG_TIMEOUT);
    master.accept_stream()?;
    let ping =
        FromMaster { epoch, body: Some(Body::Ping(Ping { sequence: 1, connected: true, unix_secs: None })) };
    master.send_data(&message(0, &ping.encode_to_vec()), false);
    master.wait_for_end()
}

/// Another master whose log has this message with a higher epoch.
fn other_master_with(cluster: &ChaosCluster, than: u16, epoch: Option<u64>, what: &str) -> Option<u16> {
    let log = |master: u16| -> PathBuf { cluster.masters.log(master) };
    (0..MASTERS).find(|master| *master != than && logs::epoch(&log(*master), what) > epoch)
}

/// Removes the leading master's node, as an operator might.
fn remove_leader_node(cluster: &ChaosCluster, leader: u16) -> io::Result<()> {
    let address = cluster.masters.address(leader).to_string();
    cluster.masters.ensemble.with_client(|client| {
        let first = first_candidate(client)?;
        let content = client.content(&first)?;
        let is_leaders = String::from_utf8_lossy(&content).contains(&address);
        if is_leaders { client.remove(&first) } else { Err(io::Error::other("another one leads by now")) }
    })
}

fn first_candidate(client: &mut zookeeper::Client) -> io::Result<String> {
    let names = client.children(PATH)?;
    let candidates = names.iter().filter(|name| name.starts_with("json.info_"));
    let first = candidates.min().ok_or_else(|| io::Error::other("no master is a candidate"))?;
    Ok(format!("{PATH}/{first}"))
}

/// Polls until the condition has a value. Returns `None` if it has none at the limit.
fn poll_until<T>(limit: Duration, mut condition: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        let found = condition();
        if found.is_some() || start.elapsed() > limit {
            return found;
        }
        std::thread::park_timeout(ROUND_PAUSE / 4);
    }
}
