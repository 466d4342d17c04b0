//! Handles a lost master: informs the user, and decides when `tepui run` gives up.

use std::time::Duration;

use anyhow::anyhow;
use client::LEADER_TIMEOUT;
use tokio::time::Instant;

use super::super::outcome::RunOutcome;
use super::task::Phase;
use super::{Run, Step};

/// Time limit for the first connection to a master.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an interrupted run waits for a master that can kill its task.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// Time until the first message that the master is still away, and the longest interval between later ones.
const FIRST_NOTE: Duration = Duration::from_secs(5);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// A period without a master.
pub(super) struct MasterOutage {
    since: Instant,
    /// Why the last attempt failed.
    why: Option<String>,
    /// Time of the next message to the user, since the beginning of the outage.
    next_note: Duration,
}

impl MasterOutage {
    pub(super) fn since(since: Instant) -> MasterOutage {
        MasterOutage { since, why: None, next_note: FIRST_NOTE }
    }

    pub(super) fn seconds(&self) -> u64 {
        self.since.elapsed().as_secs()
    }

    /// Whether to inform the user again. The intervals grow.
    fn is_note_due(&mut self, elapsed: Duration) -> bool {
        let due = elapsed >= self.next_note;
        if due {
            self.next_note += self.next_note.min(MAX_INTERVAL);
        }
        due
    }
}

impl Run {
    /// The connection to the master was lost.
    pub(super) fn on_disconnected(&mut self, why: String) -> Step {
        let limit = self.options.reconnect_timeout.as_secs();
        let affected = match self.phase {
            Phase::WaitingForOffer(_) => "",
            Phase::Launched(_) => "; that alone doesn't stop the task",
        };
        self.note(&format!(
            "lost the master at {} ({why}){affected}; trying again for {limit} s",
            self.options.master
        ));
        self.outage = Some(MasterOutage { why: Some(why), ..MasterOutage::since(Instant::now()) });
        Ok(None)
    }

    /// An attempt to connect failed.
    pub(super) fn on_unreachable(&mut self, why: String) -> Step {
        if let Some(outage) = &mut self.outage {
            outage.why = Some(why);
        }
        if self.framework.is_none() { self.give_up_connecting() } else { Ok(None) }
    }

    /// Gives up if no master has ever answered: the address is probably wrong.
    pub(super) fn give_up_connecting(&self) -> Step {
        match &self.outage {
            Some(MasterOutage { since, why: Some(why), .. }) if since.elapsed() >= CONNECT_TIMEOUT => {
                Err(anyhow!(client::no_server("master", &[(&self.options.master, why)])))
            }
            Some(MasterOutage { since, why: None, .. })
                if since.elapsed() >= LEADER_TIMEOUT && self.detector.leader().borrow().is_none() =>
            {
                Err(anyhow!(
                    "{} has no leading master; check that ZooKeeper has a quorum, and that a master is \
                     running with the same --zk",
                    self.options.master
                ))
            }
            _ => Ok(None),
        }
    }

    /// Called every second without a master: informs the user at times, and gives up after the timeout.
    pub(super) fn wait_for_master(&mut self) -> Step {
        let Some(outage) = &mut self.outage else { return Ok(None) };
        let since = outage.since;
        let note_due = outage.is_note_due(since.elapsed());
        let deadline = match self.interrupted {
            Some(at) => at.max(since) + KILL_TIMEOUT.min(self.options.reconnect_timeout),
            None => since + self.options.reconnect_timeout,
        };
        if Instant::now() >= deadline {
            return Ok(Some(self.without_master()));
        }
        if note_due {
            self.note(&format!("{}; still trying", self.describe_outage()));
        }
        Ok(None)
    }

    /// The outcome if no master returns in time.
    pub(super) fn without_master(&mut self) -> RunOutcome {
        self.abandoned = true;
        let code = self.killing.map_or(1, |(code, _)| code);
        let message = match self.phase {
            Phase::WaitingForOffer(_) => format!("{}; the task was not started", self.describe_outage()),
            Phase::Launched(_) => format!("{}; {}", self.describe_outage(), self.left_running()),
        };
        RunOutcome { code, message: Some(message) }
    }

    /// Explains how to find and kill a task that may keep running.
    pub(super) fn left_running(&self) -> String {
        let (id, master) = (&self.options.task.id, &self.options.master);
        format!(
            "task {id} may still run: once a master answers, `tepui task list --master={master}` shows it, and \
             `tepui task kill --master={master} {id}` kills it"
        )
    }

    fn describe_outage(&self) -> String {
        let seconds = self.outage.as_ref().map_or(0, MasterOutage::seconds);
        let why = self.outage.as_ref().and_then(|outage| outage.why.as_deref()).unwrap_or("no answer");
        format!("no master at {} for {seconds} s ({why})", self.options.master)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_notices_are_printed_at_growing_intervals() {
        let mut outage = MasterOutage::since(Instant::now());
        let notes: Vec<_> =
            (0..300).filter(|second| outage.is_note_due(Duration::from_secs(*second))).collect();
        assert_eq!(notes, [5, 10, 20, 40, 80, 140, 200, 260]);
    }
}
