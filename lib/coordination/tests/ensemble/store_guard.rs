//! Candidates whose store disappears from ZooKeeper.

use coordination::{
    FencedStore as _, LeaderDetector as _, Session, StoreExpectation, StoreGuard, ZooKeeper, ZooKeeperStore,
};
use integration::Ensemble;
use zookeeper_client::Client;

use crate::kit::{Candidate, SESSION, contend, url, wait_for_leader};

fn candidate(ensemble: &Ensemble, port: u16, accept_empty: bool) -> Candidate {
    let guard =
        StoreGuard::new("jobs", StoreExpectation::OnceSeen { work_dir: None, accept_empty }, |_, _, _| {});
    let zookeeper = ZooKeeper::start_guarded(url(ensemble, "/jobs"), SESSION * 5, Some(guard));
    let leadership = contend(&zookeeper, port);
    Candidate { zookeeper, leadership, port }
}

async fn create_store(session: Session) {
    ZooKeeperStore::new(session, "tepui_jobs").lead(1).await.unwrap();
}

async fn import_store(ensemble: &Ensemble) {
    create_store(Session::open(&url(ensemble, "/jobs"), SESSION * 5).await.unwrap()).await;
}

async fn delete_store(ensemble: &Ensemble) {
    let client = Client::connect(&ensemble.connect_string()).await.unwrap();
    client.delete("/jobs/tepui_jobs", None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn nobody_leads_on_a_lost_store_until_it_is_imported_or_accepted() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    import_store(&ensemble).await;
    let mut first = candidate(&ensemble, 1, false);
    let term = first.wait_until_leading().await;
    let standby = candidate(&ensemble, 2, false);
    wait_for_leader(&mut standby.zookeeper.leader(), Some(1)).await;

    delete_store(&ensemble).await;
    first.wait_until_standby().await;
    wait_for_leader(&mut standby.zookeeper.leader(), None).await;
    assert!(!term.lease.holds());
    let newcomer = candidate(&ensemble, 3, false);
    wait_for_leader(&mut newcomer.zookeeper.leader(), Some(1)).await;
    assert!(!newcomer.is_leading() && !first.is_leading());
    import_store(&ensemble).await;
    first.wait_until_leading().await;

    delete_store(&ensemble).await;
    first.wait_until_standby().await;
    let _accepting = candidate(&ensemble, 4, true);
    first.wait_until_leading().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn a_candidate_leaves_the_election_of_a_store_that_was_started_anew() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    import_store(&ensemble).await;
    let mut unguarded = Candidate::with_session(url(&ensemble, "/jobs"), 1, SESSION * 5);
    let term = unguarded.wait_until_leading().await;
    let witness = candidate(&ensemble, 2, false);
    wait_for_leader(&mut witness.zookeeper.leader(), Some(1)).await;
    delete_store(&ensemble).await;
    wait_for_leader(&mut witness.zookeeper.leader(), None).await;
    create_store(term.session.unwrap()).await;

    coordination::LeaderContender::withdraw(&unguarded.zookeeper).await;
    let mut newcomer = candidate(&ensemble, 3, false);
    newcomer.wait_until_leading().await;
    assert_eq!(*witness.zookeeper.leader().borrow(), None);
    import_store(&ensemble).await;
    wait_for_leader(&mut witness.zookeeper.leader(), Some(3)).await;
}
