//! Damage in the store: detected, reported, removed, and downloaded again.

use std::fs;
use std::path::{Path, PathBuf};

use images::{ImageStore, Problem, Verification};

use crate::kit::layout::{Compression, build};
use crate::kit::registry::Registry;
use crate::kit::tars::{Member, file, noise, symlink, tar};
use crate::kit::{list, open, pull};

struct Setup {
    dir: tempfile::TempDir,
    registry: Registry,
    built: crate::kit::layout::BuiltImage,
}

impl Setup {
    fn new() -> Self {
        let big = Member { data: noise(100_000, 4), ..file("dir/big", "") };
        let base = tar(&[big, file("run", "x").mode(0o755), symlink("link", "run")]);
        let built = build(&[(base, Compression::Gzip), (tar(&[file("top", "t")]), Compression::Gzip)]);
        let registry = Registry::start();
        registry.push(&built, "app:v1");
        Self { dir: tempfile::tempdir().unwrap(), registry, built }
    }

    fn name(&self) -> String {
        self.registry.image("app:v1")
    }

    fn root(&self) -> PathBuf {
        self.dir.path().join("store")
    }

    async fn pulled(&self) -> ImageStore {
        let store = open(&self.root()).await;
        drop(pull(&store, &self.name()).await.unwrap());
        store.seal().await.unwrap();
        store
    }

    fn layer(&self, number: usize) -> PathBuf {
        self.root().join("layers/sha256").join(self.built.diff_ids[number].hex())
    }
}

fn only(found: &Verification) -> &Problem {
    assert_eq!(found.problems.len(), 1, "{found:#?}");
    &found.problems[0]
}

/// Changes a file's content but not its size and time.
fn corrupt(path: &Path) {
    let (mut bytes, time) = (fs::read(path).unwrap(), path.metadata().unwrap().modified().unwrap());
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
    fs::File::options().write(true).open(path).unwrap().set_modified(time).unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn intact_store_passes_verification() {
    testkit::require_root();
    let setup = Setup::new();
    let store = setup.pulled().await;
    let found = store.verify(false).await.unwrap();
    assert_eq!((found.names, found.documents, found.layers, found.bytes), (1, 2, 2, 100_000 + 1 + 1));
    assert!(found.problems.is_empty(), "{found:#?}");
    // Using an image doesn't change it.
    let image = pull(&store, &setup.name()).await.unwrap();
    let snapshot = store.snapshot(&image, &setup.dir.path().join("c")).unwrap();
    assert!(store.verify(true).await.unwrap().problems.is_empty());
    snapshot.remove().unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn corrupt_content_is_reported_removed_and_pulled_again() {
    testkit::require_root();
    let setup = Setup::new();
    let mut store = setup.pulled().await;
    type Damage = Box<dyn Fn(&Setup)>;
    let damages: Vec<(&str, &str, Damage)> = vec![
        (
            "one bit of a file",
            "changed after unpacking",
            Box::new(|p| corrupt(&p.layer(0).join("fs/dir/big"))),
        ),
        (
            "a mode",
            "changed after unpacking",
            Box::new(|p| {
                use std::os::unix::fs::PermissionsExt;
                fs::set_permissions(p.layer(0).join("fs/run"), PermissionsExt::from_mode(0o4755)).unwrap();
            }),
        ),
        (
            "a missing file",
            "changed after unpacking",
            Box::new(|p| {
                fs::remove_file(p.layer(0).join("fs/link")).unwrap();
            }),
        ),
        (
            "an additional file",
            "changed after unpacking",
            Box::new(|p| {
                fs::write(p.layer(0).join("fs/dir/new"), "").unwrap();
            }),
        ),
        ("all files", "missing", Box::new(|p| fs::remove_dir_all(p.layer(0).join("fs")).unwrap())),
        ("the record", "missing", Box::new(|p| fs::write(p.layer(0).join("layer.json"), "{").unwrap())),
        (
            "the seal",
            "changed after unpacking",
            Box::new(|p| {
                fs::write(p.layer(0).join("seal"), format!("sha256:{}", "0".repeat(64))).unwrap();
            }),
        ),
    ];
    for (what, why, damage) in damages {
        damage(&setup);
        let found = store.verify(false).await.unwrap();
        let layer = found.problems.first().unwrap_or_else(|| panic!("{what} is not found"));
        assert!(layer.why.contains(why), "{what}: {layer:?}");
        assert_eq!(layer.what, setup.built.diff_ids[0].to_string(), "{what}");
        assert_eq!((layer.images.as_slice(), layer.repaired), ([setup.name()].as_slice(), None), "{what}");
        assert!(setup.layer(0).exists(), "{what}: looking changes nothing");
        let repaired = store.verify(true).await.unwrap();
        assert!(repaired.problems.iter().all(|p| p.repaired == Some(true)), "{what}: {repaired:#?}");
        assert!(!setup.layer(0).exists() && setup.layer(1).exists(), "{what}");
        let blobs = |n: usize| {
            setup.registry.requests(&format!("/blobs/{}", crate::kit::layout::sha256(&setup.built.layers[n])))
        };
        let before = (blobs(0), blobs(1));
        store = setup.pulled().await;
        assert_eq!(
            (blobs(0), blobs(1)),
            (before.0 + 1, before.1),
            "{what}: only what was damaged is fetched"
        );
        assert!(store.verify(false).await.unwrap().problems.is_empty(), "{what}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn corrupt_manifests_and_name_records_are_detected() {
    testkit::require_root();
    let setup = Setup::new();
    let store = setup.pulled().await;
    let config = list(&setup.root().join("configs/sha256")).remove(0);
    corrupt(&config);
    let found = store.verify(true).await.unwrap();
    assert!(
        found.problems[0].why.contains("does not match its digest")
            && found.problems[0].path.as_ref() == Some(&config)
    );
    assert_eq!(found.problems[1].what, setup.name(), "{found:#?}");
    assert!(found.problems.iter().all(|p| p.repaired == Some(true)) && !config.exists());
    assert!(store.list().unwrap().is_empty());
    let store = setup.pulled().await;
    let name = list(&setup.root().join("names")).remove(0);
    fs::write(&name, "{").unwrap();
    let found = store.verify(true).await.unwrap();
    assert_eq!((only(&found).path.as_ref(), only(&found).repaired), (Some(&name), Some(true)));
    let store = setup.pulled().await;
    fs::remove_dir_all(setup.layer(1)).unwrap();
    let found = store.verify(false).await.unwrap();
    assert!(only(&found).why.contains("1 of its 2 layers are missing"), "{found:#?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn corrupt_content_in_use_is_kept() {
    testkit::require_root();
    let setup = Setup::new();
    let store = setup.pulled().await;
    let image = pull(&store, &setup.name()).await.unwrap();
    corrupt(&setup.layer(0).join("fs/dir/big"));
    let leased = store.verify(true).await.unwrap();
    assert_eq!(only(&leased).repaired, Some(false));
    let snapshot = store.snapshot(&image, &setup.dir.path().join("c")).unwrap();
    drop(image);
    let used = store.verify(true).await.unwrap();
    assert!(only(&used).why.contains("in use by") && only(&used).repaired == Some(false), "{used:#?}");
    snapshot.remove().unwrap();
    assert_eq!(only(&store.verify(true).await.unwrap()).repaired, Some(true));
}
