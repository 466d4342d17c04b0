//! Health checks for a running server, and the backoff between restarts.

use std::time::Duration;

use backoff::Backoff;

use super::answers::Mode;

/// Time allowed for loading the data, during which a server doesn't respond.
const LOAD_TIMEOUT: Duration = Duration::from_secs(600);
/// A server that has responded before is restarted after this long without a response.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// A leader is restarted if writes hang for this long although a majority follows it. A leader without a majority steps
/// down by itself within `syncLimit` ticks, 6 seconds.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// Typical time from process start until the server accepts clients.
const START_TIME: Duration = Duration::from_secs(15);
/// Free disk space below which a problem is reported. ZooKeeper preallocates 64 MB at a time.
const MIN_FREE_BYTES: u64 = 256 << 20;

/// The problem of a server that was just started.
pub const STARTING: &str = "it is being started";

/// The problem of a server that refuses probes.
pub const REFUSING: &str = "it refuses further connections from this host; close some, or raise maxClientCnxns in --zookeeper_settings";

/// Uptime after which the restart backoff is reset.
const STABLE_AFTER: Duration = Duration::from_secs(60);
const RESTART: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// The result of probing a running server.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Observation {
    /// Time since the start of its process.
    pub uptime: Duration,
    /// Whether it responds at all, even if only to say that it is not serving.
    pub answers: bool,
    /// Whether it has refused the probe's connection. That counts as an answer.
    pub is_refusing: bool,
    /// Its role while it serves.
    pub mode: Option<Mode>,
    /// Whether a majority reports being leader or follower. Only checked on the leader.
    pub has_majority: bool,
    /// Result of the last write probe; `None` if it was inconclusive.
    pub accepts_writes: Option<bool>,
    pub free_bytes: Option<u64>,
}

/// Result of an observation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Verdict {
    /// Why the server must be restarted.
    pub restart: Option<String>,
    /// A problem to report to the operator.
    pub problem: Option<String>,
}

/// Tracks the health of one ZooKeeper process.
#[derive(Clone, Debug, Default)]
pub struct HealthMonitor {
    /// Uptime at the last answer.
    last_answer: Option<Duration>,
    /// Uptime at the first failed write after the last accepted one.
    hanging_since: Option<Duration>,
}

impl HealthMonitor {
    /// Records a probe's result, and says whether to restart the server or report a problem.
    pub fn observe(&mut self, observation: &Observation) -> Verdict {
        if observation.answers {
            self.last_answer = Some(observation.uptime);
        }
        let leads = observation.mode.is_some_and(Mode::leads);
        match observation.accepts_writes {
            _ if !leads || !observation.has_majority => self.hanging_since = None,
            Some(true) => self.hanging_since = None,
            Some(false) => {
                self.hanging_since.get_or_insert(observation.uptime);
            }
            None => {}
        }
        Verdict { restart: self.restart(observation), problem: problem(observation) }
    }

    /// The reason for restarting the server, if there is one: it is silent, or its writes hang.
    fn restart(&self, observation: &Observation) -> Option<String> {
        let since = |start: Duration| observation.uptime.saturating_sub(start);
        match self.last_answer {
            None if observation.uptime > LOAD_TIMEOUT => {
                return Some(format!(
                    "it has not answered since its start {} s ago",
                    observation.uptime.as_secs()
                ));
            }
            Some(last) if since(last) > SILENCE_TIMEOUT => {
                return Some(format!("it has not answered for {} s", since(last).as_secs()));
            }
            _ => {}
        }
        // Writes hang in ZooKeeper 3.8.0 after its leader and a follower were stopped together for a while.
        let hanging = since(self.hanging_since?);
        (hanging >= WRITE_TIMEOUT).then(|| {
            format!(
                "it is the leader and has a quorum, but no write was accepted for {} s",
                hanging.as_secs()
            )
        })
    }
}

/// Describes a disk that is nearly full.
pub fn disk_problem(free_bytes: Option<u64>) -> Option<String> {
    let free = free_bytes.filter(|free| *free < MIN_FREE_BYTES)?;
    Some(format!("its disk has only {} MB left; free some space", free >> 20))
}

fn problem(observation: &Observation) -> Option<String> {
    if let Some(problem) = disk_problem(observation.free_bytes) {
        return Some(problem);
    }
    match observation.mode {
        _ if observation.is_refusing => Some(REFUSING.to_owned()),
        None if observation.uptime < START_TIME => Some(STARTING.to_owned()),
        None if observation.answers => Some("it can't reach a quorum".to_owned()),
        None => Some("it doesn't answer yet".to_owned()),
        Some(Mode::ReadOnly) => Some("it is partitioned from the quorum".to_owned()),
        Some(_) => None,
    }
}

/// Exponential backoff for restarting a server that has exited.
#[derive(Clone, Copy, Debug, Default)]
pub struct RestartDelay {
    last: Option<Duration>,
}

impl RestartDelay {
    /// Returns the next delay, given how long the server ran.
    pub fn after(&mut self, uptime: Duration) -> Duration {
        let delay = match self.last {
            Some(last) if uptime < STABLE_AFTER => RESTART.after(last),
            _ => RESTART.first(),
        };
        self.last = Some(delay);
        delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: Observation = Observation {
        uptime: Duration::ZERO,
        answers: true,
        is_refusing: false,
        mode: Some(Mode::Leader),
        has_majority: true,
        accepts_writes: Some(true),
        free_bytes: Some(1 << 40),
    };

    fn at(seconds: u64, observation: Observation) -> Observation {
        Observation { uptime: Duration::from_secs(seconds), ..observation }
    }

    #[test]
    fn a_leader_whose_writes_hang_is_restarted() {
        let hanging = Observation { accepts_writes: Some(false), ..LEADER };
        let mut monitor = HealthMonitor::default();
        assert_eq!(monitor.observe(&at(10, LEADER)), Verdict::default());
        assert_eq!(monitor.observe(&at(20, hanging)), Verdict::default());
        assert_eq!(monitor.observe(&at(39, hanging)).restart, None);
        let verdict = monitor.observe(&at(41, hanging));
        assert!(verdict.restart.is_some_and(|why| why.contains("for 21 s")));
        // An accepted change, a lost majority or another leader begins the time anew.
        let alone = Observation { has_majority: false, ..hanging };
        let follower = Observation { mode: Some(Mode::Follower), accepts_writes: None, ..LEADER };
        for other in [LEADER, alone, follower] {
            let mut monitor = HealthMonitor::default();
            monitor.observe(&at(20, hanging));
            monitor.observe(&at(30, other));
            monitor.observe(&at(35, hanging));
            assert_eq!(monitor.observe(&at(45, hanging)).restart, None, "{other:?}");
        }
    }

    #[test]
    fn a_server_that_falls_silent_is_restarted() {
        let silent = Observation { answers: false, mode: None, ..LEADER };
        let mut monitor = HealthMonitor::default();
        // It may load its data for minutes.
        assert_eq!(monitor.observe(&at(300, silent)).restart, None);
        assert!(monitor.observe(&at(601, silent)).restart.is_some_and(|why| why.contains("since its start")));
        monitor.observe(&at(610, LEADER));
        assert_eq!(monitor.observe(&at(660, silent)).restart, None);
        assert!(monitor.observe(&at(671, silent)).restart.is_some_and(|why| why.contains("for 61 s")));
    }

    #[test]
    fn health_problems_are_described() {
        let problem = |observation: Observation| HealthMonitor::default().observe(&observation).problem;
        assert_eq!(problem(LEADER), None);
        let full = Observation { free_bytes: Some(100 << 20), ..LEADER };
        assert!(problem(full).is_some_and(|text| text.contains("100 MB")));
        assert_eq!(problem(Observation { is_refusing: true, ..LEADER }).as_deref(), Some(REFUSING));
        let alone = Observation { mode: None, ..LEADER };
        assert_eq!(problem(alone).as_deref(), Some(STARTING));
        assert!(problem(at(20, alone)).is_some_and(|text| text.contains("quorum")));
    }

    #[test]
    fn restart_backoff_grows_until_a_server_is_stable() {
        let (short, long) = (Duration::from_secs(2), Duration::from_secs(100));
        let mut delay = RestartDelay::default();
        let delays: Vec<u64> = (0..7).map(|_| delay.after(short).as_secs()).collect();
        assert_eq!(delays, [1, 2, 4, 8, 16, 30, 30]);
        assert_eq!(delay.after(long).as_secs(), 1);
    }
}
