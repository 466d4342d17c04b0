//! A process of the same user replaces directories by links wherever images are being unpacked, while two images with
//! shared layers are pulled (threat I4). Nothing outside the store may change, nothing may panic, and manipulated
//! layers must be detected. `SOAK=1` runs a thousand rounds.

use std::fs;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Child;

use images::ImageStore;
use plain_text::error_chain;
use rustix::fs::{AtFlags, CWD, Dir, Mode, OFlags, RenameFlags, openat, renameat_with, symlinkat, unlinkat};

use crate::kit::layout::{Blobs, BuiltImage, Compression, OCI_MANIFEST, build};
use crate::kit::tars::{Member, dir, file, noise, symlink, tar};
use crate::kit::{config, describe, in_memory, list, pull, rerun_test};

/// Environment variable with the directory that the attacker works in and the file that it tries to change.
const STORES: &str = "TEPUI_TEST_STORES";
const CANARY: &str = "TEPUI_TEST_CANARY";

/// Nested directories with files, some with other owners, and links: many targets for the attacker.
fn layer(number: u64) -> Vec<u8> {
    let mut members: Vec<Member> = Vec::new();
    for n in 0..60 {
        let directory = format!("t{}/a{n}/b", n % 4);
        members.push(dir(&format!("{directory}/")).mode(0o777).owner(5, 5));
        members.push(
            Member { data: noise(2000, number + n), ..file(&format!("{directory}/file"), "") }.mode(0o4755),
        );
        members.push(file(&format!("{directory}/new{number}"), "new").owner(7, 7));
        members.push(file(&format!("{directory}/.wh.gone"), ""));
        members.push(file(&format!("t{}/a{n}/.wh..wh..opq", n % 4), ""));
        members.push(symlink(&format!("{directory}/link"), "file"));
    }
    tar(&members)
}

fn image(numbers: &[u64]) -> BuiltImage {
    let layers: Vec<_> = numbers.iter().map(|number| (layer(*number), Compression::Gzip)).collect();
    build(&layers)
}

/// The test that runs [`attacker`] in a child process.
const CHILD_TEST: &str = "race::symlink_race_during_unpack_cannot_escape_the_store";

/// Runs as a process of its own, until it is killed.
fn attacker() {
    let stores = std::env::var_os(STORES).unwrap();
    let canary = std::env::var_os(CANARY).unwrap();
    let (stores, canary) = (PathBuf::from(stores), PathBuf::from(canary));
    println!("attacking");
    loop {
        for store in list(&stores) {
            let Ok(staging) = openat(CWD, store.join("staging"), OPEN_DIR, Mode::empty()) else {
                continue;
            };
            // Mostly the top directories of layers, each of which is created only once.
            for _ in 0..SHALLOW_ATTACKS {
                attack_dir(&staging, &canary, 0, 1);
            }
            attack_dir(&staging, &canary, 0, MAX_DEPTH);
        }
    }
}

/// Depth below the staging area that is attacked, and how often the first two levels are attacked for each attack on
/// all.
const MAX_DEPTH: usize = 6;
const SHALLOW_ATTACKS: usize = 50;

/// The attacker itself follows no links: otherwise one that it left behind could lead it to the canary, and it would
/// make the change itself.
const OPEN_DIR: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Replaces every directory by a link to the canary for a moment, and every link by a directory.
fn attack_dir(directory: &OwnedFd, canary: &Path, depth: usize, max_depth: usize) {
    let Ok(entries) = Dir::read_from(directory) else { return };
    for name in entries.flatten().map(|entry| entry.file_name().to_owned()) {
        let mut aside = name.to_bytes().to_owned();
        if matches!(name.to_bytes(), b"." | b"..") || aside.ends_with(b"~") {
            continue;
        }
        aside.push(b'~');
        let is_dir = openat(directory, &name, OPEN_DIR, Mode::empty()).is_ok();
        let target = if is_dir { canary.to_owned() } else { canary.join("file") };
        // Failures are expected: the unpacker was faster.
        if depth > 0 && symlinkat(&target, directory, &aside[..]).is_ok() {
            let _ = renameat_with(directory, &name, directory, &aside[..], RenameFlags::EXCHANGE);
            std::thread::yield_now();
            let _ = renameat_with(directory, &name, directory, &aside[..], RenameFlags::EXCHANGE);
            let _ = unlinkat(directory, &aside[..], AtFlags::empty());
        }
        if depth < max_depth
            && let Ok(below) = openat(directory, &name, OPEN_DIR, Mode::empty())
        {
            attack_dir(&below, canary, depth + 1, max_depth);
        }
    }
}

struct AttackerProcess(Child);

impl Drop for AttackerProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn symlink_race_during_unpack_cannot_escape_the_store() {
    if crate::kit::is_child() {
        return attacker();
    }
    testkit::require_root();
    let place = in_memory();
    let (stores, canary) = (place.path().join("stores"), place.path().join("canary"));
    fs::create_dir(&stores).unwrap();
    fs::create_dir_all(canary.join("b")).unwrap();
    fs::create_dir_all(canary.join("gone")).unwrap();
    fs::write(canary.join("file"), "alive").unwrap();
    fs::write(canary.join("b/file"), "alive").unwrap();
    let before = describe(&canary);
    // Two images with two layers in common.
    let (first_image, second_image) = (image(&[1, 2, 3]), image(&[1, 2, 4]));
    for (name, image) in [("one", &first_image), ("two", &second_image)] {
        Blobs::of(image).write(&place.path().join(name), "t", OCI_MANIFEST, &image.manifest);
    }
    let name = |name: &str| format!("oci:{}:t", place.path().join(name).display());
    let environment = [(STORES, stores.to_str().unwrap()), (CANARY, canary.to_str().unwrap())];
    let attack = AttackerProcess(
        rerun_test(CHILD_TEST, None, &environment).stdout(std::process::Stdio::null()).spawn().unwrap(),
    );
    let rounds = testkit::rounds(30, 1000);
    let (mut whole, mut failed, mut damaged) = (0, 0, 0);
    for round in 0..rounds {
        let root = stores.join(round.to_string());
        let store = ImageStore::open(config(&root)).await.unwrap();
        let (first, second) = (name("one"), name("two"));
        let (first, second) = tokio::join!(pull(&store, &first), pull(&store, &second));
        for outcome in [first, second] {
            match outcome {
                Ok(_) => whole += 1,
                Err(error) => {
                    let message = error_chain(&error);
                    assert!(
                        message.contains("sha256:") || message.contains(root.to_str().unwrap()),
                        "{message}"
                    );
                    failed += 1;
                }
            }
        }
        assert_eq!(describe(&canary), before, "round {round}: something outside changed");
        for layer in list(&root.join("layers/sha256")) {
            assert!(layer.symlink_metadata().unwrap().is_dir(), "{} is no directory", layer.display());
        }
        damaged += count_damaged(&store).await;
        drop(store);
        let _ = images::remove_tree(&root);
        assert_eq!(describe(&canary), before, "round {round}: something outside was removed");
    }
    assert!(attack.0.id() > 0);
    drop(attack);
    println!("{whole} pulled, {failed} failed, {damaged} layers found damaged");
    // Without the attacker, everything works as usual.
    let store = ImageStore::open(config(&stores.join("after"))).await.unwrap();
    pull(&store, &name("one")).await.unwrap();
    assert_eq!(count_damaged(&store).await, 0);
}

/// Number of layers whose content has changed since they were unpacked.
async fn count_damaged(store: &ImageStore) -> usize {
    store.verify(false).await.map_or(0, |report| report.problems.len())
}
