//! Tests user lookups with malformed and hostile files.
use std::fs;
use std::os::fd::AsFd;
use std::os::unix::fs::symlink;

use super::*;

const PASSWD: &str =
    "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34:w:/var/www:/bin/sh\nbroken:x:-1:0::/:\nrel:x:5:5::home:\n";
const GROUP: &str = "root:x:0:\nwww:x:34:\nextra:x:77:a,web\nbad:x:x1:web\n";

fn rootfs() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("etc")).unwrap();
    fs::write(dir.path().join("etc/passwd"), PASSWD).unwrap();
    fs::write(dir.path().join("etc/group"), GROUP).unwrap();
    dir
}

fn resolve_in(dir: &tempfile::TempDir, wanted: &str) -> Result<ExecUser, Failure> {
    resolve(File::open(dir.path()).unwrap().as_fd(), None, Some(wanted))
}

#[test]
fn users_and_groups_resolve_by_name_or_id() {
    let dir = rootfs();
    let web = ExecUser { uid: 33, gid: 34, groups: vec![34, 77], home: "/var/www".into() };
    assert_eq!(resolve_in(&dir, "web"), Ok(web.clone()));
    assert_eq!(resolve_in(&dir, "33"), Ok(web.clone()));
    assert_eq!(resolve_in(&dir, "web:extra"), Ok(ExecUser { gid: 77, groups: vec![77], ..web.clone() }));
    assert_eq!(resolve_in(&dir, "33:5"), Ok(ExecUser { gid: 5, groups: vec![5], ..web }));
    assert_eq!(
        resolve_in(&dir, "4000").unwrap(),
        ExecUser { uid: 4000, gid: 0, groups: vec![0], home: "/".into() }
    );
    assert_eq!(resolve_in(&dir, "rel").unwrap().home, "/");
}

#[test]
fn passwd_lines_may_omit_trailing_fields() {
    let dir = rootfs();
    fs::write(dir.path().join("etc/passwd"), "one:x:5:6\ntwo:x:7:8:of two\nthree:x:9\n").unwrap();
    let of = |uid, gid| ExecUser { uid, gid, groups: vec![gid], home: "/".into() };
    assert_eq!((resolve_in(&dir, "one"), resolve_in(&dir, "two")), (Ok(of(5, 6)), Ok(of(7, 8))));
    assert!(resolve_in(&dir, "three").is_err());
}

/// Mesos: a framework's user need not be known to the image.
#[test]
fn users_missing_in_the_image_are_looked_up_on_the_host() {
    let (dir, host) = (rootfs(), rootfs());
    fs::write(host.path().join("etc/passwd"), "ops:x:500:501:o:/home/ops:/bin/sh\nweb:x:1:1::/:\n").unwrap();
    fs::write(host.path().join("etc/group"), "staff:x:502:ops\nwww:x:1:\n").unwrap();
    let (root, host) = (File::open(dir.path()).unwrap(), File::open(host.path()).unwrap());
    let resolve_in = |wanted| resolve(root.as_fd(), Some(host.as_fd()), Some(wanted));
    let ops = ExecUser { uid: 500, gid: 501, groups: vec![501], home: "/".into() };
    assert_eq!(resolve_in("ops"), Ok(ops.clone()));
    assert_eq!(resolve_in("ops:staff"), Ok(ExecUser { gid: 502, groups: vec![502], ..ops }));
    let web = resolve_in("web:www").unwrap();
    assert_eq!((web.uid, web.gid), (33, 34), "the image's own come first");
    assert!(resolve_in("nobody-at-all").is_err() && resolve_in("web:nobody-at-all").is_err());
}

#[test]
fn k16_malformed_users_are_refused() {
    let dir = rootfs();
    let long = "9".repeat(4096);
    for bad in [
        "4294967296",
        "4294967295",
        "-1",
        "0x0",
        "00",
        "root:",
        ":0",
        "a:b:c",
        "",
        "nobody",
        "web:none",
        "broken",
        "web:bad",
        &long,
    ] {
        let failure = resolve_in(&dir, bad).expect_err(bad);
        assert_eq!(failure.kind, FailureKind::User, "{bad}");
        assert!(failure.message.len() < 300);
    }
}

#[test]
fn k16_hostile_user_databases_are_refused() {
    let make = |act: &dyn Fn(&std::path::Path)| {
        let dir = rootfs();
        let passwd = dir.path().join("etc/passwd");
        fs::remove_file(&passwd).unwrap();
        act(&passwd);
        resolve_in(&dir, "web").expect_err("it must be refused").message
    };
    let too_long = make(&|passwd| File::create(passwd).unwrap().set_len(2 << 30).unwrap());
    assert!(too_long.contains("longer than"), "{too_long}");
    let fifo = make(&|passwd| {
        rustix::fs::mknodat(rustix::fs::CWD, passwd, FileType::Fifo, rustix::fs::Mode::RWXU, 0).unwrap();
    });
    assert!(fifo.contains("not a regular file"), "{fifo}");
    let missing = make(&|_| {});
    assert!(missing.contains("not in the container's /etc/passwd"), "{missing}");
}

#[test]
fn symlinked_user_database_resolves_inside_the_container() {
    let (dir, outside) = (rootfs(), tempfile::tempdir().unwrap());
    let canary = outside.path().join("passwd");
    fs::write(&canary, "web:x:0:0::/:\n").unwrap();
    fs::remove_file(dir.path().join("etc/passwd")).unwrap();
    symlink(&canary, dir.path().join("etc/passwd")).unwrap();
    assert!(resolve_in(&dir, "web").is_err());
}
