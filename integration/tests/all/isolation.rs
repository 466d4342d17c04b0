//! What a container can see and reach on its host.

use std::fs;

use integration::images::{Layer, busybox};
use integration::{Cluster, Registry, needs, task};
use serde_json::json;

/// A cluster, a registry, and the name of an image with busybox.
fn setup() -> (Cluster, Registry, String) {
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox()).name;
    (Cluster::start(), registry, image)
}

#[test]
#[ignore = "needs root"]
fn a_container_has_its_own_namespaces() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    let names = ["mnt", "pid", "ipc", "uts", "cgroup", "net", "user"];
    let script = format!("for n in {}; do readlink /proc/self/ns/$n; done", names.join(" "));
    for image in [Some(&image), None] {
        let image: Vec<String> = image.map(|image| format!("--image={image}")).into_iter().collect();
        let mut arguments: Vec<&str> = image.iter().map(String::as_str).collect();
        arguments.extend(["--quiet", "--", "sh", "-c", &script]);
        let output = cluster.run(&arguments).expect(0).stdout;
        let lines: Vec<&str> = output.lines().collect();
        assert_eq!(lines.len(), names.len());
        for (name, line) in names.iter().zip(lines) {
            let host = fs::read_link(format!("/proc/self/ns/{name}")).unwrap();
            let is_isolated = !["net", "user"].contains(name);
            assert_eq!(line != host.to_str().unwrap(), is_isolated, "{name}: {line}");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn process_1_is_an_init_and_processes_of_the_host_are_hidden() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    // Orphans become children of process 1, which reaps them.
    let script = "sh -c 'sleep 0.1 & echo $! > orphan'; read o < orphan; while [ -e /proc/$o ]; do sleep 0.05; done; \
                  echo $$; for p in /proc/[0-9]*; do echo ${p#/proc/}; done | sort -n; \
                  grep PPid /proc/self/status; tr '\\000' ' ' < /proc/1/cmdline; echo; readlink /proc/1/exe; cat /proc/1/exe 2>/dev/null | wc -c";
    let output = cluster.run_in_image(&image, script);
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!((lines[0], lines[1], lines[2]), ("2", "1", "2"), "{output}");
    assert!(lines.iter().filter(|line| line.parse::<u32>().is_ok()).count() <= 6, "{output}");
    // The init is no program of the image or of the agent, and can't be read.
    assert!(output.contains("\ntepui-init ") && output.ends_with("\n0\n"), "{output}");
}

#[test]
#[ignore = "needs root"]
fn privileges_are_bounded() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    let output =
        cluster.run(&["--image", &image, "--quiet", "--", "cat", "/proc/self/status"]).expect(0).stdout;
    for line in [
        "SigBlk:\t0000000000000000",
        "SigIgn:\t0000000000000000",
        "CapInh:\t0000000000000000",
        "CapPrm:\t00000000a00405fb",
        "CapEff:\t00000000a00405fb",
        "CapBnd:\t00000000a00405fb",
        "CapAmb:\t0000000000000000",
        "NoNewPrivs:\t1",
        "Seccomp:\t2",
    ] {
        assert!(output.lines().any(|found| found == line), "{line}\n{output}");
    }
    let user = cluster
        .run(&["--image", &image, "--user=web", "--quiet", "--", "cat", "/proc/self/status"])
        .expect(0)
        .stdout;
    for name in ["CapPrm", "CapEff", "CapInh", "CapAmb"] {
        assert!(user.contains(&format!("{name}:\t0000000000000000")), "{user}");
    }
    // System calls that the seccomp profile denies fail, and the container continues.
    let script = "mount -t tmpfs x /tmp 2>/dev/null && echo mounted; unshare -U true 2>/dev/null && echo user; \
                  unshare -m true 2>/dev/null && echo mnt; hostname other 2>/dev/null && echo named; \
                  swapoff /x 2>&1 | grep -v 'not permitted\\|No such'; dmesg 2>/dev/null | head -n 1; \
                  date -s 2000-01-01 2>&1 >/dev/null | grep -v 'not permitted'; echo on";
    assert_eq!(cluster.run_in_image(&image, script), "on\n");
}

#[test]
#[ignore = "needs root"]
fn setuid_files_of_an_image_give_no_privileges() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let program = fs::read("/bin/busybox").unwrap();
    let image = busybox().layer(Layer::new().owned("bin/rootsh", 0o6755, 0, program));
    let image = registry.push("suid", &image).name;
    let cluster = Cluster::start();
    let arguments = [
        "--image",
        &image,
        "--user=web",
        "--quiet",
        "--command",
        "exec -a grep /bin/rootsh Uid: /proc/self/status",
    ];
    let output = cluster.run(&arguments).expect(0).stdout;
    assert_eq!(output, "Uid:\t33\t33\t33\t33\n");
}

#[test]
#[ignore = "needs root"]
fn masked_paths_are_empty_and_the_kernels_settings_read_only() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    let script = "for p in acpi asound kcore keys key-users latency_stats timer_list timer_stats sched_debug scsi; do
            [ -e /proc/$p ] && { [ -d /proc/$p ] && ls -A /proc/$p || cat /proc/$p; }; done
        ls -A /sys/firmware 2>/dev/null
        for p in /proc/sys/kernel/hostname /proc/sys/vm/drop_caches /proc/sysrq-trigger /sys/kernel/mm/ksm/run; do
            [ -e $p ] && (echo 1 > $p) 2>/dev/null && echo \"wrote $p\"; done
        for p in /proc/bus /proc/fs /proc/irq /proc/sys /sys /sys/fs/cgroup; do
            mkdir $p/x 2>/dev/null && echo \"made $p/x\"; done
        mount -o remount,rw /proc/sys 2>/dev/null && echo remounted; true";
    assert_eq!(cluster.run_in_image(&image, script), "");
}

#[test]
#[ignore = "needs root"]
fn a_container_has_only_three_descriptors_and_the_usual_devices() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    // The fourth descriptor is the directory that ls reads.
    let output = cluster.run(&["--image", &image, "--quiet", "--", "ls", "/proc/self/fd"]).expect(0).stdout;
    assert_eq!(output, "0\n1\n2\n3\n");
    let script = "readlink /proc/self/fd/0; ls /dev; head -c 2 /dev/zero | wc -c; head -c 3 /dev/urandom | wc -c; \
                  echo x > /dev/null; (echo x > /dev/full) 2>/dev/null || echo full; [ -c /dev/console ] && echo console; \
                  mknod /tmp/disk b 8 0 2>/dev/null && echo made; mknod /tmp/mem c 1 1 2>/dev/null && echo made; \
                  stat -c %a /dev/shm; touch /dev/shm/x && echo shared";
    let output = cluster.run_in_image(&image, script);
    // This link exists only if the kernel has /proc/kcore.
    let output = output.replace("\ncore\n", "\n");
    let devices = "/dev/null\nfd\nfull\nmqueue\nnull\nptmx\npts\nrandom\nshm\nstderr\nstdin\nstdout\ntty\nurandom\nzero\n";
    assert_eq!(output, format!("{devices}2\n3\nfull\n1777\nshared\n"));
}

#[test]
#[ignore = "needs root"]
fn a_container_has_the_host_name_it_is_given() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| {
        let mut task = task::task_in("named", offer, task::shell("hostname; grep -c box /etc/hosts"), &image);
        task["container"]["hostname"] = json!("box");
        task
    });
    let end = scheduler.wait_for_end("named");
    let sandbox = cluster.sandbox(scheduler.id(), "named");
    let output = fs::read_to_string(sandbox.join("stdout")).unwrap();
    assert!(output.starts_with("box\n"), "{output} {end}");
    assert_ne!(fs::read_to_string("/proc/sys/kernel/hostname").unwrap(), "box\n");
}

#[test]
#[ignore = "needs root"]
fn cgroups_cannot_be_changed_from_inside() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    let script = "find /sys/fs/cgroup -name cgroup.procs -o -name memory.limit_in_bytes -o -name memory.max | while read f; do
            (echo 1 > $f) 2>/dev/null && echo \"wrote $f\"; done
        for d in /sys/fs/cgroup /sys/fs/cgroup/*; do mkdir $d/x 2>/dev/null && echo \"made $d/x\"; done
        mkdir /tmp/c; for t in cgroup cgroup2; do mount -t $t x /tmp/c 2>/dev/null && echo mounted; done
        grep -v ':/$' /proc/self/cgroup | grep -v ':name='; true";
    assert_eq!(cluster.run_in_image(&image, script), "");
}

#[test]
#[ignore = "needs root"]
fn containers_do_not_see_each_other() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    let mut scheduler = cluster.scheduler();
    scheduler.start_and_suppress(|offer| {
        task::task_in(
            "one",
            offer,
            task::shell("echo secret > /tmp/mine; touch /dev/shm/mine; sleep 1000"),
            &image,
        )
    });
    scheduler.wait_for("one", "TASK_RUNNING");
    let script = "ls /tmp /dev/shm; ps | grep -c '[s]leep 1000'; ls /mnt/mesos/sandbox; true";
    assert_eq!(cluster.run_in_image(&image, script), "/dev/shm:\n\n/tmp:\n0\nstderr\nstdout\n");
    scheduler.kill("one");
    scheduler.wait_for_end("one");
}
