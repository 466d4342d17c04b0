//! Tests of containers that use the network and IPC of another one, which may have no command.
use std::fs;
use std::net::TcpListener;
use std::time::Duration;

use runtime::protocol::Command;
use runtime::{
    ContainerKind, ContainerSpec, Exit, KeeperHandle, LaunchError, Network, Rootfs, Volume, VolumeSource,
};
use rustix::event::{Timespec, poll};
use rustix::process::{Pid, Signal, kill_process};
use testkit::rounds;

use crate::canary::Canary;
use crate::namespaces::{IDS, mapping_world};
use crate::world::{World, eventually, keeper_pid, resident_kilobytes, world};

/// A container without a command, whose network has only a loopback interface.
fn parent(world: &World, id: &str) -> ContainerSpec {
    let mut spec = world.spec(id, &[]);
    spec.kind = ContainerKind::Shared;
    spec.isolation.network = Network::None;
    spec
}

/// A container that runs a script in the network and IPC of another one.
fn child(world: &World, id: &str, parent: &ContainerSpec, script: &str) -> ContainerSpec {
    let mut spec = world.script(id, script);
    spec.isolation.network = Network::Container(parent.id.clone());
    spec.shares_ipc_with = Some(parent.id.clone());
    spec
}

/// Waits for the end of a container while others run, and returns its output.
fn finish(world: &World, mut keeper: KeeperHandle) -> String {
    let id = keeper.id().clone();
    let record = keeper.wait_exit().unwrap_or_else(|error| panic!("{error}\n{}", world.log(&id)));
    while keeper.report().is_ok() {}
    world.runtime.cleanup(&id).unwrap();
    assert_eq!(record.status, Exit::Code(0), "{}{}", world.stdout(id.as_str()), world.stderr(id.as_str()));
    world.stdout(id.as_str())
}

fn output(world: &World, spec: &ContainerSpec) -> String {
    finish(world, world.runtime.launch(spec).unwrap())
}

#[test]
#[ignore = "needs root"]
fn a_container_without_a_command_lasts_until_it_is_killed() {
    let world = world();
    let spec = parent(&world, "idle");
    let keeper = world.start(&spec);
    let pid = world.connect(&spec.id).wait_started().unwrap().pid.cast_signed();
    let pid = Pid::from_raw(pid).unwrap();
    assert_eq!(world.processes().len(), 1, "{:?}", world.processes());
    assert!(resident_kilobytes(pid) < 100);
    // These do nothing.
    for signal in [Signal::HUP, Signal::INT, Signal::USR1] {
        kill_process(pid, signal).unwrap();
    }
    let record = world.kill(keeper, Some(60_000));
    assert_eq!((record.status, record.forced, record.oom_kills), (Exit::Code(0), false, 0));
    // This also checks that nothing is left.
    let record = world.kill(world.start(&parent(&world, "killed")), Some(0));
    assert_eq!((record.status, record.forced), (Exit::Signal(libc::SIGKILL), true));
    // Without its keeper it lasts until the cleanup.
    let spec = parent(&world, "lost");
    let mut keeper = world.start(&spec);
    kill_process(keeper_pid(&mut world.connect(&spec.id)), Signal::KILL).unwrap();
    while keeper.report().is_ok() {}
    assert_eq!(world.processes().len(), 1);
    world.runtime.cleanup(&spec.id).unwrap();
    world.assert_gone();
}

#[test]
#[ignore = "needs root"]
fn containers_in_one_network_reach_each_other_but_not_the_hosts_loopback() {
    let world = world();
    let host_listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let pod = parent(&world, "pod");
    let shared = world.start(&pod);
    let server = world.start(&child(&world, "server", &pod, "echo hello | nc -l -p 4242; true"));
    let script = "for i in 1 2 3 4 5 6 7 8 9; do sleep 1 | nc 127.0.0.1 4242 && break; done
        nc -w 2 127.0.0.1 $0 </dev/null 2>/dev/null && echo 'the host'; ls /sys/class/net";
    let mut client = child(&world, "client", &pod, script);
    client.argv.push(host_listener.local_addr().unwrap().port().to_string());
    assert_eq!(output(&world, &client), "hello\nlo\n");
    finish(&world, server);
    world.kill(shared, None);
}

#[test]
#[ignore = "needs root"]
fn a_bound_container_is_disconnected_and_stopped_when_its_network_owner_exits() {
    let world = world();
    let owner = parent(&world, "vpn");
    let owner_keeper = world.start(&owner);
    let pid = world.connect(&owner.id).wait_started().unwrap().pid;
    let setup = "ip link add out type veth peer name far && ip link set out up";
    let mut enter = std::process::Command::new("nsenter");
    assert!(enter.args(["-n", "-t", &pid.to_string(), "sh", "-c", setup]).status().unwrap().success());

    let script = "state() { cat /sys/class/net/out/flags; }; trap 'state; exit 0' TERM; state; while :; do sleep 1; done";
    let mut spec = child(&world, "guest", &owner, script);
    spec.ends_with_network_owner = true;
    let guest = world.start(&spec);
    eventually("the guest runs", || !world.stdout("guest").is_empty());

    end(&world, owner_keeper);
    // The lowest bit says that the interface is up.
    assert_eq!(finish(&world, guest), "0x1003\n0x2\n");
}

#[test]
#[ignore = "needs root"]
fn hostname_and_dns_files_follow_the_shared_network() {
    let world = world();
    let hosts = world.path("hosts");
    fs::write(&hosts, "127.0.0.1 pod\n").unwrap();
    let mut pod = parent(&world, "pod");
    pod.hostname = Some("pod".into());
    pod.volumes = vec![Volume {
        target: "/etc/hosts".into(),
        source: VolumeSource::Host(hosts.clone()),
        read_only: false,
    }];
    let shared = world.start(&pod);
    let script =
        "hostname; cat /etc/hosts; echo more >> /etc/hosts; [ -e /etc/resolv.conf ] && echo resolv; true";
    let mut spec = child(&world, "child", &pod, script);
    spec.hostname = Some("ignored".into());
    assert_eq!(output(&world, &spec), "pod\n127.0.0.1 pod\n");
    assert_eq!(fs::read_to_string(&hosts).unwrap(), "127.0.0.1 pod\nmore\n");
    // A grandchild, without an image.
    let middle = child(&world, "middle", &pod, "sleep 1000");
    let keeper = world.start(&middle);
    let mut spec = child(&world, "inner", &middle, "hostname; readlink /proc/self/ns/net");
    spec.rootfs = Rootfs::Host;
    spec.cwd = world.sandbox("inner");
    let text = output(&world, &spec);
    let pid = world.connect(&pod.id).wait_started().unwrap().pid;
    let network = fs::read_link(format!("/proc/{pid}/ns/net")).unwrap();
    assert_eq!(text, format!("pod\n{}\n", network.display()));
    end(&world, keeper);
    world.kill(shared, Some(0));
}

/// Kills a container while others run.
fn end(world: &World, mut keeper: KeeperHandle) {
    keeper.send(&runtime::protocol::Command::Kill { grace_ms: Some(0), why: None }).unwrap();
    while keeper.report().is_ok() {}
    world.runtime.cleanup(keeper.id()).unwrap();
}

#[test]
#[ignore = "needs root"]
fn shared_memory_belongs_to_the_ipc_namespace() {
    let world = world();
    let mut pod = parent(&world, "pod");
    pod.shm_bytes = 8 << 20;
    let shared = world.start(&pod);
    let script = "readlink /proc/self/ns/ipc; stat -f -c %b /dev/shm; cat /dev/shm/note 2>/dev/null; echo $0 > /dev/shm/note; ls -d /dev/mqueue";
    let texts = ["one", "two"].map(|id| {
        let mut spec = child(&world, id, &pod, script);
        spec.argv.push(id.to_owned());
        spec.user = (id == "two").then(|| "web".to_owned());
        output(&world, &spec)
    });
    let pid = world.connect(&pod.id).wait_started().unwrap().pid;
    let ipc = fs::read_link(format!("/proc/{pid}/ns/ipc")).unwrap().display().to_string();
    assert_eq!(texts[0], format!("{ipc}\n2048\n/dev/mqueue\n"));
    assert_eq!(texts[1], format!("{ipc}\n2048\none\n/dev/mqueue\n"));
    // Another container has its own, and one whose parent uses the host's has the host's.
    assert!(!output(&world, &world.script("other", script)).contains(&ipc));
    world.kill(shared, Some(0));
    let mut open = parent(&world, "open");
    (open.isolation.network, open.isolation.ipc) = (Network::Host, false);
    let shared = world.start(&open);
    let script = "for n in ipc net; do readlink /proc/self/ns/$n; done; cat /etc/hosts 2>/dev/null; true";
    let spec = child(&world, "guest", &open, script);
    let host_namespace =
        |name: &str| fs::read_link(format!("/proc/self/ns/{name}")).unwrap().display().to_string();
    let hosts = fs::read_to_string("/etc/hosts").unwrap_or_default();
    assert_eq!(
        output(&world, &spec),
        format!("{}\n{}\n{hosts}", host_namespace("ipc"), host_namespace("net"))
    );
    world.kill(shared, Some(0));
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn nested_containers_have_their_own_users_and_limits() {
    let world = mapping_world();
    let mut pod = parent(&world, "pod");
    pod.user_namespace = Some(IDS);
    pod.limits.memory_limit_bytes = Some(32 << 20);
    let shared = world.start(&pod);
    // All users can listen on ports below 1024, though the network belongs to another user namespace.
    let mut server = child(&world, "server", &pod, "id -u; echo hello | nc -l -p 80; true");
    (server.user_namespace, server.user) = (Some(IDS), Some("web".into()));
    server.limits.memory_limit_bytes = Some(64 << 20);
    let server = world.start(&server);
    let usage = |id: &str| world.runtime.statistics(&runtime::ContainerId::new(id).unwrap()).unwrap();
    assert_eq!(usage("server").memory_limit_bytes, Some(64 << 20));
    assert_eq!(usage("pod").memory_limit_bytes, Some(32 << 20));
    let script =
        "for i in 1 2 3 4 5 6 7 8 9; do sleep 1 | nc 127.0.0.1 80 && break; done; echo x > /dev/shm/x";
    let mut client = child(&world, "client", &pod, script);
    client.user_namespace = Some(IDS);
    assert_eq!(output(&world, &client), "hello\n");
    assert_eq!(finish(&world, server), "33\n");
    world.kill(shared, Some(0));
}

#[test]
#[ignore = "needs root"]
fn nested_containers_obey_parent_limits_and_stop_with_the_parent() {
    let world = world();
    let mut pod = parent(&world, "pod");
    pod.limits.pids_max = Some(12);
    let shared = world.start(&pod);
    let within = |id: &str, outer: &ContainerSpec, script: &str| {
        let mut spec = child(&world, id, outer, script);
        spec.shares_limits_with = Some(outer.id.clone());
        spec.isolation.controllers.clear();
        spec
    };
    // The outer shell only waits: a shell that can't fork exits.
    let script = "sh -c 'for i in 1 2 3 4 5 6 7 8 9 10 11 12; do sleep 9 & done'; echo over";
    assert_eq!(output(&world, &within("greedy", &pod, script)), "over\n");
    assert!(world.stderr("greedy").contains("fork"), "{}", world.stderr("greedy"));
    let middle = within("middle", &pod, "trap 'echo asked' TERM; echo ready; while :; do sleep 0.05; done");
    let inner = within("inner", &middle, "exec sleep 1000");
    let mut keepers = [world.start(&middle), world.start(&inner)];
    eventually("the trap is set", || world.stdout("middle") == "ready\n");
    // One process of the outer container, and an init with a command in each of the others.
    assert!(world.runtime.statistics(&pod.id).unwrap().pids_current.unwrap() >= 5);
    // Only the outer container is asked to end.
    let record = finish_outer(shared);
    assert_eq!(record.status, Exit::Code(0));
    for keeper in &mut keepers {
        assert_eq!(keeper.wait_exit().unwrap().status, Exit::Signal(libc::SIGKILL));
        while keeper.report().is_ok() {}
    }
    assert_eq!(world.stdout("middle"), "ready\n");
    for id in [&inner.id, &middle.id, &pod.id] {
        world.runtime.cleanup(id).unwrap();
    }
    world.assert_gone();
    let late = world.refused(&within("late", &pod, "true"));
    assert!(late.message.contains("pod"), "{late}");
}

/// On cgroup v2 the kernel kills the parent too, and counts the kills only there.
#[test]
#[ignore = "needs root, hybrid cgroups"]
fn a_nested_container_is_killed_for_the_memory_limit_that_it_shares() {
    let world = world();
    let mut pod = parent(&world, "pod");
    pod.limits.memory_limit_bytes = Some(32 << 20);
    let mut shared = world.start(&pod);

    let mut greedy = child(&world, "greedy", &pod, "exec dd if=/dev/zero of=/dev/null bs=64M count=1");
    greedy.shares_limits_with = Some(pod.id);
    greedy.isolation.controllers.clear();
    let record = world.start(&greedy).wait_exit().unwrap();
    assert_eq!(record.shortage, Some(runtime::Shortage::Memory(32 << 20)), "{record:?}");

    shared.send(&runtime::protocol::Command::Kill { grace_ms: Some(0), why: None }).unwrap();
    shared.wait_exit().unwrap();
}

/// Asks a container to end, and waits for that.
fn finish_outer(mut keeper: KeeperHandle) -> runtime::ExitRecord {
    keeper.send(&runtime::protocol::Command::Kill { grace_ms: Some(60_000), why: None }).unwrap();
    let record = keeper.wait_exit().unwrap();
    while keeper.report().is_ok() {}
    record
}

#[test]
#[ignore = "needs root"]
fn child_starts_or_fails_cleanly_if_its_parent_exits_meanwhile() {
    let world = world();
    let (mut ran, mut refused) = (0, 0);
    for round in 0..rounds(40u32, 2000) {
        let pod = parent(&world, &format!("pod{round}"));
        let mut shared = world.start(&pod);
        let pid = world.connect(&pod.id).wait_started().unwrap().pid.cast_signed();
        let spec = child(&world, &format!("child{round}"), &pod, "ls /sys/class/net; echo x > /dev/shm/x");
        let launched = std::thread::scope(|scope| {
            scope.spawn(|| {
                let pause = Duration::from_micros(u64::from(round % 40) * 150);
                let _ = poll(&mut [], Some(&Timespec::try_from(pause).unwrap()));
                kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
            });
            world.runtime.launch(&spec)
        });
        let ended = launched.and_then(|mut keeper| {
            let ended = keeper.wait_exit();
            while keeper.report().is_ok() {}
            ended
        });
        match ended {
            Ok(record) => {
                assert_eq!(record.status, Exit::Code(0), "{}", world.stderr(spec.id.as_str()));
                assert_eq!(world.stdout(spec.id.as_str()), "lo\n");
                ran += 1;
            }
            Err(LaunchError::Failed { failure, .. }) => {
                assert!(failure.message.contains(pod.id.as_str()), "{failure}");
                refused += 1;
            }
            Err(error) => panic!("{error}\n{}", world.log(&spec.id)),
        }
        assert_eq!(shared.wait_exit().unwrap().status, Exit::Signal(libc::SIGKILL));
        world.runtime.cleanup(&spec.id).unwrap();
        world.clean_up(shared, &pod.id);
    }
    println!("{ran} ran, {refused} were refused");
    let late = world.refused(&child(&world, "late", &parent(&world, "gone"), "true"));
    assert!(late.message.contains("gone"), "{late}");
}

/// The parent's root may change every path in its own files, and here also mounts.
#[test]
#[ignore = "needs root"]
fn k05_a_parent_cannot_redirect_what_its_children_share() {
    let world = world();
    let canary = Canary::new();
    let script = "umount /dev/shm; rmdir /dev/shm; ln -s /proc/1/root$0 /dev/shm; rm -r /etc; mkdir /etc
        ln -s $0/ptmx /etc/hosts; ln -s /proc/self/root$0/ptmx /etc/resolv.conf; ln -s /dev/null /etc/hostname
        echo ready; sleep 1000";
    let mut hostile = world.script("hostile", script);
    hostile.argv.push(canary.path().display().to_string());
    hostile.isolation.network = Network::None;
    hostile.capabilities.insert("CAP_SYS_ADMIN".parse().unwrap());
    let keeper = world.start(&hostile);
    eventually("it has changed its files", || world.stdout("hostile") == "ready\n");
    let spy = "cat /etc/hosts /etc/resolv.conf /etc/hostname 2>/dev/null; ls /dev/shm; echo x >> /etc/hosts; echo x > /dev/shm/ptmx";
    let mut victim = child(&world, "victim", &hostile, spy);
    // A link through /proc is never followed.
    let failed = world.runtime.launch(&victim).unwrap().wait_exit().unwrap_err().to_string();
    assert!(failed.contains("hostile"), "{failed}");
    eventually("its keeper is gone", || world.runtime.cleanup(&victim.id).is_ok());
    victim.shares_ipc_with = None;
    assert_eq!(output(&world, &victim), "");
    canary.assert_untouched();
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn a_parents_own_shared_memory_is_shared_without_an_ipc_namespace() {
    let world = world();
    let mut pod = parent(&world, "pod");
    (pod.isolation.ipc, pod.has_own_shm, pod.shm_bytes) = (false, true, 1 << 20);
    let shared = world.start(&pod);
    let script = "grep -c ' /dev/shm .*size=1024k' /proc/mounts";
    assert_eq!(output(&world, &child(&world, "child", &pod, script)), "1\n");
    world.kill(shared, Some(0));
}

/// A container that runs a script among the processes of another one.
fn among(world: &World, id: &str, parent: &ContainerSpec, script: &str) -> ContainerSpec {
    ContainerSpec { shares_pids_with: Some(parent.id.clone()), ..child(world, id, parent, script) }
}

/// Two containers in the pid namespace of a third one see and signal each other, and end independently.
fn check_shared_pids(world: &World, user_namespace: Option<runtime::IdRange>) {
    let in_namespace = |spec| ContainerSpec { user_namespace, ..spec };
    let pod = in_namespace(parent(world, "pod"));
    let shared = world.start(&pod);
    let server = "trap 'echo signalled; exit 0' USR1; sleep 4242 & echo $$ >/dev/shm/server; wait";
    let server = world.start(&in_namespace(among(world, "server", &pod, server)));
    let wait = "until [ -s /dev/shm/server ]; do sleep 0.05; done";
    let count = "cat /proc/[0-9]*/cmdline | tr '\\0' ' ' | grep -c 'echo [s]ignalled'";

    let apart = in_namespace(child(world, "apart", &pod, &format!("{wait}; {count}; true")));
    assert_eq!(output(world, &apart), "0\n");
    let script = format!("{wait}; {count}; kill -USR1 $(cat /dev/shm/server)");
    assert_eq!(output(world, &in_namespace(among(world, "client", &pod, &script))), "1\n");

    assert_eq!(finish(world, server), "signalled\n");
    eventually("only the parent's init is left", || world.processes().len() == 1);
    world.kill(shared, None);
}

#[test]
#[ignore = "needs root"]
fn containers_in_one_pid_namespace_see_each_other() {
    check_shared_pids(&world(), None);
}

#[test]
#[ignore = "needs root"]
fn containers_in_user_namespaces_can_share_a_pid_namespace() {
    check_shared_pids(&mapping_world(), Some(IDS));
}

#[test]
#[ignore = "needs root"]
fn a_container_in_a_shared_pid_namespace_is_stopped_gracefully_or_with_its_parent() {
    let world = world();
    let pod = parent(&world, "pod");
    let mut shared = world.start(&pod);
    let script = "trap 'exit 7' TERM; echo ready; while :; do sleep 0.05; done";
    let mut keepers = ["first", "second"].map(|id| world.start(&among(&world, id, &pod, script)));
    eventually("both run", || world.stdout("first") == "ready\n" && world.stdout("second") == "ready\n");
    let stop = Command::Kill { grace_ms: Some(60_000), why: None };

    keepers[0].send(&stop).unwrap();
    assert_eq!(keepers[0].wait_exit().unwrap().status, Exit::Code(7));

    shared.send(&stop).unwrap();
    assert_eq!(shared.wait_exit().unwrap().status, Exit::Code(0));
    assert_eq!(keepers[1].wait_exit().unwrap().status, Exit::Signal(libc::SIGKILL));

    for mut keeper in keepers.into_iter().chain([shared]) {
        while keeper.report().is_ok() {}
        world.runtime.cleanup(keeper.id()).unwrap();
    }
    world.assert_gone();
}
