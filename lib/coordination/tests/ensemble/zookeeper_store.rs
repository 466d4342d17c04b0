//! Tests that only concern records in ZooKeeper: other candidates, failing servers, logins, other formats.

use std::collections::BTreeMap;
use std::time::Duration;

use coordination::{
    FencedStore as _, FencedStoreError, LeaderContender as _, LeaderTerm, RecordChange, Session,
    ZooKeeperStore, ZooKeeperUrl,
};
use integration::Ensemble;
use zookeeper_client::{Acl, Acls, AuthId, Client, CreateMode, Permission};

use crate::kit::{Candidate, SESSION, catch_up, url, url_as, with_timeout};

fn put(key: impl Into<String>, value: &str) -> RecordChange {
    RecordChange::Put { key: key.into(), value: value.as_bytes().to_vec() }
}

fn remove(key: &str) -> RecordChange {
    RecordChange::Remove { key: key.to_owned() }
}

fn of(term: &LeaderTerm) -> ZooKeeperStore {
    ZooKeeperStore::new(term.session.clone().unwrap(), "tepui_registry")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn the_next_leader_reads_all_written_records() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let url = url(&ensemble, "/mesos");
    let mut first = Candidate::start(url.clone(), 1);
    let mut records = of(&first.wait_until_leading().await);
    let taken = records.lead(1000).await.unwrap();
    assert_eq!((taken.epoch, taken.records.len()), (1000, 0));
    records.write(vec![put("a/b c", "1"), put("b", "1"), put("b", "2"), remove("never")]).await.unwrap();
    records.write(vec![remove("b"), put("c", ""), remove("c"), put("c", "3"), put("..", "4")]).await.unwrap();
    let expected: BTreeMap<String, Vec<u8>> = [("..", "4"), ("a/b c", "1"), ("c", "3")]
        .map(|(key, value)| (key.to_owned(), value.as_bytes().to_vec()))
        .into();
    let mut look = ZooKeeperStore::new(Session::open(&url, SESSION).await.unwrap(), "tepui_registry");
    let seen = look.read().await.unwrap().unwrap();
    assert_eq!((seen.epoch, &seen.records), (1000, &expected));

    let mut second = Candidate::start(url, 2);
    first.zookeeper.withdraw().await;
    let mut later = of(&second.wait_until_leading().await);
    let taken = later.lead(5).await.unwrap();
    assert_eq!((taken.epoch, taken.records), (1001, expected));
    // The former leader can't write any more.
    let fenced = records.write(vec![put("a/b c", "evil")]).await.unwrap_err();
    assert!(matches!(fenced, FencedStoreError::Fenced { .. }), "{fenced:?}");
    assert!(matches!(records.write(vec![remove("c")]).await.unwrap_err(), FencedStoreError::Fenced { .. }));
    later.write(vec![remove("c")]).await.unwrap();
    assert_eq!(look.read().await.unwrap().unwrap().records.len(), 2);
}

/// A client with this login, for the paths of this test.
async fn client_as(ensemble: &Ensemble, login: &str) -> Client {
    let connector = Client::connector().with_auth("digest", login.as_bytes());
    connector.connect(&ensemble.connect_string()).await.unwrap()
}

/// The store's nodes: its root, shards, and records.
async fn nodes(client: &Client, root: &str) -> Vec<String> {
    catch_up(client).await;
    let mut nodes = vec![root.to_owned()];
    for shard in client.list_children(root).await.unwrap() {
        let shard = format!("{root}/{shard}");
        let records = client.list_children(&shard).await.unwrap();
        nodes.extend(records.into_iter().map(|record| format!("{shard}/{record}")));
        nodes.push(shard);
    }
    nodes
}

/// Threats M5: nodes that were created before a login was configured would stay open to all clients.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn existing_records_are_protected_once_credentials_are_set() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let mut open = Candidate::start(url(&ensemble, "/mesos"), 1);
    let mut records = of(&open.wait_until_leading().await);
    records.lead(0).await.unwrap();
    records.write(vec![put("a", "1"), put("b", "2")]).await.unwrap();
    open.zookeeper.withdraw().await;
    let stranger = Client::connect(&ensemble.connect_string()).await.unwrap();
    let root = "/mesos/tepui_registry";
    let nodes = nodes(&stranger, root).await;
    assert_eq!(nodes.len(), 5);
    let shard = nodes[2].clone();
    stranger.set_data(&shard, b"", None).await.unwrap();

    let mut master = Candidate::start(url_as(&ensemble, "tepui:secret", "/mesos"), 2);
    let mut records = of(&master.wait_until_leading().await);
    let taken = records.lead(0).await.unwrap();
    assert_eq!(taken.records.len(), 2);
    catch_up(&stranger).await;
    for node in &nodes {
        let refused = stranger.set_data(node, b"", None).await.unwrap_err();
        assert_eq!(refused, zookeeper_client::Error::NoAuth, "{node}");
        assert_eq!(stranger.get_data(node).await.unwrap_err(), zookeeper_client::Error::NoAuth, "{node}");
    }
    records.write(vec![put("a", "3"), put("c", "4"), remove("b")]).await.unwrap();
}

/// Apps may have passwords in their variables. Earlier versions left records readable for all, and during an upgrade
/// their leaders may still lead in between.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn records_that_were_readable_become_private() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let start = |port| Candidate::start(url_as(&ensemble, "tepui:secret", "/marathon"), port);
    let (owner, stranger) = (
        client_as(&ensemble, "tepui:secret").await,
        Client::connect(&ensemble.connect_string()).await.unwrap(),
    );
    let root = "/marathon/tepui_registry";
    for (round, port) in (1..=3).enumerate() {
        let mut leader = start(port);
        let mut records = of(&leader.wait_until_leading().await);
        records.lead(0).await.unwrap();
        records.write(vec![put(format!("app{round}"), "password")]).await.unwrap();
        catch_up(&stranger).await;
        for node in nodes(&owner, root).await {
            assert_eq!(
                stranger.get_data(&node).await.unwrap_err(),
                zookeeper_client::Error::NoAuth,
                "{node}"
            );
        }
        leader.zookeeper.withdraw().await;
        // The state that an earlier version leaves: no mark in the head, and new records that all clients can read.
        let (head, _) = owner.get_data(root).await.unwrap();
        let head = String::from_utf8(head).unwrap().replace(r#","private":true"#, "");
        owner.set_data(root, head.as_bytes(), None).await.unwrap();
        let readable = Acl::new(Permission::READ, AuthId::anyone());
        let owner_acl = Acl::new(Permission::ALL, AuthId::authed());
        for node in nodes(&owner, root).await.iter().skip(round) {
            owner.set_acl(node, &[owner_acl.clone(), readable.clone()], None).await.unwrap();
        }
    }
}

/// While a password is being changed, both are listed, and processes with either of them read and write the same
/// records.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn the_password_can_be_changed_while_others_have_the_old_one() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let url = |passwords: &[&str]| -> ZooKeeperUrl {
        let urls = passwords
            .iter()
            .map(|password| format!("zk://tepui:{password}@{}/mesos", ensemble.connect_string()));
        urls.collect::<Vec<_>>().join("\n").parse().unwrap()
    };
    let mut last = None;
    for (port, passwords) in
        (1..).zip([&["old"][..], &["new", "old"], &["old"], &["new", "old"], &["new"], &["new"]])
    {
        let mut leader = Candidate::start(url(passwords), port);
        let mut records = of(&leader.wait_until_leading().await);
        let found = records.lead(0).await.unwrap().records;
        assert_eq!(found.get("last").cloned(), last, "{passwords:?}");
        last = Some(port.to_string().into_bytes());
        records.write(vec![put("last", &port.to_string())]).await.unwrap();
        leader.zookeeper.withdraw().await;
    }
    let (old, root) = (client_as(&ensemble, "tepui:old").await, "/mesos/tepui_registry");
    catch_up(&old).await;
    assert_eq!(old.get_data(root).await.unwrap_err(), zookeeper_client::Error::NoAuth);
    let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
    let refused = old.create("/mesos/x", b"", &options).await.unwrap_err();
    assert_eq!(refused, zookeeper_client::Error::NoAuth, "the old password is still valid");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn writes_with_lost_responses_apply_at_most_once() {
    testkit::require_programs(&["java"]);
    let mut ensemble = Ensemble::start(3);
    let url = url(&ensemble, "/mesos");
    let mut master = Candidate::start(url.clone(), 1);
    let mut records = of(&master.wait_until_leading().await);
    records.lead(0).await.unwrap();
    // Each write raises a counter by one, so that a repeated or lost write is detected.
    let (stop, mut stopped) = tokio::sync::oneshot::channel::<()>();
    let (progress, mut count) = tokio::sync::watch::channel(0u64);
    let writer = tokio::spawn(async move {
        let mut done = 0u64;
        while stopped.try_recv().is_err() {
            let next = done + 1;
            let changes = vec![put("counter", &next.to_string()), put(format!("w{next}"), "x")];
            match records.write(changes).await {
                Ok(()) => done = next,
                // The session ended during the failure of the server.
                Err(FencedStoreError::Fenced { .. }) => {
                    let mut again = of(&master.wait_until_leading().await);
                    let Ok(taken) = again.lead(0).await else { continue };
                    let found = taken.records;
                    let counter: u64 =
                        found.get("counter").map_or(0, |text| String::from_utf8_lossy(text).parse().unwrap());
                    assert!(counter == done || counter == next, "{counter} after {done}");
                    assert_eq!(
                        found.contains_key(&format!("w{next}")),
                        counter == next,
                        "a write torn in two"
                    );
                    done = counter;
                    records = again;
                }
                Err(error) => panic!("{error:?}"),
            }
            let _ = progress.send(done);
        }
        done
    });
    for round in 0..4 {
        let before = *count.borrow();
        with_timeout("writes go on", count.wait_for(|now| *now > before + 20)).await.unwrap();
        let server = if round % 2 == 0 { ensemble.leader() } else { (ensemble.leader() + 1) % 3 };
        ensemble.kill(server);
        let before = *count.borrow();
        with_timeout("writes go on without a server", count.wait_for(|now| *now > before + 20))
            .await
            .unwrap();
        ensemble.resume(server);
        ensemble.wait();
    }
    let _ = stop.send(());
    let done = with_timeout("the writer ends", writer).await.unwrap();
    let mut look = ZooKeeperStore::new(Session::open(&url, SESSION).await.unwrap(), "tepui_registry");
    let found = look.read().await.unwrap().unwrap().records;
    assert_eq!(found["counter"], done.to_string().into_bytes());
    assert!((1..=done).all(|n| found.contains_key(&format!("w{n}"))), "an answered write is gone");
    assert_eq!(found.len() as u64, done + 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn foreign_data_and_newer_formats_are_rejected_unchanged() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let mut master = Candidate::start(url(&ensemble, "/mesos"), 1);
    let term = master.wait_until_leading().await;
    let client = Client::connect(&ensemble.connect_string()).await.unwrap();
    let open = CreateMode::Persistent.with_acls(Acls::anyone_all());
    // The client uses paths relative to this test's root.
    let test_root = of(&term).root().to_owned();
    let root = test_root[test_root.find("/mesos").unwrap()..].to_owned();
    client.create(&root, b"something else", &open).await.unwrap();
    let error = of(&term).lead(0).await.unwrap_err();
    assert!(
        matches!(&error, FencedStoreError::Damaged { place } if place.starts_with(&*test_root)),
        "{error:?}"
    );
    client.set_data(&root, br#"{"format":2,"more":true}"#, None).await.unwrap();
    let error = of(&term).lead(0).await.unwrap_err();
    assert!(matches!(error, FencedStoreError::NewerFormat { found: 2, .. }), "{error:?}");
    assert_eq!(client.get_data(&root).await.unwrap().0, br#"{"format":2,"more":true}"#);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn record_acls_match_the_credentials() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let mut master = Candidate::start(url_as(&ensemble, "me:secret", "/mesos"), 1);
    let mut records = of(&master.wait_until_leading().await);
    records.lead(0).await.unwrap();
    records.write(vec![put("a", "1")]).await.unwrap();
    let stranger = Session::open(&url(&ensemble, "/mesos"), Duration::from_secs(5)).await.unwrap();
    let mut stranger = ZooKeeperStore::new(stranger, "tepui_registry");
    let refused = stranger.read().await.unwrap_err();
    assert!(matches!(refused, FencedStoreError::ZooKeeper { .. }), "{refused:?}");
    let refused = stranger.lead(0).await.unwrap_err();
    assert!(matches!(refused, FencedStoreError::ZooKeeper { .. }), "{refused:?}");
    records.write(vec![put("a", "2")]).await.unwrap();
}

/// A leader that ends between writing the parts of a large value and its record leaves unused parts.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs java"]
async fn unreferenced_parts_are_removed() {
    testkit::require_programs(&["java"]);
    let ensemble = Ensemble::shared();
    let mut master = Candidate::start(url_as(&ensemble, "me:secret", "/mesos"), 1);
    let term = master.wait_until_leading().await;
    let client = client_as(&ensemble, "me:secret").await;
    let parts = async || {
        catch_up(&client).await;
        client.list_children("/mesos/tepui_registry_parts").await.unwrap_or_default().len()
    };
    let large = |seed: u8| RecordChange::Put { key: "a".to_owned(), value: vec![seed; 3 << 20] };
    let mut records = of(&term);
    records.lead(0).await.unwrap();
    assert_eq!(parts().await, 0);
    records.write(vec![large(0)]).await.unwrap();
    assert_eq!(parts().await, 6);
    let mut last = 0;
    for seed in 1..=20 {
        let writer = tokio::spawn(async move { records.write(vec![large(seed)]).await });
        while parts().await < 7 && !writer.is_finished() {}
        writer.abort();
        drop(writer.await);
        records = of(&term);
        let found = records.lead(0).await.unwrap().records["a"][0];
        assert_eq!(parts().await, 6);
        if found == last {
            break;
        }
        assert_eq!(found, seed);
        assert!(seed < 20, "each write was faster than one look");
        last = found;
    }
    records.write(vec![large(100)]).await.unwrap();
    assert_eq!(parts().await, 6);
    records.write(vec![remove("a")]).await.unwrap();
    assert_eq!(parts().await, 0);
}
