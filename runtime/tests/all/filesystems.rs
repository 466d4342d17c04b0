//! Tests of a container's `/proc`, `/dev` and `/sys`.
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use nix::sched::{CloneFlags, unshare};
use runtime::{FailureKind, Rootfs, Secret, VolumeSource};
use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_change};

use crate::volumes::{host, output, volume};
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

/// libcontainer fails on a mount table with such lines.
#[test]
#[ignore = "needs root"]
fn containers_start_with_mount_points_that_are_not_utf8() {
    let (world, dir) = (world(), tempfile::tempdir().unwrap());
    let disks = dir.path();
    let mut with_volume = world.script("volume", "cat /disks/*/file");
    with_volume.volumes = vec![volume("/disks", host(disks), true)];
    let mut bare = world.script("bare", &format!("cat {}/*/file", disks.display()));
    bare.rootfs = Rootfs::Host;

    let launch = || {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC).unwrap();
        let names: [&[u8]; 4] = [b"caf\xe9 noir", b"cover/hidden\xff", b"cover", b"no-source"];
        for (name, source) in names.into_iter().zip(["a", "b", "c", ""]) {
            let path = disks.join(OsStr::from_bytes(name));
            fs::create_dir_all(&path).unwrap();
            mount(source, &path, "tmpfs", MountFlags::empty(), None).unwrap();
            fs::write(path.join("file"), format!("{source},")).unwrap();
        }

        // Only a new process has this thread's mounts in its `/proc/self`.
        for spec in [&with_volume, &bare] {
            assert!(world.spawn_launcher(spec).wait().unwrap().success(), "{}", world.log(&spec.id));
            assert_eq!(world.stdout(spec.id.as_str()), "a,c,,");
        }
    };
    std::thread::scope(|scope| scope.spawn(launch).join().unwrap());
}

#[test]
#[ignore = "needs root"]
fn volumes_cover_system_paths_only_if_permitted_and_stay_masked() {
    let world = world();
    let (dev, sys) = (world.path("dev"), world.path("sys"));
    fs::create_dir_all(sys.join("firmware/secret")).unwrap();
    fs::create_dir(&dev).unwrap();
    fs::write(dev.join("ptmx"), "kept\n").unwrap();
    mknodat(CWD, dev.join("null"), FileType::CharacterDevice, Mode::RWXU, makedev(1, 3)).unwrap();

    let mut spec = world.script("t", "ls /sys; ls /sys/firmware; cat /dev/ptmx /dev/null /proc/uptime");
    spec.volumes = vec![
        volume("/dev", host(&dev), false),
        volume("/sys", host(&sys), true),
        volume("/proc/uptime", VolumeSource::Secret(Secret::new("long")), true),
    ];
    assert_eq!(world.refused(&spec).kind, FailureKind::Refused);

    spec.may_cover_system = true;
    assert_eq!(output(&world, &spec), "firmware\nkept\nlong");
    assert_eq!(fs::read_dir(dev).unwrap().count(), 2);
}

#[test]
#[ignore = "needs root"]
fn the_hosts_own_system_paths_can_be_volumes() {
    let world = world();
    let script =
        format!("ls /sys/fs/cgroup | wc -l; cat /proc/keys; ls /proc/{}/comm >/dev/null", std::process::id());
    let mut spec = world.script("t", &script);
    spec.may_cover_system = true;
    spec.volumes = ["/dev", "/proc", "/sys"].map(|path| volume(path, host(Path::new(path)), true)).into();
    assert_ne!(output(&world, &spec).trim().parse::<u32>().unwrap(), 0);
}

#[test]
#[ignore = "needs root"]
fn a_system_volume_that_fails_is_named() {
    let world = world();
    for (id, target, why) in [
        ("missing", "/sys/none", "can't mount the container's /sys/none: Read-only"),
        ("directory", "/proc/uptime", "can't mount the container's /proc/uptime: Not a directory"),
        ("fake", "/proc", "only the host's /proc"),
        ("link", "/settings", "symlink to /proc"),
    ] {
        let mut spec = world.script(id, "true");
        world.add_layer(&mut spec, |layer| {
            std::os::unix::fs::symlink("/proc/sys", layer.join("settings")).unwrap();
        });
        spec.may_cover_system = true;
        spec.volumes = vec![volume(target, host(&world.path("sandbox")), false)];
        let failure = world.refused(&spec);
        assert!(failure.message.contains(why), "{failure}");
    }
}

#[test]
#[ignore = "needs root"]
fn an_image_sees_its_limits_and_own_shared_memory_without_those_namespaces() {
    let world = world();
    let _of_host = tempfile::tempdir_in("/dev/shm").unwrap();
    let mut spec = world.script("t", "ls -A /dev/shm; cd /sys/fs/cgroup; cat pids.max || cat pids/pids.max");
    (spec.isolation.ipc, spec.isolation.cgroup, spec.has_own_shm) = (false, false, true);
    assert_eq!(output(&world, &spec), "4096\n");
}
