//! Tests of a container's `/proc`, `/dev` and `/sys`.
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

use nix::sched::{CloneFlags, unshare};
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_change};

use crate::world::world;

#[test]
#[ignore = "needs root"]
fn standard_filesystems_are_mounted_once_with_their_restrictions() {
    let table = world().output("mounts", "cat /proc/self/mountinfo");
    let mounts: Vec<Vec<&str>> = table.lines().map(|line| line.split(' ').collect()).collect();
    for (path, expected) in [
        ("/proc", "rw,nosuid,nodev,noexec,relatime"),
        ("/dev", "rw,nosuid,noexec"),
        ("/dev/pts", "rw,nosuid,noexec,relatime"),
        ("/dev/shm", "rw,nosuid,nodev,noexec,relatime"),
        ("/dev/mqueue", "rw,nosuid,nodev,noexec,relatime"),
        ("/sys", "ro,nosuid,nodev,noexec,relatime"),
    ] {
        let flags: Vec<_> =
            mounts.iter().filter(|fields| fields[4] == path).map(|fields| fields[5]).collect();
        assert_eq!(flags, [expected], "{path} in\n{table}");
    }
}

/// libcontainer fails on a mount table with such a name, so it must not read the host's.
#[test]
#[ignore = "needs root"]
fn containers_start_beside_a_mount_point_that_is_not_utf8() {
    testkit::require_root();
    let dir = tempfile::tempdir().unwrap();
    let mount_point = dir.path().join(OsStr::from_bytes(b"caf\xe9"));
    fs::create_dir(&mount_point).unwrap();
    let launcher = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC).unwrap();
        mount("tmpfs", &mount_point, "tmpfs", MountFlags::empty(), None).unwrap();
        world().output("latin1", "echo started")
    });
    assert_eq!(launcher.join().unwrap(), "started\n");
}
