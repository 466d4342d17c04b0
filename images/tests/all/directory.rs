//! Images from a local OCI layout.

use std::fs;

use plain_text::error_chain;

use crate::kit::layout::{Blobs, OCI_MANIFEST, sha256, tiny_image};
use crate::kit::{open, pull, pull_error, run};

#[tokio::test]
#[ignore = "needs root"]
async fn a_layout_made_by_other_tools_is_pulled() {
    testkit::require_root();
    let place = tempfile::tempdir().unwrap();
    let path = |name: &str| place.path().join(name).display().to_string();
    let layout = path("layout");
    fs::create_dir_all(place.path().join("files/bin")).unwrap();
    fs::copy(fs::canonicalize("/bin/busybox").unwrap(), place.path().join("files/bin/busybox")).unwrap();
    let tagged = format!("{layout}:v1");
    run("umoci", &["init", "--layout", &layout]);
    run("umoci", &["new", "--image", &tagged]);
    run("umoci", &["insert", "--image", &tagged, &path("files"), "/"]);
    run("umoci", &["insert", "--image", &tagged, "--whiteout", "/bin/gone"]);
    run("umoci", &["config", "--image", &tagged, "--config.cmd", "/bin/busybox", "--config.env", "A=b"]);
    let store = open(&place.path().join("store")).await;
    let image = pull(&store, &format!("oci:{tagged}")).await.unwrap();
    assert_eq!(image.config.cmd, ["/bin/busybox"]);
    assert_eq!(image.config.env, [("A".to_owned(), "b".to_owned())]);
    let snapshot = store.snapshot(&image, &place.path().join("c")).unwrap();
    assert!(
        snapshot.lower.iter().any(|dir| dir.join("bin/busybox").metadata().is_ok_and(|m| m.len() > 100_000))
    );
    // Without a tag, the only image is chosen.
    assert_eq!(pull(&store, &format!("oci:{layout}")).await.unwrap().manifest_digest, image.manifest_digest);
}

#[tokio::test]
#[ignore = "needs root"]
async fn moved_tag_is_detected() {
    testkit::require_root();
    let (layout, place) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = open(place.path()).await;
    let name = format!("oci:{}:t", layout.path().display());
    for content in ["one", "two"] {
        let image = tiny_image(content);
        Blobs::of(&image).write(layout.path(), "t", OCI_MANIFEST, &image.manifest);
        assert_eq!(pull(&store, &name).await.unwrap().manifest_digest, image.digest());
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn layout_names_must_match_exactly() {
    testkit::require_root();
    let (place, image) = (tempfile::tempdir().unwrap(), tiny_image("named"));
    let (dir, store) = (place.path().join("layout"), open(&place.path().join("store")).await);
    Blobs::of(&image).write(&dir, "localhost/x:1", OCI_MANIFEST, &image.manifest);
    // A second name of the same image, as Docker writes it.
    let index = fs::read_to_string(dir.join("index.json")).unwrap();
    let (start, end) = (index.find('[').unwrap() + 1, index.rfind(']').unwrap());
    let second = index[start..end].replace(
        r#""org.opencontainers.image.ref.name":"localhost/x:1""#,
        r#""org.opencontainers.image.ref.name":"v1.0+build5","io.containerd.image.name":"docker.io/team/app:v1.0""#,
    );
    fs::write(dir.join("index.json"), format!("{},{second}{}", &index[..end], &index[end..])).unwrap();
    for name in ["", ":localhost/x:1", ":v1.0+build5", ":team/app:v1.0"] {
        let name = format!("oci:{}{name}", dir.display());
        let pulled = pull(&store, &name).await.unwrap_or_else(|e| panic!("{name}: {}", error_chain(&e)));
        assert_eq!(pulled.manifest_digest, image.digest(), "{name}");
        assert!(store.cached(&store.name(&name).unwrap()).unwrap().is_some());
    }
    let error = pull_error(&store, &format!("oci:{}:localhost/y:1", dir.display())).await;
    assert!(
        error.contains("has no image tagged localhost/y:1; it has localhost/x:1, v1.0+build5"),
        "{error}"
    );
}

#[tokio::test]
#[ignore = "needs root"]
async fn corrupt_or_escaping_layouts_are_rejected() {
    testkit::require_root();
    let place = tempfile::tempdir().unwrap();
    let store = open(&place.path().join("store")).await;
    let image = tiny_image("x");
    let blob = |bytes: &[u8]| format!("blobs/sha256/{}", sha256(bytes).hex());
    let (manifest, layer) = (blob(&image.manifest), blob(&image.layers[0]));
    type Damage<'a> = Box<dyn Fn(&std::path::Path) + 'a>;
    let cases: Vec<(&str, Damage<'_>)> = vec![
        ("cannot read", Box::new(|dir| fs::remove_file(dir.join("oci-layout")).unwrap())),
        ("cannot read", Box::new(|dir| fs::remove_file(dir.join("index.json")).unwrap())),
        ("unusable index.json", Box::new(|dir| fs::write(dir.join("index.json"), "{").unwrap())),
        ("cannot read", Box::new(|dir| fs::remove_file(dir.join(&layer)).unwrap())),
        ("bytes, ", Box::new(|dir| fs::write(dir.join(&layer), "short").unwrap())),
        (
            "damaged or forged",
            Box::new(|dir| {
                let length = fs::read(dir.join(&manifest)).unwrap().len();
                fs::write(dir.join(&manifest), vec![b' '; length]).unwrap();
            }),
        ),
        // Opening a pipe would wait for a writer forever.
        (
            "not a regular file",
            Box::new(|dir| {
                fs::remove_file(dir.join(&layer)).unwrap();
                run("mkfifo", &[&dir.join(&layer).display().to_string()]);
            }),
        ),
        (
            "cannot read",
            Box::new(|dir| {
                fs::remove_file(dir.join(&layer)).unwrap();
                std::os::unix::fs::symlink("/etc/shadow", dir.join(&layer)).unwrap();
            }),
        ),
        ("more than", Box::new(|dir| fs::write(dir.join("index.json"), vec![b' '; 5 << 20]).unwrap())),
    ];
    for (number, (expected, damage)) in cases.iter().enumerate() {
        let dir = place.path().join(number.to_string());
        Blobs::of(&image).write(&dir, "t", OCI_MANIFEST, &image.manifest);
        damage(&dir);
        let error = pull_error(&store, &format!("oci:{}:t", dir.display())).await;
        assert!(
            error.contains(expected) || (*expected == "more than" && error.contains("are expected")),
            "{number}: {error}"
        );
    }
    let dir = place.path().join("good");
    Blobs::of(&image).write(&dir, "t", OCI_MANIFEST, &image.manifest);
    let error = pull_error(&store, &format!("oci:{}:other", dir.display())).await;
    assert!(error.contains("no image tagged other; it has t"), "{error}");
    let error = pull_error(&store, "oci:/nonexistent/layout").await;
    assert!(error.contains("cannot read /nonexistent/layout"), "{error}");
}
