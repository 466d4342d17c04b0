//! Decides when a server without data may start.
//!
//! A server that has lost its disk must not vote like a new one: together with another empty or lagging
//! server, it could elect a leader that lacks committed writes. It may therefore only sync from a serving
//! quorum. ZooKeeper keeps it from voting until then (`zookeeper.db.autocreate=false`).
//!
//! A new ensemble has no quorum yet. It bootstraps once every server knows that none of them has data. That
//! takes two steps, because a server can't report its start state once ZooKeeper is running: each becomes
//! `Ready` when it knows that all are new, and starts when all are `Ready` or one has already started.

/// The state of a server that has no usable data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StartState {
    /// Its directory has no trace of an ensemble.
    Empty,
    /// It was empty, and so were all others.
    Ready,
    /// It was a member before. Its data is gone or damaged, or another server has replaced it.
    Lost,
}

impl StartState {
    pub fn name(self) -> &'static str {
        match self {
            StartState::Empty => "empty",
            StartState::Ready => "ready",
            StartState::Lost => "lost",
        }
    }

    pub(super) fn named(name: &str) -> Option<StartState> {
        [StartState::Empty, StartState::Ready, StartState::Lost]
            .into_iter()
            .find(|state| state.name() == name)
    }
}

/// The observed state of another server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Peer {
    /// It doesn't answer.
    Silent,
    /// It is a leader or follower, so there is a quorum.
    Serving,
    /// ZooKeeper is running, but has no quorum.
    Alone,
    /// It is also waiting to start.
    Waiting(StartState),
    /// It is waiting with a different server list.
    Disagreeing,
}

/// The next step for a server without data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Admission {
    /// Start, and copy the data from the others.
    Join,
    /// Remember that all servers are new, and publish that.
    Prepare,
    /// Start as a member of a new ensemble.
    Begin,
    /// Wait, for this reason.
    Wait(String),
}

/// Decides the next step from the names and states of all other servers.
pub fn decide(start_state: StartState, others: &[(&str, Peer)]) -> Admission {
    let any_peer_is = |expected: Peer| others.iter().any(|(_, peer)| *peer == expected);
    let all_wait_with = |fits: fn(StartState) -> bool| {
        others.iter().all(|(_, peer)| matches!(peer, Peer::Waiting(start_state) if fits(*start_state)))
    };
    if any_peer_is(Peer::Serving) {
        return Admission::Join;
    }
    match start_state {
        StartState::Empty if all_wait_with(|other| other != StartState::Lost) => Admission::Prepare,
        StartState::Ready
            if any_peer_is(Peer::Alone) || all_wait_with(|other| other == StartState::Ready) =>
        {
            Admission::Begin
        }
        _ => Admission::Wait(reason(start_state, others)),
    }
}

/// Explains to the operator why this server still waits.
fn reason(start_state: StartState, others: &[(&str, Peer)]) -> String {
    let names = |fits: fn(Peer) -> bool| {
        let matching = others.iter().filter(|(_, peer)| fits(*peer)).map(|(name, _)| *name);
        matching.collect::<Vec<_>>().join(", ")
    };
    let disagreeing = names(|peer| peer == Peer::Disagreeing);
    if !disagreeing.is_empty() {
        return format!(
            "{disagreeing} was started with other --servers; give all servers the same list, in the same order"
        );
    }

    let (count, silent) = (others.len() + 1, names(|peer| peer == Peer::Silent));
    // A silent server may still have its data.
    let with_data = others.iter().filter(|(_, peer)| matches!(peer, Peer::Silent | Peer::Alone)).count();
    let ensemble_has_run = start_state == StartState::Lost
        || others.iter().any(|(_, peer)| matches!(peer, Peer::Alone | Peer::Waiting(StartState::Lost)));

    if ensemble_has_run && with_data < count / 2 + 1 {
        return format!(
            "{} of {count} servers have lost their data, so the others can't tell whether theirs is complete; restore a \
             backup on all servers (tepui ensemble restore)",
            count - with_data
        );
    }
    if ensemble_has_run {
        return "this server has no data, and will sync as soon as the others have a quorum".to_owned();
    }
    if silent.is_empty() {
        return "the other servers are getting ready".to_owned();
    }
    format!("a new ensemble starts once all its servers are running; no answer from {silent} yet")
}

#[cfg(test)]
mod tests {
    use super::*;

    const EMPTY: Peer = Peer::Waiting(StartState::Empty);
    const READY: Peer = Peer::Waiting(StartState::Ready);
    const LOST: Peer = Peer::Waiting(StartState::Lost);

    fn next(start_state: StartState, second: Peer, third: Peer) -> Admission {
        decide(start_state, &[("m2", second), ("m3", third)])
    }

    fn waits(start_state: StartState, second: Peer, third: Peer) -> String {
        match next(start_state, second, third) {
            Admission::Wait(reason) => reason,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn empty_server_joins_a_serving_ensemble() {
        for start_state in [StartState::Empty, StartState::Ready, StartState::Lost] {
            assert_eq!(next(start_state, Peer::Serving, Peer::Serving), Admission::Join);
            assert_eq!(next(start_state, EMPTY, Peer::Serving), Admission::Join);
        }
    }

    #[test]
    fn a_new_ensemble_needs_all_servers() {
        assert_eq!(next(StartState::Empty, EMPTY, READY), Admission::Prepare);
        assert!(waits(StartState::Empty, EMPTY, Peer::Silent).contains("no answer from m3"));
        assert!(waits(StartState::Ready, EMPTY, READY).contains("getting ready"));
        assert_eq!(next(StartState::Ready, READY, READY), Admission::Begin);
        // The third has started, so all have been ready.
        assert_eq!(next(StartState::Ready, READY, Peer::Alone), Admission::Begin);
        assert!(
            waits(StartState::Empty, EMPTY, Peer::Disagreeing)
                .contains("m3 was started with other --servers")
        );
    }

    #[test]
    fn empty_servers_never_bootstrap_while_another_may_have_data() {
        for start_state in [StartState::Empty, StartState::Lost] {
            let reason = waits(start_state, EMPTY, Peer::Alone);
            assert!(reason.contains("2 of 3") && reason.contains("tepui ensemble restore"), "{reason}");
        }
        assert!(waits(StartState::Empty, EMPTY, LOST).contains("3 of 3"));
        assert!(waits(StartState::Lost, LOST, LOST).contains("3 of 3"));
        assert!(
            waits(StartState::Lost, Peer::Silent, Peer::Alone)
                .contains("as soon as the others have a quorum")
        );
        assert!(
            waits(StartState::Empty, Peer::Alone, Peer::Alone)
                .contains("as soon as the others have a quorum")
        );
    }

    /// Three new servers query each other in any order, each with the states of that moment.
    #[test]
    fn new_servers_bootstrap_in_any_order() {
        for seed in 0..500u32 {
            let mut states = [EMPTY; 3];
            let mut random = seed;
            for _ in 0..200 {
                random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                let server = (random >> 16) as usize % 3;
                let Peer::Waiting(start_state) = states[server] else { continue };
                let others: Vec<(&str, Peer)> =
                    (0..3).filter(|other| *other != server).map(|other| ("m", states[other])).collect();
                match decide(start_state, &others) {
                    Admission::Prepare => states[server] = READY,
                    Admission::Begin => states[server] = Peer::Alone,
                    Admission::Join => panic!("no majority serves yet"),
                    Admission::Wait(_) => {}
                }
            }
            assert_eq!(states, [Peer::Alone; 3], "seed {seed}");
        }
    }
}
