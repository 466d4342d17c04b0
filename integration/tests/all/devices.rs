//! GPUs and other devices, on a host with made-up GPUs. No driver has their major number, so opening one fails with
//! ENXIO if it is allowed, and with EPERM if it isn't.

use std::fs;
use std::path::Path;
use std::process::Command;

use integration::images::{Layer, busybox};
use integration::process::check_output;
use integration::task::{executor, framework, scalar, shell, task_in};
use integration::{Cluster, Options, OrFail, Scheduler, eventually, needs};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The major of `nvidiactl` is stale, and the library is mounted below the image's link `/lib`.
const SPEC: &str = "kind: nvidia.com/gpu
devices:
  - {name: '0', containerEdits: {deviceNodes: [{path: /dev/nvidia0, hostPath: HOST/0}]}}
  - {name: '1', containerEdits: {deviceNodes: [{path: /dev/nvidia1, hostPath: HOST/1}]}}
containerEdits:
  env: [DRIVER=9]
  deviceNodes: [{path: /dev/nvidiactl, hostPath: HOST/255, major: 123}]
  mounts: [{hostPath: HOST/libcuda.so.9.1, containerPath: /lib/gpu/libcuda.so.9.1, options: [ro]}]
  hooks:
    - {path: nvidia-ctk, args: [nvidia-ctk, hook, update-ldcache, --folder, /lib/gpu]}
    - path: nvidia-ctk
      args: [nvidia-ctk, hook, create-symlinks, --link, 'libcuda.so.1::/lib/gpu/libcuda.so', --link, '../nvidiactl::/dev/by-id/c']
";

/// Prints the GPUs that can be opened through new nodes.
const OPENS: &str = "for n in 0 1; do mknod /dev/try$n c 120 $n; cat /dev/try$n 2>&1 | grep -q 'No such device' && echo gpu$n; done";

struct GpuHost {
    dir: TempDir,
    image: String,
}

impl GpuHost {
    fn new() -> GpuHost {
        needs!("cc", "mknod");
        let dir = tempfile::tempdir().or_fail("a directory");
        let script = "for n in 0 1 255; do mknod -m 600 $n c 120 $n; done; echo host >cache
            echo 'int answer = 42;' | cc -x c -shared -nostdlib -Wl,-soname,libcuda.so.1 -o libcuda.so.9.1 -";
        check_output(Command::new("sh").args(["-ec", script]).current_dir(dir.path()));
        let host = dir.path().display().to_string();
        fs::write(dir.path().join("nvidia.yaml"), SPEC.replace("HOST", &host)).or_fail("the spec");
        let links = Layer::new().link("lib", "usr/lib").link("etc/ld.so.cache", &format!("{host}/cache"));
        busybox().layer(links).write(&dir.path().join("image"));
        GpuHost { dir, image: format!("oci:{host}/image") }
    }

    fn cluster(&self, isolation: &str) -> Cluster {
        let host = self.dir.path().display();
        let options = Options::default()
            .agent(&format!("--isolation=cgroups,namespaces,{isolation}"))
            .agent(&format!("--cdi_spec_dirs={host}"))
            .agent(&format!("--task_devices={host}/255,a.com/fpga=0"))
            .agent("--effective_capabilities=MKNOD,DAC_OVERRIDE");
        Cluster::start_with(options)
    }

    /// A task with one GPU, which prints the GPUs that it can open and keeps running.
    fn task(&self, id: &str, offer: &Value) -> Value {
        let mut task =
            task_in(id, offer, shell(&format!("{OPENS}; echo done; exec sleep 1000")), &self.image);
        task["resources"].as_array_mut().or_fail("resources").push(scalar("gpus", 1.0));
        task
    }
}

fn gpu_scheduler(cluster: &Cluster) -> Scheduler {
    let mut info = framework();
    info["capabilities"].as_array_mut().or_fail("capabilities").push(json!({"type": "GPU_RESOURCES"}));
    Scheduler::subscribe(cluster.master(), info)
}

/// Declines offers until one has GPUs.
fn offer_with_gpus(scheduler: &mut Scheduler) -> Value {
    eventually("an offer with GPUs", || {
        let offer = scheduler.offer();
        if offer["resources"].as_array()?.iter().any(|resource| resource["name"] == "gpus") {
            return Some(offer);
        }
        let decline = json!({"offer_ids": [offer["id"]], "filters": {"refuse_seconds": 0.0}});
        scheduler.send(json!({"type": "DECLINE", "decline": decline}));
        None
    })
}

fn opened(sandbox: &Path) -> String {
    eventually("the task's output", || {
        Some(fs::read_to_string(sandbox.join("stdout")).ok()?.strip_suffix("\ndone\n")?.to_owned())
    })
}

#[test]
#[ignore = "needs root"]
fn gpu_assignments_stay_exclusive_after_an_agent_crash() {
    let host = GpuHost::new();
    let mut cluster = host.cluster("gpu/nvidia");
    let mut scheduler = gpu_scheduler(&cluster);
    scheduler.start(|offer| host.task("first", offer));
    scheduler.wait_for_running("first");
    assert_eq!(opened(&cluster.sandbox(scheduler.id(), "first")), "gpu0");
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    scheduler.resubscribe();
    let offer = offer_with_gpus(&mut scheduler);
    let pod = executor("pod", scheduler.id(), None);
    scheduler.launch_group(&offer, &pod, vec![host.task("second", &offer)]);
    scheduler.wait_for_running("second");
    assert_eq!(opened(&cluster.sandbox(scheduler.id(), "pod").join("tasks/second")), "gpu1");
    let containers = cluster.agent_state("/containers");
    let mut names: Vec<String> = containers
        .as_array()
        .or_fail("a list")
        .iter()
        .map(|container| container["tepui_gpus"].to_string())
        .collect();
    names.sort();
    assert_eq!(names, [r#"["nvidia.com/gpu=0"]"#, r#"["nvidia.com/gpu=1"]"#]);

    scheduler.kill("first");
    let offer = offer_with_gpus(&mut scheduler);
    scheduler.launch(&offer, vec![host.task("third", &offer)]);
    scheduler.wait_for_running("third");
    assert_eq!(opened(&cluster.sandbox(scheduler.id(), "third")), "gpu0");
}

/// Checks the driver's files as an unprivileged user.
fn check_driver(host: &GpuHost, cluster: &Cluster) {
    let script = "echo $DRIVER; readlink -f /lib/gpu/libcuda.so; grep -q libcuda.so.1 /etc/ld.so.cache && cat /dev/by-id/c 2>&1";
    let result =
        cluster.run(&["--quiet", "--gpus=1", "--user=web", &host.image, "sh", "-c", script]).expect(1);
    let expected =
        "9\n/usr/lib/gpu/libcuda.so.9.1\ncat: can't open '/dev/by-id/c': No such device or address\n";
    assert_eq!(result.stdout, expected, "{}", result.stderr);
    assert_eq!(fs::read_to_string(host.dir.path().join("cache")).or_fail("the host's file"), "host\n");
}

#[test]
#[ignore = "needs root"]
fn tasks_get_only_the_devices_that_they_may_request() {
    let host = GpuHost::new();
    let cluster = host.cluster("gpu/cdi");
    check_driver(&host, &cluster);
    let before = cluster.inventory();
    let run = |flag: &str, script: &str| cluster.run(&["--quiet", flag, &host.image, "sh", "-c", script]);
    assert_eq!(run("--env=NVIDIA_VISIBLE_DEVICES=all", &format!("{OPENS}; true")).expect(0).stdout, "");
    let node = format!("--device={}:/dev/a:r", host.dir.path().join("255").display());
    let errors = run(&node, "cat /dev/a; echo >/dev/a; true").expect(0).stderr;
    assert!(errors.contains("No such device or address") && errors.contains("not permitted"), "{errors}");
    fs::remove_file(host.dir.path().join("libcuda.so.9.1")).or_fail("removing the library");
    for (flag, why) in [
        ("--device=/dev/fuse", "the device /dev/fuse, which is not in this agent's --task_devices"),
        ("--device=a.com/fpga=0", "No CDI spec has the device a.com/fpga=0"),
        ("--gpus=1", "libcuda.so.9.1, which is missing; after a driver upgrade run nvidia-ctk cdi generate"),
    ] {
        let message = run(flag, "true").expect(1).stderr;
        assert!(message.contains(why) && message.lines().count() == 1, "{message}");
    }
    cluster.assert_nothing_left(&before);
}

mod system {
    use super::*;

    #[test]
    #[ignore = "needs root, idmapped mounts"]
    fn gpu_drivers_work_in_a_user_namespace() {
        let host = GpuHost::new();
        check_driver(&host, &host.cluster("gpu/cdi,namespaces/user"));
    }
}
