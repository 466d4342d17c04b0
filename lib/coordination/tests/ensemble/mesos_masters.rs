//! Candidates in a path that masters of Mesos use too.

use coordination::{Eligibility, LeaderContender as _, LeaderDetector as _};
use integration::Ensemble;
use zookeeper_client::{Acls, Client, CreateMode};

use crate::kit::{Candidate, catch_up, url, wait_for_leader, with_timeout};

const MESOS: &[u8] = br#"{"address":{"hostname":"m","ip":"127.0.0.1","port":5050},"hostname":"m","id":"x","ip":16777343,"pid":"master@127.0.0.1:5050","port":5050,"version":"1.12.0"}"#;

/// The session of a Mesos master that is a candidate in `/mesos`.
async fn mesos_master(ensemble: &Ensemble, label: &str) -> Client {
    let client = Client::connect(&ensemble.connect_string()).await.unwrap();
    let open = Acls::anyone_all();
    client.mkdir("/mesos", &CreateMode::Persistent.with_acls(open)).await.unwrap();
    let sequential = CreateMode::EphemeralSequential.with_acls(open);
    client.create(&format!("/mesos/{label}"), MESOS, &sequential).await.unwrap();
    client
}

async fn wait_for(candidate: &Candidate, wanted: fn(&Eligibility) -> bool) {
    let mut eligibility = candidate.zookeeper.eligibility();
    drop(with_timeout("the eligibility changes", eligibility.wait_for(wanted)).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn a_candidate_is_refused_beside_a_mesos_master_without_writing() {
    testkit::require_programs(&["java"]);
    for label in ["json.info_", "info_"] {
        let ensemble = Ensemble::shared();
        let mesos = mesos_master(&ensemble, label).await;
        let before = mesos.check_stat("/mesos").await.unwrap();
        let refused = Candidate::start(url(&ensemble, "/mesos"), 1);
        wait_for(&refused, |now| matches!(now, Eligibility::Refused(_))).await;
        catch_up(&mesos).await;
        assert_eq!(mesos.check_stat("/mesos").await.unwrap(), before);
        // The path is free once the last Mesos master has stopped, but only for a new process.
        let node = mesos.list_children("/mesos").await.unwrap().remove(0);
        mesos.delete(&format!("/mesos/{node}"), None).await.unwrap();
        Candidate::start(url(&ensemble, "/mesos"), 2).wait_until_leading().await;
        assert!(!refused.is_leading());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn nobody_leads_until_a_later_mesos_master_is_gone() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let session = crate::kit::SESSION * 5;
    let mut first = Candidate::with_session(url(&ensemble, "/mesos"), 1, session);
    let term = first.wait_until_leading().await;
    let second = Candidate::with_session(url(&ensemble, "/mesos"), 2, session);
    wait_for(&second, |now| *now == Eligibility::Eligible).await;

    let mesos = mesos_master(&ensemble, "json.info_").await;
    for candidate in [&first, &second] {
        wait_for(candidate, |now| matches!(now, Eligibility::Suspended(_))).await;
        wait_for_leader(&mut candidate.zookeeper.leader(), None).await;
        assert!(!candidate.is_leading());
    }
    assert!(!term.lease.holds());
    // Both keep their nodes, so the Mesos master doesn't lead either.
    assert_eq!(mesos.list_children("/mesos").await.unwrap().len(), 3);

    drop(mesos);
    first.wait_until_leading().await;
    wait_for_leader(&mut second.zookeeper.leader(), Some(1)).await;
}
