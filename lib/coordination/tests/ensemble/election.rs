//! Leader election and leases.

use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use coordination::lease::BootInstant;
use coordination::{
    Leader, LeaderContender as _, LeaderDetector as _, MasterLocator, Session, ZooKeeper, ZooKeeperUrl,
};
use integration::{Ensemble, Proxy, eventually};
use rustix::process::Signal;
use tokio::sync::watch;
use zookeeper_client::{Acl, Acls, AuthId, Client, CreateMode, Permission};

use crate::kit::{Candidate, SESSION, catch_up, contend, url, url_as, wait_for_leader, with_timeout};

/// ZooKeeper's error code for a missing node, as in a response.
const NO_NODE: i32 = -101;

/// The URL of the ensemble behind this proxy.
fn url_via(ensemble: &Ensemble, line: &Proxy) -> ZooKeeperUrl {
    ensemble.url_through(line, "/mesos").parse().unwrap()
}

/// An address without a server.
fn unused_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn the_first_candidate_leads_and_all_detectors_learn_of_it() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let url = url(&ensemble, "/chroot/mesos");
    // A watcher that starts before there is any master.
    let watcher = ZooKeeper::start(url.clone(), SESSION);
    let mut leader = watcher.leader();
    let mut first = Candidate::start(url.clone(), 1);
    let term = first.wait_until_leading().await;
    assert!(term.lease.holds());
    wait_for_leader(&mut leader, Some(1)).await;
    assert_eq!(leader.borrow().as_ref().unwrap().shown().to_string(), "m1:1");
    let mut second = Candidate::start(url.clone(), 2);
    wait_for_leader(&mut second.zookeeper.leader(), Some(1)).await;
    let session = Session::open(&url, SESSION).await.unwrap();
    while session.candidates().await.unwrap().len() < 2 {}
    assert!(!second.is_leading());
    // A clean withdrawal hands over although the session stays open.
    first.zookeeper.withdraw().await;
    assert!(!term.lease.holds());
    second.wait_until_leading().await;
    wait_for_leader(&mut leader, Some(2)).await;
    // It joins again, behind the other.
    first.wait_until_standby().await;
    first.leadership = contend(&first.zookeeper, 1);
    let mut candidates = watcher.candidates();
    let is_swapped = |known: &Vec<Leader>| known.iter().map(|master| master.address.port).eq([2, 1]);
    assert!(with_timeout("both candidates", candidates.wait_for(is_swapped)).await.is_ok());
    // A master that ends without withdrawing disappears with its session.
    drop(second);
    first.wait_until_leading().await;
    wait_for_leader(&mut leader, Some(1)).await;
    let found: MasterLocator = ensemble.url("/chroot/mesos").parse().unwrap();
    assert_eq!(found.find(testkit::timeout_secs(60)).await.unwrap().port, 1);
    // A term keeps its session open.
    drop((first, term));
    wait_for_leader(&mut leader, None).await;
    let error = found.find(Duration::from_millis(500)).await.unwrap_err().to_string();
    assert!(error.contains("has no leading master"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn lease_expires_without_quorum_and_a_leader_is_elected_when_it_returns() {
    testkit::require_programs(&["java"]);
    let mut ensemble = Ensemble::start(3);
    let url = url(&ensemble, "/mesos");
    let mut first = Candidate::start(url.clone(), 1);
    let lease = first.wait_until_leading().await.lease;
    let mut masters = [first, Candidate::start(url, 2)];
    wait_for_leader(&mut masters[1].zookeeper.leader(), Some(1)).await;
    for server in 0..3 {
        ensemble.signal(server, Signal::STOP);
    }
    // Two thirds of the session, from the last request on.
    assert!(lease.left(BootInstant::now()) <= SESSION * 2 / 3);
    masters[0].wait_until_standby().await;
    assert!(!lease.holds());
    for master in &masters {
        wait_for_leader(&mut master.zookeeper.leader(), None).await;
        assert!(!master.is_leading());
    }
    for server in 0..3 {
        ensemble.signal(server, Signal::CONT);
    }
    ensemble.ensure_available();
    let [first, second] = &mut masters;
    with_timeout("one of both leads again", async {
        tokio::select! { _ = first.wait_until_leading() => {}, _ = second.wait_until_leading() => {} }
    })
    .await;
    assert!(!lease.holds(), "an old lease stays over");
    assert_ne!(first.is_leading(), second.is_leading());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn election_survives_the_loss_of_any_server() {
    testkit::require_programs(&["java"]);
    let mut ensemble = Ensemble::start(3);
    let mut master = Candidate::start(url(&ensemble, "/mesos"), 1);
    master.wait_until_leading().await;
    for server in 0..3 {
        ensemble.kill(server);
        // Whether it kept its leadership depends on how fast the other servers elected a leader.
        master.wait_until_leading().await;
        ensemble.resume(server);
        ensemble.wait();
    }
    wait_for_leader(&mut master.zookeeper.leader(), Some(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn detectors_keep_the_leader_when_a_server_dies() {
    testkit::require_programs(&["java"]);
    let mut ensemble = Ensemble::start(3);
    let mut master = Candidate::start(url(&ensemble, "/mesos"), 1);
    master.wait_until_leading().await;
    // So many that each server has some as clients.
    let watchers: Vec<ZooKeeper> =
        (0..6).map(|_| ZooKeeper::start(url(&ensemble, "/mesos"), SESSION * 4)).collect();
    let mut receivers: Vec<_> = watchers.iter().map(|watcher| watcher.leader()).collect();
    for leader in &mut receivers {
        wait_for_leader(leader, Some(1)).await;
    }
    // Their last reading was longer ago than a session timeout.
    assert_unchanged(&mut receivers, SESSION * 5).await;
    let follower = (ensemble.leader() + 1) % 3;
    ensemble.kill(follower);
    assert_unchanged(&mut receivers, SESSION).await;
    // All of them still receive changes.
    drop(master);
    for leader in &mut receivers {
        wait_for_leader(leader, None).await;
    }
}

/// Checks that no receiver gets a change for this time.
async fn assert_unchanged(receivers: &mut [watch::Receiver<Option<Leader>>], span: Duration) {
    let (first, others) = receivers.split_first_mut().unwrap();
    others.iter_mut().for_each(watch::Receiver::mark_unchanged);
    assert!(tokio::time::timeout(span, first.changed()).await.is_err());
    assert!(others.iter().all(|leader| leader.has_changed().is_ok_and(|changed| !changed)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn expired_sessions_are_replaced() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let line = Proxy::to(ensemble.address(0));
    let watcher = ZooKeeper::start(url_via(&ensemble, &line), SESSION);
    let mut leader = watcher.leader();
    let mut first = Candidate::start(url_via(&ensemble, &line), 1);
    let term = first.wait_until_leading().await;
    wait_for_leader(&mut leader, Some(1)).await;
    let mut second = Candidate::start(url(&ensemble, "/mesos"), 2);
    let session = Session::open(&url(&ensemble, "/mesos"), SESSION).await.unwrap();
    with_timeout("both contend", async { while session.candidates().await.unwrap().len() < 2 {} }).await;
    for _ in 0..2 {
        // The proxy stalls for longer than the sessions last, so the ensemble removes the node.
        line.stall();
        second.wait_until_leading().await;
        wait_for_leader(&mut leader, None).await;
        first.wait_until_standby().await;
        line.release();
        // Both have new sessions and receive changes again.
        wait_for_leader(&mut leader, Some(2)).await;
        with_timeout("it contends again", async { while session.candidates().await.unwrap().len() < 2 {} })
            .await;
        second.zookeeper.withdraw().await;
        first.wait_until_leading().await;
        wait_for_leader(&mut leader, Some(1)).await;
        second.leadership = contend(&second.zookeeper, 2);
        with_timeout("both contend", async { while session.candidates().await.unwrap().len() < 2 {} }).await;
    }
    assert!(!term.lease.holds());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn master_rejoins_the_election_if_its_znode_is_deleted() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let url = url(&ensemble, "/mesos");
    let mut master = Candidate::start(url.clone(), 1);
    let term = master.wait_until_leading().await;
    let session = Session::open(&url, SESSION).await.unwrap();
    let client = Client::connect(&ensemble.connect_string()).await.unwrap();
    for _ in 0..5 {
        let own_node = session.candidates().await.unwrap().remove(0);
        client.delete(&format!("/mesos/{own_node}"), None).await.unwrap();
        with_timeout("another node", async {
            while session.candidates().await.unwrap().iter().all(|node| *node == own_node) {}
        })
        .await;
        master.wait_until_leading().await;
    }
    assert!(!term.lease.holds());
    drop(client);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn znodes_of_other_masters_are_parsed() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let client = Client::connect(&ensemble.connect_string()).await.unwrap();
    let open = Acls::anyone_all();
    client.create("/mesos", b"", &CreateMode::Persistent.with_acls(open)).await.unwrap();
    let watcher = ZooKeeper::start(url(&ensemble, "/mesos"), SESSION);
    let mut leader = watcher.leader();
    client.create("/mesos/log_replicas", b"", &CreateMode::Persistent.with_acls(open)).await.unwrap();
    // The content as written by Mesos 1.11.
    let mesos = br#"{"address":{"hostname":"m1.example","ip":"10.1.2.3","port":5050},"capabilities":[{"type":"AGENT_UPDATE"},{"type":"AGENT_DRAINING"},{"type":"QUOTA_V2"}],"hostname":"m1.example","id":"e9dd1ab4-3b5c-4d6e-8f70-8192a3b4c5d6","ip":50463498,"pid":"master@10.1.2.3:5050","port":5050,"version":"1.11.0"}"#;
    let sequential = CreateMode::EphemeralSequential.with_acls(open);
    client.create("/mesos/json.info_", mesos, &sequential).await.unwrap();
    wait_for_leader(&mut leader, Some(5050)).await;
    assert_eq!(leader.borrow().as_ref().unwrap().address.to_string(), "10.1.2.3:5050");
    drop(client);
    wait_for_leader(&mut leader, None).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn only_authenticated_masters_can_lead() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let mut master = Candidate::start(url_as(&ensemble, "tepui:p@ss", "/mesos"), 1);
    master.wait_until_leading().await;
    let client = Client::connect(&ensemble.connect_string()).await.unwrap();
    let sequential = CreateMode::EphemeralSequential.with_acls(Acls::anyone_all());
    let forged = client.create("/mesos/json.info_", b"{}", &sequential).await.unwrap_err();
    assert_eq!(forged, zookeeper_client::Error::NoAuth);
    let own_node = Session::open(&url(&ensemble, "/mesos"), SESSION)
        .await
        .unwrap()
        .candidates()
        .await
        .unwrap()
        .remove(0);
    for refused in [
        client.delete(&format!("/mesos/{own_node}"), None).await.unwrap_err(),
        client.set_data(&format!("/mesos/{own_node}"), b"{}", None).await.unwrap_err(),
    ] {
        assert_eq!(refused, zookeeper_client::Error::NoAuth);
    }
    // A candidate with another login, or none, is never elected; a watcher without a login sees the leader.
    let wrong = Candidate::start(url_as(&ensemble, "tepui:wrong", "/mesos"), 2);
    let none = Candidate::start(url(&ensemble, "/mesos"), 3);
    let watcher = ZooKeeper::start(url(&ensemble, "/mesos"), SESSION);
    wait_for_leader(&mut watcher.leader(), Some(1)).await;
    master.zookeeper.withdraw().await;
    wait_for_leader(&mut watcher.leader(), None).await;
    assert!(!wrong.is_leading() && !none.is_leading());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn a_lease_follows_the_negotiated_session_timeout() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    // ZooKeeper: a session timeout is between two and twenty ticks, whatever the client requests.
    for (requested, given) in [(SESSION * 30, SESSION * 5), (SESSION / 20, SESSION / 2)] {
        let zookeeper = ZooKeeper::start(url(&ensemble, "/mesos"), requested);
        let mut master = Candidate { leadership: contend(&zookeeper, 1), zookeeper, port: 1 };
        let lease = master.wait_until_leading().await.lease;
        assert!(lease.left(BootInstant::now()) <= given * 2 / 3, "requested {requested:?}");
        master.zookeeper.withdraw().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn leader_becomes_unknown_after_a_session_timeout_without_contact() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let mut master = Candidate::start(url(&ensemble, "/mesos"), 1);
    master.wait_until_leading().await;
    let mut leader = master.zookeeper.leader();
    wait_for_leader(&mut leader, Some(1)).await;
    let client = Client::connect(&ensemble.connect_string()).await.unwrap();
    catch_up(&client).await;
    let (acls, _) = client.get_acl("/mesos").await.unwrap();
    // The server responds, but refuses reads.
    let blind = Acl::new(Permission::CREATE | Permission::DELETE | Permission::ADMIN, AuthId::anyone());
    client.set_acl("/mesos", &[blind], None).await.unwrap();
    assert_unchanged(std::slice::from_mut(&mut leader), SESSION / 2).await;
    wait_for_leader(&mut leader, None).await;
    assert!(!master.is_leading(), "its lease is shorter than its session");
    client.set_acl("/mesos", &acls, None).await.unwrap();
    wait_for_leader(&mut leader, Some(1)).await;
    master.wait_until_leading().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn a_master_can_withdraw_while_no_server_answers() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::start(1);
    // The session is long, so that the removal of its node does not fail earlier.
    let zookeeper = ZooKeeper::start(url(&ensemble, "/mesos"), SESSION * 5);
    let mut master = Candidate { leadership: contend(&zookeeper, 1), zookeeper, port: 1 };
    let term = master.wait_until_leading().await;
    ensemble.signal(0, Signal::STOP);
    let withdrawn = tokio::time::timeout(testkit::timeout(SESSION * 4), master.zookeeper.withdraw()).await;
    assert!(withdrawn.is_ok(), "it waits for the removal of its node");
    master.wait_until_standby().await;
    assert!(!term.lease.holds());
    ensemble.signal(0, Signal::CONT);
    // It stays withdrawn, also when its session continues or another begins.
    let mut other = Candidate::start(url(&ensemble, "/mesos"), 2);
    other.wait_until_leading().await;
    assert!(!master.is_leading());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn a_lost_withdrawal_is_repeated() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let line = Proxy::to(ensemble.address(0));
    // The session, and so its node, outlives the interruption.
    let zookeeper = ZooKeeper::start(url_via(&ensemble, &line), SESSION * 10);
    let mut master = Candidate { leadership: contend(&zookeeper, 1), zookeeper, port: 1 };
    master.wait_until_leading().await;
    let mut other = Candidate::start(url(&ensemble, "/mesos"), 2);
    wait_for_leader(&mut other.zookeeper.leader(), Some(1)).await;
    // The request to remove its node is sent but lost.
    line.stall();
    with_timeout("it withdraws", master.zookeeper.withdraw()).await;
    line.cut();
    line.release();
    other.wait_until_leading().await;
    assert!(!master.is_leading());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn a_path_created_between_two_requests_is_watched() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let line = Proxy::to(ensemble.address(0));
    line.stall_at(&NO_NODE.to_be_bytes());
    let watcher = ZooKeeper::start(url_via(&ensemble, &line), SESSION * 10);
    let mut leader = watcher.leader();
    let is_held = || eventually("an answer is held back", || line.is_stalled().then_some(()));
    tokio::task::block_in_place(is_held);
    // The response that there is no group is held back. Meanwhile a group is created, and it has a leader.
    let mut master = Candidate::start(url(&ensemble, "/mesos"), 1);
    master.wait_until_leading().await;
    line.release();
    // The watch must report this: the next reading would come only after a minute.
    for port in [Some(1), None] {
        let result =
            tokio::time::timeout(testkit::timeout_secs(45), wait_for_leader(&mut leader, port)).await;
        assert!(result.is_ok(), "{port:?}: it watches what is over");
        master.zookeeper.withdraw().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn lease_starts_at_request_time_on_a_slow_connection() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let line = Proxy::to(ensemble.address(0));
    let lag = Duration::from_millis(60);
    line.delay(lag);
    let mut master = Candidate::start(url_via(&ensemble, &line), 1);
    let watcher = ZooKeeper::start(url_via(&ensemble, &line), SESSION);
    let lease = master.wait_until_leading().await.lease;
    let mut longest = Duration::ZERO;
    // Long enough for several renewals.
    let begin = BootInstant::now();
    let mut looked = || {
        longest = longest.max(lease.left(BootInstant::now()));
        (BootInstant::now().since(begin) > SESSION * 2).then_some(())
    };
    tokio::task::block_in_place(|| eventually("it was prolonged", &mut looked));
    assert!(longest > Duration::ZERO && longest <= SESSION * 2 / 3 - lag * 2, "{longest:?}");
    wait_for_leader(&mut watcher.leader(), Some(1)).await;
    // If its session has ended meanwhile, it leads again.
    line.redirect(unused_address());
    master.wait_until_standby().await;
    wait_for_leader(&mut watcher.leader(), None).await;
    line.redirect(ensemble.address(0));
    master.wait_until_leading().await;
    wait_for_leader(&mut watcher.leader(), Some(1)).await;
}
