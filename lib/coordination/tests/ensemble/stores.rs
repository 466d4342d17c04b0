//! Tests the guarantees of the stores, with each kind of store.

use std::collections::BTreeMap;
use std::time::Duration;

use coordination::store::{ATOMIC_CHANGES, MAX_KEY, MAX_VALUE};
use coordination::{
    FencedStore, FencedStoreError, FileStore, LeaderTerm, MemoryStore, RecordChange, ZooKeeperStore,
};
use integration::{Ensemble, Proxy};
use tokio::time::timeout;

use crate::kit::{Candidate, SESSION, with_timeout};

/// A place for records that any number of leaders can use.
pub enum Place {
    Memory(MemoryStore),
    File { store: FileStore, _directory: tempfile::TempDir },
    ZooKeeper(Box<ZooKeeperPlace>),
}

pub struct ZooKeeperPlace {
    term: LeaderTerm,
    _master: Candidate,
    proxy: Proxy,
    _ensemble: Ensemble,
}

impl Place {
    fn memory() -> Place {
        Place::Memory(MemoryStore::default())
    }

    fn file() -> Place {
        let directory = tempfile::tempdir().unwrap();
        let store = FileStore::open(&directory.path().join("records.redb")).unwrap();
        Place::File { store, _directory: directory }
    }

    async fn zookeeper() -> Place {
        let ensemble = Ensemble::shared();
        let proxy = Proxy::to(ensemble.address(0));
        let url = ensemble.url_through(&proxy, "/services").parse().unwrap();
        // As long as the default: writing megabytes takes a slow machine some time, during which the session must not
        // expire.
        let mut master = Candidate::with_session(url, 1, SESSION * 5);
        let term = master.wait_until_leading().await;
        Place::ZooKeeper(Box::new(ZooKeeperPlace { term, _master: master, proxy, _ensemble: ensemble }))
    }

    /// The same records for another leader.
    fn store(&self) -> Box<dyn FencedStore> {
        match self {
            Place::Memory(store) => Box::new(store.share()),
            Place::File { store, .. } => Box::new(store.share()),
            // They have the same session and candidate, and differ only in the epoch.
            Place::ZooKeeper(place) => {
                Box::new(ZooKeeperStore::new(place.term.session.clone().unwrap(), "tepui_test"))
            }
        }
    }

    /// Cuts the connection, if there is one, after this many bytes, so that a response is lost.
    fn cut_after(&self, bytes: u64) {
        if let Place::ZooKeeper(place) = self {
            place.proxy.cut_after(bytes);
        }
    }

    async fn records(&self) -> BTreeMap<String, Vec<u8>> {
        self.store().read().await.unwrap().unwrap().records
    }
}

macro_rules! every_store {
    ($($guarantee:ident)+) => {
        mod memory {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $guarantee() {
                super::$guarantee(&super::Place::memory()).await;
            })+
        }

        mod file {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $guarantee() {
                super::$guarantee(&super::Place::file()).await;
            })+
        }

        mod zookeeper {
            $(#[tokio::test(flavor = "multi_thread")]
            #[ignore = "needs java"]
            async fn $guarantee() {
                testkit::require_programs(&["java"]);
                super::$guarantee(&super::Place::zookeeper().await).await;
            })+
        }
    };
}

every_store! {
    a_new_leader_raises_the_epoch_and_reads_everything
    batch_is_written_atomically
    a_deposed_leader_writes_nothing_more
    lost_responses_are_resolved
    large_values_round_trip
    keys_may_contain_any_character
    ten_thousand_records_are_read_whole
}

fn put(key: impl Into<String>, value: impl Into<Vec<u8>>) -> RecordChange {
    RecordChange::Put { key: key.into(), value: value.into() }
}

fn remove(key: &str) -> RecordChange {
    RecordChange::Remove { key: key.to_owned() }
}

fn is_fenced(result: &Result<(), FencedStoreError>) -> bool {
    matches!(result, Err(FencedStoreError::Fenced { .. }))
}

async fn a_new_leader_raises_the_epoch_and_reads_everything(place: &Place) {
    let mut store = place.store();
    assert_eq!(store.read().await.unwrap(), None);
    assert!(is_fenced(&store.write(vec![put("a", "1")]).await), "no leader has taken over");
    let found = store.lead(1000).await.unwrap();
    assert_eq!((found.epoch, found.records.len()), (1000, 0));
    store.write(vec![put("a", "1"), put("b", "1"), put("b", "2"), remove("never")]).await.unwrap();
    store.write(vec![remove("b"), put("c", ""), remove("c"), put("c", "3"), put("d", "")]).await.unwrap();
    store.write(Vec::new()).await.unwrap();
    let expected = [("a", "1"), ("c", "3"), ("d", "")];
    let expected = expected.map(|(key, value)| (key.to_owned(), value.as_bytes().to_vec())).into();
    let seen = place.store().read().await.unwrap().unwrap();
    assert_eq!((seen.epoch, &seen.records), (1000, &expected));
    let found = place.store().lead(5).await.unwrap();
    assert_eq!((found.epoch, found.records), (1001, expected));
}

/// The future of a write is dropped at any moment, as after a timeout or when a process ends.
async fn batch_is_written_atomically(place: &Place) {
    let batch = |round: usize| -> Vec<RecordChange> {
        (0..ATOMIC_CHANGES).map(|n| put(format!("record-{n}"), round.to_string())).collect()
    };
    let mut written = 0;
    for round in 1..=30 {
        let mut store = place.store();
        let found = store.lead(0).await.unwrap().records;
        let values: std::collections::BTreeSet<&Vec<u8>> = found.values().collect();
        assert!(values.len() <= 1, "a batch torn in two: {values:?}");
        assert!(found.is_empty() || found.len() == ATOMIC_CHANGES, "{} records", found.len());
        let last = found.values().next().map_or(0, |value| String::from_utf8_lossy(value).parse().unwrap());
        assert!(last == written || last == round - 1, "{last} after {written}");
        let limit = Duration::from_micros(1 << (round % 15));
        written = match timeout(limit, store.write(batch(round))).await {
            Ok(done) => {
                done.unwrap();
                round
            }
            Err(_) => {
                // The store doesn't know whether the last write was done, so it refuses the next.
                assert!(is_fenced(&store.write(vec![put("x", "")]).await));
                last
            }
        };
    }
    // One invalid change makes the whole batch fail.
    let mut store = place.store();
    let before = store.lead(0).await.unwrap().records;
    store.write(vec![put("x", "1"), put("", "1")]).await.unwrap_err();
    assert_eq!(place.records().await, before);
}

async fn a_deposed_leader_writes_nothing_more(place: &Place) {
    for _ in 0..5 {
        let (mut older, mut newer) = (place.store(), place.store());
        older.lead(0).await.unwrap();
        older.write(vec![put("a", "older")]).await.unwrap();
        // The older leader keeps writing while the other one takes over.
        let writer = tokio::spawn(async move {
            for count in 0..200 {
                let written = older.write(vec![put("count", count.to_string())]).await;
                if written.is_err() {
                    return (older, written);
                }
            }
            (older, Ok(()))
        });
        // On a busy host the writer can win each race until a takeover gives up. It stops after its last write.
        let found = loop {
            let was_writing = !writer.is_finished();
            match newer.lead(0).await {
                Err(FencedStoreError::Fenced { .. }) if was_writing => {}
                led => break led.unwrap(),
            }
        };
        newer.write(vec![put("a", "newer")]).await.unwrap();
        let (mut older, last) = with_timeout("the older leader ends", writer).await.unwrap();
        assert!(last.is_ok() || is_fenced(&last), "{last:?}");
        assert!(is_fenced(&older.write(vec![put("a", "evil")]).await));
        let mut expected = found.records;
        expected.insert("a".to_owned(), b"newer".to_vec());
        assert_eq!(place.records().await, expected);
    }
}

async fn lost_responses_are_resolved(place: &Place) {
    let mut store = place.store();
    store.lead(0).await.unwrap();
    // Each write creates a record and removes the previous one, so that a repeated or lost write is detected.
    store.write(vec![put("0", "")]).await.unwrap();
    for n in 1..=40u64 {
        // A request and its response have some 400 and 150 bytes.
        place.cut_after(n * 25);
        let written = store.write(vec![put(n.to_string(), "x"), remove(&(n - 1).to_string())]);
        with_timeout(format!("write {n} is settled"), written).await.unwrap();
    }
    place.cut_after(u64::MAX);
    assert_eq!(place.records().await.into_keys().collect::<Vec<_>>(), ["40"]);
}

async fn large_values_round_trip(place: &Place) {
    let large = |seed: u8| -> Vec<u8> { (0..3u32 << 20).map(|n| (n % 251) as u8 ^ seed).collect() };
    let mut store = place.store();
    store.lead(0).await.unwrap();
    store
        .write(vec![put("a", large(0)), put("small", "1"), put("b", large(1)), put("a", large(2))])
        .await
        .unwrap();
    let found = place.records().await;
    assert!(found["a"] == large(2) && found["b"] == large(1) && found["small"] == b"1");
    store.write(vec![remove("b")]).await.unwrap();

    // A reader finds either the old or the new value, also during a write or after an interrupted one.
    for round in 3..9 {
        let mut store = place.store();
        let found = store.lead(0).await.unwrap().records;
        let mut reader = place.store();
        let limit = Duration::from_millis(1 << round);
        let write = timeout(limit, store.write(vec![put("a", large(round))]));
        let (written, read) = tokio::join!(write, reader.read());
        let (now, then) = (place.records().await, read.unwrap().unwrap().records);
        let is_whole = |value: &Vec<u8>| *value == found["a"] || *value == large(round);
        assert!(is_whole(&now["a"]) && is_whole(&then["a"]), "torn in round {round}");
        assert!(written.is_err() || now["a"] == large(round));
    }
    let mut store = place.store();
    store.lead(0).await.unwrap();
    store.write(vec![put("a", "small now")]).await.unwrap();
    let found = place.records().await;
    assert!(found["a"] == b"small now" && found.len() == 2);
    let too_large = store.write(vec![put("c", vec![0u8; MAX_VALUE + 1])]).await.unwrap_err();
    assert!(matches!(&too_large, FencedStoreError::TooLarge { key, .. } if key == "c"), "{too_large:?}");
}

async fn keys_may_contain_any_character(place: &Place) {
    let long = "ä".repeat(MAX_KEY / 2);
    let keys = [
        "a b/c",
        "/",
        "//",
        ".",
        "..",
        "...",
        "a.b",
        "%41",
        "A",
        "a",
        "ä",
        "\0",
        "\u{1}\n\u{7f}",
        "\u{e000}\u{ffff}",
        "app//prod/db",
        "spec/prod/1",
        "👩‍🚀",
        "zookeeper",
        &long,
    ];
    let mut store = place.store();
    store.lead(0).await.unwrap();
    store.write(keys.iter().map(|key| put(*key, *key)).collect()).await.unwrap();
    let found = place.store().lead(0).await.unwrap().records;
    assert_eq!(found.len(), keys.len());
    assert!(found.iter().all(|(key, value)| key.as_bytes() == value));
    let mut store = place.store();
    store.lead(0).await.unwrap();
    store.write(keys.iter().map(|key| remove(key)).collect()).await.unwrap();
    assert_eq!(place.records().await.len(), 0);
    for bad in ["", &format!("{long}x")] {
        store.lead(0).await.unwrap();
        let error = store.write(vec![put(bad, "")]).await.unwrap_err();
        assert!(matches!(error, FencedStoreError::InvalidKey { .. }), "{error:?}");
    }
}

async fn ten_thousand_records_are_read_whole(place: &Place) {
    let key = |n: usize| format!("instance/prod_db.0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0-{n}");
    let mut store = place.store();
    store.lead(0).await.unwrap();
    let all: Vec<RecordChange> = (0..10_000).map(|n| put(key(n), "x".repeat(700))).collect();
    store.write(all).await.unwrap();
    let found = place.store().lead(0).await.unwrap().records;
    assert_eq!(found.len(), 10_000);
    assert!((0..10_000).all(|n| found[&key(n)].len() == 700));
}
