//! Tests of optional namespaces: own users and network, or processes and IPC shared with the caller.
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use runtime::{ContainerSpec, Exit, FailureKind, IdRange, Network, Rootfs, Stage};

use crate::world::{World, world};

/// The ids of the tests' user namespaces.
pub const IDS: IdRange = IdRange { base: 300_000, length: 65_536 };

/// A test environment whose layers can be mapped. Fails where the host has no idmapped mounts.
pub fn mapping_world() -> World {
    let world = world();
    world.run(&mapped(world.spec("can-map", &["true"])));
    world
}

fn mapped(mut spec: ContainerSpec) -> ContainerSpec {
    spec.user_namespace = Some(IDS);
    spec
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn user_namespace_root_is_unprivileged_on_the_host() {
    let world = mapping_world();
    let script = "id; cat /proc/self/uid_map /proc/self/gid_map; stat -c '%u %g' / /bin /mnt/mesos/sandbox; \
        touch /made /mnt/mesos/sandbox/made; stat -c '%u %g' /made /mnt/mesos/sandbox/made; echo out >> /dev/stdout; \
        grep -E '^(CapEff|CapInh|NoNewPrivs|Seccomp:)' /proc/self/status";
    for network in [Network::None, Network::Host] {
        let id = format!("users-{network:?}");
        let mut spec = mapped(world.script(&id, script));
        spec.isolation.network = network;
        let Rootfs::Overlay { upper, .. } = &spec.rootfs else { unreachable!() };
        let upper = upper.clone();
        assert_eq!(world.run(&spec).status, Exit::Code(0), "{}", world.stderr(&id));
        let text = world.stdout(&id);
        let want = "uid=0(root) gid=0(root) groups=0(root)\n         0     300000      65536\n         0     300000      65536\n\
            0 0\n0 0\n0 0\n0 0\n0 0\nout\nCapInh:\t0000000000000000\nCapEff:\t00000000a00405fb\nNoNewPrivs:\t1\nSeccomp:\t2\n";
        assert_eq!(text, want);
        // On the host, files in the container's own layer have the host's ids, those in the sandbox the ids inside.
        let owner = |path: std::path::PathBuf| {
            (fs::metadata(&path).unwrap().uid(), fs::metadata(&path).unwrap().gid())
        };
        assert_eq!(owner(upper.join("made")), (300_000, 300_000));
        assert_eq!(owner(world.sandbox(&id).join("made")), (0, 0));
        assert_eq!(owner(world.path("busybox/bin")), (0, 0), "the layer itself is not touched");
    }
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn users_of_a_user_namespace_can_access_their_files() {
    let world = mapping_world();
    let private = world.path("busybox/private");
    fs::write(&private, "of web\n").unwrap();
    fs::set_permissions(&private, fs::Permissions::from_mode(0o600)).unwrap();
    std::os::unix::fs::chown(&private, Some(33), Some(34)).unwrap();
    let mut spec = mapped(
        world.script("web", "id -u; cat /private; touch /mnt/mesos/sandbox/mine; touch /bin/x || true"),
    );
    spec.user = Some("web".into());
    assert_eq!(world.run(&spec).status, Exit::Code(0), "{}", world.stderr("web"));
    assert_eq!(world.stdout("web"), "33\nof web\n");
    assert_eq!(fs::metadata(world.sandbox("web").join("mine")).unwrap().uid(), 33);
    assert!(world.stderr("web").contains("Permission denied"));
    // While it runs, its user has the id 300033 on the host.
    let mut spec = mapped(world.spec("seen", &["sleep", "100"]));
    spec.user = Some("33:34".into());
    let mut keeper = world.runtime.launch(&spec).unwrap();
    let pid = keeper.wait_started().unwrap().pid;
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    assert!(status.contains("Uid:\t300033\t300033\t300033\t300033"), "{status}");
    world.kill(keeper, Some(0));
    let mut spec = mapped(world.spec("outside", &["true"]));
    spec.user = Some("70000".into());
    let failure = world.refused(&spec);
    assert_eq!((failure.stage, failure.kind), (Stage::User, FailureKind::User), "{failure}");
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn plain_directory_rootfs_is_id_mapped() {
    let world = mapping_world();
    let mut spec =
        mapped(world.script("plain", "stat -c %u / /etc/passwd; touch /made; ls /mnt/mesos/sandbox"));
    spec.rootfs = Rootfs::Directory(world.path("busybox"));
    assert_eq!(world.run(&spec).status, Exit::Code(0), "{}", world.stderr("plain"));
    assert_eq!(world.stdout("plain"), "0\n0\nstderr\nstdout\n");
    assert_eq!(fs::metadata(world.path("busybox/made")).unwrap().uid(), 0);
}

#[test]
#[ignore = "needs root"]
fn invalid_user_namespace_settings_are_rejected() {
    let world = world();
    let refuse = |id: &str, word: &str, change: &dyn Fn(&mut ContainerSpec)| {
        let mut spec = mapped(world.spec(id, &["true"]));
        change(&mut spec);
        let failure = world.refused(&spec);
        assert_eq!(failure.kind, FailureKind::Refused, "{failure}");
        assert!(failure.message.contains("user namespace") && failure.message.contains(word), "{failure}");
    };
    refuse("host", "image", &|spec| spec.rootfs = Rootfs::Host);
    refuse("pid", "pid", &|spec| spec.isolation.pid = false);
    refuse("ipc", "ipc", &|spec| spec.isolation.ipc = false);
    refuse("low", "1000", &|spec| spec.user_namespace = Some(IdRange { base: 0, length: 65_536 }));
    refuse("none", "1000", &|spec| spec.user_namespace = Some(IdRange { base: 100_000, length: 0 }));
    refuse("high", "below", &|spec| {
        spec.user_namespace = Some(IdRange { base: u32::MAX - 1, length: 65_536 });
    });
    // A filesystem that doesn't support idmapped mounts.
    refuse("sys", "idmapped mounts", &|spec| {
        spec.sandbox.as_mut().unwrap().source = "/sys/kernel".into();
        spec.stdout = None;
        spec.stderr = None;
    });
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn k07_masks_cannot_be_removed_in_a_user_namespace() {
    let world = mapping_world();
    let script = "mount -t tmpfs none /tmp && umount /tmp && echo mounts; \
        for p in /proc/keys /proc/sys /sys/firmware /dev /sys; do umount -l $p 2>/dev/null && echo \"uncovered $p\"; done; \
        mount -o remount,bind,rw /proc/sys 2>/dev/null && echo remounted; readlink /proc/self/fd/0; stat -c %u /dev/null";
    let mut spec = mapped(world.script("uncover", script));
    spec.capabilities.insert("CAP_SYS_ADMIN".parse().unwrap());
    world.run(&spec);
    assert_eq!(world.stdout("uncover"), "mounts\n/dev/null\n0\n", "{}", world.stderr("uncover"));
}

#[test]
#[ignore = "needs root"]
fn private_network_has_only_an_active_loopback() {
    let world = world();
    let mut spec = world.script(
        "net",
        // nc exits as soon as its peer closes the connection, even if it has unsent data: so only one side sends.
        "ls /sys/class/net; cat /sys/class/net/lo/flags; echo hello | nc -l -p 4242 & \
         for i in 1 2 3 4 5 6 7 8 9; do sleep 1 | nc 127.0.0.1 4242 && break; done; wait; \
         [ -e /etc/resolv.conf ] && echo resolv; true",
    );
    spec.isolation.network = Network::None;
    assert_eq!(world.run(&spec).status, Exit::Code(0), "{}", world.stderr("net"));
    // IFF_UP and IFF_LOOPBACK.
    assert_eq!(world.stdout("net"), "lo\n0x9\nhello\n", "{}", world.stderr("net"));
}

#[test]
#[ignore = "needs root"]
fn pid_namespace_can_be_shared_with_the_caller() {
    let world = world();
    let mut spec = world.script("pids", "readlink /proc/self/ns/pid; [ -d /proc/$0 ] && echo seen");
    spec.argv.push(std::process::id().to_string());
    spec.isolation.pid = false;
    assert_eq!(world.run(&spec).status, Exit::Code(0), "{}", world.stderr("pids"));
    let ours = fs::read_link("/proc/self/ns/pid").unwrap();
    assert_eq!(world.stdout("pids"), format!("{}\nseen\n", ours.display()));
}

#[test]
#[ignore = "needs root"]
fn sharing_the_ipc_namespace_shares_shared_memory() {
    let world = world();
    let name = format!("/dev/shm/{}", world.marker);
    fs::write(&name, "ours\n").unwrap();
    let script = "readlink /proc/self/ns/ipc; cat $0 2>/dev/null; stat -f -c %b /dev/shm";
    let run = |id: &str, shared: bool| {
        let mut spec = world.script(id, script);
        spec.argv.push(name.clone());
        spec.isolation.ipc = !shared;
        spec.shm_bytes = 8 << 20;
        assert_eq!(world.run(&spec).status, Exit::Code(0), "{}", world.stderr(id));
        world.stdout(id)
    };
    let (private, shared) = (run("own", false), run("shared", true));
    fs::remove_file(&name).unwrap();
    let ours = fs::read_link("/proc/self/ns/ipc").unwrap().display().to_string();
    assert!(
        !private.contains(&ours) && !private.contains("ours") && private.ends_with("\n2048\n"),
        "{private}"
    );
    assert!(shared.starts_with(&format!("{ours}\nours\n")), "{shared}");
}
