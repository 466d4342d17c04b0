//! Garbage collection: by age, for space, around pins, and never under a launch (threat I15).

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use images::{ImageName, ImageStore, PrunePolicy, PruneReport, StoreError};

use crate::kit::layout::{Blobs, BuiltImage, Compression, OCI_MANIFEST, build, tiny_image};
use crate::kit::tars::{file, tar};
use crate::kit::{list, open, pull};

struct Setup {
    dir: tempfile::TempDir,
    store: ImageStore,
}

impl Setup {
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = open(&dir.path().join("store")).await;
        Self { dir, store }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn layers(&self) -> usize {
        list(&self.path("store/layers/sha256")).len()
    }

    /// Pulls an image from a layout and returns its name.
    async fn add(&self, name: &str, image: &BuiltImage) -> ImageName {
        Blobs::of(image).write(&self.path(name), "t", OCI_MANIFEST, &image.manifest);
        let name = format!("oci:{}:t", self.path(name).display());
        pull(&self.store, &name).await.unwrap().name
    }

    /// Sets the last use of a name to this long ago.
    fn age(&self, name: &ImageName, ago: Duration) {
        for path in list(&self.path("store/names")) {
            let text = std::fs::read_to_string(&path).unwrap();
            if text.contains(&format!("\"{name}\"")) {
                let file = std::fs::File::options().write(true).open(&path).unwrap();
                file.set_modified(SystemTime::now() - ago).unwrap();
            }
        }
    }

    async fn prune(&self, policy: PrunePolicy) -> PruneReport {
        self.store.prune(policy).await.unwrap()
    }

    fn names(&self) -> Vec<String> {
        self.store.list().unwrap().into_iter().map(|image| image.name).collect()
    }
}

const HOUR: Duration = Duration::from_secs(3600);

fn unused_for(time: Duration) -> PrunePolicy {
    PrunePolicy { unused_for: Some(time), ..PrunePolicy::default() }
}

#[tokio::test]
#[ignore = "needs root"]
async fn images_are_collected_by_last_use() {
    testkit::require_root();
    let setup = Setup::new().await;
    let shared = (tar(&[file("f", "shared")]), Compression::Gzip);
    let image = |text: &str| build(&[shared.clone(), (tar(&[file("g", text)]), Compression::Gzip)]);
    let (old, new) = (setup.add("old", &image("old")).await, setup.add("new", &image("new")).await);
    let (pinned, excluded) =
        (setup.add("pinned", &tiny_image("p")).await, setup.add("excluded", &tiny_image("e")).await);
    for name in [&old, &pinned, &excluded] {
        setup.age(name, HOUR * 48);
    }
    setup.store.pin(&pinned, true).unwrap();
    assert_eq!(setup.prune(PrunePolicy::default()).await, PruneReport::default(), "names stay by default");
    let policy = PrunePolicy { keep: vec![excluded.clone()], ..unused_for(HOUR * 24) };
    let planned = setup.prune(PrunePolicy { dry_run: true, ..policy.clone() }).await;
    assert_eq!((planned.names.clone(), planned.layers, setup.layers()), (vec![old.to_string()], 1, 5));
    assert_eq!(setup.prune(policy).await, planned, "what was told is what is done");
    assert_eq!((setup.names().len(), setup.layers()), (3, 4));
    // A use resets the age of a name; a new pull keeps the pin.
    assert!(setup.store.cached(&excluded).unwrap().is_some());
    assert_eq!(setup.prune(unused_for(HOUR * 24)).await.names, Vec::<String>::new());
    pull(&setup.store, &pinned.to_string()).await.unwrap();
    assert_eq!(setup.prune(unused_for(Duration::ZERO)).await.names.len(), 2);
    assert_eq!(setup.names(), [pinned.to_string()]);
    setup.store.pin(&pinned, false).unwrap();
    assert_eq!(setup.prune(unused_for(Duration::ZERO)).await.names.len(), 1);
    assert_eq!(setup.layers(), 0);
    assert!(matches!(setup.store.pin(&new, true), Err(StoreError::NotFound { .. })));
}

/// The last use was recorded while the clock was wrong by years.
#[tokio::test]
#[ignore = "needs root"]
async fn future_last_use_time_is_reset_to_now() {
    testkit::require_root();
    let setup = Setup::new().await;
    let name = setup.add("early", &tiny_image("e")).await;
    let years = HOUR * 24 * 3650;
    let used = || std::fs::metadata(&list(&setup.path("store/names"))[0]).unwrap().modified().unwrap();
    let file = std::fs::File::options().write(true).open(&list(&setup.path("store/names"))[0]).unwrap();
    file.set_modified(SystemTime::now() + years).unwrap();
    let dry = PrunePolicy { dry_run: true, ..unused_for(HOUR) };
    assert_eq!(setup.prune(dry).await.names.len(), 0);
    assert!(used() > SystemTime::now() + HOUR, "who only looks changes nothing");
    assert_eq!(setup.prune(unused_for(HOUR)).await.names.len(), 0, "it is not known to be old");
    assert!(used() <= SystemTime::now(), "it begins to age");
    setup.age(&name, HOUR * 2);
    assert_eq!(setup.prune(unused_for(HOUR)).await.names, [name.to_string()]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn making_room_takes_the_oldest_image_that_the_policy_allows() {
    testkit::require_root();
    let setup = Setup::new().await;
    let mut names = Vec::new();
    for (name, hours) in [("a", 3), ("b", 2), ("c", 1)] {
        let name = setup.add(name, &tiny_image(name)).await;
        setup.age(&name, HOUR * hours);
        names.push(name);
    }
    let room = PrunePolicy { bytes: 1, ..PrunePolicy::default() };
    assert!(setup.prune(PrunePolicy { keeps_local: true, ..room.clone() }).await.names.is_empty());
    let only = Some(names[1..].to_vec());
    assert_eq!(setup.prune(PrunePolicy { only, ..room.clone() }).await.names, [names[1].to_string()]);
    assert_eq!(setup.prune(room).await.names, [names[0].to_string()]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn gc_may_remove_all_unused_images_for_headroom() {
    testkit::require_root();
    let setup = Setup::new().await;
    let (idle, busy) = (setup.add("idle", &tiny_image("i")).await, setup.add("busy", &tiny_image("b")).await);
    let held = pull(&setup.store, &busy.to_string()).await.unwrap();
    let headroom = |part| PrunePolicy { headroom: Some(part), ..PrunePolicy::default() };
    assert_eq!(setup.prune(headroom(0.0)).await, PruneReport::default());
    // No file system is completely free.
    let report = setup.prune(headroom(1.0)).await;
    assert_eq!((report.names, report.in_use), (vec![idle.to_string()], vec![busy.to_string()]));
    let snapshot = setup.store.snapshot(&held, &setup.path("c")).unwrap();
    drop(held);
    let report = setup.prune(headroom(1.0)).await;
    assert_eq!((report.names.len(), report.in_use), (0, vec![busy.to_string()]));
    snapshot.remove().unwrap();
    assert_eq!(setup.prune(headroom(1.0)).await.names, [busy.to_string()]);
    assert_eq!(setup.layers(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn partial_blobs_are_removed_by_age_or_disk_pressure() {
    testkit::require_root();
    let setup = Setup::new().await;
    let part = setup.path("store/partial/sha256").join("a".repeat(64));
    std::fs::write(&part, "12345").unwrap();
    assert_eq!(setup.prune(PrunePolicy::default()).await.partial_bytes, 0, "it may still be gone on with");
    let held = std::fs::File::open(&part).unwrap();
    rustix::fs::flock(&held, rustix::fs::FlockOperation::LockExclusive).unwrap();
    assert_eq!(setup.prune(unused_for(Duration::ZERO)).await.partial_bytes, 0, "a download has it");
    drop(held);
    assert_eq!(setup.prune(unused_for(Duration::ZERO)).await.partial_bytes, 5);
    std::fs::write(&part, "12345").unwrap();
    let file = std::fs::File::options().write(true).open(&part).unwrap();
    file.set_modified(SystemTime::now() - HOUR * 25).unwrap();
    assert_eq!(setup.prune(PrunePolicy::default()).await.partial_bytes, 5);
    std::fs::write(&part, "12345").unwrap();
    let file = std::fs::File::options().write(true).open(&part).unwrap();
    file.set_modified(SystemTime::now() - HOUR * 24 * 8).unwrap();
    open(&setup.path("store")).await;
    assert!(!part.exists(), "a week is long enough");
}

/// Starts of containers (pull, root file system, a look at its files, removal), while two collectors with separate
/// handles of the store remove everything unused as fast as they can.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs root"]
async fn gc_does_not_disturb_a_concurrent_launch() {
    testkit::require_root();
    let setup = Arc::new(Setup::new().await);
    let layer = |text: &str| (tar(&[file(text, text)]), Compression::Gzip);
    let files = ["a", "b", "c", "d"];
    let mut images = Vec::new();
    for name in files {
        let built = build(&[layer("base"), layer(name)]);
        images.push((setup.add(name, &built).await.to_string(), built.diff_ids[1].hex().to_owned()));
    }
    let (ended, collected) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let other = open(&setup.path("store")).await;
    let collectors = [setup.store.clone(), other].map(|store| {
        let (ended, collected) = (ended.clone(), collected.clone());
        tokio::spawn(async move {
            while !ended.load(Ordering::Relaxed) {
                let report = store.prune(unused_for(Duration::ZERO)).await.unwrap();
                collected.fetch_add(report.layers, Ordering::Relaxed);
            }
        })
    });
    // The launches run until enough layers were collected, at most until then.
    let deadline = Instant::now() + testkit::timeout_secs(120);
    let launchers: Vec<_> = files
        .into_iter()
        .zip(images)
        .map(|(file, (name, layer))| {
            let (setup, collected) = (setup.clone(), collected.clone());
            let layer = setup.path("store/layers/sha256").join(layer);
            tokio::spawn(async move {
                let mut launched = 0;
                while collected.load(Ordering::Relaxed) <= 60 && Instant::now() < deadline {
                    let image = pull(&setup.store, &name).await.unwrap();
                    let snapshot =
                        setup.store.snapshot(&image, &setup.path(&format!("c{file}-{launched}"))).unwrap();
                    drop(image);
                    tokio::task::yield_now().await;
                    for (lower, file) in snapshot.lower.iter().zip([file, "base"]) {
                        let found = std::fs::read_to_string(lower.join(file));
                        assert_eq!(found.unwrap_or_else(|e| panic!("{launched} {lower:?}: {e}")), file);
                    }
                    snapshot.remove().unwrap();
                    launched += 1;
                    // Half of the launches find their image removed, the others race with the removal.
                    let patience = Instant::now() + Duration::from_secs(1);
                    while launched % 2 == 0 && layer.exists() && Instant::now() < patience {
                        tokio::time::sleep(Duration::from_millis(1)).await;
                    }
                }
                launched
            })
        })
        .collect();
    let mut launched = 0;
    for launcher in launchers {
        launched += launcher.await.unwrap();
    }
    ended.store(true, Ordering::Relaxed);
    for collector in collectors {
        collector.await.unwrap();
    }
    let collected = collected.load(Ordering::Relaxed);
    println!("{launched} launches, {collected} layers collected");
    assert!(launched > 50 && collected > 50, "{launched} launches, {collected} layers collected");
    setup.prune(unused_for(Duration::ZERO)).await;
    assert_eq!(setup.layers(), 0);
}
