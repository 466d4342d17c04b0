//! Tests of the copies of project files, on a real filesystem.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;

use model::project_files::{CopiedDirectory, Listing, Owner, SINGLE_FILE};

use super::project_source::hash;
use super::*;

struct Fixture {
    work: tempfile::TempDir,
    volumes: NamedVolumes,
    path: VolumePath,
    data: PathBuf,
    /// Whether the files come from an image.
    is_large: bool,
}

fn pairs(files: &str) -> impl Iterator<Item = (&str, &str)> {
    files.split_whitespace().map(|pair| pair.split_once('=').unwrap())
}

fn listing(files: &str) -> Listing {
    let hashes = pairs(files).map(|(path, text)| (path.to_owned(), hash(text.as_bytes()).unwrap()));
    Listing { files: hashes.collect(), ..Listing::default() }
}

impl Fixture {
    fn new(is_large: bool) -> Fixture {
        let work = tempfile::tempdir().unwrap();
        let volumes = NamedVolumes::new(&Paths::new(work.path()));
        let path: VolumePath = "/shop/bind.src".parse().unwrap();
        volumes.create(&path).unwrap();
        let data = volumes.open(&path, |_| Ok(false)).unwrap();
        Fixture { work, volumes, path, data, is_large }
    }

    fn send(&self, source: ProjectSource) {
        let copy = ProjectCopy { source, about: CopiedDirectory::default(), keeps_owners: true };
        self.volumes.copy_project(&self.path, copy).unwrap();
    }

    /// Copies files given as `path=content`. Returns the conflicts.
    fn copy(&self, files: &str) -> Vec<String> {
        let conflicts = self.volumes.find_conflicts(&self.path, &listing(files)).unwrap();
        let layer = self.work.path().join(hash(files.as_bytes()).unwrap());
        fs::create_dir_all(&layer).unwrap();
        let mut small = BTreeMap::new();
        for (path, text) in pairs(files) {
            fs::create_dir_all(layer.join(path).parent().unwrap()).unwrap();
            fs::write(layer.join(path), text).unwrap();
            fs::set_permissions(layer.join(path), Permissions::from_mode(0o644)).unwrap();
            small.insert(path.to_owned(), ProjectFile { content: text.into(), mode: 0o444, owner: None });
        }
        self.send(if self.is_large {
            ProjectSource::Image(vec![layer])
        } else {
            ProjectSource::Files(small)
        });
        conflicts.into_iter().collect()
    }

    /// Does what `--overwrite_files` does before a launch with these files.
    fn allow(&self, files: &str) {
        let about = CopiedDirectory::default();
        let copied = self.volumes.list_copied(&self.path, &about, true).unwrap();
        let dropped = copied.compare(&pairs(files).map(|(path, _)| path).collect(), &about);
        let removal = Some(hash(dropped.text().as_bytes()).unwrap());
        self.volumes.allow_overwrite(&self.path, &Listing { removal, ..listing(files) }).unwrap();
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.data.join(path)).unwrap_or_else(|_| "-".to_owned())
    }

    fn write(&self, path: &str, text: &str) {
        fs::write(self.data.join(path), text).unwrap();
    }

    fn in_trash(&self, path: &str) -> BTreeSet<String> {
        let entries = Trash::new(&self.volumes.paths).list().into_iter();
        let replaced = entries.filter(|entry| entry.volume == "/shop/bind.src.replaced");
        replaced.filter_map(|entry| fs::read_to_string(entry.path.join("data").join(path)).ok()).collect()
    }
}

#[test]
fn directory_that_no_container_has_changed_follows_the_project() {
    for volume in [false, true].map(Fixture::new) {
        volume.copy("updated=1 dir/removed=1 file=1");
        assert!(volume.copy("updated=2 dir=2 file/inner=2").is_empty());
        assert_eq!(["updated", "dir", "file/inner"].map(|path| volume.read(path)), ["2"; 3]);
        for path in ["updated", "dir/removed", "file"] {
            assert_eq!(volume.in_trash(path), ["1".to_owned()].into(), "{path}");
        }
    }
}

#[test]
fn nothing_is_removed_from_a_directory_that_a_container_has_written_to() {
    for (is_large, written) in [(false, "own"), (true, "own"), (false, "db"), (true, "db")] {
        let volume = Fixture::new(is_large);
        volume.copy("updated=1 dropped=1 db=1");
        volume.write(written, "mine");
        assert!(volume.copy("updated=2 db=1").is_empty());
        assert_eq!(["updated", "dropped", written].map(|path| volume.read(path)), ["2", "1", "mine"]);
        // The files stay even when the directory looks untouched again.
        let _ = fs::remove_file(volume.data.join("own"));
        volume.write("db", "1");
        volume.copy("updated=3 db=1");
        assert_eq!(volume.read("dropped"), "1");
        volume.allow("updated=3 db=1");
        volume.copy("updated=3 db=1");
        assert_eq!((volume.read("dropped"), volume.in_trash("dropped").len()), ("-".to_owned(), 1));
    }
}

#[test]
fn overwrite_for_a_subpath_keeps_what_was_allowed_for_the_whole_volume() {
    let volume = Fixture::new(false);
    volume.copy("top=1 dropped=1 in/file=1");
    volume.write("top", "mine");
    volume.write("in/file", "mine");
    volume.allow("top=2 in/file=2");
    let directory = CopiedDirectory { only: Some("in".to_owned()), ..CopiedDirectory::default() };
    volume.volumes.allow_overwrite(&volume.path, &Listing { directory, ..listing("in/file=2") }).unwrap();
    volume.copy("top=2 in/file=2");
    assert_eq!(["top", "dropped", "in/file"].map(|path| volume.read(path)), ["2", "-", "2"]);
}

#[test]
fn clone_with_only_a_placeholder_removes_nothing() {
    let mut volume = Fixture::new(true);
    volume.copy(".gitkeep= a=1 b=1");
    volume.is_large = false;
    volume.copy(".gitkeep=");
    volume.copy("");
    assert_eq!(["a", "b"].map(|path| volume.read(path)), ["1"; 2]);
    volume.is_large = true;
    assert!(volume.copy(".gitkeep= a=2 b=1").is_empty());
    assert_eq!(volume.read("a"), "2");
}

#[test]
fn overwrite_waits_for_its_files_and_keeps_what_it_replaces() {
    for volume in [false, true].map(Fixture::new) {
        volume.copy("a=1");
        ["a", "dir"].iter().for_each(|path| volume.write(path, "mine"));
        assert_eq!(volume.copy("a=2 dir/b=2"), ["a", "dir/b"]);
        volume.allow("a=2 dir/b=2");
        volume.copy("a=1");
        assert_eq!(volume.read("a"), "mine");
        volume.copy("a=2 dir/b=2");
        assert_eq!(["a", "dir/b"].map(|path| volume.read(path)), ["2"; 2]);
        assert_eq!(volume.in_trash("a"), ["mine".to_owned()].into());
        assert_eq!(fs::read_dir(&volume.data).unwrap().count(), 3);

        volume.write("a", "later");
        volume.copy("a=3 dir/b=2");
        assert_eq!(volume.read("a"), "later");
    }
}

#[test]
fn writes_of_containers_are_listed_by_kind() {
    let volume = Fixture::new(false);
    volume.copy("same=1 text=1 table=1 deleted=1");
    for (path, text) in [("text", "2"), ("table", "2\0"), ("journal", "\0"), ("empty", ""), ("covered", "2")]
    {
        volume.write(path, text);
    }
    fs::remove_file(volume.data.join("deleted")).unwrap();
    let mut conflicts = listing("text=3 table=3");
    conflicts.directory.except.insert("covered".to_owned());

    let writes = volume.volumes.list_writes(&volume.path, &conflicts).unwrap();
    assert_eq!(writes.changed, listing("text=1 table=1").files);
    assert_eq!(writes.deleted, listing("deleted=1").files);
    assert_eq!(Vec::from_iter(writes.added), ["journal"]);
    assert_eq!(Vec::from_iter(writes.binary), ["table"]);
    assert!(!writes.is_partial);
}

#[test]
fn symlinks_in_the_volume_are_not_followed() {
    let volume = Fixture::new(false);
    let outside = volume.work.path().join("outside");
    fs::create_dir(&outside).unwrap();
    std::os::unix::fs::symlink(&outside, volume.data.join("dir")).unwrap();
    std::os::unix::fs::symlink(outside.join("file"), volume.data.join("file")).unwrap();
    assert_eq!(volume.copy("dir/a=1 file=1"), ["dir/a", "file"]);
    assert!(tree::Tree::open(&volume.data).unwrap().parent(std::path::Path::new("../a"), true).is_err());
    assert_eq!(fs::read_dir(outside).unwrap().count(), 0);
}

#[test]
fn private_file_has_its_mode_until_the_project_changes_that() {
    let volume = Fixture::new(false);
    let me = fs::metadata(&volume.data).unwrap();
    let mode_after = |content: &str, mode: u32| {
        let owner = (mode & 4 == 0).then(|| Owner::new(me.uid(), me.gid()));
        volume.send(ProjectSource::Files(
            [("key".to_owned(), ProjectFile { content: content.into(), mode, owner })].into(),
        ));
        fs::metadata(volume.data.join("key")).unwrap().mode() & 0o777
    };
    assert_eq!(
        [mode_after("1", 0o600), mode_after("2", 0o600), mode_after("2", 0o640)],
        [0o600, 0o600, 0o640]
    );
    assert_eq!(mode_after("2", 0o555), 0o755);
}

/// Random projects and writes: no content disappears without being in the trash, and a written directory loses no file.
#[test]
fn seeded_histories_lose_no_data() {
    const NAMES: [&str; 4] = ["a", "b", "c", "d"];
    for seed in 0..24_u64 {
        let mut state = seed;
        let mut next = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % bound
        };
        let mut volume = Fixture::new(false);
        for step in 0..10 {
            if next(3) == 0 {
                volume.write(NAMES[next(4) as usize], &format!("mine{step}"));
                continue;
            }
            let before = NAMES.map(|name| volume.read(name));
            let files = NAMES
                .map(|name| {
                    [String::new(), format!("{name}=0 "), format!("{name}={step} ")][next(3) as usize].clone()
                })
                .concat();
            let is_forced = next(4) == 0;
            volume.is_large = next(2) == 0;
            if is_forced {
                volume.allow(&files);
            }
            volume.copy(&files);
            let is_written = before.iter().any(|text| text.starts_with("mine"));
            for (name, old) in
                NAMES.iter().zip(&before).filter(|(name, old)| *old != "-" && volume.read(name) != **old)
            {
                let context = format!("seed {seed}, step {step}, {name}");
                assert!(volume.in_trash(name).contains(old), "{context}");
                assert!(is_forced || !old.starts_with("mine"), "{context}");
                assert!(is_forced || !is_written || volume.read(name) != "-", "{context}");
            }
        }
    }
}

#[test]
fn single_file_is_reported_only_once_a_container_has_changed_it() {
    let volume = Fixture::new(false);
    let (store, path) = (&volume.volumes, &volume.path);
    let container = ContainerId::new("c");
    let start = || {
        let claim = Claim { provisional_for: Some("/shop/web".to_owned()), ..Claim::new(path.clone(), true) };
        store.claim(&container, &[claim]).unwrap();
        store.open(path, |_| Ok(false)).unwrap();
        volume.copy(&format!("{SINGLE_FILE}=1"));
    };
    store.delete(path, None, true).unwrap();
    start();
    assert_eq!(store.scan().unwrap().volumes, []);
    store.release(&container).unwrap();
    assert_eq!((store.scan().unwrap().volumes, store.all().unwrap()), (Vec::new(), Vec::new()));

    start();
    volume.write(SINGLE_FILE, "mine");
    assert_eq!(store.changed_by(&container), std::slice::from_ref(path));
    store.release(&container).unwrap();
    assert_eq!(store.scan().unwrap().volumes[0].workloads, ["/shop/web"]);
    start();
    assert_eq!(volume.read(SINGLE_FILE), "mine");
}

#[test]
fn many_files_are_copied_and_replaced_without_leftovers() {
    let volume = Fixture::new(true);
    let files =
        |text: &str| String::from_iter((0..300).map(|number| format!("d{}/{number}={text} ", number % 7)));
    volume.copy(&files("old"));
    volume.write("d1/1", "mine");

    assert_eq!(volume.copy(&files("new")), ["d1/1"]);
    assert_eq!([volume.read("d1/1"), volume.read("d5/299")], ["mine", "new"]);
    assert_eq!(fs::read_dir(volume.data.join("d0")).unwrap().count(), 43);
    assert_eq!(fs::read_dir(volume.work.path().join(DESTROYED)).unwrap().count(), 0);
}

#[test]
fn a_file_that_was_skipped_is_hashed_again_in_its_unchanged_layer() {
    let volume = Fixture::new(true);
    volume.copy("page=old");
    volume.write("page", "mine");
    assert_eq!(volume.copy("page=new"), ["page"]);

    volume.write("page", "old");
    let (layer, other) =
        (volume.work.path().join(hash(&b"page=new"[..]).unwrap()), volume.work.path().join("other"));
    fs::create_dir(&other).unwrap();
    volume.send(ProjectSource::Image(vec![layer, other]));
    assert_eq!(volume.read("page"), "new");
}

#[test]
fn a_file_that_a_container_creates_during_a_copy_stays() {
    let volume = Fixture::new(false);
    let (tree, staging) =
        (tree::Tree::open(&volume.data).unwrap(), tempfile::tempdir_in(volume.work.path()).unwrap());
    let mut staged = staged::StagedFiles::new(&tree, staging.path()).unwrap();
    for path in ["a", "b"] {
        let access = tree::Access::Exact { mode: 0o644, owner: None };
        staged.add(path, &project_source::Content::Bytes("project".into()), access, false).unwrap();
    }
    assert_eq!(fs::read_dir(&volume.data).unwrap().count(), 0);

    volume.write("a", "mine");
    assert_eq!(staged.place().unwrap(), ["b"]);
    assert_eq!([volume.read("a"), volume.read("b")], ["mine", "project"]);
}
