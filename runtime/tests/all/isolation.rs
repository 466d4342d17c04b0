//! Tests of what a command can see and do (threats K2, K3, K7, K11, K12, K14, K18, K20, K21, K23).
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use runtime::{Exit, FailureKind};

use crate::world::{PROBE, eventually, keeper_pid, world};

#[test]
#[ignore = "needs root"]
fn k11_privileges_are_bounded_for_root_and_others() {
    let world = world();
    let script = "grep -hE '^(Cap|NoNew|Seccomp:|Sig(Blk|Ign))' /proc/1/status /proc/self/status; id";
    let text = world.output("root", script);
    let bounded = "CapInh:\t0000000000000000\nCapPrm:\t00000000a00405fb\nCapEff:\t00000000a00405fb\nCapBnd:\t00000000a00405fb\nCapAmb:\t0000000000000000\nNoNewPrivs:\t1\nSeccomp:\t2\n";
    assert_eq!(text.matches(bounded).count(), 2, "{text}");
    assert!(text.ends_with("uid=0(root) gid=0(root) groups=0(root)\n"), "{text}");
    assert!(text.contains("SigBlk:\t0000000000000000\nSigIgn:\t0000000000000000\nCapInh"), "{text}");

    let mut spec = world.script("web", "grep -E '^Cap(Prm|Eff|Inh|Amb)' /proc/self/status; id; env | grep HOME; touch /mnt/mesos/sandbox/mine");
    spec.user = Some("web".into());
    assert_eq!(world.run(&spec).status, Exit::Code(0), "{}", world.stderr("web"));
    let text = world.stdout("web");
    assert_eq!(text.matches("\t0000000000000000\n").count(), 4, "{text}");
    assert!(text.contains("uid=33(web) gid=34(www) groups=34(www),77(extra)"), "{text}");
    assert!(text.contains("HOME=/var/www"));
}

#[test]
#[ignore = "needs root"]
fn setuid_file_grants_no_privileges() {
    let world = world();
    let copy = world.path("busybox/bin/suid");
    fs::copy("/bin/busybox", &copy).unwrap();
    fs::set_permissions(&copy, fs::Permissions::from_mode(0o4755)).unwrap();
    let mut spec = world.spec("suid", &["busybox", "grep", "^Uid", "/proc/self/status"]);
    spec.program = Some("/bin/suid".into());
    spec.user = Some("33:34".into());
    assert_eq!(world.run(&spec).status, Exit::Code(0), "{}", world.stderr("suid"));
    assert_eq!(world.stdout("suid"), "Uid:\t33\t33\t33\t33\n");
}

#[test]
#[ignore = "needs root"]
fn seccomp_applies_even_if_no_new_privileges_is_off() {
    let world = world();
    for user in [None, Some("33:34")] {
        let id = format!("user{}", user.is_some());
        let script = "grep -E '^(NoNew|Seccomp:)' /proc/self/status; busybox unshare -U true 2>&1";
        let mut spec = world.script(&id, script);
        spec.user = user.map(str::to_owned);
        spec.isolation.no_new_privileges = false;
        assert_eq!(world.run(&spec).status, Exit::Code(1), "{}", world.stderr(&id));
        let text = world.stdout(&id);
        assert!(text.starts_with("NoNewPrivs:\t0\nSeccomp:\t2\n"), "{text}");
        assert!(text.ends_with("Operation not permitted\n"), "{text}");
    }
}

#[test]
#[ignore = "needs root"]
fn container_has_its_own_namespaces_and_hostname() {
    let world = world();
    let mut spec = world.script("ns", "for n in mnt pid ipc uts cgroup net; do readlink /proc/self/ns/$n; done; hostname; cat /proc/self/cgroup");
    spec.hostname = Some("box".into());
    world.run(&spec);
    let text = world.stdout("ns");
    let lines: Vec<&str> = text.lines().collect();
    for (line, name) in lines.iter().zip(["mnt", "pid", "ipc", "uts", "cgroup"]) {
        let ours = fs::read_link(format!("/proc/self/ns/{name}")).unwrap();
        assert!(line.starts_with(name) && **line != *ours.to_str().unwrap(), "{text}");
    }
    assert_eq!(lines[5], fs::read_link("/proc/self/ns/net").unwrap().to_str().unwrap());
    assert_eq!(lines[6], "box");
    // In its own view, the command is at the root of each cgroup tree.
    assert!(lines[7..].iter().all(|line| line.ends_with(":/") || line.contains("name=")), "{text}");

    let mut spec = world.spec("long", &["true"]);
    spec.hostname = Some("x".repeat(65));
    let failure = world.refused(&spec);
    assert!(failure.message.contains("host name") && failure.message.contains("64"), "{failure}");
}

#[test]
#[ignore = "needs root"]
fn k07_sensitive_paths_are_masked_or_read_only() {
    let world = world();
    let script = "for p in acpi asound kcore keys key-users latency_stats timer_list timer_stats sched_debug scsi interrupts; do
            [ -e /proc/$p ] && { [ -d /proc/$p ] && ls -A /proc/$p || cat /proc/$p; }; done
        ls -A /sys/firmware; ls -A /sys/devices/virtual/powercap 2>/dev/null
        for p in /proc/sys/kernel/hostname /proc/sysrq-trigger /proc/irq/default_smp_affinity /sys/kernel/mm/ksm/run; do
            [ -e $p ] && echo x 2>/dev/null > $p && echo \"wrote $p\"; done
        for p in /proc/bus /proc/fs /proc/irq /proc/sys /sys /sys/fs/cgroup; do mkdir $p/x 2>/dev/null && echo \"made $p/x\"; done
        [ -e /dev/console ] && echo console; true";
    assert_eq!(world.output("masks", script), "");
}

#[test]
#[ignore = "needs root"]
fn k12_cgroups_cannot_be_changed_from_inside() {
    let world = world();
    let script = "cd /sys/fs/cgroup; for f in cgroup.procs cgroup.subtree_control ../cgroup.procs memory.max; do
            echo 1 2>/dev/null > $f && echo \"wrote $f\"; done
        mkdir x 2>/dev/null && echo made
        mkdir /tmp/c; for t in cgroup cgroup2; do mount -t $t -o memory none /tmp/c 2>/dev/null && echo mounted;
            mount -t $t none /tmp/c 2>/dev/null && echo mounted; done
        mount -o remount,rw /sys/fs/cgroup 2>/dev/null && echo remounted
        echo /bin/sh 2>/dev/null > /sys/fs/cgroup/release_agent && echo agent
        unshare -m true 2>/dev/null && echo unshared; unshare -U true 2>/dev/null && echo user; true";
    assert_eq!(world.output("cgroups", script), "");
}

#[test]
#[ignore = "needs root"]
fn k18_only_default_devices_are_allowed() {
    let world = world();
    let script = "mknod /tmp/sda b 254 0 2>/dev/null && echo made; ls -A /dev | grep -vE '^(core|fd|full|kcore|mqueue|null|ptmx|pts|random|shm|stderr|stdin|stdout|tty|urandom|zero)$';
        head -c 1 /dev/zero | wc -c; head -c 1 /dev/urandom | wc -c; : > /dev/full; echo x > /dev/null";
    assert_eq!(world.output("devices", script), "1\n1\n");
    // Even with the capability to create a device node, no device can be opened; nor after the caller has died.
    let mut spec = world.script(
        "mknod",
        "mknod /tmp/sda b 254 0 && head -c 1 /tmp/sda; mknod /tmp/mem c 1 1; head -c1 /tmp/mem",
    );
    spec.capabilities.insert("CAP_MKNOD".parse().unwrap());
    assert_ne!(world.run(&spec).status, Exit::Code(0));
    assert_eq!(world.stdout("mknod"), "");
    let text = world.stderr("mknod");
    assert!(text.contains("Operation not permitted") || text.contains("Permission denied"), "{text}");
}

#[test]
#[ignore = "needs root"]
fn k03_caller_and_keeper_descriptors_are_not_inherited() {
    let world = world();
    let leaked = fs::File::open("/").unwrap();
    rustix::io::fcntl_setfd(&leaked, rustix::io::FdFlags::empty()).unwrap();
    // The fourth descriptor is that of the directory that ls reads.
    let text = world.output("fds", "ls /proc/self/fd; ls /proc/1/fd 2>/dev/null | wc -l");
    assert!(text.starts_with("0\n1\n2\n3\n"), "{text}");
    assert_eq!(text.lines().count(), 5, "{text}");
    for number in 3..=40 {
        for process in ["self", "1"] {
            let mut spec = world.spec(&format!("cwd-{process}-{number}"), &["pwd"]);
            // The link hides the target from checks of the path: only the kernel resolves it.
            world.add_layer(&mut spec, |layer| {
                symlink(format!("/proc/{process}/fd/{number}"), layer.join("way")).unwrap();
            });
            spec.cwd = "/way".into();
            assert_eq!(world.refused(&spec).kind, FailureKind::WorkingDirectory);
        }
    }
    drop(leaked);
}

#[test]
#[ignore = "needs root"]
fn k02_runtime_binaries_cannot_be_overwritten_from_inside() {
    let world = world();
    let before = fs::read(PROBE).unwrap();
    let script = "i=0; while [ $i -lt 200 ]; do i=$((i+1)); for p in /proc/*/exe; do
            case $(readlink $p) in /bin/busybox) ;; *) (echo broken > $p) 2>/dev/null && echo wrote; esac; done; done; true";
    assert_eq!(world.output("overwrite", script), "");
    let shebang = world.path("busybox/bin/self");
    fs::write(&shebang, "#!/proc/self/exe\n").unwrap();
    fs::set_permissions(&shebang, fs::Permissions::from_mode(0o755)).unwrap();
    if let Ok(mut keeper) = world.runtime.launch(&world.spec("self", &["self"])) {
        let _ = keeper.wait_exit();
        let id = keeper.id().clone();
        world.clean_up(keeper, &id);
    }
    assert_eq!(before, fs::read(PROBE).unwrap());
    // The keeper itself runs from a mount that can't be written to.
    let keeper = world.start(&world.spec("held", &["sleep", "100"]));
    let pid = keeper_pid(&mut world.connect(keeper.id())).as_raw_nonzero();
    let opened = fs::OpenOptions::new().write(true).open(format!("/proc/{pid}/exe"));
    let code = opened.expect_err("it must not be writable").raw_os_error().unwrap();
    assert!([libc::EROFS, libc::ETXTBSY, libc::EACCES].contains(&code), "{code}");
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn broken_pipe_terminates_the_writer() {
    let world = world();
    assert_eq!(world.output("pipe", "yes | head -n 1"), "y\n");
}

#[test]
#[ignore = "needs root"]
fn k20_the_socket_is_private_to_root() {
    let world = world();
    let keeper = world.start(&world.spec("socket", &["sleep", "100"]));
    let directory = world.config.runtime_dir.join("containers/socket");
    for (path, mode) in [
        (world.config.runtime_dir.clone(), 0o700),
        (directory.clone(), 0o700),
        (directory.join("keeper.sock"), 0o600),
        (directory.join("keeper.log"), 0o600),
    ] {
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, mode, "{}", path.display());
    }
    let sockets = fs::read_to_string("/proc/net/unix").unwrap();
    assert!(
        !sockets
            .lines()
            .any(|line| line.contains('@') && (line.contains("tepui") || line.contains("keeper")))
    );
    world.kill(keeper, Some(0));
}

#[test]
#[ignore = "needs root"]
fn a_container_starts_while_hundreds_of_descriptors_are_open() {
    let world = world();
    let held: Vec<fs::File> = (0..300).map(|_| fs::File::open("/dev/null").unwrap()).collect();
    for file in &held {
        rustix::io::fcntl_setfd(file, rustix::io::FdFlags::empty()).unwrap();
    }
    let text = world.output("many", "ls /proc/self/fd | wc -l");
    assert_eq!(text, "4\n");
}

#[test]
#[ignore = "needs root"]
fn read_only_rootfs_and_nofile_limit_are_applied() {
    let world = world();
    let mut spec =
        world.script("ro", "touch /x 2>/dev/null && echo made; touch /mnt/mesos/sandbox/y && ulimit -n");
    spec.read_only_rootfs = true;
    world.run(&spec);
    assert_eq!(world.stdout("ro"), "1024\n");
    eventually("the sandbox was written", || world.sandbox("ro").join("y").exists());
}

#[test]
#[ignore = "needs root"]
fn the_environment_of_pid_1_is_readable_but_the_init_stays_closed() {
    let world = world();
    let script = "cat /proc/1/environ | tr '\\0' '\\n' | grep ^DATABASE=; stat -c '%a %u' /proc/1/environ
        (echo >/proc/1/environ) 2>/dev/null && echo writable
        (: </proc/1/mem) 2>/dev/null && echo traceable; true";
    for (user, uid) in [("root", 0), ("web", 33)] {
        let mut spec = world.script(user, script);
        spec.user = Some(user.into());
        spec.env.push(("DATABASE".into(), "a b".into()));
        assert_eq!(world.run(&spec).status, Exit::Code(0), "{}", world.stderr(user));
        assert_eq!(world.stdout(user), format!("DATABASE=a b\n400 {uid}\n"));
    }
}

#[test]
#[ignore = "needs root"]
fn k11_a_failure_to_set_no_new_privileges_fails_the_start() {
    testkit::require_root();
    // Keepers inherit the filter from the thread that creates their runtime.
    let launcher = std::thread::spawn(|| {
        deny_no_new_privileges();
        let world = world();
        let failure = world.refused(&world.script("with", "echo ran"));
        assert!(failure.message.contains("failed to drop the command's privileges"), "{failure}");
        assert_eq!(world.stdout("with"), "");
        let mut spec = world.script("without", "echo ran");
        spec.isolation.no_new_privileges = false;
        world.run(&spec);
        assert_eq!(world.stdout("without"), "ran\n");
    });
    launcher.join().unwrap();
}

/// Makes `prctl(PR_SET_NO_NEW_PRIVS)` fail in the calling thread and its children.
fn deny_no_new_privileges() {
    const LOAD: u32 = libc::BPF_LD | libc::BPF_W | libc::BPF_ABS;
    const SKIP_UNLESS_EQUAL: u32 = libc::BPF_JMP | libc::BPF_JEQ;
    // Offsets in `seccomp_data`.
    const NUMBER: u32 = 0;
    const FIRST_ARGUMENT: u32 = 16;
    let instruction = |code: u32, k, jf| libc::sock_filter { code: code.try_into().unwrap(), jt: 0, jf, k };
    let program = [
        instruction(LOAD, NUMBER, 0),
        instruction(SKIP_UNLESS_EQUAL, libc::SYS_prctl.try_into().unwrap(), 3),
        instruction(LOAD, FIRST_ARGUMENT, 0),
        instruction(SKIP_UNLESS_EQUAL, libc::PR_SET_NO_NEW_PRIVS.cast_unsigned(), 1),
        instruction(libc::BPF_RET, libc::SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned(), 0),
        instruction(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
    ];
    runtime::load_seccomp_filter(&program).unwrap();
}
