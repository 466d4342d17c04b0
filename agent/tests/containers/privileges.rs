//! Options of `docker run`, capabilities and privileged containers.

use std::collections::BTreeSet;
use std::fs;

use wire::v1;
use wire::v1::capability_info::Capability;
use wire::v1::container_info::DockerInfo;

use crate::common::{framework, lines, task};
use crate::lifecycle::with_image;
use crate::world::{Scenario, World};

pub const SCENARIOS: &[(&str, Scenario)] = &[
    ("docker_run_options_are_applied", |world| Box::pin(parameters(world))),
    ("options_without_mesos_fields_are_applied", |world| Box::pin(runtime_options(world))),
    ("tasks_get_only_allowed_capabilities", |world| Box::pin(capabilities(world))),
    ("privileged_containers_require_allow_privileged", |world| Box::pin(privileged(world))),
    ("docker_task_runs_as_the_image_user", |world| Box::pin(image_user(world))),
];

/// The default capabilities and NET_RAW.
const WITH_NET_RAW: &str = "CHOWN,DAC_OVERRIDE,FOWNER,FSETID,KILL,SETGID,SETUID,SETPCAP,NET_BIND_SERVICE,NET_RAW,\
                            SYS_CHROOT,AUDIT_WRITE,SETFCAP";
/// Prints the capability sets of its process.
const SETS: &str =
    "while read name value; do case $name in Cap[BE]*) echo $name $value ;; esac; done </proc/self/status";

fn with_docker(task: v1::TaskInfo, docker: DockerInfo) -> v1::TaskInfo {
    let mut container = v1::ContainerInfo { docker: Some(docker), ..Default::default() };
    container.set_type(v1::container_info::Type::Docker);
    v1::TaskInfo { container: Some(container), ..task }
}

fn with_parameters(task: v1::TaskInfo, image: &str, parameters: &[(&str, &str)]) -> v1::TaskInfo {
    let parameter =
        |(key, value): &(&str, &str)| v1::Parameter { key: (*key).to_owned(), value: (*value).to_owned() };
    let docker = DockerInfo {
        image: image.to_owned(),
        parameters: parameters.iter().map(parameter).collect(),
        ..Default::default()
    };
    with_docker(task, docker)
}

/// Runs a task to its end, and returns the last status as a line.
async fn end(world: &mut World, task: v1::TaskInfo) -> String {
    let id = task.task_id.value.clone();
    world.master.run(&framework("F", true), task).await;
    loop {
        let last = world.master.until_end().await.pop().unwrap();
        // After a restart the end of an earlier task may be reported again.
        if last.task_id.value == id {
            return lines(&[last]).remove(0);
        }
    }
}

/// Runs a task that succeeds, and returns its output.
async fn output(world: &mut World, task: v1::TaskInfo) -> String {
    let id = task.task_id.value.clone();
    assert_eq!(Box::pin(end(world, task)).await, "TASK_FINISHED: Command exited with status 0");
    world.output(&id, "stdout")
}

/// Runs a task that the agent refuses, and returns the reason.
async fn refusal(world: &mut World, task: v1::TaskInfo) -> String {
    let last = Box::pin(end(world, task)).await;
    assert!(last.starts_with("TASK_ERROR REASON_TASK_INVALID: "), "{last}");
    last
}

async fn parameters(world: &mut World) {
    world.start().await;
    let image = world.image();
    let command = "echo $A $B; cat /proc/sys/kernel/hostname; id -u; ulimit -n; ulimit -Hn
        while read of at type options rest; do [ $at != /dev/shm ] || echo $options; done </proc/mounts";
    let arguments = [
        ("env", "A=1"),
        ("env", "B=two words"),
        ("hostname", "web-1"),
        ("user", "web"),
        ("ulimit", "nofile=100:200"),
        ("shm-size", "3m"),
    ];
    let printed = output(world, with_parameters(task("t", command), &image, &arguments)).await;
    let (lines, mount) = printed.trim_end().rsplit_once('\n').unwrap();
    assert_eq!(lines, "1 two words\nweb-1\n33\n100\n200");
    assert!(mount.contains("size=3072k"), "{mount}");
    let why = refusal(world, with_parameters(task("u", "true"), &image, &[("link", "db")])).await;
    assert!(why.contains("'link' is not supported"), "{why}");
}

async fn runtime_options(world: &mut World) {
    world.start().await;
    let image = world.image();
    let command = "id -G; cat /proc/sys/kernel/shmmax /proc/self/oom_score_adj; tail -n1 /etc/hosts
        tail -n2 /etc/resolv.conf; touch /new 2>/dev/null || echo read-only;";
    let arguments = [
        ("user", "0:0"),
        ("group-add", "998"),
        ("sysctl", "kernel/shmmax=12345"),
        ("oom-score-adj", "7"),
        ("add-host", "db:192.0.2.5"),
        ("dns", "192.0.2.53"),
        ("dns-search", "shop.example"),
        ("read-only", "true"),
        ("cap-drop", "ALL"),
        ("cap-add", "CHOWN"),
        ("volume-driver", "local"),
    ];
    let printed =
        output(world, with_parameters(task("t", &format!("{command} {SETS}")), &image, &arguments)).await;
    let expected = "0 998\n12345\n7\n192.0.2.5\tdb\nnameserver 192.0.2.53\nsearch shop.example\nread-only\n\
                    CapEff: 0000000000000001\nCapBnd: 0000000000000001\n";
    assert_eq!(printed, expected);

    let on_host = with_parameters(task("u", "true"), &image, &[("sysctl", "net.core.somaxconn=4096")]);
    let why = Box::pin(end(world, on_host)).await;
    assert!(why.contains("needs a container with its own network namespace"), "{why}");

    let trapping = task("v", "trap 'echo stopped; exit' USR1; while true; do sleep 0.1; done");
    let mut stopped = with_parameters(trapping, &image, &[("stop-signal", "SIGUSR1")]);
    stopped.max_completion_time = Some(v1::DurationInfo { nanoseconds: 2_000_000_000 });
    Box::pin(end(world, stopped)).await;
    assert_eq!(world.output("v", "stdout"), "stopped\n");
}

async fn capabilities(world: &mut World) {
    world.start().await;
    let image = world.image();
    let added = |id: &str| with_parameters(task(id, SETS), &image, &[("cap-add", "NET_RAW")]);
    let why = refusal(world, added("refused")).await;
    assert!(why.contains("forbids: NET_RAW; start the agent with --bounding_capabilities=CHOWN,"), "{why}");
    world.stop().await;

    world.flags = vec![("bounding_capabilities", WITH_NET_RAW)];
    world.start().await;
    let with = |name: &str, set: &str| format!("{name}: {set}\n");
    let raw = "00000000a00425fb";
    assert_eq!(output(world, added("added")).await, with("CapEff", raw) + &with("CapBnd", raw));
    // Mesos: other users than root also get the effective capabilities.
    for user in ["root", "web"] {
        let mut task = with_image(task(user, SETS), &image);
        task.command.as_mut().unwrap().user = Some(user.to_owned());
        let info = v1::CapabilityInfo { capabilities: vec![Capability::NetRaw.into()] };
        let linux = v1::LinuxInfo { effective_capabilities: Some(info), ..Default::default() };
        task.container.as_mut().unwrap().linux_info = Some(linux);
        let set = "0000000000002000";
        assert_eq!(output(world, task).await, with("CapEff", set) + &with("CapBnd", set), "{user}");
    }
}

async fn privileged(world: &mut World) {
    world.start().await;
    let image = world.image();
    let privileged = |id: &str, command: &str| {
        let docker = DockerInfo { image: image.clone(), privileged: Some(true), ..Default::default() };
        with_docker(task(id, command), docker)
    };
    let why = refusal(world, privileged("refused", "true")).await;
    assert!(why.contains("docker.privileged") && why.contains("--allow_privileged"), "{why}");
    world.stop().await;

    world.flags = vec![("allow_privileged", "true")];
    world.start().await;
    let command =
        format!("{SETS}; ls /dev; echo other >/proc/sys/kernel/hostname; cat /proc/sys/kernel/hostname");
    let printed = output(world, privileged("t", &command)).await;
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let host_capabilities = status.lines().find_map(|line| line.strip_prefix("CapEff:\t")).unwrap();
    assert!(printed.starts_with(&format!("CapEff: {host_capabilities}\n")), "{printed}");
    assert!(printed.ends_with("\nother\n"), "{printed}");
    let inside: BTreeSet<&str> = printed.lines().collect();
    for entry in fs::read_dir("/dev").unwrap().flatten() {
        use std::os::unix::fs::FileTypeExt;
        let (kind, name) = (entry.file_type().unwrap(), entry.file_name().into_string().unwrap());
        if kind.is_block_device() || kind.is_char_device() && name != "console" {
            assert!(inside.contains(name.as_str()), "{name} is not in {printed}");
        }
    }
}

/// contract.md: containers of type DOCKER run as the image's user unless the app sets one.
async fn image_user(world: &mut World) {
    world.start().await;
    let layout = world.path("layout-with-user");
    crate::image::of_user(&layout, "web");
    let image = format!("oci:{}", layout.display());
    let docker = || DockerInfo { image: image.clone(), ..Default::default() };
    assert_eq!(output(world, with_docker(task("image", "id -u"), docker())).await, "33\n");
    let mut root_task = with_docker(task("own", "id -u"), docker());
    root_task.command.as_mut().unwrap().user = Some("root".to_owned());
    assert_eq!(output(world, root_task).await, "0\n");
    // Mesos: ignored in containers of type MESOS.
    assert_eq!(output(world, with_image(task("mesos", "id -u"), &image)).await, "0\n");
}
