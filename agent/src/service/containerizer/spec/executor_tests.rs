//! Container specs of executors, and of tasks in groups.

use std::sync::Arc;

use expect_test::expect;
use model::{Milli, Resources, Role};
use runtime::AttachedNetwork;

use super::tests::{defaults, launch_of, overlay, run, task, with_linux};
use super::*;

/// The program of a default executor, and that of a task in it.
fn group(task: v1::TaskInfo) -> [Program; 2] {
    let executor = Arc::new(v1::ExecutorInfo::default());
    let parent = Arc::new(run("e", "top"));
    let task = Program::GroupTask { parent, executor: executor.clone(), task: Arc::new(task) };
    [Program::Shared(executor), task]
}

fn prepared(network: Network) -> Prepared<'static> {
    Prepared {
        sandbox: Path::new("/srv/s"),
        nested: None,
        image: None,
        network,
        address: None,
        gateway: None,
        agent_port: None,
        token: None,
        sandboxes: "/srv".into(),
    }
}

#[test]
fn tasks_in_a_group_share_the_executors_container_setup() {
    let overhead = Overhead { cpus: Milli::from_millis(100), mem: Milli::ZERO };
    let config = Config { overhead, ..defaults() };
    let top = runtime::ContainerId::new("top").unwrap();
    let of = |program: Program| {
        let launch = launch_of(program, model::resources::parse("cpus:1", &Role::star()).unwrap());
        spec(&config, &launch, &prepared(Network::Container(top.clone()))).unwrap()
    };
    let [shared, inner] = group(task("cpus:1")).map(of);
    assert_eq!((shared.kind, shared.argv.len(), shared.sandbox), (ContainerKind::Shared, 0, None));
    assert_eq!(shared.hidden.as_deref(), Some(Path::new("/srv")));
    assert_eq!((inner.kind, inner.argv.len()), (ContainerKind::Command, 3));
    assert_eq!(inner.isolation.network, Network::Container(top.clone()));
    assert_eq!(inner.shares_ipc_with.as_ref(), Some(&top));
    assert_eq!((inner.cwd.as_path(), inner.hidden), (Path::new("/srv/s"), Some("/srv".into())));
    assert_eq!(inner.limits.cpu_request_milli, Some(1000), "the overhead is for command tasks");
    let private = v1::LinuxInfo { ipc_mode: Some(IpcMode::Private.into()), ..Default::default() };
    let [_, inner] = group(with_linux(private)).map(of);
    assert_eq!((inner.shares_ipc_with, inner.isolation.ipc), (None, true));
}

/// Recorded case 2-group/no-command.
#[test]
fn a_task_in_a_group_without_a_command_is_started_and_fails() {
    let argv = |task: v1::TaskInfo, image: Option<&(ImageConfig, Rootfs)>| {
        let [_, program] = group(task);
        let prepared = Prepared { image, ..prepared(Network::Host) };
        spec(&defaults(), &launch_of(program, Resources::none()), &prepared).unwrap().argv
    };
    let empty = v1::CommandInfo { value: Some(String::new()), ..Default::default() };
    for command in [None, Some(empty)] {
        let argv = argv(v1::TaskInfo { command, ..Default::default() }, None);
        assert_eq!(argv[..2], ["/bin/sh", "-c"]);
        assert!(argv[2].ends_with("exit 1") && argv[3].contains("The command is empty"), "{argv:?}");
    }
    let image = (ImageConfig { cmd: vec!["/serve".to_owned()], ..Default::default() }, overlay());
    assert_eq!(argv(v1::TaskInfo::default(), Some(&image)), ["/serve"]);
}

#[test]
fn container_options_are_validated_for_task_groups() {
    let linux = |share_cgroups, share_pid_namespace| {
        with_linux(v1::LinuxInfo { share_cgroups, share_pid_namespace, ..Default::default() })
    };
    let of = |task: v1::TaskInfo| {
        let [_, program] = group(task.clone());
        check(&program, &task)
    };
    assert_eq!(of(linux(Some(false), None)), Ok(()));
    assert_eq!(of(linux(None, Some(true))), Ok(()));
    let container = v1::ContainerInfo { hostname: Some("h".to_owned()), ..Default::default() };
    let named = v1::TaskInfo { container: Some(container), ..Default::default() };
    assert!(of(named).unwrap_err().contains("hostname"));
}

#[test]
fn task_groups_in_user_namespaces_get_no_host_files() {
    let ids = runtime::IdRange { base: 200_000, length: 65_536 };
    let config = Config { user_namespace: Some(ids), ..defaults() };
    let of = |program: &Program, image| {
        let prepared = Prepared { image, ..prepared(Network::Host) };
        spec(&config, &launch_of(program.clone(), Resources::none()), &prepared)
    };
    let [shared, inner] = group(task("cpus:1"));
    let pause = of(&shared, None).unwrap();
    assert_eq!((pause.user_namespace, pause.rootfs), (Some(ids), Rootfs::Empty));
    let image = (ImageConfig::default(), overlay());
    assert_eq!(of(&inner, Some(&image)).unwrap().user_namespace, Some(ids));
    assert!(of(&inner, None).unwrap_err().contains("no image"));
}

/// The variables of a program that are not the operator's.
fn variables(config: &Config, program: Program, prepared: &Prepared<'_>, checkpoint: bool) -> String {
    let mut launch = launch_of(program, Resources::none());
    Arc::make_mut(&mut launch.framework).checkpoint = Some(checkpoint);
    let variables = environment::variables(config, &launch, prepared, prepared.sandbox);
    let mut lines: Vec<String> = variables.iter().map(|(name, value)| format!("{name}={value}")).collect();
    lines.sort();
    lines.join("\n")
}

/// Recorded cases 1-executor/environment, environment-checkpoint and 2-group/environment.
#[test]
fn executors_get_the_mesos_environment_variables() {
    let mut executor = v1::ExecutorInfo::default();
    let config = defaults();
    let custom = Program::Executor(Arc::new(executor.clone()));
    expect![[r#"
        LIBPROCESS_IP=10.0.0.1
        LIBPROCESS_PORT=0
        MESOS_AGENT_ENDPOINT=10.0.0.1:5051
        MESOS_CHECKPOINT=0
        MESOS_DIRECTORY=/srv/s
        MESOS_EXECUTOR_ID=t
        MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD=5secs
        MESOS_FRAMEWORK_ID=F
        MESOS_HTTP_COMMAND_EXECUTOR=0
        MESOS_SANDBOX=/srv/s
        MESOS_SLAVE_ID=A-S0
        MESOS_SLAVE_PID=slave(1)@10.0.0.1:5051"#]]
    .assert_eq(&variables(&config, custom, &prepared(Network::Host), false));
    executor.shutdown_grace_period = Some(v1::DurationInfo { nanoseconds: 2_500_000_000 });
    let with_token = Prepared { token: Some("a.b.c".to_owned()), ..prepared(Network::Host) };
    let all = variables(&config, Program::Executor(Arc::new(executor)), &with_token, true);
    for expected in [
        "MESOS_CHECKPOINT=1",
        "MESOS_RECOVERY_TIMEOUT=15mins",
        "MESOS_SUBSCRIPTION_BACKOFF_MAX=2secs",
        "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD=2500ms",
        "MESOS_EXECUTOR_AUTHENTICATION_TOKEN=a.b.c",
    ] {
        assert!(all.lines().any(|line| line == expected), "{expected}: {all}");
    }
    let [_, inner] = group(task("cpus:1"));
    expect![[r#"
        MESOS_ALLOCATION_ROLE=web
        MESOS_CONTAINER_IP=10.0.0.1
        MESOS_SANDBOX=/srv/s"#]]
    .assert_eq(&variables(&config, inner, &prepared(Network::Host), true));
}

#[test]
fn executors_in_a_private_network_reach_an_agent_on_loopback() {
    let in_bridge = Prepared {
        gateway: Some([10, 215, 0, 1].into()),
        ..prepared(Network::Attached(AttachedNetwork::default()))
    };
    let of = |ip: [u8; 4]| {
        let mut config = defaults();
        config.listen.ip = ip.into();
        let custom = Program::Executor(Arc::default());
        let all = variables(&config, custom, &in_bridge, false);
        let wanted = ["LIBPROCESS_IP", "MESOS_AGENT_ENDPOINT"];
        all.lines()
            .filter(|line| wanted.iter().any(|name| line.starts_with(name)))
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(of([127, 0, 0, 1]), "LIBPROCESS_IP=0.0.0.0 MESOS_AGENT_ENDPOINT=10.215.0.1:5051");
    assert_eq!(of([10, 0, 0, 1]), "LIBPROCESS_IP=0.0.0.0 MESOS_AGENT_ENDPOINT=10.0.0.1:5051");
}

#[test]
fn executors_in_a_overlay_network_have_a_socket_of_their_own() {
    let network = Network::Attached(AttachedNetwork::default());
    let with_socket = Prepared { agent_port: Some(40_000), ..prepared(network) };
    let all = variables(&defaults(), Program::Executor(Arc::default()), &with_socket, false);
    for expected in ["LIBPROCESS_IP=0.0.0.0", "MESOS_AGENT_ENDPOINT=127.0.0.1:40000"] {
        assert!(all.lines().any(|line| line == expected), "{expected}: {all}");
    }
}
