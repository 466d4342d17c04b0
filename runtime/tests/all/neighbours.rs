//! Containers that attack other containers and their keepers while these start (threats K4 to K7, K20).
use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command as Process;

use runtime::{ContainerSpec, Exit, KeeperHandle, Rootfs};
use testkit::rounds;

use crate::canary::Canary;
use crate::world::{PROBE, World, eventually, world};

/// Starts a container that attacks until it is stopped.
fn start_attacker(world: &World, spec: &ContainerSpec) -> KeeperHandle {
    let keeper = world.start(spec);
    eventually("it attacks", || world.stdout(spec.id.as_str()).starts_with("ready"));
    keeper
}

fn stop_attacker(world: &World, spec: &ContainerSpec, mut attacker: KeeperHandle) {
    fs::write(world.sandbox(spec.id.as_str()).join("stop"), "").unwrap();
    let end = attacker.wait_exit().unwrap().status;
    assert_eq!(end, Exit::Code(0), "{}", world.stderr(spec.id.as_str()));
    world.clean_up(attacker, &spec.id);
}

/// Runs a victim until it ends, successfully or not.
fn run_victim(world: &World, spec: &ContainerSpec) -> Option<Exit> {
    let mut keeper = world.runtime.launch(spec).unwrap();
    let ended = keeper.wait_exit().ok().map(|record| record.status);
    while keeper.report().is_ok() {}
    world.runtime.cleanup(&spec.id).unwrap();
    ended
}

#[test]
#[ignore = "needs root"]
fn k04_starting_processes_cannot_be_entered_by_neighbours() {
    let world = world();
    // The attacker sees the host's processes. It reads the descriptors and memory maps of every new process, and tries
    // to open its memory for writing, for which the kernel requires the same rights as for ptrace.
    let script = "echo ready; while [ ! -e /mnt/mesos/sandbox/stop ]; do for p in /proc/[0-9]*; do
        exe=$(readlink $p/exe); case $exe in /bin/busybox) continue ;; '') ;; *) echo \"exe $p $exe $(cat $p/comm)\" ;; esac
        (: <> $p/mem) 2>/dev/null && echo \"trace $p $(cat $p/comm)\"
        grep -v -e busybox -e '\\[' $p/maps 2>/dev/null | grep -q / && echo \"maps $p $(cat $p/comm)\"
        for f in $p/fd/*; do to=$(readlink $f) && case $to in *-sandbox/*|/dev/null) ;; *) echo \"fd $f $to $(cat $p/comm)\" ;; esac; done
        done; done; true";
    let mut spec = world.script("spy", script);
    spec.isolation.pid = false;
    let spy = start_attacker(&world, &spec);
    for round in 0..rounds(40, 1000) {
        let mut other = world.spec(&format!("victim{round}"), &["true"]);
        other.isolation.pid = round % 2 == 0;
        assert_eq!(run_victim(&world, &other), Some(Exit::Code(0)));
    }
    stop_attacker(&world, &spec, spy);
    // Other processes of this host don't matter. Of tepui's, it must not have seen any keeper, zygote, builder or init.
    let text = world.stdout("spy");
    let ours = ["tepui-keeper", "tepui-zygote", "tepui-builder", "tepui-ini", "youki", "keeper-probe"];
    let seen: Vec<&str> = text.lines().filter(|line| ours.iter().any(|name| line.contains(name))).collect();
    assert!(seen.is_empty(), "{seen:?}");
}

/// Gives a container a root filesystem with busybox that it shares with another one; both can change it.
fn share_rootfs(world: &World, spec: &mut ContainerSpec, sandbox_target: &str) {
    spec.rootfs = Rootfs::Directory(world.path("busybox"));
    spec.sandbox.as_mut().unwrap().target = sandbox_target.into();
}

#[test]
#[ignore = "needs root"]
fn k05_neighbours_cannot_redirect_mounts() {
    let world = world();
    let canary = Canary::new();
    let root = world.path("busybox");
    fs::create_dir_all(root.join("mnt/mesos/sandbox")).unwrap();
    fs::create_dir_all(root.join(canary.path().strip_prefix("/").unwrap()).join("sandbox")).unwrap();
    symlink(canary.path(), root.join("mnt/other")).unwrap();
    let before = fs::read_to_string("/proc/self/mountinfo").unwrap();
    let script = "cd /mnt; echo ready; n=0; while [ ! -e /own/stop ]; do n=$((n+1))
        busybox mv -T mesos swap; busybox mv -T other mesos; busybox mv -T swap other; done; echo $n";
    let mut flipper = world.script("flipper", script);
    share_rootfs(&world, &mut flipper, "/own");
    let attacker = start_attacker(&world, &flipper);
    let mut mounted = 0;
    for round in 0..rounds(30, 3000) {
        let id = format!("race{round}");
        let mut spec = world.script(&id, "echo in > /mnt/mesos/sandbox/file");
        share_rootfs(&world, &mut spec, "/mnt/mesos/sandbox");
        if run_victim(&world, &spec) == Some(Exit::Code(0)) && world.sandbox(&id).join("file").exists() {
            mounted += 1;
        }
        canary.assert_untouched();
    }
    stop_attacker(&world, &flipper, attacker);
    let flips: u32 = world.stdout("flipper").lines().last().unwrap().parse().unwrap();
    assert!(flips > 50 && mounted > 0, "{flips} flips, {mounted} containers had their sandbox");
    assert_eq!(fs::read_to_string("/proc/self/mountinfo").unwrap(), before);
    world.assert_gone();
}

#[test]
#[ignore = "needs root"]
fn k05_a_shared_sandbox_cannot_redirect_output() {
    let world = world();
    let canary = Canary::new();
    let script = "cd /mnt/mesos/sandbox; echo ready; while [ ! -e stop ]; do
        ln -s $0/ptmx out; rm out; ln -s $0 out; rm out; : > out; rm out; done; true";
    let mut flipper = world.script("flipper", script);
    flipper.argv.push(canary.path().display().to_string());
    let attacker = start_attacker(&world, &flipper);
    for round in 0..rounds(30, 3000) {
        let mut spec = world.script(&format!("guest{round}"), "echo written; echo written >&2");
        let place = world.sandbox("flipper");
        spec.stdout = Some(place.join("out"));
        spec.stderr = Some(place.join("out"));
        spec.sandbox.as_mut().unwrap().source = place;
        let _ = run_victim(&world, &spec);
        canary.assert_untouched();
    }
    stop_attacker(&world, &flipper, attacker);
}

/// Masked paths are masked from the command's first instruction on, or the start fails.
#[test]
#[ignore = "needs root"]
fn k06_neighbours_cannot_unmask_paths() {
    let world = world();
    let pattern = fs::read_to_string("/proc/sys/kernel/core_pattern").unwrap();
    // Only in this test's containers: the host's own /dev must not be attacked.
    let script = "echo ready; n=0; while [ ! -e /mnt/mesos/sandbox/stop ]; do for p in /proc/[0-9]*; do
        grep -q \"$0\" $p/environ 2>/dev/null && [ -e $p/root/this-is-a-victim ] || continue
        ln -sf /proc/sys/kernel/core_pattern $p/root/dev/null 2>/dev/null && n=$((n+1)); done; done; echo $n";
    let mut spec = world.script("replacer", script);
    spec.argv.push(format!("TEPUI_TEST={}", world.marker));
    spec.isolation.pid = false;
    let attacker = start_attacker(&world, &spec);
    // The readable ones among these files, as seen from the host.
    let there =
        |path: &&str| Path::new(path).is_file() && fs::read(path).is_ok_and(|bytes| !bytes.is_empty());
    let masked: Vec<&str> = ["/proc/keys", "/proc/key-users", "/proc/timer_list", "/proc/interrupts"]
        .into_iter()
        .filter(there)
        .collect();
    assert!(!masked.is_empty());
    let mut started = 0;
    for round in 0..rounds(25, 1000) {
        let id = format!("masked{round}");
        let mut spec = world.script(&id, "cat $@; [ -e /proc/sys/kernel/core_pattern ] && echo seen");
        spec.argv.push("sh".to_owned());
        spec.argv.extend(masked.iter().map(|path| (*path).to_owned()));
        spec.isolation.pid = round % 2 == 0;
        let Rootfs::Overlay { upper, .. } = &spec.rootfs else { unreachable!() };
        fs::write(upper.join("this-is-a-victim"), "").unwrap();
        if run_victim(&world, &spec) == Some(Exit::Code(0)) {
            assert_eq!(world.stdout(&id), "seen\n");
            started += 1;
        }
    }
    stop_attacker(&world, &spec, attacker);
    assert!(started > 0);
    assert_eq!(fs::read_to_string("/proc/sys/kernel/core_pattern").unwrap(), pattern);
    assert!(fs::symlink_metadata("/dev/null").unwrap().file_type().is_char_device());
}

/// The probe's result for each socket.
fn knock_results(text: &str) -> Vec<(&str, &str)> {
    text.lines().filter_map(|line| line.split_once(' ')).collect()
}

#[test]
#[ignore = "needs root"]
fn k20_sockets_refuse_containers_on_the_hosts_network() {
    let world = world();
    let other = world.start(&world.spec("other", &["sleep", "1000"]));
    let directory = world.config.runtime_dir.join("containers/other");
    let socket = directory.join("keeper.sock");
    let path = socket.to_str().unwrap();
    // All sockets in /proc/net/unix, abstract ones too, and the keeper's by its path: its directory is masked.
    let mut spec = world.spec("host", &[PROBE, "knock"]);
    spec.rootfs = Rootfs::Host;
    let mut named = world.spec("named", &[PROBE, "knock", path]);
    named.rootfs = Rootfs::Host;
    for spec in [&spec, &named] {
        assert_eq!(run_victim(&world, spec), Some(Exit::Code(0)), "{}", world.stderr(spec.id.as_str()));
    }
    let all = world.stdout("host");
    assert!(all.contains("keeper.sock"), "the keeper's is among those that were tried: {all}");
    let ours = |name: &str| name.contains("tepui") || name.contains("keeper");
    let mut entered = knock_results(&all);
    entered.retain(|(result, name)| *result != "refused" && ours(name));
    assert!(entered.is_empty(), "{entered:?}");
    assert_eq!(world.stdout("named"), format!("refused {path}\n"));
    // If the directory is mounted into the container, the keeper still refuses root inside, which is in another pid
    // namespace.
    let mut inside = world.spec("inside", &[PROBE, "knock", path]);
    inside.rootfs = Rootfs::Host;
    inside.sandbox.as_mut().unwrap().source = directory.clone();
    assert_eq!(run_victim(&world, &inside), Some(Exit::Code(0)), "{}", world.stderr("inside"));
    assert_eq!(world.stdout("inside"), format!("closed {path}\n"));
    // On the host, another user is refused even if the directories' permissions allow access; the same user is accepted.
    for (path, mode) in [
        (world.dir.path(), 0o711),
        (&world.config.runtime_dir, 0o711),
        (directory.parent().unwrap(), 0o711),
        (&directory, 0o711),
        (&socket, 0o666),
    ] {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }
    let probe = fs::File::open(PROBE).unwrap();
    rustix::io::fcntl_setfd(&probe, rustix::io::FdFlags::empty()).unwrap();
    for (uid, wanted) in [(33, "closed"), (0, "answered")] {
        let mut knock = Process::new(format!("/proc/self/fd/{}", probe.as_raw_fd()));
        let output = knock.args(["knock", path]).uid(uid).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), format!("{wanted} {path}\n"), "{output:?}");
    }
    world.kill(other, Some(0));
}
