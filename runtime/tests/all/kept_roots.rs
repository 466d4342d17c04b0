//! Writable layers that one container leaves to the next.
use std::fs::{self, File};
use std::path::Path;

use runtime::{ContainerSpec, Exit, IdRange, Rootfs};

use crate::canary::Canary;
use crate::loop_disk::{self, Change};
use crate::world::{World, eventually, keeper_pid, world};

/// A container whose writable layer is `disk/upper`.
fn replica(world: &World, id: &str, disk: &Path, script: &str) -> ContainerSpec {
    let [upper, work] = ["upper", id].map(|name| disk.join(name));
    for directory in [&upper, &work] {
        fs::create_dir_all(directory).unwrap();
    }

    let rootfs = Rootfs::Overlay { lower: vec![world.path("busybox")], upper, work };
    ContainerSpec { rootfs, keeps_rootfs: true, has_dockerenv: true, ..world.script(id, script) }
}

#[test]
#[ignore = "needs root, loop devices"]
fn exit_and_cleanup_do_not_wait_for_the_flush_of_a_kept_root() {
    let world = world();
    // Outside the world's directory, where a mount would count as a leftover.
    let mounts = tempfile::tempdir().unwrap();
    let [outer, disk] = ["outer", "disk"].map(|name| mounts.path().join(name));
    let _outer = loop_disk::create(&world.path("outer.img"), 64, &outer);
    let _disk = loop_disk::create(&outer.join("disk.img"), 32, &disk);
    let spec = replica(&world, "first", &disk, "echo ready; exec sleep 600");
    let keeper = world.start(&spec);
    let pid = keeper_pid(&mut world.connect(&spec.id)).as_raw_nonzero();
    eventually("the command runs", || world.stdout("first") == "ready\n");

    // While the outer file system is frozen, the flush of the neighbour's data can't finish.
    fs::write(disk.join("neighbour"), vec![1; 1 << 20]).unwrap();
    let frozen = Change::new(r#"fsfreeze --freeze "$1""#, r#"fsfreeze --unfreeze "$1""#, &[&outer]);
    world.kill(keeper, Some(0));

    let status = || fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    eventually("the keeper is still flushing", || status().contains("disk sleep"));
    drop(frozen);
    eventually("the keeper is gone", || status().is_empty());
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn a_kept_root_is_reused_while_its_old_mount_lingers() {
    let world = world();
    let disk = world.path("disk");
    let user_namespace = Some(IdRange { base: 200_000, length: 1_000_000 });
    let script = "echo kept >>/etc/group; rm /bin/yes; echo ready; exec sleep 600";
    let first = ContainerSpec { user_namespace, ..replica(&world, "first", &disk, script) };
    let keeper = world.start(&first);
    eventually("the files are written", || world.stdout("first") == "ready\n");

    let pid = world.connect(&first.id).wait_started().unwrap().pid;
    let _old_mount = File::open(format!("/proc/{pid}/ns/mnt")).unwrap();
    world.kill(keeper, Some(0));

    let script = "tail -n 1 /etc/group; stat -c %u / /etc/group; ls /bin/yes";
    world.run(&ContainerSpec { user_namespace, ..replica(&world, "second", &disk, script) });
    assert_eq!(world.stdout("second"), "kept\n0\n0\n");
}

#[test]
#[ignore = "needs root"]
fn links_in_a_kept_root_never_lead_the_next_start_to_the_host() {
    let world = world();
    let canary = Canary::new();
    let disk = world.path("disk");
    let script = format!(
        "set -e; busybox mv /etc /old-etc; busybox mv /mnt /old-mnt; rm /.dockerenv; \
         ln -s {0} /etc; ln -s {0} /mnt; ln -s {0} /data; ln -s {0}/new /.dockerenv",
        canary.path().display()
    );
    // Only directories that no layer of the image has can be renamed with their mounts.
    fs::remove_dir_all(world.path("busybox/etc")).unwrap();
    let record = world.run(&replica(&world, "first", &disk, &script));
    assert_eq!(record.status, Exit::Code(0), "{}", world.stderr("first"));

    let mut second = replica(&world, "second", &disk, "touch /etc/a /data/db/b /mnt/mesos/sandbox/c");
    second.directories = vec!["/data/db".into()];
    assert_eq!(world.run(&second).status, Exit::Code(0), "{}", world.stderr("second"));
    canary.assert_untouched();
}
