//! Loss and return of the quorum: six times, with `SOAK=1` a thousand times (threats, R5).

use std::time::{Duration, Instant};

use coordination::lease::BootInstant;
use coordination::{LeaderDetector as _, Session, ZooKeeper};
use integration::Ensemble;
use rustix::process::Signal;

use crate::kit::{Candidate, SESSION, url, wait_for_leader, with_timeout};

/// Time within which a master must lead after the quorum returns.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The leading master. Fails if two lead at once.
fn leading(masters: &[Candidate]) -> Option<u16> {
    let terms = masters
        .iter()
        .filter_map(|master| Some((master.port, master.leadership.borrow().term()?.lease.clone())));
    // Leases are checked after all were collected, so that one that has just ended doesn't count.
    let found: Vec<_> = terms.collect();
    let holding: Vec<u16> = found.iter().filter(|(_, lease)| lease.holds()).map(|(port, _)| *port).collect();
    assert!(holding.len() < 2, "{holding:?} lead at once");
    holding.first().copied()
}

async fn until(what: &str, masters: &[Candidate], mut done: impl FnMut(Option<u16>) -> bool) {
    let look = async {
        while !done(leading(masters)) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    with_timeout(what, look).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn exactly_one_master_leads_after_quorum_returns() {
    testkit::require_programs(&["java"]);
    let mut ensemble = Ensemble::start(3);
    let masters: Vec<Candidate> =
        (1..=3).map(|port| Candidate::start(url(&ensemble, "/mesos"), port)).collect();
    let watcher = ZooKeeper::start(url(&ensemble, "/mesos"), SESSION);
    until("one leads", &masters, |leader| leader.is_some()).await;
    let (mut waits, mut changes, mut roused) = (Vec::new(), 0, 0);
    for cycle in 0..testkit::rounds(6, 1000) {
        let before = leading(&masters);
        // Any two servers: the ensemble's leader is among them, or the only one left.
        let two = [cycle % 3, (cycle + 1) % 3];
        two.iter().for_each(|server| ensemble.signal(*server, Signal::STOP));
        let stopped = BootInstant::now();
        let long = SESSION * u32::from(cycle % 5) / 2;
        // Read before the leases, so that a pause of this thread can't make a lease look too long.
        let mut gone = Duration::ZERO;
        until("the time is over", &masters, |leader| {
            // No lease is longer than two thirds of a session.
            assert!(leader.is_none() || gone < SESSION, "{leader:?} leads after {gone:?} without a quorum");
            let is_over = gone >= long;
            gone = BootInstant::now().since(stopped);
            is_over
        })
        .await;
        two.iter().for_each(|server| ensemble.signal(*server, Signal::CONT));
        let mut back = Instant::now();
        let again = || until("one leads again", &masters, |leader| leader.is_some());
        if tokio::time::timeout(testkit::timeout(ELECTION_TIMEOUT), again()).await.is_err() {
            assert!(
                ensemble.ensure_available(),
                "there is no leading master, and the ensemble serves: cycle {cycle}, {two:?} stopped for {long:?}"
            );
            (roused, back) = (roused + 1, Instant::now());
            again().await;
        }
        waits.push(back.elapsed());
        let now = leading(&masters);
        changes += usize::from(now != before);
        if let Some(port) = now {
            // The watcher must report this leader, unless the leader has changed by then.
            let mut leader = watcher.leader();
            tokio::select! {
                () = wait_for_leader(&mut leader, Some(port)) => {}
                () = until("it changed", &masters, |leader| leader != now) => {}
            }
        }
    }
    waits.sort_unstable();
    let (middle, worst) = (waits[waits.len() / 2], waits[waits.len() - 1]);
    println!(
        "{} cycles, {changes} new leaders: {middle:?} in the middle, {worst:?} at worst; the ensemble needed help {roused} times",
        waits.len()
    );
}

/// ZooKeeper: when a quorum returns, the timeouts of all sessions start anew.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn the_node_of_a_former_session_does_not_block_the_election() {
    testkit::require_programs(&["java"]);
    let mut ensemble = Ensemble::start(3);
    let url = url(&ensemble, "/mesos");
    let long = SESSION * 5;
    let mut master = Candidate::with_session(url.clone(), 1, long);
    master.wait_until_leading().await;
    // Not the ensemble's leader: after a suspension it would end the session as soon as it continues.
    let leader = ensemble.leader();
    let two = [(leader + 1) % 3, (leader + 2) % 3];
    two.iter().for_each(|server| ensemble.signal(*server, Signal::STOP));
    let stopped = BootInstant::now();
    // The master gives up its session (the client does so after 7/5 of the timeout), and can't notify the ensemble.
    until("its session is over", std::slice::from_ref(&master), |_| {
        BootInstant::now().since(stopped) > long * 2
    })
    .await;
    two.iter().for_each(|server| ensemble.signal(*server, Signal::CONT));
    ensemble.ensure_available();
    // Only a quorum can open sessions.
    with_timeout("the ensemble serves", async { while Session::open(&url, SESSION).await.is_err() {} }).await;
    let led = tokio::time::timeout(testkit::timeout(long * 3 / 4), master.wait_until_leading()).await;
    assert!(led.is_ok(), "the node of a session that lasts {long:?} was waited for");
}
