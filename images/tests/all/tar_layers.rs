//! Valid tars in all dialects, in any order.

use std::fs;
use std::io::Cursor;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use images::{UnpackError, UnpackLimits, Unpacked, unpack_tar};

use crate::kit::run;
use crate::kit::tars::{Member, checksum, dir, file, hardlink, noise, record, symlink, tar};

const LIMITS: UnpackLimits = UnpackLimits { entries: 10_000, bytes: 64 << 20 };

fn unpack(tar: &[u8]) -> (tempfile::TempDir, Result<Unpacked, UnpackError>) {
    let place = tempfile::tempdir().unwrap();
    let outcome = unpack_tar(Cursor::new(tar), place.path(), LIMITS);
    (place, outcome)
}

fn unpacked(members: &[Member]) -> tempfile::TempDir {
    let (place, outcome) = unpack(&tar(members));
    outcome.unwrap();
    place
}

fn read(place: &tempfile::TempDir, name: &str) -> String {
    fs::read_to_string(place.path().join(name)).unwrap_or_else(|e| format!("<{e}>"))
}

fn is_opaque(dir: &Path) -> bool {
    rustix::fs::lgetxattr(dir, "trusted.overlay.opaque", &mut [0u8; 4][..]) == Ok(1)
}

fn is_whiteout(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|m| m.file_type().is_char_device() && m.rdev() == 0)
}

#[test]
#[ignore = "needs root"]
fn tar_entries_are_accepted_in_any_order() {
    testkit::require_root();
    let place = unpacked(&[
        file("a/b/c/file", "deep"),
        hardlink("first", "later/target"),
        hardlink("second", "first"),
        file("lib/before", "through a link to nothing yet"),
        dir("a/").mode(0o700),
        file("later/target", "linked"),
        symlink("lib64", "usr/lib64"),
        file("lib64/x", "made where the link points"),
        symlink("abs", "/usr/abs"),
        file("abs/deep/y", "inside"),
        symlink("up", "../../../up-target"),
        file("up/z", "clamped"),
    ]);
    assert_eq!(read(&place, "a/b/c/file"), "deep");
    assert_eq!((read(&place, "first"), read(&place, "second")), ("linked".into(), "linked".into()));
    assert_eq!(fs::metadata(place.path().join("second")).unwrap().nlink(), 3);
    assert_eq!(fs::metadata(place.path().join("a")).unwrap().mode() & 0o777, 0o700);
    assert_eq!(fs::metadata(place.path().join("a/b")).unwrap().mode() & 0o777, 0o755);
    assert_eq!(read(&place, "usr/lib64/x"), "made where the link points");
    assert_eq!(read(&place, "usr/abs/deep/y"), "inside");
    assert_eq!(read(&place, "up-target/z"), "clamped");
}

#[test]
#[ignore = "needs root"]
fn file_attributes_are_preserved() {
    testkit::require_root();
    // CAP_NET_RAW, with a newline among its bytes, which breaks readers that split records by lines.
    let capability = [1, 0, 0, 2, 0x0a, 0x20, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let place = unpacked(&[
        dir("d/").mode(0o2775).owner(10, 20),
        file("d/suid", "s").mode(0o6711).owner(33, 44).pax("mtime", b"1234567890.123456789"),
        file("caps", "c").owner(5, 5).pax("SCHILY.xattr.security.capability", &capability),
        file("tagged", "t").pax("SCHILY.xattr.user.mime", b"text/plain").pax("SCHILY.xattr.user.empty", b""),
        dir("steered/")
            .pax("SCHILY.xattr.trusted.overlay.opaque", b"y")
            .pax("SCHILY.xattr.user.overlay.redirect", b"/etc"),
        file("big-owner", "b").pax("uid", b"3000000000").pax("gid", b"4000000000"),
        Member::new(b'6', "pipe").mode(0o622).owner(7, 8),
        symlink("owned", "nowhere").owner(9, 9),
    ]);
    let stat = |name: &str| fs::symlink_metadata(place.path().join(name)).unwrap();
    let facts = |name: &str| (stat(name).mode() & 0o7777, stat(name).uid(), stat(name).gid());
    assert_eq!(facts("d"), (0o2775, 10, 20));
    assert_eq!(facts("d/suid"), (0o6711, 33, 44), "a set-group-id directory does not hand down its group");
    assert_eq!((stat("d/suid").mtime(), stat("d/suid").mtime_nsec()), (1_234_567_890, 123_456_789));
    assert_eq!(stat("d").mtime(), 1_600_000_000, "a directory's time is set after its content");
    assert_eq!((stat("big-owner").uid(), stat("big-owner").gid()), (3_000_000_000, 4_000_000_000));
    assert_eq!(facts("pipe"), (0o622, 7, 8));
    assert!(stat("pipe").file_type().is_fifo());
    assert_eq!((stat("owned").uid(), stat("owned").mtime()), (9, 1_600_000_000));
    let attribute = |name: &str, key: &str| {
        let mut value = [0u8; 64];
        rustix::fs::lgetxattr(place.path().join(name), key, &mut value[..]).map(|n| value[..n].to_vec())
    };
    assert_eq!(attribute("caps", "security.capability").unwrap(), capability);
    assert_eq!(attribute("tagged", "user.mime").unwrap(), b"text/plain");
    assert_eq!(attribute("tagged", "user.empty").unwrap(), b"");
    assert!(!is_opaque(&place.path().join("steered")));
    assert!(attribute("steered", "user.overlay.redirect").is_err());
}

#[test]
#[ignore = "needs root"]
fn a_later_entry_replaces_an_earlier_one() {
    testkit::require_root();
    let place = unpacked(&[
        file("f", "old"),
        file("f", "new"),
        dir("d/"),
        file("d/inside", "x"),
        file("d", "was a directory"),
        file("e", "was a file"),
        dir("e/"),
        file("e/inside", "y"),
        symlink("l", "f"),
        file("l", "not through the link"),
        dir("kept/"),
        file("kept/content", "stays"),
        dir("kept/").mode(0o500),
        file("original", "o"),
        hardlink("copy", "original"),
        file("copy", "own content"),
        hardlink("original", "original"),
        symlink("s", "a"),
        symlink("s", "b"),
    ]);
    assert_eq!(
        (read(&place, "f"), read(&place, "d"), read(&place, "e/inside")),
        ("new".into(), "was a directory".into(), "y".into())
    );
    assert_eq!(read(&place, "l"), "not through the link");
    assert_eq!(read(&place, "kept/content"), "stays");
    assert_eq!((read(&place, "original"), read(&place, "copy")), ("o".into(), "own content".into()));
    assert_eq!(fs::read_link(place.path().join("s")).unwrap(), Path::new("b"));
}

#[test]
#[ignore = "needs root"]
fn whiteouts_hide_lower_layers_only() {
    testkit::require_root();
    let members = [
        file(".wh.gone", ""),
        file("dir/.wh.gone", ""),
        file("own", "mine"),
        file(".wh.own", ""),
        file(".wh.own2", ""),
        file("own2", "mine"),
        dir("both/"),
        file("both/x", "x"),
        file(".wh.both", ""),
        file(".wh.anew/", "").mode(0),
        dir("anew/"),
        file(".wh.implied", ""),
        file("implied/child", "c"),
        file("opaque/.wh..wh..opq", ""),
        file("opaque/.wh..wh..opq", ""),
        file("opaque/stays", "s"),
        file(".wh..wh.aufs", ""),
        dir(".wh..wh.plnk/"),
        file(".wh..wh.plnk/17", ""),
        Member::new(b'3', "node").device(0, 0),
        symlink("to", "dir"),
        file("to/.wh.linked", ""),
    ];
    let (place, outcome) = unpack(&tar(&members));
    let done = outcome.unwrap();
    let path = |name: &str| place.path().join(name);
    for hidden in ["gone", "dir/gone", "node"] {
        assert!(is_whiteout(&path(hidden)), "{hidden}");
    }
    assert!(
        !path("dir/linked").exists() && !is_whiteout(&path("dir/linked")),
        "the link is this layer's own"
    );
    assert_eq!((read(&place, "own"), read(&place, "own2")), ("mine".into(), "mine".into()));
    assert_eq!(read(&place, "both/x"), "x");
    assert!(is_opaque(&path("both")), "the lower directory must not show through");
    assert!(is_opaque(&path("anew")) && is_opaque(&path("implied")) && is_opaque(&path("opaque")));
    assert_eq!((read(&place, "implied/child"), read(&place, "opaque/stays")), ("c".into(), "s".into()));
    assert_eq!((done.dropped, done.opaque_root), (3, false));
    assert!(
        fs::read_dir(place.path()).unwrap().all(|e| !e
            .unwrap()
            .file_name()
            .to_string_lossy()
            .starts_with(".wh."))
    );

    let (_, outcome) = unpack(&tar(&[file(".wh..wh..opq", "")]));
    assert!(outcome.unwrap().opaque_root);
}

#[test]
#[ignore = "needs root"]
fn device_nodes_are_omitted() {
    testkit::require_root();
    let members = [
        Member::new(b'4', "sda").device(8, 0),
        Member::new(b'3', "mem").device(1, 1),
        Member::new(b'4', "zero").device(0, 0),
        Member::new(b'3', "almost").device(0, 1),
    ];
    let (place, outcome) = unpack(&tar(&members));
    assert_eq!(outcome.unwrap().dropped, 4);
    assert_eq!(fs::read_dir(place.path()).unwrap().count(), 0);
}

#[test]
#[ignore = "needs root"]
fn root_directory_attributes_are_applied() {
    testkit::require_root();
    let (place, outcome) = unpack(&tar(&[dir("./").mode(0o750).owner(1, 2), file("./x", "x")]));
    assert_eq!(outcome.unwrap().root, Some((0o750, 1, 2)));
    assert_eq!(fs::metadata(place.path()).unwrap().mtime(), 1_600_000_000);
    let (_, outcome) = unpack(&tar(&[file("x", "x")]));
    assert_eq!(outcome.unwrap().root, None);
}

#[test]
#[ignore = "needs root"]
fn all_tar_formats_unpack_identically() {
    testkit::require_root();
    let place = tempfile::tempdir().unwrap();
    let from = place.path().join("from");
    let long = format!("{}/{}", "d".repeat(120), "f".repeat(150));
    fs::create_dir_all(from.join("d".repeat(120))).unwrap();
    fs::write(from.join(&long), "long").unwrap();
    std::os::unix::fs::symlink("t".repeat(180), from.join("long-link")).unwrap();
    fs::write(from.join("plain"), noise(100_000, 5)).unwrap();
    fs::hard_link(from.join("plain"), from.join("second")).unwrap();
    fs::write(from.join("ünï\ncode \\"), "odd").unwrap();
    let sparse = fs::File::create(from.join("sparse")).unwrap();
    for part in 0..40u64 {
        std::os::unix::fs::FileExt::write_all_at(&sparse, b"data", part * 100_000).unwrap();
    }
    sparse.set_len(5_000_000).unwrap();
    run("chmod", &["4711", &from.join("plain").display().to_string()]);
    let want = crate::kit::describe(&from);
    let archive = place.path().join("a.tar").display().to_string();
    let directory = from.display().to_string();
    for format in [
        "--format=gnu",
        "--format=posix",
        "--format=gnu --sparse",
        "--format=oldgnu",
        "--format=posix --sparse --sparse-version=0.0",
        "--format=posix --sparse --sparse-version=0.1",
        "--format=posix --sparse --sparse-version=1.0",
    ] {
        let options: Vec<&str> = format.split(' ').chain(["-cf", &archive, "-C", &directory, "."]).collect();
        run("tar", &options);
        let (out, outcome) = unpack(&fs::read(&archive).unwrap());
        outcome.unwrap_or_else(|e| panic!("{format}: {e}"));
        let got = crate::kit::describe(out.path());
        // Only PAX has fractions of a second.
        let whole = |lines: &[String]| -> Vec<String> {
            lines
                .iter()
                .map(|l| {
                    l.split('.')
                        .next()
                        .map_or(l.clone(), |head| if l.contains('|') { head.into() } else { l.clone() })
                })
                .collect()
        };
        assert_eq!(whole(&got), whole(&want), "{format}");
    }
}

#[test]
#[ignore = "needs root"]
fn unusual_but_valid_tar_streams_are_accepted() {
    testkit::require_root();
    let whole = tar(&[file("a", "1"), file("b", "2")]);
    // Without the two blocks at the end, with one, without the last padding, with trailing data.
    for length in [whole.len() - 1024, whole.len() - 512, whole.len() - 1024 - 511] {
        let (place, outcome) = unpack(&whole[..length]);
        outcome.unwrap_or_else(|e| panic!("{length}: {e}"));
        assert_eq!((read(&place, "a"), read(&place, "b")), ("1".into(), "2".into()));
    }
    let (place, outcome) = unpack(&[whole, vec![0; 10240], tar(&[file("after", "x")])].concat());
    outcome.unwrap();
    assert!(!place.path().join("after").exists());
    let (_, outcome) = unpack(&[]);
    assert_eq!(outcome.unwrap(), Unpacked::default());

    // git archive begins with a global comment.
    let comment = Member { data: record(b"comment", b"abc"), ..Member::new(b'g', "pax_global_header") };
    let place = unpacked(&[
        comment,
        file("f", "x"),
        Member::new(b'V', "label"),
        Member { data: b"d".to_vec(), ..Member::new(b'7', "seven") },
    ]);
    assert_eq!((read(&place, "f"), read(&place, "seven")), ("x".into(), "d".into()));
    // Accepted by other tools too: sizes of entries without content, dots within a name, a vendor's global keys.
    let vendor = Member { data: record(b"VENDOR.key", b"abc"), ..Member::new(b'g', "pax_global_header") };
    let place = unpacked(&[
        vendor,
        dir("sized/").stated(4096),
        symlink("sized-link", "f").stated(1),
        file("sized/../beside/./f", "inner dots"),
        hardlink("sized-hard", "sized/../beside/f").stated(10),
    ]);
    assert_eq!(
        (read(&place, "beside/f"), read(&place, "sized-hard")),
        ("inner dots".into(), "inner dots".into())
    );
    assert!(place.path().join("sized").is_dir());
    // A directory as in the oldest tars, a size in binary, blank fields.
    let mut binary = Member { data: b"hello".to_vec(), ..Member::new(0, "binary") }.header();
    binary[124..136].copy_from_slice(&[0x80, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 5]);
    binary[108..124].fill(b' ');
    checksum(&mut binary);
    let mut data = [b'h', b'e', b'l', b'l', b'o'].to_vec();
    data.resize(512, 0);
    let old_dir = tar(&[Member::new(0, "olddir/")]);
    let (place, outcome) = unpack(&[&old_dir[..512], &binary, &data].concat());
    outcome.unwrap();
    assert_eq!(read(&place, "binary"), "hello");
    assert!(place.path().join("olddir").is_dir());
}

#[test]
#[ignore = "needs root"]
fn hard_links_of_aufs_are_resolved() {
    testkit::require_root();
    let place = unpacked(&[
        hardlink("early", ".wh..wh.plnk/17.5"),
        dir(".wh..wh.plnk/"),
        file(".wh..wh.plnk/17.5", "shared").mode(0o640),
        hardlink("d/one", ".wh..wh.plnk/17.5"),
        hardlink("two", "./.wh..wh.plnk/17.5"),
        file(".wh..wh.orph/1", "left out"),
    ]);
    for name in ["early", "d/one", "two"] {
        assert_eq!(read(&place, name), "shared");
        assert_eq!(fs::metadata(place.path().join(name)).unwrap().nlink(), 3, "{name}");
    }
    assert_eq!(fs::read_dir(place.path()).unwrap().count(), 3);
}
