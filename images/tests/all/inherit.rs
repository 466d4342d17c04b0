//! Layers that depend on the layers below them: attributes of directories, whiteouts without a target, hard links
//! across layers.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use images::{CopySnapshotter, ImageStore};
use plain_text::error_chain;

use crate::kit::layout::{Blobs, Compression, OCI_MANIFEST, build};
use crate::kit::tars::{Member, dir, file, hardlink, symlink, tar};
use crate::kit::{describe, open, pull, pull_error};
use crate::snapshots::{comparable, list_overlay, remove_in_container};

/// A store of its own with an image of these layers.
struct LayeredImage {
    place: tempfile::TempDir,
    store: ImageStore,
    name: String,
}

impl LayeredImage {
    async fn new(layers: &[Vec<Member>]) -> Self {
        let place = tempfile::tempdir().unwrap();
        let tars: Vec<_> = layers.iter().map(|members| (tar(members), Compression::Gzip)).collect();
        let image = build(&tars);
        let layout = place.path().join("layout");
        Blobs::of(&image).write(&layout, "t", OCI_MANIFEST, &image.manifest);
        let store = open(&place.path().join("store")).await;
        Self { store, name: format!("oci:{}:t", layout.display()), place }
    }

    /// The files that a container sees; checks that overlayfs and a plain copy show the same.
    async fn list_files(&self, what: &str) -> Vec<String> {
        let path = |part: &str| self.place.path().join(part);
        let image =
            pull(&self.store, &self.name).await.unwrap_or_else(|e| panic!("{what}: {}", error_chain(&e)));
        let overlay = self.store.snapshot(&image, &path("overlay")).unwrap();
        let copy = self.store.snapshot_with(&CopySnapshotter, &image, &path("copy")).unwrap();
        let lines = list_overlay(&overlay, &path("mnt"));
        assert_eq!(comparable(&lines), comparable(&describe(&copy.upper)), "{what}");
        lines
    }
}

/// `path|type|mode|owner` of the requested paths, in order.
fn select_entries(lines: &[String], wanted: &[&str]) -> Vec<String> {
    let of = |path: &&str| {
        let line = lines.iter().find(|line| line.starts_with(&format!("{path}|")));
        line.map_or(format!("{path}|-"), |line| line.split('|').take(4).collect::<Vec<_>>().join("|"))
    };
    wanted.iter().map(of).collect()
}

fn base() -> Vec<Member> {
    vec![
        dir("tmp/").mode(0o1777),
        dir("home/"),
        dir("home/app/").mode(0o700).owner(1000, 1000).pax("SCHILY.xattr.user.colour", b"blue"),
        file("home/app/old", "x").owner(1000, 1000),
        file("z", "1"),
    ]
}

#[tokio::test]
#[ignore = "needs root"]
async fn implicit_directories_inherit_attributes_from_lower_layers() {
    testkit::require_root();
    let kept = ["tmp|d|1777|0:0", "home|d|755|0:0", "home/app|d|700|1000:1000"];
    for (what, layers) in [
        ("files", vec![vec![file("tmp/x", "1"), file("home/app/f", "1")]]),
        ("whiteouts", vec![vec![file("tmp/.wh.x", ""), file("home/app/.wh.old", "")]]),
        ("an opaque directory", vec![vec![file("tmp/.wh..wh..opq", ""), file("home/app/.wh..wh..opq", "")]]),
        ("hard links", vec![vec![file("y", "1"), hardlink("home/app/f", "y"), hardlink("tmp/f", "y")]]),
        ("links", vec![vec![symlink("home/app/f", "/z"), symlink("tmp/f", "/z")]]),
        (
            "several layers",
            vec![vec![file("home/app/f", "1")], vec![file("tmp/x", "1")], vec![file("home/app/g/h", "2")]],
        ),
    ] {
        let fixture = LayeredImage::new(&[vec![base()], layers].concat()).await;
        let lines = fixture.list_files(what).await;
        assert_eq!(select_entries(&lines, &["tmp", "home", "home/app"]), kept, "{what}");
        assert!(lines.iter().any(|line| line.starts_with("./home/app#user.colour=")), "{what}: {lines:#?}");
    }
    // An entry in a later layer takes precedence, also one that removes the directory before it is created again.
    let middle = vec![dir("home/app/").mode(0o711).owner(7, 7), file("tmp/x", "")];
    let fixture = LayeredImage::new(&[base(), middle, vec![file("home/app/f", "1")]]).await;
    assert_eq!(
        select_entries(&fixture.list_files("own").await, &["home/app", "tmp"]),
        ["home/app|d|711|7:7", "tmp|d|1777|0:0"]
    );
    let anew = vec![file("home/.wh.app", ""), file("home/app/f", "1")];
    let fixture = LayeredImage::new(&[base(), anew]).await;
    let lines = fixture.list_files("anew").await;
    assert_eq!(
        select_entries(&lines, &["home/app", "home/app/f", "home/app/old"]),
        ["home/app|d|755|0:0", "home/app/f|f|644|0:0", "home/app/old|-"]
    );
}

#[tokio::test]
#[ignore = "needs root"]
async fn whiteouts_do_not_affect_their_own_layer() {
    testkit::require_root();
    let base = || vec![dir("d/"), file("d/x", "1"), file("d/y", "2"), dir("e/"), file("e/x", "3")];
    for (what, layer, expected) in [
        ("below a deleted directory", vec![file("d/.wh.x", ""), file(".wh.d", "")], ["d|-", "e/x|f|644|0:0"]),
        ("the other way round", vec![file(".wh.d", ""), file("d/.wh.x", "")], ["d|-", "e/x|f|644|0:0"]),
        (
            "a link instead of the directory",
            vec![file("d/.wh.x", ""), symlink("d", "e")],
            ["d|l|777|0:0", "e/x|f|644|0:0"],
        ),
        (
            "the link first",
            vec![symlink("d", "e"), file("d/.wh.x", ""), file("d/.wh..wh..opq", "")],
            ["d|l|777|0:0", "e/x|f|644|0:0"],
        ),
        (
            "a file instead of the directory",
            vec![file("d", "f"), file("d/.wh.x", "")],
            ["d|f|644|0:0", "e/x|f|644|0:0"],
        ),
    ] {
        let fixture = LayeredImage::new(&[base(), layer]).await;
        assert_eq!(select_entries(&fixture.list_files(what).await, &["d", "e/x"]), expected, "{what}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn whiteouts_of_missing_files_leave_no_entry() {
    testkit::require_root();
    let real = || file("d/real", "x");
    for (what, layers) in [
        ("a new directory", vec![vec![dir("d/"), file("d/.wh.gone", ""), real()]]),
        (
            "an opaque one",
            vec![
                vec![dir("d/"), file("d/x", "1")],
                vec![dir("d/"), file("d/.wh..wh..opq", ""), file("d/.wh.x", ""), real()],
            ],
        ),
        (
            "one that was deleted before",
            vec![
                vec![dir("d/"), file("d/x", "1")],
                vec![file(".wh.d", "")],
                vec![file("d/.wh.x", ""), dir("d/"), real()],
            ],
        ),
        ("without an entry", vec![vec![file("d/.wh.gone", ""), real(), file("d/e/.wh.gone", "")]]),
    ] {
        let fixture = LayeredImage::new(&[vec![vec![file("other", "")]], layers].concat()).await;
        // Listing fails if a name is shown but can't be opened.
        let lines = fixture.list_files(what).await;
        assert!(!lines.iter().any(|line| line.contains("gone") || line.starts_with("d/x")), "{what}");
        let image = pull(&fixture.store, &fixture.name).await.unwrap();
        let second = fixture.store.snapshot(&image, &fixture.place.path().join("again")).unwrap();
        remove_in_container(&second, &fixture.place.path().join("again-mnt"), "d");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn hard_links_reach_files_of_other_layers() {
    testkit::require_root();
    let base = vec![dir("data/").mode(0o750), file("data/a", "orig").mode(0o640).owner(5, 6)];
    let links = vec![hardlink("data/b", "data/a"), hardlink("new/c", "data/b")];
    let fixture = LayeredImage::new(&[base.clone(), links.clone(), vec![hardlink("d", "new/c")]]).await;
    let lines = fixture.list_files("links").await;
    let names = ["data/a", "data/b", "new/c", "d"];
    assert_eq!(select_entries(&lines, &names), names.map(|name| format!("{name}|f|640|5:6")));
    assert!(lines.iter().any(|line| line.starts_with("data/b|") && line.ends_with("|4")), "{lines:#?}");
    assert_eq!(select_entries(&lines, &["data"]), ["data|d|750|0:0"]);
    // Entries of a later layer take precedence.
    let later = vec![file("data/b", "other"), file("new/.wh.c", ""), file("data/.wh.a", "")];
    let fixture = LayeredImage::new(&[base, links, later]).await;
    let lines = fixture.list_files("later").await;
    assert_eq!(
        select_entries(&lines, &["data/a", "data/b", "new/c"]),
        ["data/a|-", "data/b|f|644|0:0", "new/c|-"]
    );
    let fixture = LayeredImage::new(&[vec![file("a", "1").mode(0o600)], vec![hardlink("b", "a")]]).await;
    assert_eq!(
        select_entries(&fixture.list_files("in the root").await, &["a", "b"]),
        ["a|f|600|0:0", "b|f|600|0:0"]
    );
    // A name may refer to a different file in each layer.
    let (old, new) = (file("old", "1").mode(0o600), file("new", "2").mode(0o640));
    let link = |name: &str, target: &str| vec![hardlink(name, target)];
    let replaced = vec![file("b", "3").mode(0o604)];
    let fixture = LayeredImage::new(&[vec![old.clone()], link("b", "old"), replaced, link("c", "b")]).await;
    let lines = fixture.list_files("a link to what replaced a link").await;
    assert_eq!(select_entries(&lines, &["old", "b", "c"]), ["old|f|600|0:0", "b|f|604|0:0", "c|f|604|0:0"]);
    let fixture = LayeredImage::new(&[vec![old, new], link("b", "old"), link("b", "new")]).await;
    let lines = fixture.list_files("a link that replaced a link").await;
    assert_eq!(
        select_entries(&lines, &["old", "new", "b"]),
        ["old|f|600|0:0", "new|f|640|0:0", "b|f|640|0:0"]
    );
    let fixture = LayeredImage::new(&[vec![file("x", "")], vec![hardlink("y", "nowhere")]]).await;
    let error = pull_error(&fixture.store, &fixture.name).await;
    assert!(
        error.contains("hard link to a file that is missing from this layer and all lower layers"),
        "{error}"
    );
}

#[tokio::test]
#[ignore = "needs root"]
async fn root_directory_is_accessible_to_all_users() {
    testkit::require_root();
    // The root's mode as in the output of `tar -C "$(mktemp -d)" .`.
    for (mode, expected) in [(0o700, "|d|755|"), (0o750, "|d|755|"), (0o711, "|d|711|"), (0o1777, "|d|1777|")]
    {
        let fixture = LayeredImage::new(&[vec![dir("./").mode(mode), file("./f", "")]]).await;
        assert!(fixture.list_files("root").await.iter().any(|line| line.starts_with(expected)), "{mode:o}");
    }
}

/// Owners in the layers of an overlay are mapped into a container's user namespace when it is mounted, those in `upper`
/// are not.
#[tokio::test]
#[ignore = "needs root"]
async fn generated_top_layer_is_removed_with_its_image() {
    testkit::require_root();
    let fixture =
        LayeredImage::new(&[base(), vec![file("home/app/f", "1"), hardlink("home/app/g", "z")]]).await;
    let image = pull(&fixture.store, &fixture.name).await.unwrap();
    for by_earlier_version in [false, true] {
        let dir = fixture.place.path().join(format!("c-{by_earlier_version}"));
        let snapshot = fixture.store.snapshot(&image, &dir).unwrap();
        assert!(is_empty(&snapshot.upper) && snapshot.lower.len() == 3, "{snapshot:?}");
        let top = &snapshot.lower[0];
        assert_eq!(top.join("home/app").metadata().unwrap().uid(), 1000);
        assert!(top.join("home/app/g").exists());
        if by_earlier_version {
            std::fs::rename(top.join("home"), snapshot.upper.join("home")).unwrap();
            std::fs::remove_dir_all(top).unwrap();
        }
        // As after a restart.
        let store = open(&fixture.place.path().join("store")).await;
        store.find_snapshot(&dir).unwrap().unwrap().remove().unwrap();
        assert!(is_empty(&dir), "{by_earlier_version}");
    }
}

/// A store of an earlier version has no record of what its layers depend on.
#[tokio::test]
#[ignore = "needs root"]
async fn layers_of_earlier_versions_are_used_as_they_are() {
    testkit::require_root();
    let fixture = LayeredImage::new(&[base(), vec![file("tmp/x", "1")]]).await;
    pull(&fixture.store, &fixture.name).await.unwrap();
    let layers = fixture.place.path().join("store/layers/sha256");
    for layer in crate::kit::list(&layers) {
        let record = layer.join("layer.json");
        let text = std::fs::read_to_string(&record).unwrap();
        std::fs::write(&record, text.replace(r#","inherits":true"#, "").replace(r#","inherits":false"#, ""))
            .unwrap();
        let _ = std::fs::remove_file(layer.join("inherited"));
    }
    let store = open(&fixture.place.path().join("store")).await;
    let image = pull(&store, &fixture.name).await.unwrap();
    let snapshot = store.snapshot(&image, &fixture.place.path().join("c")).unwrap();
    assert!(is_empty(&snapshot.upper) && snapshot.lower.len() == 2);
    assert_eq!(store.verify(false).await.unwrap().problems, []);
}

fn is_empty(dir: &Path) -> bool {
    crate::kit::list(dir).is_empty()
}
