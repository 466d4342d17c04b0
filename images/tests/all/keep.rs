//! What is kept and what is removed: names, leases, snapshots, and leftovers of an earlier boot.

use std::fs;
use std::path::PathBuf;

use images::{ImageStore, PrunePolicy, PruneReport, Removed, StoreError};

use crate::kit::layout::{Blobs, BuiltImage, Compression, OCI_MANIFEST, build, tiny_image};
use crate::kit::tars::{file, tar};
use crate::kit::{eventually, list, open, pull};

struct Setup {
    dir: tempfile::TempDir,
}

impl Setup {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    async fn store(&self) -> ImageStore {
        open(&self.path("store")).await
    }

    /// Writes a layout and returns the image's name.
    fn layout(&self, name: &str, image: &BuiltImage) -> String {
        Blobs::of(image).write(&self.path(name), "t", OCI_MANIFEST, &image.manifest);
        format!("oci:{}:t", self.path(name).display())
    }

    fn layers(&self) -> usize {
        list(&self.path("store/layers/sha256")).len()
    }
}

fn images_with_shared_layer() -> (BuiltImage, BuiltImage) {
    let layer = |text: &str| (tar(&[file("f", text)]), Compression::Gzip);
    (build(&[layer("shared"), layer("a")]), build(&[layer("shared"), layer("b")]))
}

#[tokio::test]
#[ignore = "needs root"]
async fn removal_keeps_shared_layers() {
    testkit::require_root();
    let setup = Setup::new();
    let store = setup.store().await;
    let (a, b) = images_with_shared_layer();
    let (a, b) = (setup.layout("a", &a), setup.layout("b", &b));
    drop(pull(&store, &a).await.unwrap());
    drop(pull(&store, &b).await.unwrap());
    assert_eq!(setup.layers(), 3);
    let listed = store.list().unwrap();
    assert_eq!(listed.iter().map(|i| i.name.clone()).collect::<Vec<_>>(), [a.clone(), b.clone()]);
    assert_eq!((listed[0].layers, listed[0].size > 0), (2, true));

    let removed = store.remove(&store.name(&a).unwrap()).await.unwrap();
    assert_eq!(removed, Removed { names: 1, layers: 1, bytes: 1 });
    assert_eq!(setup.layers(), 2);
    assert!(store.cached(&store.name(&b).unwrap()).unwrap().is_some());
    let removed_again = store.remove(&store.name(&a).unwrap()).await;
    assert!(matches!(removed_again, Err(StoreError::NotFound { .. })), "{removed_again:?}");
    store.remove(&store.name(&b).unwrap()).await.unwrap();
    let rest = ["layers/sha256", "manifests/sha256", "configs/sha256", "names", "l"]
        .map(|d| list(&setup.path("store").join(d)).len());
    assert_eq!(rest, [0; 5]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn layers_in_use_are_never_removed() {
    testkit::require_root();
    let setup = Setup::new();
    let store = setup.store().await;
    let name = setup.layout("a", &tiny_image("a"));
    let image = pull(&store, &name).await.unwrap();
    let parsed = store.name(&name).unwrap();
    // For the kernel's locks, a second handle of the store is like another process.
    let other = setup.store().await;
    for (who, handle) in [("own", &store), ("other", &other)] {
        let refused = handle.remove(&parsed).await;
        assert!(matches!(refused, Err(StoreError::InUse { .. })), "{who}: {refused:?}");
    }
    assert_eq!(other.list().unwrap().len(), 1, "a refused removal changed something");

    let snapshot = store.snapshot(&image, &setup.path("c1")).unwrap();
    drop(image);
    let refused = other.remove(&parsed).await.unwrap_err().to_string();
    assert!(refused.contains("c1") && refused.contains("in use"), "{refused}");
    drop((snapshot, store, other));
    // After a restart the snapshot still counts, and can be found and removed.
    let store = setup.store().await;
    assert!(matches!(store.remove(&parsed).await, Err(StoreError::InUse { .. })));
    assert_eq!(store.prune(PrunePolicy::default()).await.unwrap(), PruneReport::default());
    store.find_snapshot(&setup.path("c1")).unwrap().unwrap().remove().unwrap();
    assert!(store.find_snapshot(&setup.path("c1")).unwrap().is_none());
    assert_eq!(list(&setup.path("c1")), Vec::<PathBuf>::new());
    store.remove(&parsed).await.unwrap();
    assert_eq!(setup.layers(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn snapshot_without_a_directory_pins_no_layers() {
    testkit::require_root();
    let setup = Setup::new();
    let store = setup.store().await;
    let name = setup.layout("a", &tiny_image("a"));
    let image = pull(&store, &name).await.unwrap();
    let _snapshot = store.snapshot(&image, &setup.path("c1")).unwrap();
    let taken = store.snapshot(&image, &setup.path("c1"));
    assert!(matches!(taken, Err(StoreError::SnapshotExists { .. })), "{taken:?}");
    drop(image);
    fs::remove_dir_all(setup.path("c1")).unwrap();
    store.remove(&store.name(&name).unwrap()).await.unwrap();
    assert_eq!(list(&setup.path("store/snapshots")).len(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn snapshot_with_a_lost_record_is_found_and_pins_no_layers() {
    testkit::require_root();
    // What a crash of the host may leave of a record: no file, an empty one, or zeroes.
    for left in [None, Some(vec![]), Some(vec![0; 200])] {
        let setup = Setup::new();
        let store = setup.store().await;
        let name = setup.layout("a", &tiny_image("a"));
        let image = pull(&store, &name).await.unwrap();
        store.snapshot(&image, &setup.path("c1")).unwrap();
        drop((image, store));
        let record = list(&setup.path("store/snapshots")).remove(0);
        match &left {
            None => fs::remove_file(&record).unwrap(),
            Some(bytes) => fs::write(&record, bytes).unwrap(),
        }
        let store = setup.store().await;
        store.remove(&store.name(&name).unwrap()).await.unwrap();
        assert_eq!(setup.layers(), 0, "{left:?}");
        store.find_snapshot(&setup.path("c1")).unwrap().unwrap().remove().unwrap();
        assert!(list(&setup.path("c1")).is_empty() && list(&setup.path("store/snapshots")).is_empty());
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn unreferenced_layers_are_pruned() {
    testkit::require_root();
    let setup = Setup::new();
    let store = setup.store().await;
    let mut broken = build(&[
        (tar(&[file("good", "12345")]), Compression::Gzip),
        (tar(&[file("bad", "x")]), Compression::Gzip),
    ]);
    let bad = broken.layers[1].len() / 2;
    let name = setup.layout("a", &broken);
    broken.layers[1][bad] ^= 1;
    let path = setup.path("a/blobs/sha256").join(
        crate::kit::layout::sha256(&build(&[(tar(&[file("bad", "x")]), Compression::Gzip)]).layers[0]).hex(),
    );
    fs::write(path, &broken.layers[1]).unwrap();
    let limits = images::Limits { parallel_layers: 1, ..crate::kit::short_limits() };
    let config = images::StoreConfig { limits, ..crate::kit::config(&setup.path("store")) };
    let serial = ImageStore::open(config).await.unwrap();
    pull(&serial, &name).await.unwrap_err();
    assert_eq!(setup.layers(), 1, "the good layer came first and stays for the next try");
    assert_eq!(
        store.prune(PrunePolicy::default()).await.unwrap(),
        PruneReport { layers: 1, bytes: 5, ..PruneReport::default() }
    );
    assert_eq!(setup.layers(), 0);
}

/// Whether a thread of this process still syncs layers; a store may start one when it is opened.
fn is_syncing() -> bool {
    let threads = fs::read_dir("/proc/self/task").unwrap().flatten();
    threads
        .filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok())
        .any(|name| name.trim() == "images-sync")
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_deferred_sync_is_done_by_the_next_process() {
    testkit::require_root();
    let setup = Setup::new();
    let layers_with = |file: &str| {
        list(&setup.path("store/layers/sha256")).iter().filter(|layer| layer.join(file).exists()).count()
    };
    let store = setup.store().await;
    drop(pull(&store, &setup.layout("a", &tiny_image("a"))).await.unwrap());
    eventually("the first layer is settled", || layers_with("settled") == 1 && !is_syncing());
    store.defer_sync();
    for name in ["b", "c", "d", "e", "f"] {
        drop(pull(&store, &setup.layout(name, &tiny_image(name))).await.unwrap());
    }
    store.seal().await.unwrap();
    eventually("no store settles anything", || !is_syncing());
    assert_eq!((layers_with("seal"), layers_with("settled")), (6, 1));
    drop(store);
    let _store = setup.store().await;
    eventually("all layers are settled", || layers_with("settled") == 6);
}

#[tokio::test]
#[ignore = "needs root"]
async fn layers_from_an_earlier_boot_are_used_only_if_synced() {
    testkit::require_root();
    let setup = Setup::new();
    let store = setup.store().await;
    let name = setup.layout("a", &tiny_image("a"));
    drop(pull(&store, &name).await.unwrap());
    let layer = list(&setup.path("store/layers/sha256")).remove(0);
    eventually("the layer is settled", || layer.join("settled").exists());
    drop(store);
    eventually("no store settles anything", || !is_syncing());
    let record = fs::read_to_string(layer.join("layer.json")).unwrap();
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    assert!(record.contains(boot.trim()));
    fs::write(layer.join("layer.json"), record.replace(boot.trim(), "an-earlier-boot")).unwrap();
    let store = setup.store().await;
    assert!(store.cached(&store.name(&name).unwrap()).unwrap().is_some(), "a settled layer was thrown away");

    drop(store);
    eventually("no store settles anything", || !is_syncing());
    fs::remove_file(layer.join("settled")).unwrap();
    let store = setup.store().await;
    assert!(!layer.exists(), "what a power failure may have cut counts as whole");
    assert!(store.cached(&store.name(&name).unwrap()).unwrap().is_none());
    drop(pull(&store, &name).await.unwrap());
    drop(store);
    fs::write(layer.join("layer.json"), "").unwrap();
    let store = setup.store().await;
    assert!(!layer.exists(), "a layer without a record counts as whole");
    // Damage to documents is detected by their digests, and the image is pulled again.
    pull(&store, &name).await.unwrap();
    let config = list(&setup.path("store/configs/sha256")).remove(0);
    fs::write(&config, "{}").unwrap();
    assert!(store.cached(&store.name(&name).unwrap()).unwrap().is_none());
    pull(&store, &name).await.unwrap();
    assert!(store.cached(&store.name(&name).unwrap()).unwrap().is_some());
}

#[tokio::test]
#[ignore = "needs root"]
async fn two_processes_may_pull_and_remove_at_once() {
    testkit::require_root();
    let setup = Setup::new();
    let stores = [setup.store().await, setup.store().await];
    let (a, b) = images_with_shared_layer();
    let names = [setup.layout("a", &a), setup.layout("b", &b)];
    let churn = |which: usize| {
        let (store, name) = (stores[which].clone(), names[which].clone());
        async move {
            for round in 0..25 {
                let image = pull(&store, &name).await.unwrap();
                for layer in &image.layers {
                    let fs = format!("store/layers/sha256/{}/fs/f", layer.diff_id.hex());
                    assert!(store.cached(&image.name).unwrap().is_some(), "{round}: {fs}");
                }
                drop(image);
                match store.remove(&store.name(&name).unwrap()).await {
                    Ok(_) | Err(StoreError::InUse { .. }) => {}
                    Err(error) => panic!("{error}"),
                }
                store.prune(PrunePolicy::default()).await.unwrap();
            }
        }
    };
    tokio::join!(churn(0), churn(1));
}
