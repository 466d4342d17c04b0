//! Tests of volumes from the host, from the sandbox and in memory.
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use runtime::{
    ContainerSpec, Exit, FailureKind, MemoryDir, NetworkNamespace, Rootfs, Secret, Volume, VolumeSource,
};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use testkit::rounds;

use crate::canary::Canary;
use crate::namespaces::{IDS, mapping_world};
use crate::networks::attached;
use crate::world::{World, eventually, world};

pub fn volume(target: impl Into<PathBuf>, source: VolumeSource, read_only: bool) -> Volume {
    Volume { target: target.into(), source, read_only }
}

pub fn host(path: &Path) -> VolumeSource {
    VolumeSource::Host(path.to_owned())
}

/// A directory of the host with a file and a directory with a file.
fn directory(world: &World) -> PathBuf {
    let directory = world.path("host");
    fs::create_dir_all(directory.join("inner")).unwrap();
    fs::write(directory.join("file"), "file\n").unwrap();
    fs::write(directory.join("inner/file"), "inner\n").unwrap();
    directory
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Runs a container to its end and returns its output.
pub fn output(world: &World, spec: &ContainerSpec) -> String {
    let (record, id) = (world.run(spec), spec.id.as_str());
    assert_eq!(record.status, Exit::Code(0), "{}{}", world.stdout(id), world.stderr(id));
    world.stdout(id)
}

#[test]
#[ignore = "needs root"]
fn host_volumes_are_mounted_at_their_targets() {
    let world = world();
    let directory = directory(&world);
    let script = "cd /mnt/mesos/sandbox && cat /data/file /data/inner/file /etc/app/conf conf/inner/file && \
                  echo new > /data/new && ! touch /data/inner/x && ! touch conf/x && ! touch /etc/app/conf";
    let mut spec = world.script("t", script);
    // The inner volume is listed first, but mounted last.
    spec.volumes = vec![
        volume("/data/inner", host(&directory.join("inner")), true),
        volume("/data", host(&directory), false),
        volume("/etc/app/conf", host(&directory.join("file")), true),
        volume("conf", host(&directory), true),
    ];
    assert_eq!(output(&world, &spec), "file\ninner\nfile\ninner\n");
    assert_eq!(names(&directory), ["file", "inner", "new"]);
    assert_eq!(names(&directory.join("inner")), ["file"]);
    assert_eq!(names(&world.sandbox("t")), [".output_times", "conf", "stderr", "stdout"]);
}

#[test]
#[ignore = "needs root"]
fn missing_sources_and_links_are_refused() {
    let world = world();
    let (directory, canary) = (directory(&world), Canary::new());
    symlink(canary.path(), directory.join("link")).unwrap();
    for (name, why) in [("none", "No such file"), ("link", "symbolic links"), ("link/pts", "symbolic links")]
    {
        let mut spec = world.script("t", "true");
        spec.volumes = vec![volume("/data", host(&directory.join(name)), false)];
        let failure = world.refused(&spec);
        assert!(failure.message.contains(name) && failure.message.contains(why), "{failure}");
    }
    canary.assert_untouched();
}

#[test]
#[ignore = "needs root"]
fn k05_swapped_volume_paths_cannot_escape_the_rootfs() {
    let world = world();
    let canary = Canary::new();
    let (real, link) = (world.path("real"), world.path("link"));
    fs::create_dir_all(real.join("pts")).unwrap();
    fs::write(real.join("pts/whose"), "real").unwrap();
    symlink(canary.path(), &link).unwrap();
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                renameat_with(CWD, &real, CWD, &link, RenameFlags::EXCHANGE).unwrap();
            }
        });
        for round in 0..rounds(20, 2000) {
            let mut spec = world.script(&format!("race{round}"), "touch /data/x && cat /data/whose");
            spec.volumes = vec![volume("/data", host(&real.join("pts")), false)];
            let mut keeper = world.runtime.launch(&spec).unwrap();
            match keeper.wait_exit() {
                Ok(_) => assert_eq!(world.stdout(spec.id.as_str()), "real"),
                Err(error) => assert!(error.to_string().contains("as a volume"), "{error}"),
            }
            world.clean_up(keeper, &spec.id);
        }
        done.store(true, Ordering::Relaxed);
    });
    canary.assert_untouched();
}

#[test]
#[ignore = "needs root"]
fn sandbox_volumes_are_mounted_at_their_targets() {
    let world = world();
    let script = "cat /etc/app.conf && touch /var/lib/app/made && stat -c '%u %g' /var/lib/app && ! touch /etc/app.conf";
    let mut spec = world.script("t", script);
    fs::write(world.sandbox("t").join("conf"), "conf\n").unwrap();
    symlink("/etc", world.sandbox("t").join("out")).unwrap();
    spec.user = Some("web".to_owned());
    let of = |path: &str| VolumeSource::Sandbox(path.into());
    spec.volumes = vec![
        volume("/var/lib/app", of("state/app"), false),
        volume("/etc/app.conf", of("conf"), true),
        // Links in the sandbox can't lead out of it.
        volume("/out", of("out/inside"), false),
    ];
    assert_eq!(output(&world, &spec), "conf\n33 34\n");
    assert!(world.sandbox("t").join("state/app/made").is_file());
    assert!(world.sandbox("t").join("etc/inside").is_dir() && !Path::new("/etc/inside").exists());
}

#[test]
#[ignore = "needs root"]
fn tmpfs_volumes_and_secrets_never_reach_the_disk() {
    let world = world();
    let script = "cat /run/secrets/key && stat -c '%a %u' /run/secrets/key && ! touch /run/secrets/key && \
                  echo kept > /scratch/file && ! dd if=/dev/zero of=/scratch/large bs=64k count=100 && \
                  grep -c ' /run/secrets/key .* ramfs ' /proc/self/mountinfo && sleep 1000";
    let mut spec = world.script("t", script);
    spec.user = Some("web".to_owned());
    let memory = MemoryDir { max_bytes: Some(1 << 20), mode: 0o1777, executable: false, uid: 0, gid: 0 };
    spec.volumes = vec![
        volume("/run/secrets/key", VolumeSource::Secret(Secret::new("hush-hush\n")), true),
        volume("/scratch", VolumeSource::Memory(memory), false),
    ];
    let keeper = world.start(&spec);
    eventually("it has looked", || world.stdout("t").lines().count() == 3);
    // The task itself has written the output.
    fs::write(world.sandbox("t").join("stdout"), "").unwrap();
    let mut waiting = vec![world.dir.path().to_owned()];
    while let Some(path) = waiting.pop() {
        match fs::symlink_metadata(&path) {
            Ok(found) if found.is_dir() => {
                waiting.extend(fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
            }
            Ok(found) if found.is_file() => {
                let text = fs::read(&path).unwrap();
                assert!(!text.windows(9).any(|part| part == b"hush-hush"), "{}", path.display());
            }
            _ => {}
        }
    }
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn dev_and_host_cgroup_volumes_are_mounted_last() {
    let world = world();
    let directory = directory(&world);
    let script = "cat /dev/log /dev/more/file && ls /hostfs/sys/fs/cgroup | grep -q . && \
                  ! mkdir /hostfs/sys/fs/cgroup/made && ! touch /hostfs/made && echo fine";
    let mut spec = world.script("t", script);
    spec.volumes = vec![
        volume("/dev/log", host(&directory.join("file")), false),
        volume("/dev/more", host(&directory), false),
        volume("/hostfs", host(Path::new("/")), true),
    ];
    assert_eq!(output(&world, &spec), "file\nfile\nfine\n");
    assert!(!Path::new("/made").exists());
}

#[test]
#[ignore = "needs root"]
fn imageless_volumes_create_nothing_on_the_host() {
    let world = world();
    let directory = directory(&world);
    // The parent directory must show nothing but the sandbox.
    let elsewhere = tempfile::tempdir().unwrap();
    let (over, missing) = (elsewhere.path().join("over"), elsewhere.path().join("missing"));
    fs::create_dir(&over).unwrap();
    let bare = |id: &str, target: PathBuf| {
        let mut spec = world.script(id, "cat conf/file \"$OVER/file\"");
        spec.rootfs = Rootfs::Host;
        spec.cwd = world.sandbox(id);
        spec.env.push(("OVER".to_owned(), target.display().to_string()));
        spec.volumes = vec![volume("conf", host(&directory), true), volume(target, host(&directory), false)];
        spec
    };
    assert_eq!(output(&world, &bare("there", over.clone())), "file\nfile\n");
    assert!(names(&over).is_empty());
    let failure = world.refused(&bare("missing", missing.clone()));
    assert_eq!(failure.kind, FailureKind::Refused);
    assert!(failure.message.contains("nothing at that path") && !missing.exists(), "{failure}");
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn volumes_keep_their_owners_in_a_user_namespace() {
    let world = mapping_world();
    let directory = directory(&world);
    chown(directory.join("file"), Some(33), Some(34)).unwrap();
    fs::set_permissions(directory.join("file"), fs::Permissions::from_mode(0o600)).unwrap();
    let script = "cd /mnt/mesos/sandbox && stat -c %u /data/file conf/file /memory key && touch /data/made /memory/made";
    let memory = MemoryDir { max_bytes: None, mode: 0o755, executable: true, uid: 0, gid: 0 };
    for image in [true, false] {
        let mut spec = world.script(&format!("layers-{image}"), script);
        spec.user_namespace = Some(IDS);
        if !image {
            spec.rootfs = Rootfs::Directory(world.path("busybox"));
        }
        spec.volumes = vec![
            volume("/data", host(&directory), false),
            volume("conf", host(&directory), true),
            volume("/memory", VolumeSource::Memory(memory), false),
            volume("key", VolumeSource::Secret(Secret::new("hush")), true),
        ];
        assert_eq!(output(&world, &spec), "33\n33\n0\n0\n", "overlay: {image}");
        assert_eq!(fs::metadata(directory.join("made")).unwrap().uid(), 0);
    }
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn remapped_root_reads_old_data_and_creates_no_host_root_files() {
    let world = mapping_world();
    let directory = directory(&world);
    fs::set_permissions(directory.join("inner"), fs::Permissions::from_mode(0o700)).unwrap();
    chown(directory.join("file"), Some(33), Some(0)).unwrap();
    let host_path = world.path("host-path");
    fs::create_dir(&host_path).unwrap();
    symlink(&host_path, directory.join("link")).unwrap();
    let script = "cd /data && stat -c %u:%g file && cat inner/file keys/key && mkdir db && chown 999:999 db && \
        touch tool && chmod 6755 tool && ! touch /host/made 2>/dev/null";
    let mut spec = world.script("remapped", script);
    spec.user_namespace = Some(IDS);
    spec.remaps_root = true;
    spec.data_volumes = vec![directory.clone()];
    spec.volumes = vec![
        volume("/data", host(&directory), false),
        volume("/data/keys/key", VolumeSource::Secret(Secret::new("hush")), true),
        volume("/host", host(&host_path), false),
    ];
    assert_eq!(output(&world, &spec), "33:0\ninner\nhush");
    let owner = |path: &Path| fs::metadata(path).map(|found| [found.uid(), found.gid()]).unwrap();
    for name in [".", "inner", "inner/file", "tool", "keys"] {
        assert_eq!(owner(&directory.join(name)), [IDS.base; 2], "{name}");
    }
    assert_eq!(owner(&directory.join("file")), [33, IDS.base]);
    assert_eq!(owner(&directory.join("db")), [999, 999]);
    assert_eq!(owner(&host_path), [0, 0]);
}

#[test]
#[ignore = "needs root"]
fn a_volume_keeps_its_first_owner_and_all_its_users_can_write() {
    let world = world();
    let directory = directory(&world);
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).unwrap();
    let run = |id: &str, user: &str, script: &str| {
        let mut spec = world.script(id, script);
        spec.user = Some(user.to_owned());
        spec.volumes = vec![volume("/data", host(&directory), id == "reader")];
        spec.owned_volumes = vec![directory.clone()];
        output(&world, &spec);
        let found = fs::metadata(&directory).unwrap();
        (found.uid(), found.mode() & 0o777)
    };
    assert_eq!(run("reader", "500:500", "ls /data"), (0, 0o755));
    assert_eq!(run("server", "1000:1000", "touch /data/server"), (1000, 0o755));
    assert_eq!(run("root", "0:0", "touch /data/root"), (1000, 0o755));
    for (id, user) in [("first", "3000:3000"), ("second", "2000:2000"), ("first-again", "3000:3000")] {
        assert_eq!(run(id, user, &format!("touch /data/{id}")).0, 1000);
    }
    assert_eq!(run("database", "1000:1000", "chmod 700 /data"), (1000, 0o700));
    assert_eq!(run("late", "4000:4000", "true"), (1000, 0o700));
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn volumes_get_the_sandbox_the_networks_files_and_the_working_directory() {
    let world = mapping_world();
    let namespace = NetworkNamespace::create().unwrap();
    for (id, users) in [("plain", None), ("users", Some(IDS))] {
        let etc = world.path(&format!("etc-{id}"));
        fs::create_dir(&etc).unwrap();
        fs::write(etc.join("hosts"), "stale\n").unwrap();
        symlink("/none", etc.join("hostname")).unwrap();
        let mut spec = world.script(id, "pwd; cat /etc/resolv.conf; grep -c ::1 /etc/hosts");
        (spec.user_namespace, spec.cwd) = (users, "/etc/app/work".into());
        spec.isolation.network = attached(&namespace);
        spec.volumes = vec![volume("/etc", host(&etc), false), volume("/mnt", host(&etc), false)];
        assert_eq!(output(&world, &spec), "/etc/app/work\nnameserver 192.0.2.53\n1\n");
        assert_eq!(fs::read_to_string(etc.join("hosts")).unwrap(), "stale\n");
        assert!(etc.join("hostname").is_symlink() && etc.join("mesos/sandbox").is_dir());
    }
    let mut spec = world.script("read-only", "ls /etc");
    spec.isolation.network = attached(&namespace);
    spec.volumes = vec![volume("/etc", host(&directory(&world)), true)];
    assert_eq!(output(&world, &spec), "file\ninner\n");
}

#[test]
#[ignore = "needs root"]
fn a_volume_can_cover_a_log_that_links_to_stdout() {
    let world = world();
    let file = directory(&world).join("file");
    let mut spec = world.script("t", "echo logged >> /access.log; echo printed");
    world.add_layer(&mut spec, |layer| symlink("/dev/stdout", layer.join("access.log")).unwrap());
    spec.volumes = vec![volume("/access.log", host(&file), false)];
    assert_eq!(output(&world, &spec), "printed\n");
    assert_eq!(fs::read_to_string(file).unwrap(), "file\nlogged\n");
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn a_tmpfs_has_its_owner_also_behind_a_link_to_shared_memory() {
    let world = mapping_world();
    for (id, users) in [("plain", None), ("users", Some(IDS))] {
        let mut spec = world.script(id, "stat -c '%a %u %g' /dev/shm");
        world.add_layer(&mut spec, |layer| symlink("/dev/shm", layer.join("shm")).unwrap());
        let memory = MemoryDir { max_bytes: None, mode: 0o700, executable: false, uid: 1000, gid: 7 };
        spec.volumes = vec![volume("/shm", VolumeSource::Memory(memory), false)];
        spec.user_namespace = users;
        assert_eq!(output(&world, &spec), "700 1000 7\n");
    }
}

#[test]
#[ignore = "needs root"]
fn a_file_cannot_cover_a_directory() {
    let world = world();
    let mut spec = world.script("t", "true");
    spec.volumes = vec![volume("/tmp", host(&directory(&world).join("file")), false)];
    let failure = world.refused(&spec);
    assert!(failure.message.contains("both be files"), "{failure}");
}
