//! A disk that fills up in the middle of a pull.

use std::path::Path;

use images::PrunePolicy;

use crate::kit::layout::{Blobs, Compression, OCI_MANIFEST, build, tiny_image};
use crate::kit::tars::{Member, file, noise, tar};
use crate::kit::{eventually, leftovers, open, pull, pull_error, rerun_test, run_expecting};

/// The test that runs [`child`] in a child process.
const CHILD_TEST: &str = "disk_full::full_disk_is_reported_and_cleaned_up";

/// The child process: runs where the store is on a small tmpfs.
#[tokio::main(flavor = "current_thread")]
async fn child() {
    let place = std::env::var("FULL_PLACE").unwrap();
    let (place, root) = (Path::new(&place), Path::new(&place).join("disk/store"));
    let store = open(&root).await;
    let used = |root: &Path| {
        rustix::fs::statvfs(root).map(|s| (s.f_blocks - s.f_bfree, s.f_files - s.f_ffree)).unwrap()
    };
    let before = used(&root);
    for name in ["big", "many"] {
        let error = pull_error(&store, &format!("oci:{}:t", place.join(name).display())).await;
        assert!(error.contains("no space left") && error.contains("image prune"), "{error}");
        // Layers that were under way beside the one that failed are removed by their own threads.
        eventually("nothing is staged", || {
            !leftovers(&root).iter().any(|path| path.starts_with(root.join("staging")))
        });
    }
    store.prune(PrunePolicy::default()).await.unwrap();
    assert_eq!(used(&root), before, "something was left on the disk");
    let image = pull(&store, &format!("oci:{}:t", place.join("small").display())).await.unwrap();
    store.snapshot(&image, &place.join("disk/c")).unwrap();
    println!("FULL AND FREE AGAIN");
}

#[test]
#[ignore = "needs root"]
fn full_disk_is_reported_and_cleaned_up() {
    if crate::kit::is_child() {
        return child();
    }
    testkit::require_root();
    let place = tempfile::tempdir().unwrap();
    let data = |seed| Member { data: noise(6 << 20, seed), ..file("big", "") };
    let big = build(&[
        (tar(&[file("first", "x")]), Compression::Gzip),
        (tar(&[data(1)]), Compression::Gzip),
        (tar(&[data(2)]), Compression::Plain),
    ]);
    let files: Vec<Member> = (0..3000).map(|n| file(&format!("f{n}"), "")).collect();
    let many = build(&[(tar(&files), Compression::Gzip)]);
    for (name, image) in [("big", big), ("many", many), ("small", tiny_image("fits"))] {
        Blobs::of(&image).write(&place.path().join(name), "t", OCI_MANIFEST, &image.manifest);
    }
    std::fs::create_dir(place.path().join("disk")).unwrap();
    let script = format!("mount -t tmpfs -o size=8m,nr_inodes=2000 none '{}/disk'", place.path().display());
    let path = place.path().display().to_string();
    run_expecting(rerun_test(CHILD_TEST, Some(&script), &[("FULL_PLACE", &path)]), "FULL AND FREE AGAIN");
}
