//! Isolation and limits that the operator sets for all tasks, also on hosts that lack support for them.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use wire::v1;
use wire::v1::container_info::docker_info::Network;

use crate::common::{framework, lines, task};
use crate::image;
use crate::lifecycle::with_image;
use crate::world::{Scenario, World};

pub const SCENARIOS: &[(&str, Scenario)] = &[
    ("task_root_is_unprivileged_on_the_host", |world| Box::pin(users(world))),
    ("agent_refuses_user_namespaces_without_idmapped_mounts", |world| Box::pin(unmapped(world))),
    ("docker_task_runs_without_a_network", |world| Box::pin(no_network(world))),
    ("operator_limits_are_applied", |world| Box::pin(limits(world))),
    ("operator_disk_limit_is_applied", |world| Box::pin(disk_limit(world))),
    ("limits_unsupported_by_the_host_are_rejected", |world| Box::pin(impossible(world))),
    ("blkio_isolator_requires_cgroups_v1", |world| Box::pin(blkio(world))),
];

async fn running(world: &mut World) -> v1::TaskStatus {
    loop {
        let status = world.master.status().await;
        match status.state() {
            v1::TaskState::TaskRunning => return status,
            v1::TaskState::TaskStarting => {}
            _ => panic!("{status:?}"),
        }
    }
}

async fn users(world: &mut World) {
    world.flags = vec![
        ("isolation", "cgroups,namespaces,namespaces/user"),
        ("user_namespace_ids", "300000:65536"),
        ("disallow_sharing_agent_pid_namespace", "false"),
    ];
    world.start().await;
    let image = world.image();
    let command = "id -u; cat /proc/self/uid_map; echo x > $MESOS_SANDBOX/mine; until [ -e $MESOS_SANDBOX/go ]; do sleep 0.1; done";
    world.master.run(&framework("F", true), with_image(task("t", command), &image)).await;
    let pid = running(world).await.container_status.unwrap().executor_pid.unwrap();
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    assert!(status.contains("Uid:\t300000\t300000\t300000\t300000\n"), "{status}");
    fs::write(world.sandbox("t").join("go"), "").unwrap();
    let updates = lines(&world.master.until_end().await);
    assert_eq!(
        updates.last().unwrap(),
        "TASK_FINISHED: Command exited with status 0",
        "{}",
        world.output("t", "stderr")
    );
    let printed = world.output("t", "stdout");
    let words: Vec<&str> = printed.split_whitespace().collect();
    assert_eq!(words, ["0", "0", "300000", "65536"]);
    // Files that the task creates belong to its user inside the namespace, and are readable as in other sandboxes.
    assert_eq!(fs::metadata(world.sandbox("t").join("mine")).unwrap().uid(), 0);

    // A directory without an entry in the image's upper layer also belongs to the container's root.
    let layout = world.path("layered");
    let private = |root: &Path| {
        fs::write(root.join("app/new"), "").unwrap();
        fs::set_permissions(root.join("app"), fs::Permissions::from_mode(0o700)).unwrap();
    };
    image::layered(&layout, private, &["app/new"], &BTreeMap::new());
    let name = format!("oci:{}", layout.display());
    world.master.run(&framework("F", true), with_image(task("layered", "ls -ldn /app"), &name)).await;
    let updates = lines(&world.master.until_end().await);
    let printed = world.output("layered", "stdout");
    let words: Vec<&str> = printed.split_whitespace().take(4).collect();
    assert!(matches!(words[..], ["drwx------", _, "0", "0"]), "{printed}{updates:?}");

    let mut sharing = with_image(task("sharing", "true"), &image);
    let linux = v1::LinuxInfo { share_pid_namespace: Some(true), ..Default::default() };
    sharing.container.as_mut().unwrap().linux_info = Some(linux);
    for (task, word) in [(task("bare", "true"), "no image"), (sharing, "share_pid_namespace")] {
        world.master.run(&framework("F", true), task).await;
        let updates = lines(&world.master.until_end().await);
        let last = updates.last().unwrap();
        assert!(last.starts_with("TASK_ERROR REASON_TASK_INVALID: "), "{last}");
        assert!(last.contains(word) && last.contains("namespaces/user"), "{last}");
    }
}

/// As on Linux before 5.19: an agent on which no task could run refuses to start.
async fn unmapped(world: &mut World) {
    let store = world.path("ramfs");
    fs::create_dir(&store).unwrap();
    let mount = |program: &str, arguments: &[&str]| {
        let done = std::process::Command::new(program).args(arguments).arg(&store).status().unwrap();
        assert!(done.success(), "{program}");
    };
    // ramfs doesn't support idmapped mounts.
    mount("mount", &["-t", "ramfs", "ramfs"]);
    let store_dir: &'static str = store.to_str().unwrap().to_owned().leak();
    let why = world
        .refusal(&[("isolation", "cgroups,namespaces,namespaces/user"), ("docker_store_dir", store_dir)])
        .await;
    mount("umount", &[]);
    assert!(why.contains("namespaces/user") && why.contains("idmapped mounts"), "{why}");
}

async fn no_network(world: &mut World) {
    world.start().await;
    let image = world.image();
    for (id, network, wanted) in [("none", Network::None, Some("lo\n")), ("host", Network::Host, None)] {
        let mut docker = v1::container_info::DockerInfo { image: image.clone(), ..Default::default() };
        docker.set_network(network);
        let mut container = v1::ContainerInfo { docker: Some(docker), ..Default::default() };
        container.set_type(v1::container_info::Type::Docker);
        let task = v1::TaskInfo { container: Some(container), ..task(id, "ls /sys/class/net") };
        world.master.run(&framework("F", true), task).await;
        let updates = lines(&world.master.until_end().await);
        assert_eq!(updates.last().unwrap(), "TASK_FINISHED: Command exited with status 0", "{updates:?}");
        let mut hosts: Vec<String> = fs::read_dir("/sys/class/net")
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        hosts.sort();
        let hosts: String = hosts.into_iter().map(|name| name + "\n").collect();
        assert_eq!(world.output(id, "stdout"), wanted.unwrap_or(&hosts), "{id}");
    }
}

/// The whole disk that contains a path, as `major:minor`.
fn disk_of(path: &Path) -> Option<String> {
    let device = fs::metadata(path).unwrap().dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let directory = fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).ok()?;
    let whole = if directory.join("partition").exists() { directory.parent()?.to_owned() } else { directory };
    Some(fs::read_to_string(whole.join("dev")).ok()?.trim().to_owned())
}

async fn limits(world: &mut World) {
    world.flags = vec![("container_cpuset_cpus", "0"), ("container_cpuset_mems", "0")];
    world.start().await;
    let command = "while read name list rest; do case $name in ?*s_allowed_list:) echo $name $list ;; esac; done < /proc/self/status";
    for id in ["image", "bare"] {
        run_to_success(world, id, command).await;
        assert_eq!(world.output(id, "stdout"), "Cpus_allowed_list: 0\nMems_allowed_list: 0\n", "{id}");
    }
}

/// Needs root, a disk.
async fn disk_limit(world: &mut World) {
    let disk = disk_of(world.dir.path()).expect("this test needs TMPDIR on a block device");
    world.flags = vec![("container_io_max", format!("{disk} wbps=2MB riops=100000").leak())];
    world.start().await;
    // 3 MB at 2 MB a second, past the page cache.
    let command = "dd if=/dev/zero of=$MESOS_SANDBOX/big bs=65536 count=48 oflag=direct 2>/dev/null";
    for id in ["image", "bare"] {
        let begun = std::time::Instant::now();
        run_to_success(world, id, command).await;
        assert!(begun.elapsed().as_millis() > 800, "{id}: {:?}", begun.elapsed());
    }
}

/// Runs a task that must succeed. Only the task with the id `image` has an image.
async fn run_to_success(world: &mut World, id: &str, command: &str) {
    let info = if id == "image" { with_image(task(id, command), &world.image()) } else { task(id, command) };
    world.master.run(&framework("F", true), info).await;
    let updates = lines(&world.master.until_end().await);
    let errors = world.output(id, "stderr");
    assert_eq!(updates.last().unwrap(), "TASK_FINISHED: Command exited with status 0", "{errors}");
}

/// Each limit is named with its value, the kernel's error, and advice. Nothing is left of the trial.
async fn impossible(world: &mut World) {
    for (flag, value, word, remedy) in [
        ("container_cpuset_cpus", "4000", "cpuset.cpus", "lscpu"),
        ("container_cpuset_mems", "900", "cpuset.mems", "lscpu"),
        ("container_io_max", "4000:1 riops=1", "4000:1", "whole disks"),
        ("container_hugetlb", "4KB=1MB", "hugetlb", "/sys/kernel/mm/hugepages"),
    ] {
        let why = world.refusal(&[("isolation", "cgroups/all,namespaces"), (flag, value)]).await;
        assert!(why.starts_with(&format!("--{flag}={value} is not available on this host: ")), "{why}");
        assert!(why.contains(word) && why.contains(remedy), "{why}");
    }
    // Whether I/O weights work depends on the disks' scheduler: they do, or the agent logs advice.
    world.flags = vec![("container_io_weight", "300")];
    match world.start_or_refusal().await {
        Ok(()) => {
            world.master.run(&framework("F", true), task("t", "true")).await;
            assert_eq!(
                lines(&world.master.until_end().await).last().unwrap(),
                "TASK_FINISHED: Command exited with status 0"
            );
        }
        Err(why) => assert!(why.contains("--container_io_weight=300") && why.contains("bfq"), "{why}"),
    }
}

/// isolators.md: the v1 name is accepted on hosts with v1 controllers, and on v2 stops the agent (see the virtual
/// machine).
async fn blkio(world: &mut World) {
    let v2 = fs::exists("/sys/fs/cgroup/cgroup.controllers").unwrap();
    world.flags = vec![("isolation", "cgroups/blkio,namespaces")];
    match world.start_or_refusal().await {
        Ok(()) => assert!(!v2, "it must not start"),
        Err(why) => assert!(v2 && why.contains("cgroups/blkio") && why.contains("cgroups/io"), "{why}"),
    }
}
