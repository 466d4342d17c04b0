//! Tests of threats that the other modules don't cover, and the check of the table in `main.rs`.
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use runtime::{ContainerSpec, Exit, FailureKind, Rootfs, Stage};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::process::{Signal, kill_process};
use testkit::rounds;

use crate::canary::Canary;
use crate::namespaces::{IDS, mapping_world};
use crate::world::{eventually, keeper_pid, open_descriptors, resident_kilobytes, world};

#[test]
#[ignore = "needs root, idmapped mounts"]
fn k01_links_are_refused_in_a_user_namespace_as_well() {
    let world = mapping_world();
    let canary = Canary::new();
    for name in ["dev", "proc", "sys"] {
        let mut spec = world.spec(&format!("mapped-{name}"), &["true"]);
        spec.user_namespace = Some(IDS);
        world.add_layer(&mut spec, |layer| {
            symlink(canary.path(), layer.join(name)).unwrap();
            fs::create_dir_all(layer.join(canary.path().strip_prefix("/").unwrap())).unwrap();
        });
        let failure = world.refused(&spec);
        assert!(failure.message.contains(&format!("/{name} must be a directory")), "{failure}");
    }
    canary.assert_untouched();
}

#[test]
#[ignore = "needs root"]
fn k05_swapped_mount_points_cannot_escape_the_rootfs() {
    let world = world();
    let canary = Canary::new();
    let root = world.path("busybox");
    // A root filesystem in a directory: with a real mount point, and with a link to a directory of the host that exists
    // inside as well.
    fs::create_dir_all(root.join("mnt/mesos/sandbox")).unwrap();
    fs::create_dir_all(root.join(canary.path().strip_prefix("/").unwrap()).join("sandbox")).unwrap();
    symlink(canary.path(), root.join("mnt/other")).unwrap();
    let before = fs::read_to_string("/proc/self/mountinfo").unwrap();
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let flip = scope.spawn(|| {
            let mut flips = 0u64;
            while !done.load(Ordering::Relaxed) {
                renameat_with(
                    CWD,
                    root.join("mnt/mesos"),
                    CWD,
                    root.join("mnt/other"),
                    RenameFlags::EXCHANGE,
                )
                .unwrap();
                flips += 1;
            }
            flips
        });
        let mut mounted = 0;
        for round in 0..rounds(30, 3000) {
            let id = format!("race{round}");
            let mut spec = world.script(&id, "echo in > /mnt/mesos/sandbox/file; true");
            spec.rootfs = Rootfs::Directory(root.clone());
            let mut keeper = world.runtime.launch(&spec).unwrap();
            // Some are refused because a dangling link was in the way.
            let _ = keeper.wait_exit();
            while keeper.report().is_ok() {}
            world.runtime.cleanup(&spec.id).unwrap();
            mounted += u32::from(world.sandbox(&id).join("file").exists());
        }
        done.store(true, Ordering::Relaxed);
        assert!(flip.join().unwrap() > 100);
        assert!(mounted > 0, "no container had its sandbox");
    });
    canary.assert_untouched();
    assert_eq!(fs::read_to_string("/proc/self/mountinfo").unwrap(), before);
    world.assert_gone();
}

#[test]
#[ignore = "needs root"]
fn k08_host_console_and_terminals_are_inaccessible() {
    let world = world();
    let mut spec = world.script(
        "console",
        "ls /dev/pts; [ -e /dev/console ] && echo console; cat /dev/tty 2>/dev/null && echo tty; cat /proc/self/mountinfo | grep -c ' /dev/console '; ls -l /dev/ptmx | grep -c pts/ptmx",
    );
    world.add_layer(&mut spec, |layer| {
        fs::create_dir_all(layer.join("dev/pts")).unwrap();
        symlink("/dev/pts/0", layer.join("dev/console")).unwrap();
        symlink("/dev/ptmx", layer.join("dev/pts/ptmx")).unwrap();
    });
    world.run(&spec);
    assert_eq!(world.stdout("console"), "ptmx\n0\n1\n", "{}", world.stderr("console"));
}

#[test]
#[ignore = "needs root"]
fn k09_an_image_cannot_replace_proc() {
    let world = world();
    let script = "stat -f -c %T /proc; cat /proc/self/oom_score_adj /proc/1/oom_score_adj; cat /proc/self/attr/current 2>/dev/null | head -c 4; \
        grep NoNewPrivs /proc/self/status; cat /proc/self/setgroups";
    let mut spec = world.script("proc", script);
    world.add_layer(&mut spec, |layer| {
        fs::create_dir_all(layer.join("proc/self/attr")).unwrap();
        for name in ["oom_score_adj", "attr/current", "setgroups", "status"] {
            fs::write(layer.join("proc/self").join(name), "fake\n").unwrap();
        }
    });
    assert_eq!(world.run(&spec).status, Exit::Code(0), "{}", world.stderr("proc"));
    let text = world.stdout("proc");
    assert!(text.starts_with("proc\n0\n0\n") && text.ends_with("NoNewPrivs:\t1\nallow\n"), "{text}");
    assert!(!text.contains("fake"), "{text}");
    // A spec can't mount anything over /proc.
    for target in ["/proc", "/proc/self/attr", "/proc/self/oom_score_adj", "/tmp/../proc/self"] {
        let mut spec = world.spec("over", &["true"]);
        spec.sandbox.as_mut().unwrap().target = target.into();
        assert_eq!(world.refused(&spec).kind, FailureKind::Refused, "{target}");
    }
}

#[test]
#[ignore = "needs root"]
fn k10_image_cannot_create_files_on_the_host() {
    let world = world();
    let canary = Canary::new();
    let mut ran = 0;
    for (number, name) in ["mnt", "etc", "tmp", "bin/../mnt", "var"].into_iter().enumerate() {
        let mut spec = world.spec(&format!("makes{number}"), &["true"]);
        spec.cwd = "/tmp".into();
        world.add_layer(&mut spec, |layer| {
            fs::create_dir_all(layer.join("bin")).unwrap();
            let _ = symlink(canary.path(), layer.join(name));
        });
        let mut keeper = world.runtime.launch(&spec).unwrap();
        ran += u32::from(keeper.wait_exit().is_ok_and(|record| record.status == Exit::Code(0)));
        world.clean_up(keeper, &spec.id);
        canary.assert_untouched();
    }
    assert!(ran > 0, "no container ran");
}

#[test]
#[ignore = "needs root"]
fn k13_no_setting_of_the_kernel_can_be_changed() {
    let world = world();
    let pattern = fs::read_to_string("/proc/sys/kernel/core_pattern").unwrap();
    // Specs have no kernel settings; a host name that another runtime might take for one is just a name.
    let mut spec = world.script(
        "sysctl",
        "hostname; for f in $(find /proc/sys -type f 2>/dev/null); do (echo 1 > $f) 2>/dev/null && echo \"wrote $f\"; done; true",
    );
    spec.hostname = Some("x+kernel.core_pattern=|/x".into());
    let mut value = serde_json::to_value(&spec).unwrap();
    value["sysctl"] = serde_json::json!({ "kernel.shm_rmid_forced": "1+kernel.core_pattern=|/x" });
    assert_eq!(serde_json::from_value::<ContainerSpec>(value).unwrap(), spec);
    assert_eq!(world.run(&spec).status, Exit::Code(0), "{}", world.stderr("sysctl"));
    assert_eq!(world.stdout("sysctl"), "x+kernel.core_pattern=|/x\n");
    assert_eq!(fs::read_to_string("/proc/sys/kernel/core_pattern").unwrap(), pattern);
}

/// Puts files into a directory.
type Fill<'a> = &'a dyn Fn(&Path);

#[test]
#[ignore = "needs root"]
fn k16_hostile_user_databases_fail_the_launch() {
    let world = world();
    let canary = Canary::new();
    let cases: [(&str, Fill<'_>); 5] = [
        ("huge", &|etc| fs::File::create(etc.join("group")).unwrap().set_len(2 << 30).unwrap()),
        ("zero", &|etc| symlink("/dev/zero", etc.join("passwd")).unwrap()),
        ("fifo", &|etc| {
            let (kind, mode) = (rustix::fs::FileType::Fifo, rustix::fs::Mode::RWXU);
            rustix::fs::mknodat(CWD, etc.join("passwd"), kind, mode, 0).unwrap();
        }),
        ("directory", &|etc| fs::create_dir(etc.join("passwd")).unwrap()),
        ("circle", &|etc| symlink("passwd", etc.join("passwd")).unwrap()),
    ];
    for (id, fill) in cases {
        let mut spec = world.spec(id, &["true"]);
        spec.user = Some("web".into());
        // The process that reads the files is in the container's cgroup, so this limit applies to it.
        spec.limits.memory_limit_bytes = Some(32 << 20);
        world.add_layer(&mut spec, |layer| {
            fs::create_dir(layer.join("etc")).unwrap();
            fill(&layer.join("etc"));
        });
        let failure = world.refused(&spec);
        assert_eq!((failure.stage, failure.kind), (Stage::User, FailureKind::User), "{id}: {failure}");
    }
    canary.assert_untouched();
}

#[test]
#[ignore = "needs root"]
fn k18_devices_stay_denied_without_a_keeper_and_in_nested_cgroups() {
    let world = world();
    // Whenever the test creates a file, the command tries to open device nodes that it has created. It ignores signals,
    // so that it outlives its keeper.
    let script =
        "exec >/mnt/mesos/sandbox/log; mknod /tmp/disk b 254 0; mknod /tmp/mem c 1 1; echo ready; n=0
        trap '' TERM HUP; while :; do n=$((n+1)); until [ -e /mnt/mesos/sandbox/try$n ]; do sleep 0.02; done
        for d in disk mem; do head -c 1 /tmp/$d >/dev/null 2>&1 && echo \"opened $d\"; done
        head -c 1 /dev/zero >/dev/null && echo \"tried $n\"; done";
    let mut spec = world.script("devices", script);
    spec.capabilities.insert("CAP_MKNOD".parse().unwrap());
    // Another process launches it and is then killed, like an agent.
    let mut caller = world.spawn_launcher(&spec);
    let log = || fs::read_to_string(world.sandbox("devices").join("log")).unwrap_or_default();
    eventually("it runs", || log() == "ready\n");
    let mut tries = 0;
    let mut check = |when: &str| {
        tries += 1;
        fs::write(world.sandbox("devices").join(format!("try{tries}")), "").unwrap();
        eventually("it tries", || log().contains(&format!("tried {tries}\n")));
        assert!(!log().contains("opened"), "{when}: {}", log());
    };
    check("with its caller");
    caller.kill().unwrap();
    caller.wait().unwrap();
    check("without a caller");
    // Neither a later caller nor a nested cgroup changes the rules.
    let mut keeper = world.connect(&spec.id);
    let pid = keeper.wait_started().unwrap().pid;
    check("with another caller");
    let mut nested: Vec<PathBuf> = Vec::new();
    for cgroup in world.cgroups() {
        let leaf = cgroup.join("leaf");
        let parent = match (leaf.is_dir(), cgroup.join("devices.list").exists()) {
            (true, _) => leaf,
            (false, true) => cgroup,
            (false, false) => continue,
        };
        let path = parent.join("nested");
        fs::create_dir(&path).unwrap();
        for process in process_tree(pid) {
            // A child of the shell may have ended meanwhile.
            match fs::write(path.join("cgroup.procs"), process.to_string()) {
                Err(error) if error.raw_os_error() == Some(libc::ESRCH) => {}
                done => done.unwrap(),
            }
        }
        nested.push(path);
    }
    assert!(!nested.is_empty());
    check("in a nested cgroup");
    // The keeper's death changes nothing either: the rules belong to the cgroup.
    kill_process(keeper_pid(&mut world.connect(&spec.id)), Signal::KILL).unwrap();
    while keeper.report().is_ok() {}
    check("without a keeper");
    assert!(matches!(world.runtime.recover()[0].state, runtime::ContainerState::Lost));
    check("after recovery");
    world.runtime.cleanup(&spec.id).unwrap();
    world.assert_gone();
}

/// A process with all its descendants.
fn process_tree(pid: u32) -> Vec<u32> {
    let mut all = vec![pid];
    let mut at = 0;
    while let Some(parent) = all.get(at).copied() {
        let text = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap_or_default();
        all.extend(text.split_whitespace().filter_map(|word| word.parse::<u32>().ok()));
        at += 1;
    }
    all
}

#[test]
#[ignore = "needs root"]
fn k21_directories_are_inaccessible_to_other_users() {
    let world = world();
    let keeper = world.start(&world.spec("closed", &["sleep", "1000"]));
    let mut waiting = vec![world.config.runtime_dir.clone()];
    while let Some(path) = waiting.pop() {
        let metadata = fs::symlink_metadata(&path).unwrap();
        assert_eq!(metadata.permissions().mode() & 0o077, 0, "{}", path.display());
        assert_eq!(metadata.uid(), rustix::process::geteuid().as_raw());
        if metadata.is_dir() {
            waiting.extend(fs::read_dir(&path).unwrap().flatten().map(|entry| entry.path()));
        }
    }
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn k22_short_connections_leak_nothing() {
    let world = world();
    let spec = world.spec("patient", &["sleep", "1000"]);
    let keeper = world.start(&spec);
    let pid = keeper_pid(&mut world.connect(&spec.id));
    let come_and_go = |times: usize| {
        for turn in 0..times {
            let mut caller = world.connect(&spec.id);
            if turn % 3 == 0 {
                caller.report().unwrap();
            }
            if turn % 5 == 0 {
                let _ = caller.send(&runtime::protocol::Command::Statistics {});
            }
        }
    };
    come_and_go(500);
    eventually("they are gone", || open_descriptors(pid) <= 20);
    let (kilobytes, open) = (resident_kilobytes(pid), open_descriptors(pid));
    come_and_go(rounds(5000, 100_000));
    // Meanwhile the keeper may have opened descriptors to count memory pressure.
    eventually("they are gone", || open_descriptors(pid) <= open + 4);
    let after = resident_kilobytes(pid);
    assert!(after < kilobytes + 256, "{kilobytes} KB before, {after} KB after");
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn k23_swapped_output_files_are_not_followed() {
    let world = world();
    let canary = Canary::new();
    // The keeper opens the file with the first output.
    let mut spec = world.script(
        "log",
        "echo before; cd /mnt/mesos/sandbox; until [ -s stdout ]; do sleep 0.01; done; ln stdout kept; rm stdout stderr; ln -s $0/ptmx stdout; ln -s /dev/null stderr; echo after; echo error >&2",
    );
    spec.argv.push(canary.path().display().to_string());
    assert_eq!(world.run(&spec).status, Exit::Code(0));
    assert_eq!(fs::read_to_string(world.sandbox("log").join("kept")).unwrap(), "before\nafter\n");
    canary.assert_untouched();
}

#[test]
#[ignore = "needs root"]
fn k24_no_image_code_runs_on_the_host() {
    let world = world();
    let canary = Canary::new();
    let trap = format!("#!/bin/sh\ntouch {}/sprung /mnt/mesos/sandbox/sprung\n", canary.path().display());
    let fill = |layer: &Path| {
        for name in [
            "bin/newuidmap",
            "bin/newgidmap",
            "usr/bin/xz",
            "usr/bin/unpigz",
            "usr/bin/criu",
            "sbin/modprobe",
            "bin/mount",
            "lib/libnss_files.so.2",
            "lib/x86_64-linux-gnu/libnss_trap.so.2",
            "bin/tepui",
            "usr/bin/nsenter",
        ] {
            let path = layer.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, &trap).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        fs::create_dir_all(layer.join("etc")).unwrap();
        fs::write(layer.join("etc/nsswitch.conf"), "passwd: trap\ngroup: trap\n").unwrap();
        fs::write(layer.join("etc/ld.so.preload"), "/lib/libnss_files.so.2\n").unwrap();
    };
    let [spec, mut mapped] = ["traps", "traps-mapped"].map(|id| {
        let mut spec = world.spec(id, &["true"]);
        spec.user = Some("web".into());
        world.add_layer(&mut spec, fill);
        spec
    });
    mapped.user_namespace = Some(IDS);
    assert_eq!(world.run(&spec).status, Exit::Code(0), "{}", world.log(&spec.id));
    // The same with mapped ids, for which other runtimes start programs from PATH.
    let mut keeper = world.runtime.launch(&mapped).unwrap();
    match keeper.wait_exit() {
        Ok(record) => assert_eq!(record.status, Exit::Code(0), "{}", world.log(&mapped.id)),
        // Where layers can't be mapped, such a container is refused.
        Err(error) => assert!(error.to_string().contains("idmapped mounts"), "{error}"),
    }
    world.clean_up(keeper, &mapped.id);
    for id in ["traps", "traps-mapped"] {
        assert!(!world.sandbox(id).join("sprung").exists());
    }
    canary.assert_untouched();
}

#[test]
#[ignore = "needs root"]
fn k25_neighbours_of_a_fork_bomb_keep_running() {
    let world = world();
    let mut bomb =
        world.script("bomb", "trap '' TERM; f() { while :; do f & done; }; f & while :; do wait; done");
    bomb.limits.pids_max = Some(60);
    bomb.limits.memory_limit_bytes = Some(64 << 20);
    bomb.limits.cpu_limit_milli = Some(500);
    let mut eater = world.script("eater", "while :; do tail /dev/zero; done");
    eater.limits.memory_limit_bytes = Some(32 << 20);
    eater.limits.cpu_limit_milli = Some(300);
    let mut shm = world.script("shm", "dd if=/dev/zero of=/dev/shm/fill bs=1M 2>&1 | tail -n 1; dd if=/dev/zero of=/dev/fill bs=1M 2>&1 | tail -n 1; sleep 1000");
    shm.shm_bytes = 4 << 20;
    shm.limits.memory_limit_bytes = Some(128 << 20);
    let keepers = [world.start(&bomb), world.start(&eater), world.start(&shm)];
    eventually("the bomb is at its limit", || world.stderr("bomb").contains("can't fork"));
    eventually("the directories in memory are full", || world.stdout("shm").lines().count() >= 2);
    for round in 0..6 {
        assert_eq!(
            world
                .runtime
                .launch(&world.spec(&format!("calm{round}"), &["true"]))
                .unwrap()
                .wait_exit()
                .unwrap()
                .status,
            Exit::Code(0)
        );
    }
    for (mut keeper, id) in keepers.into_iter().zip(["bomb", "eater", "shm"]) {
        let sent = keeper.send(&runtime::protocol::Command::Kill { grace_ms: Some(0), why: None });
        let record = keeper.wait_exit().unwrap_or_else(|error| panic!("{id}: {error}"));
        // An OOM kill takes the whole container.
        assert!(sent.is_ok() || (id == "eater" && record.oom_kills > 0), "{id}: {record:?}");
        while keeper.report().is_ok() {}
    }
    world.assert_gone();
}

/// The table in `main.rs` must list existing tests, and every threat.
#[test]
fn every_threat_has_its_tests() {
    let table = include_str!("main.rs");
    let rows: Vec<(u32, Vec<&str>)> = table
        .lines()
        .filter_map(|line| line.strip_prefix("//! | K"))
        .map(|row| {
            let number = row.split(' ').next().unwrap().parse().unwrap();
            (number, row.split('`').skip(1).step_by(2).collect())
        })
        .collect();
    let numbers: Vec<u32> = rows.iter().map(|(number, _)| *number).collect();
    assert_eq!(numbers, (1..=18).chain(20..=25).collect::<Vec<_>>());
    let mut sources = sources(Path::new(env!("CARGO_MANIFEST_DIR")));
    sources.push(include_str!("../../../lib/file_copy/src/tests.rs").to_owned());
    for (number, tests) in rows {
        assert!(!tests.is_empty(), "K{number} has no test");
        for name in tests {
            assert!(name.starts_with(&format!("k{number:02}_")), "{name} is not named after K{number}");
            assert!(sources.iter().any(|text| is_test(text, name)), "there is no test {name}");
        }
    }
    // Conversely, every test named after a threat must be in the table.
    for text in &sources {
        for name in
            text.lines().filter_map(|line| line.trim().strip_prefix("fn k")).map(|rest| format!("k{rest}"))
        {
            let name = name.split('(').next().unwrap();
            if name.as_bytes().get(1).is_some_and(u8::is_ascii_digit) {
                assert!(table.contains(&format!("`{name}`")), "{name} is not in the table");
            }
        }
    }
}

fn is_test(text: &str, name: &str) -> bool {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.starts_with("#[ignore")).collect();
    lines.windows(2).any(|pair| pair[0] == "#[test]" && pair[1].starts_with(&format!("fn {name}(")))
}

fn sources(top: &Path) -> Vec<String> {
    let mut waiting = vec![top.join("src"), top.join("tests")];
    let mut texts = Vec::new();
    while let Some(path) = waiting.pop() {
        if path.is_dir() {
            waiting.extend(fs::read_dir(&path).unwrap().flatten().map(|entry| entry.path()));
        } else if path.extension().is_some_and(|end| end == "rs") {
            texts.push(fs::read_to_string(&path).unwrap());
        }
    }
    texts
}
