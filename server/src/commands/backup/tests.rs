//! Tests of the file format, the passphrase, the schedule's decisions and the restore into a directory.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use cluster::{ClusterView, HostOptions, KeyFile, Keys, Layout, Membership, Rehearsal, Storage};
use commands::backup::archive::{self, Archive, ArchiveError};
use commands::backup::passphrase::{Passphrase, Purpose};
use coordination::{FencedStore as _, FileStore, StoreContents};
use scheduling::RestorePoint;

use super::rehearsal::{refuse_earlier_rehearsal, refuse_saving, require_spare_host};
use super::restore::{Goal, restore, restored_epoch};
use super::schedule::{Series, outdated, time_until_due};
use super::snapshot::Snapshot;
use crate::commands::server::Component;

/// A valid record of the registry that is not UTF-8.
const GONE_AGENT: [u8; 3] = [0x18, 0xfe, 1];

fn passphrase(text: &str) -> Passphrase {
    Passphrase::parse(text.as_bytes(), Purpose::Encrypt).unwrap()
}

#[test]
fn each_defect_of_a_backup_file_has_its_own_error() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("backup");
    archive::write(&path, b"the content", &passphrase("first passphrase")).unwrap();
    let file = fs::read(&path).unwrap();
    let decrypt = |text| Archive::open(&path).unwrap().decrypt(&passphrase(text));
    assert_eq!(decrypt("first passphrase").unwrap(), b"the content");
    assert!(matches!(decrypt("other passphrase"), Err(ArchiveError::WrongPassphrase)));
    for index in 0..file.len() {
        match Archive::read(&file[..index]) {
            Err(ArchiveError::Foreign) => assert!(index < 13),
            Err(ArchiveError::Truncated(length)) => assert_eq!(length, index),
            _ => panic!("cut at {index}"),
        }
        let mut damaged = file.clone();
        damaged[index] ^= 2;
        match Archive::read(&damaged[..]) {
            Err(ArchiveError::Foreign) => assert!(index < 13),
            Err(ArchiveError::NewerFormat(_)) => assert_eq!(index, 13),
            Err(ArchiveError::Truncated(_)) => assert!(index < 22),
            Err(ArchiveError::Damaged) => {}
            _ => panic!("damaged at {index}"),
        }
    }
}

#[test]
fn passphrase_is_independent_of_file_formatting() {
    assert!(passphrase("\u{feff} \"twelve chars\" \r\n") == passphrase("twelve chars"));
    assert!(passphrase("\n\u{feff}twelve chars") == passphrase("twelve chars"));
    let utf16: Vec<u8> = "\u{feff}twelve chars\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert!(Passphrase::parse(&utf16, Purpose::Encrypt).unwrap() == passphrase("twelve chars"));
    for bad in ["", "eleven char", "the first line\nthe second line", &"x".repeat(1025)] {
        assert!(Passphrase::parse(bad.as_bytes(), Purpose::Encrypt).is_err(), "{bad}");
    }
}

#[test]
fn schedule_ignores_backups_with_future_timestamps() {
    let due = |times: &[u64]| time_until_due(times, Duration::from_secs(100), 1000).as_secs();
    assert_eq!([due(&[]), due(&[900]), due(&[800, 930]), due(&[930, 5000]), due(&[5000])], [0, 0, 30, 30, 0]);
    let deleted = |keep| outdated(&[100, 200, 300, 5000], keep, 1000).collect::<Vec<_>>();
    assert_eq!(
        [deleted(0), deleted(1), deleted(3), deleted(4)],
        [vec![], vec![300, 200, 100], vec![100], vec![]]
    );
}

#[test]
fn backup_series_includes_only_this_clusters_scheduled_backups() {
    let dir = tempfile::tempdir().unwrap();
    let series = |prefix: &str| Series { dir: dir.path().to_owned(), prefix: prefix.to_owned() };
    let backups = series("tepui-a-");
    let others = [series("tepui-b-").path(5), backups.path(6).with_extension("backup.old")];
    for path in [backups.path(1_800_000_000), backups.path(7)].into_iter().chain(others) {
        fs::write(path, "").unwrap();
    }
    assert_eq!(backups.list().unwrap(), [7, 1_800_000_000]);
}

#[test]
fn a_second_restore_of_a_backup_has_a_higher_epoch() {
    let first = restored_epoch(3, 1_800_000_000);
    assert!(restored_epoch(3, 1_800_000_600) > first + 100);
    let second = restored_epoch(first + 2, 1_800_000_060);
    assert!(second > first + 10);
    // The same backup again, an older one, and a lost store.
    for saved in [first + 2, 3, 0] {
        assert!(restored_epoch(saved, 1_800_000_120) > second + 10);
    }
    assert!(restored_epoch(first, 60) > first + 100, "the clock is not set");
}

fn host(ip: Ipv4Addr) -> HostOptions {
    HostOptions { ip: Some(ip.into()), ..HostOptions::default() }
}

async fn snapshot_of_new_cluster(layout: &Layout) -> Snapshot {
    let member = cluster::open_server(layout, &host(Ipv4Addr::LOCALHOST), None).await.unwrap();
    let members = FileStore::open(&layout.cluster_store()).unwrap().read().await.unwrap().unwrap();
    let other =
        StoreContents { epoch: 3, records: BTreeMap::from([("key".to_owned(), GONE_AGENT.to_vec())]) };
    let stores = Component::ALL.map(|component| {
        let contents = if component == Component::Cluster { &members } else { &other };
        (component.name().to_owned(), contents.clone().into())
    });
    let keys = Keys::read(layout).unwrap();
    Snapshot {
        cluster_id: member.view.id,
        millis: 5,
        keys,
        stores: stores.into(),
        images: Default::default(),
    }
}

#[tokio::test]
async fn a_restore_writes_everything_or_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let old = Layout::new(dir.path().join("old"));
    let json = serde_json::to_vec(&snapshot_of_new_cluster(&old).await).unwrap();
    let snapshot = Snapshot::decode(&json).unwrap();
    let local = host(Ipv4Addr::LOCALHOST);
    restore(&snapshot, &old, &local, Goal::default()).await.unwrap();
    let kept = fs::read_dir(old.root())
        .unwrap()
        .filter(|entry| Layout::new(entry.as_ref().unwrap().path()).cluster_store().exists());
    assert_eq!(kept.count(), 1, "the replaced state is set aside");

    let new = Layout::new(dir.path().join("new"));
    fs::create_dir_all(new.agent()).unwrap();
    restore(&snapshot, &new, &host(Ipv4Addr::new(192, 0, 2, 1)), Goal::default()).await.unwrap_err();
    assert!(new.agent().exists() && !new.store("master").exists());

    let member = restore(&snapshot, &new, &local, Goal::default()).await.unwrap();
    assert_eq!(member.view.id, snapshot.cluster_id);
    assert_eq!(member.view.storage, Storage::Embedded { server: member.address });
    assert_eq!(Keys::read(&new).unwrap().get(KeyFile::Secrets), snapshot.keys.get(KeyFile::Secrets));
    for component in [Component::Master, Component::Marathon, Component::Chronos] {
        let found = FileStore::open(&component.file(&new)).unwrap().read().await.unwrap().unwrap();
        assert!(found.epoch > 10_000 && found.records["key"] == GONE_AGENT);
        assert_eq!(found.records.contains_key(RestorePoint::KEY), component != Component::Master);
    }
}

#[tokio::test]
async fn a_rehearsal_has_new_keys_and_never_becomes_production() {
    let dir = tempfile::tempdir().unwrap();
    let production = Layout::new(dir.path().join("production"));
    let snapshot = snapshot_of_new_cluster(&production).await;
    let spare = Layout::new(dir.path().join("spare"));
    let goal = Goal { rehearsal: Some(Rehearsal::default()), target: None };
    Box::pin(restore(&snapshot, &spare, &host(Ipv4Addr::LOCALHOST), goal)).await.unwrap();

    let view = Membership::read(&spare).unwrap().unwrap().view;
    assert!(view.id == snapshot.cluster_id && view.blocks_egress());
    let keys = Keys::read(&spare).unwrap();
    assert_eq!(keys.get(KeyFile::Secrets), snapshot.keys.get(KeyFile::Secrets));
    for file in [KeyFile::CaKey, KeyFile::CaCertificate, KeyFile::Jwt, KeyFile::Gateway, KeyFile::ZooKeeper] {
        assert_ne!(keys.get(file), snapshot.keys.get(file), "{file:?}");
    }
    refuse_saving(&view).unwrap_err();
    // Released versions parse the plain form: from `cluster.json` at a start, and from the store in `tepui recover`.
    for (layout, is_plain) in [(&production, true), (&spare, false)] {
        let file: serde_json::Value =
            serde_json::from_slice(&fs::read(layout.membership()).unwrap()).unwrap();
        assert_eq!(serde_json::from_value::<ClusterView>(file["view"].clone()).is_ok(), is_plain);
        let records =
            FileStore::open(&layout.cluster_store()).unwrap().read().await.unwrap().unwrap().records;
        assert_eq!(serde_json::from_slice::<ClusterView>(&records["cluster"]).is_ok(), is_plain);
        assert_eq!(cluster::stored_view(&records).unwrap().is_rehearsal(), !is_plain);
    }
    let dirs = [production.root().to_owned(), spare.root().to_owned()];
    refuse_earlier_rehearsal(&dirs[..1]).unwrap();
    assert!(refuse_earlier_rehearsal(&dirs).unwrap_err().to_string().contains("tepui uninstall --purge"));
}

#[test]
fn a_rehearsal_needs_a_spare_host() {
    let production: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), [192, 0, 2, 1].into()];
    let is_spare = |entry: &str, is_local: fn(IpAddr) -> bool| {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join(entry)).unwrap();
        require_spare_host(&[dir.path().to_owned()], &production, is_local).is_ok()
    };
    assert!(is_spare("other", |address| address.is_loopback()));
    assert!(!is_spare("other", |_| true));
    for entry in ["stores", "tls", "meta", "agent/meta"] {
        assert!(!is_spare(entry, |_| false), "{entry}");
    }
}
