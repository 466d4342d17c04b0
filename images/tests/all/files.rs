//! Archives that are not layers, unpacked among other files (threat I14).

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::{Command, Stdio};

use images::{UnpackLimits, Unpacked, open_dir_below, unpack_files, unpack_gzip};

use crate::kit::layout::gzip;
use crate::kit::tars::{Member, dir, file, hardlink, symlink, tar};
use crate::kit::zips::{Zipped, zip, zipped};

const LIMITS: UnpackLimits = UnpackLimits { entries: 100, bytes: 1 << 20 };

/// A file without a name.
fn stored(bytes: &[u8]) -> File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(bytes).unwrap();
    file
}

fn unpack(archive: &[u8], into: &Path) -> Result<Unpacked, String> {
    unpack_files(&stored(archive), into, LIMITS, &|| false).map_err(|error| error.to_string())
}

/// The bytes as compressed by this program.
fn compressed(program: &str, bytes: &[u8]) -> Vec<u8> {
    let mut child =
        Command::new(program).arg("-c").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(bytes).unwrap();
    child.wait_with_output().unwrap().stdout
}

#[test]
#[ignore = "needs gzip, bzip2, xz"]
fn all_archive_types_extract_unusual_names() {
    testkit::require_programs(&["gzip", "bzip2", "xz"]);
    let names = ["plain", "with blank", "ümläut", "-rf", ".wh.name", "a\nb", "deep/er/file", "./dot"];
    let files: Vec<Member> = names.iter().map(|name| file(name, name)).collect();
    let members: Vec<Zipped> = names.iter().map(|name| zipped(name, 0o100644, *name)).collect();
    let whole = tar(&files);
    let stored_members: Vec<Zipped> =
        members.iter().map(|member| Zipped { method: 0, ..member.clone() }).collect();
    for (kind, archive) in [
        ("tar", whole.clone()),
        ("gzip", compressed("gzip", &whole)),
        ("bzip2", compressed("bzip2", &whole)),
        ("xz", compressed("xz", &whole)),
        ("zip", zip(&members)),
        ("stored zip", zip(&stored_members)),
    ] {
        let place = tempfile::tempdir().unwrap();
        fs::write(place.path().join("stderr"), "mine").unwrap();
        unpack(&archive, place.path()).unwrap_or_else(|error| panic!("{kind}: {error}"));
        for name in names {
            assert_eq!(fs::read_to_string(place.path().join(name)).unwrap(), name, "{kind}");
        }
        assert_eq!(fs::read_to_string(place.path().join("stderr")).unwrap(), "mine");
    }
}

#[test]
fn extracted_files_belong_to_the_caller_and_lose_privileges() {
    let tarred = tar(&[
        dir("closed").mode(0o500).owner(1234, 1234),
        file("closed/tool", "#!").mode(0o6777).owner(1234, 1234),
        symlink("link", "/usr/share/java"),
        hardlink("again", "closed/tool"),
    ]);
    let zipped = zip(&[
        zipped("closed/", 0o040500, ""),
        zipped("closed/tool", 0o106777, "#!"),
        zipped("link", 0o120777, "/usr/share/java"),
    ]);
    for archive in [tarred, zipped] {
        let place = tempfile::tempdir().unwrap();
        let before = fs::metadata(place.path()).unwrap().mode();
        unpack(&archive, place.path()).unwrap();
        let found = fs::metadata(place.path().join("closed/tool")).unwrap();
        let current_uid = rustix::process::geteuid().as_raw();
        assert_eq!((found.permissions().mode() & 0o7777, found.uid()), (0o755, current_uid));
        let mode = fs::metadata(place.path().join("closed")).unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o700);
        assert_eq!(fs::read_link(place.path().join("link")).unwrap(), Path::new("/usr/share/java"));
        assert_eq!(fs::metadata(place.path()).unwrap().mode(), before);
    }
}

#[test]
fn extraction_cannot_escape_the_directory() {
    let outside = tempfile::tempdir().unwrap();
    let canary = outside.path().join("canary");
    fs::write(&canary, "alive").unwrap();
    let place = outside.path().join("a/b/sandbox");
    fs::create_dir_all(&place).unwrap();
    let away = outside.path().to_str().unwrap();
    let device = Member::new(b'3', "null").device(1, 3);
    let through_link = |target: &str| {
        let link = zipped("l", 0o120777, target);
        [
            tar(&[symlink("l", target), file("l/canary", "dead")]),
            zip(&[link, zipped("l/canary", 0o100644, "dead")]),
        ]
    };
    let mut hostile = vec![
        (tar(&[file("../../../canary", "dead")]), "escapes the root"),
        (zip(&[zipped("../../../canary", 0o100644, "dead")]), "escapes the root"),
        (tar(&[hardlink("l", "../../../canary")]), "escapes the root"),
        (tar(&[device]), "it is a device"),
        (zip(&[zipped("null", 0o020666, "")]), "it is a device"),
        (tar(&[hardlink("l", "missing")]), "missing from the archive"),
    ];
    for target in [away, "../../.."] {
        hostile.extend(through_link(target).map(|archive| (archive, "points outside")));
    }
    for (archive, why) in hostile {
        let error = unpack(&archive, &place).unwrap_err();
        assert!(error.contains(why), "{why}: {error}");
        assert_eq!(fs::read_to_string(&canary).unwrap(), "alive");
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 2);
        images::remove_tree(&place).unwrap();
        fs::create_dir(&place).unwrap();
    }
    // Absolute names are relative to the directory, and links that stay inside are followed.
    let archive = tar(&[dir("app-1"), symlink("app", "app-1"), file("/app/canary", "inside")]);
    unpack(&archive, &place).unwrap();
    assert_eq!(fs::read_to_string(place.join("app-1/canary")).unwrap(), "inside");
    open_dir_below(&place, Path::new("app/new/one")).unwrap();
    assert!(place.join("app-1/new/one").is_dir());
    std::os::unix::fs::symlink(outside.path(), place.join("out")).unwrap();
    for bad in ["out", "out/new", "../x"] {
        open_dir_below(&place, Path::new(bad)).unwrap_err();
    }
}

#[test]
fn last_duplicate_entry_wins() {
    let files = [("f", "first"), ("other", "other"), ("f", "last")];
    let tarred = tar(&files.map(|(name, content)| file(name, content)));
    let zipped = zip(&files.map(|(name, content)| zipped(name, 0o100644, content)));
    for archive in [tarred, zipped] {
        let place = tempfile::tempdir().unwrap();
        unpack(&archive, place.path()).unwrap();
        assert_eq!(fs::read_to_string(place.path().join("f")).unwrap(), "last");
    }
}

#[test]
fn zip_with_leading_data_is_extracted() {
    let plain = zip(&[zipped("a", 0o100644, "one"), zipped("b", 0o100644, "two")]);
    let place = tempfile::tempdir().unwrap();
    unpack(&[b"#!/usr/bin/env python3\n", &plain[..]].concat(), place.path()).unwrap();
    assert_eq!(fs::read(place.path().join("b")).unwrap(), b"two");

    // A tar that ends with a zip is still a tar.
    let place = tempfile::tempdir().unwrap();
    unpack(&tar(&[Member { data: plain.clone(), ..file("app.zip", "") }]), place.path()).unwrap();
    assert_eq!(fs::read(place.path().join("app.zip")).unwrap(), plain);
}

#[test]
fn zip_bombs_and_corrupt_zips_are_reported() {
    let good = || zipped("f", 0o100644, "content");
    let zeros = vec![0; 2 << 20];
    let mut truncated = zip(&[good()]);
    truncated.truncate(truncated.len() - 30);
    let mut moved = zip(&[good(), good()]);
    let second = moved.windows(4).rposition(|bytes| bytes == b"PK\x03\x04").unwrap();
    moved[second] = b'X';
    for (archive, why) in [
        (zip(&[zipped("f", 0o100644, zeros.clone())]), "more than 1048576 bytes"),
        (gzip(&tar(&[Member { data: zeros, ..file("f", "") }])), "more than 1048576"),
        (zip(&vec![good(); 101]), "more than 100 entries"),
        (zip(&[Zipped { sum: Some(7), ..good() }]), "checksum is wrong"),
        (zip(&[Zipped { stated: Some(3), ..good() }]), "longer than the archive says"),
        (zip(&[Zipped { stated: Some(30), ..good() }]), "ends inside a file"),
        (zip(&[Zipped { flags: 1, ..good() }]), "it is encrypted"),
        (zip(&[Zipped { method: 9, ..good() }]), "not supported"),
        (truncated, "central directory is missing"),
        (moved, "not match the central directory"),
        (b"<html>Not found</html>".to_vec(), "ends inside a header"),
        (vec![b'x'; 1024], "checksum is wrong"),
    ] {
        let error = unpack(&archive, tempfile::tempdir().unwrap().path()).unwrap_err();
        assert!(error.contains(why), "{why}: {error}");
    }
    let archive = stored(&tar(&[file("f", "content")]));
    let place = tempfile::tempdir().unwrap();
    unpack_files(&archive, place.path(), LIMITS, &|| true).unwrap_err();
    assert_eq!(fs::read_dir(place.path()).unwrap().count(), 0);
}

#[test]
fn plain_gzip_file_is_decompressed() {
    let into = || tempfile::tempfile().unwrap();
    let bytes = gzip(b"content");
    assert_eq!(unpack_gzip(&stored(&bytes), &mut into(), 7, &|| false).unwrap(), 7);
    for (bytes, limit, why) in [
        (&bytes[..], 6, "more than 6 bytes"),
        (&bytes[..20], 7, "could not be read"),
        (b"content", 7, "not a gzip file"),
    ] {
        let error = unpack_gzip(&stored(bytes), &mut into(), limit, &|| false).unwrap_err().to_string();
        assert!(error.contains(why), "{why}: {error}");
    }
}
