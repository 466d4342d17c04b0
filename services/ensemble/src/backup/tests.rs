//! Tests of backups with files as ZooKeeper writes them.

use super::log_file::tests::log;
use super::restore::restore_into;
use super::*;
use crate::service::data_dir::has_data;

/// The content of a complete snapshot.
fn snapshot(content: &str) -> Vec<u8> {
    [content.as_bytes(), &SEAL].concat()
}

/// A data directory with these files.
fn data(files: &[(&str, Vec<u8>)]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join(DATA)).unwrap();
    for (name, content) in files {
        fs::write(directory.path().join(DATA).join(name), content).unwrap();
    }
    directory
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory.join(DATA)).unwrap();
    let mut names: Vec<String> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn a_backup_has_the_newest_complete_snapshot_and_all_later_transactions() {
    let allocated = [log(&[0x1_0000_0007, 0x1_0000_0008]), vec![0; 10_000]].concat();
    let from = data(&[
        ("snapshot.0", snapshot("first")),
        ("snapshot.100000005", snapshot("second")),
        ("snapshot.100000008", b"incomplete".to_vec()),
        ("log.1", log(&[1, 2])),
        ("log.100000003", log(&[0x1_0000_0003, 0x1_0000_0006])),
        ("log.100000007", allocated),
        ("currentEpoch", b"1".to_vec()),
    ]);
    let file = from.path().join("backup.tar.gz");
    let saved = try_save(from.path(), &file).unwrap();
    assert_eq!(saved.zxid, "0x100000008");
    assert!(saved.bytes > 0 && !from.path().join("backup.tar.gz.part").exists());

    let to = tempfile::tempdir().unwrap();
    let target = to.path().join("data");
    assert_eq!(restore_into(&target, &file, false).unwrap(), saved);
    assert_eq!(names(&target), ["acceptedEpoch", "log.100000003", "log.100000007", "snapshot.100000005"]);
    let read = |name: &str| fs::read(target.join(DATA).join(name)).unwrap();
    assert_eq!(read("log.100000007"), log(&[0x1_0000_0007, 0x1_0000_0008]));
    assert_eq!(read("snapshot.100000005"), snapshot("second"));
    assert_eq!(read("acceptedEpoch"), b"1001");

    // Data is only replaced on request, and kept.
    let refused = restore_into(&target, &file, false).unwrap_err();
    assert!(refused.to_string().contains("--force"), "{refused}");
    restore_into(&target, &file, true).unwrap();
    assert!(has_data(&target) && target.join("replaced/log.100000007").exists());
}

#[test]
fn invalid_backup_is_rejected_and_changes_nothing() {
    let from = data(&[("snapshot.0", snapshot("all")), ("log.1", log(&[1, 2]))]);
    let good = from.path().join("good");
    try_save(from.path(), &good).unwrap();
    let whole = fs::read(&good).unwrap();
    let archive = |name: &str| {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        let mut header = tar::Header::new_gnu();
        header.set_size(1);
        archive.append_data(&mut header, name, &b"x"[..]).unwrap();
        archive.into_inner().unwrap().finish().unwrap()
    };
    let target = from.path().join("new");
    for (content, word) in [
        (b"text".to_vec(), "not a backup"),
        (whole[..whole.len() / 2].to_vec(), "not a backup"),
        (archive("version-2/myid"), "it contains version-2/myid"),
        (archive("other/snapshot.1"), "it contains other/snapshot.1"),
        (archive("version-2/log.1"), "no snapshot"),
    ] {
        let file = from.path().join("bad");
        fs::write(&file, content).unwrap();
        let why = model::error_chain(&restore_into(&target, &file, false).unwrap_err());
        assert!(why.contains(word), "{why}");
        assert!(!has_data(&target) && !target.join("version-2.part").exists());
    }
    let none = model::error_chain(&restore_into(&target, &from.path().join("none"), false).unwrap_err());
    assert!(none.contains("can't be read"), "{none}");
    let empty = tempfile::tempdir().unwrap();
    let none = try_save(empty.path(), &good).unwrap_err().to_string();
    assert!(none.contains("has no data of a ZooKeeper server"), "{none}");
}

#[tokio::test]
async fn daily_backups_replace_the_oldest() {
    let from = data(&[("snapshot.0", snapshot("all"))]);
    let directory = from.path().join("backups");
    fs::create_dir(&directory).unwrap();
    for day in 1..=3 {
        fs::write(directory.join(format!("{PREFIX}2020-01-0{day}T000000Z{SUFFIX}")), "old").unwrap();
    }
    fs::write(directory.join("other"), "").unwrap();
    let saved = save_daily(from.path(), &directory, 2).await.unwrap();
    let left = daily_backups(&directory);
    assert_eq!(left.len(), 2);
    assert!(left[0].ends_with("zookeeper-2020-01-03T000000Z.tar.gz") && left[1] == saved.file, "{left:?}");
    assert!(directory.join("other").exists());
}
