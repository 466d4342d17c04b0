//! Coordination for a single master with a fixed address: it leads as soon as it contends.

use tokio::sync::watch;

use crate::{
    CandidateInfo, HostPort, Leader, LeaderContender, LeaderDetector, LeaderTerm, Leadership, Lease,
};

/// Coordination of a cluster with a single master.
#[derive(Debug, Default)]
pub struct Standalone {
    leader: watch::Sender<Option<Leader>>,
}

impl Standalone {
    /// For agents and schedulers, with the master's address.
    pub fn at(address: HostPort) -> Standalone {
        Standalone { leader: watch::Sender::new(Some(address.into())) }
    }

    /// For the master itself: there is no leader until it contends.
    pub fn new() -> Standalone {
        Standalone::default()
    }
}

impl LeaderDetector for Standalone {
    fn leader(&self) -> watch::Receiver<Option<Leader>> {
        self.leader.subscribe()
    }
}

impl LeaderContender for Standalone {
    fn contend(&self, candidate: CandidateInfo) -> watch::Receiver<Leadership> {
        self.leader.send_replace(Some(candidate.leader));
        // The sender may be dropped: its receiver keeps the last value, and this leadership never ends.
        let term = LeaderTerm { lease: Lease::endless(), session: None };
        watch::Sender::new(Leadership::Leading(Box::new(term))).subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standalone_master_is_the_leader() {
        let alone = Standalone::new();
        let detected = alone.leader();
        assert_eq!(*detected.borrow(), None);
        let address: HostPort = "127.0.0.1:5050".parse().unwrap();
        let candidate = CandidateInfo { leader: address.clone().into(), info: String::new() };
        assert!(alone.contend(candidate).borrow().term().unwrap().lease.holds());
        assert_eq!(*detected.borrow(), Some(address.into()));
    }
}
