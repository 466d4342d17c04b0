//! Container specs of various tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use expect_test::expect;
use model::Resources;
use runtime::{IdRange, Limits, WindowSize};
use wire::v1::container_info::Type as ContainerType;
use wire::v1::r_limit_info::r_limit::Type as RlimitType;

use super::*;
use crate::config::tests::with;
use crate::config::{HostDefaults, Privileges};
use crate::logic::RunId;

/// The configuration of an agent with few flags.
pub(in crate::service::containerizer) fn defaults() -> Config {
    let mut config = with(&[]).unwrap();
    config.listen.ip = [10, 0, 0, 1].into();
    Config {
        isolation: Isolation::default(),
        limits: Limits::default(),
        host_defaults: HostDefaults::default(),
        cgroups_enable_cfs: false,
        environment: BTreeMap::from([
            ("OPERATOR".to_owned(), "o".to_owned()),
            ("BOTH".to_owned(), "o".to_owned()),
        ]),
        privileges: Privileges {
            default: runtime::Capability::defaults(),
            bounding: runtime::Capability::defaults(),
            allow_privileged: false,
        },
        ..config
    }
}

/// Settings with which tasks run as the user of their image.
fn image_users() -> Config {
    let mut config = defaults();
    config.images.use_user = true;
    config
}

/// The launch of a command task.
pub(in crate::service::containerizer) fn launch(task: v1::TaskInfo) -> Launch {
    let resources = Resources::from_wire(&task.resources).unwrap();
    launch_of(Program::Task(Arc::new(task)), resources)
}

pub(in crate::service::containerizer) fn launch_of(program: Program, resources: Resources) -> Launch {
    Launch {
        run: Arc::new(run("t", "c1")),
        framework: Arc::new(v1::FrameworkInfo {
            user: "www".to_owned(),
            checkpoint: Some(true),
            ..Default::default()
        }),
        paths: Vec::new(),
        program,
        resources,
        grace: Duration::from_secs(3),
        epoch: 0,
        joined_network: None,
    }
}

pub(in crate::service::containerizer) fn run(executor: &str, container: &str) -> RunId {
    RunId {
        agent: "A-S0".into(),
        framework: "F".into(),
        executor: executor.into(),
        task: executor.into(),
        container: container.into(),
    }
}

/// The spec of a launch, for which the earlier steps have prepared this.
pub(in crate::service::containerizer) fn spec(
    config: &Config,
    launch: &Launch,
    sandbox: &Path,
    image: Option<&(ImageConfig, Rootfs)>,
    network: Network,
) -> Result<ContainerSpec, String> {
    let sandboxes = PathBuf::from("/srv");
    let (address, agent_port, token) = (None, None, None);
    super::spec(
        config,
        launch,
        &Prepared {
            sandbox,
            nested: None,
            image,
            network,
            address,
            gateway: None,
            agent_port,
            token,
            sandboxes,
        },
    )
}

/// Checks a command task.
fn check(task: &v1::TaskInfo) -> Result<(), String> {
    super::check(&Program::Task(Arc::new(task.clone())), task)
}

/// The limits of a command task.
fn limits_of(config: &Config, task: &v1::TaskInfo) -> Limits {
    let resources = Resources::from_wire(&task.resources).unwrap();
    let mut limits = super::limits(config, &resources, &task.limits, config.overhead).unwrap();
    super::raise_nominal_weight(&mut limits, task, &resources);
    limits
}

fn variable(name: &str, value: &str) -> v1::environment::Variable {
    v1::environment::Variable { name: name.to_owned(), value: Some(value.to_owned()), ..Default::default() }
}

pub(super) fn task(resources: &str) -> v1::TaskInfo {
    let variables = vec![variable("TASK", "t"), variable("BOTH", "t"), variable("PATH", "/task")];
    let mut resources = model::resources::parse(resources, &model::Role::star()).unwrap().to_wire();
    resources.iter_mut().for_each(|r| {
        r.allocation_info = Some(v1::resource::AllocationInfo { role: Some("web".to_owned()) });
    });
    v1::TaskInfo {
        resources,
        command: Some(v1::CommandInfo {
            value: Some("echo $HOME".to_owned()),
            environment: Some(v1::Environment { variables }),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn image() -> ImageConfig {
    ImageConfig {
        env: vec![("PATH".to_owned(), "/image".to_owned()), ("IMAGE".to_owned(), "i".to_owned())],
        working_dir: Some("/app".to_owned()),
        user: Some("nobody".to_owned()),
        volumes: vec!["/data".to_owned()],
        ..Default::default()
    }
}

pub(super) fn overlay() -> Rootfs {
    Rootfs::Overlay { lower: vec!["/l".into()], upper: "/u".into(), work: "/w".into() }
}

#[test]
fn the_host_network_gets_the_clusters_dns_only_while_egress_is_blocked() {
    let mut config = defaults();
    let server = SocketAddr::from(([10, 0, 0, 9], 6053));
    config.networks.dns.set(vec![server]);
    for (blocks_egress, expected) in [(false, vec![]), (true, vec![server.ip()])] {
        config.networks.blocks_egress = blocks_egress;
        let launch = launch(task("cpus:0.5;mem:64"));
        let spec = spec(&config, &launch, Path::new("/srv/s"), None, Network::Host).unwrap();
        assert_eq!(spec.host_network_dns, expected);
    }
}

#[test]
fn task_spec_combines_task_and_image_settings() {
    let image = image();
    let spec = spec(
        &defaults(),
        &launch(task("cpus:0.5;mem:64")),
        Path::new("/srv/s"),
        Some(&(image, overlay())),
        Network::Host,
    )
    .unwrap();
    let env: Vec<String> = spec.env.iter().map(|(name, value)| format!("{name}={value}")).collect();
    expect![[r#"
        PATH=/task
        IMAGE=i
        MESOS_FRAMEWORK_ID=F
        MESOS_EXECUTOR_ID=t
        MESOS_DIRECTORY=/srv/s
        MESOS_SANDBOX=/mnt/mesos/sandbox
        MESOS_SLAVE_ID=A-S0
        MESOS_SLAVE_PID=slave(1)@10.0.0.1:5051
        MESOS_AGENT_ENDPOINT=10.0.0.1:5051
        MESOS_CHECKPOINT=1
        MESOS_HTTP_COMMAND_EXECUTOR=0
        LIBPROCESS_PORT=0
        MESOS_RECOVERY_TIMEOUT=15mins
        MESOS_SUBSCRIPTION_BACKOFF_MAX=2secs
        MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD=5secs
        MESOS_TASK_ID=t
        MESOS_CONTAINER_ID=c1
        MESOS_AGENT_ID=A-S0
        MESOS_ALLOCATION_ROLE=web
        BOTH=t
        OPERATOR=o
        TASK=t"#]]
    .assert_eq(&env.join("\n"));
    assert_eq!(spec.argv, ["/bin/sh", "-c", "echo $HOME"]);
    assert_eq!((spec.cwd.to_str(), spec.user.as_deref()), (Some("/app"), Some("www")));
    assert_eq!(spec.rootfs, overlay());
    assert_eq!(spec.directories, [Path::new("/data")]);
    assert_eq!(spec.stdout.as_deref(), Some(Path::new("/srv/s/stdout")));
    let sandbox = spec.sandbox.unwrap();
    assert_eq!(
        (sandbox.source.to_str(), sandbox.target.to_str()),
        (Some("/srv/s"), Some("/mnt/mesos/sandbox"))
    );
}

#[test]
fn a_label_makes_root_the_default_working_directory() {
    let directory = |label: &str, working_dir: Option<&str>| {
        let mut task = task("cpus:1;mem:64");
        task.labels = Some(v1::Labels { labels: vec![v1::Label { key: label.to_owned(), value: None }] });
        let image = ImageConfig { working_dir: working_dir.map(str::to_owned), ..image() };
        let image = (image, overlay());
        spec(&defaults(), &launch(task), Path::new("/srv/s"), Some(&image), Network::Host).unwrap().cwd
    };
    assert_eq!(directory("other", None), Path::new("/mnt/mesos/sandbox"));
    assert_eq!(directory(::api::labels::ROOT_WORKDIR_LABEL, None), Path::new("/"));
    assert_eq!(directory(::api::labels::ROOT_WORKDIR_LABEL, Some("/app")), Path::new("/app"));
}

#[test]
fn task_without_an_image_starts_in_its_sandbox() {
    let spec =
        spec(&defaults(), &launch(task("cpus:1;mem:64")), Path::new("/srv/s"), None, Network::Host).unwrap();
    assert_eq!((spec.rootfs, spec.cwd.to_str()), (Rootfs::Host, Some("/srv/s")));
    assert!(spec.env.contains(&("MESOS_SANDBOX".to_owned(), "/srv/s".to_owned())));
}

#[test]
fn user_is_selected_from_task_framework_or_image() {
    let image = image();
    let of = |defaults: &Config, task_user: Option<&str>, framework: &str| {
        let mut task = task("cpus:1");
        task.command.as_mut().unwrap().user = task_user.map(str::to_owned);
        let mut launch = launch(task);
        Arc::make_mut(&mut launch.framework).user = framework.to_owned();
        spec(defaults, &launch, Path::new("/s"), Some(&(image.clone(), overlay())), Network::Host)
            .map(|spec| spec.user)
    };
    let user = |defaults: &Config, task_user: Option<&str>| of(defaults, task_user, "www").unwrap();
    assert_eq!(user(&defaults(), Some("me")).as_deref(), Some("me"));
    assert_eq!(user(&defaults(), Some("root")), None);
    assert_eq!(user(&defaults(), None).as_deref(), Some("www"));
    assert_eq!(user(&image_users(), None).as_deref(), Some("nobody"));
    assert_eq!(user(&Config { switch_user: false, ..defaults() }, Some("me")), None);
    // An empty name means no user, and must not mean root.
    assert_eq!(user(&defaults(), Some("")).as_deref(), Some("www"));
    assert_eq!(user(&image_users(), Some("")).as_deref(), Some("nobody"));
    for task_user in [None, Some("")] {
        assert!(of(&defaults(), task_user, "").unwrap_err().contains("No user"), "{task_user:?}");
        assert_eq!(of(&Config { switch_user: false, ..defaults() }, task_user, ""), Ok(None));
    }
}

/// As in Docker: the app's user, else the image's.
#[test]
fn a_container_of_type_docker_has_the_user_of_its_image() {
    let of = |task_user: Option<&str>, user: Option<&str>| {
        let mut task = task("cpus:1");
        task.command.as_mut().unwrap().user = task_user.map(str::to_owned);
        let mut container = v1::ContainerInfo::default();
        container.set_type(ContainerType::Docker);
        task.container = Some(container);
        let image = ImageConfig { user: user.map(str::to_owned), ..image() };
        let image = Some(&(image, overlay()));
        spec(&defaults(), &launch(task), Path::new("/s"), image, Network::Host).unwrap().user
    };
    assert_eq!(of(None, Some("nobody")).as_deref(), Some("nobody"));
    assert_eq!(of(Some("me"), Some("nobody")).as_deref(), Some("me"));
    assert_eq!(of(None, Some("")).as_deref(), Some("www"));
    assert_eq!(of(None, None).as_deref(), Some("www"));
}

#[test]
fn stdin_is_null_a_pipe_or_a_terminal_as_requested() {
    let of = |change: &dyn Fn(&mut v1::TaskInfo)| {
        let mut task = task("cpus:1");
        change(&mut task);
        assert_eq!(check(&task), Ok(()));
        spec(&defaults(), &launch(task), Path::new("/s"), None, Network::Host).unwrap().stdin
    };
    let on_terminal = |task: &mut v1::TaskInfo| {
        let tty_info = Some(v1::TtyInfo::default());
        task.container = Some(v1::ContainerInfo { tty_info, ..Default::default() });
    };
    assert_eq!((of(&|_| {}), of(&model::task_input::open)), (Stdin::Null, Stdin::Pipe));
    assert_eq!(of(&on_terminal), Stdin::Terminal(WindowSize { rows: 24, columns: 80 }));
}

#[test]
fn limits_are_set_as_in_mesos() {
    let limits = |resources: &str, limits: &[(&str, f64)], cfs: bool| {
        let mut task = task(resources);
        task.limits = limits
            .iter()
            .map(|(name, value)| ((*name).to_owned(), v1::value::Scalar { value: *value }))
            .collect();
        let defaults = Config { cgroups_enable_cfs: cfs, ..defaults() };
        let limits = limits_of(&defaults, &task);
        format!(
            "cpu {:?}..{:?} mem {:?}..{:?}",
            limits.cpu_request_milli,
            limits.cpu_limit_milli,
            limits.memory_request_bytes,
            limits.memory_limit_bytes
        )
    };
    const MB: u64 = 1 << 20;
    for (resources, given, cfs, expected) in [
        ("cpus:0.5;mem:64", &[][..], false, format!("cpu Some(500)..None mem Some({0})..Some({0})", 64 * MB)),
        ("cpus:0.5;mem:64", &[], true, format!("cpu Some(500)..Some(500) mem Some({0})..Some({0})", 64 * MB)),
        ("cpus:0.001;mem:1", &[], true, format!("cpu Some(1)..Some(10) mem Some({0})..Some({0})", 32 * MB)),
        (
            "cpus:1;mem:64",
            &[("cpus", 2.0), ("mem", 128.0)],
            false,
            format!("cpu Some(1000)..Some(2000) mem Some({})..Some({})", 64 * MB, 128 * MB),
        ),
        (
            "cpus:1;mem:64",
            &[("cpus", f64::INFINITY), ("mem", f64::INFINITY)],
            true,
            format!("cpu Some(1000)..None mem Some({})..None", 64 * MB),
        ),
        ("disk:1", &[], true, "cpu None..Some(10) mem None..None".to_owned()),
    ] {
        assert_eq!(limits(resources, given, cfs), expected, "{resources} {given:?} {cfs}");
    }
}

#[test]
fn a_service_with_a_nominal_request_has_the_default_weight() {
    for (cpus, limit, key, weight) in [
        (0.01, f64::INFINITY, "tepui.stack", 100),
        (0.01, f64::INFINITY, "other", 10),
        (0.01, 1.0, "tepui.stack", 10),
        (0.05, f64::INFINITY, "tepui.stack", 50),
    ] {
        let mut task = task(&format!("cpus:{cpus};mem:64"));
        task.limits.insert("cpus".to_owned(), v1::value::Scalar { value: limit });
        let label = v1::Label { key: key.to_owned(), value: Some("shop".to_owned()) };
        task.labels = Some(v1::Labels { labels: vec![label] });
        assert_eq!(limits_of(&defaults(), &task).cpu_request_milli, Some(weight), "{cpus} {limit} {key}");
    }
}

/// Mesos: the command executor has 0.1 CPUs and 32 MB of its own, so that tightly sized tasks have a little more.
#[test]
fn an_overhead_is_added_to_requests_and_limits() {
    let overhead = Overhead { cpus: model::Milli::from_millis(100), mem: model::Milli::from_millis(32_000) };
    let defaults = Config { overhead, cgroups_enable_cfs: true, ..defaults() };
    let mut task = task("cpus:1;mem:64");
    let of = |task: &v1::TaskInfo| limits_of(&defaults, task);
    let all = of(&task);
    assert_eq!((all.cpu_request_milli, all.cpu_limit_milli), (Some(1100), Some(1100)));
    assert_eq!((all.memory_request_bytes, all.memory_limit_bytes), (Some(96 << 20), Some(96 << 20)));
    task.limits = [("mem", 100.0), ("cpus", f64::INFINITY)]
        .map(|(name, value)| (name.to_owned(), v1::value::Scalar { value }))
        .into();
    assert_eq!((of(&task).memory_limit_bytes, of(&task).cpu_limit_milli), (Some(132 << 20), None));
}

#[test]
fn unsupported_and_invalid_settings_are_reported() {
    let of = |change: &dyn Fn(&mut v1::TaskInfo)| {
        let mut task = task("cpus:1");
        change(&mut task);
        check(&task).err().unwrap_or_default()
    };
    assert_eq!(of(&|_| {}), "");
    assert!(of(&|task| task.health_check = Some(Default::default())).contains("health_check can't be used"));
    assert!(of(&|task| task.check = Some(Default::default())).contains("check can't be used"));
}

#[test]
fn checks_run_inside_the_container() {
    let mut info = task("cpus:1");
    info.health_check = Some(v1::HealthCheck { command: info.command.clone(), ..Default::default() });
    let mut check = v1::CheckInfo { tcp: Some(v1::check_info::Tcp { port: 80 }), ..Default::default() };
    check.set_type(v1::check_info::Type::Tcp);
    info.check = Some(check);
    let spec = spec(&defaults(), &launch(info), Path::new("/s"), None, Network::Host).unwrap();
    assert!(matches!(spec.health_check.unwrap().check.probe, runtime::Probe::Command(_)));
    assert!(matches!(spec.check.unwrap().probe, runtime::Probe::Tcp(_)));
}

#[test]
fn rlimits_need_both_soft_and_hard_values() {
    let limits = |soft: Option<u64>, hard: Option<u64>| {
        let mut limit = v1::r_limit_info::RLimit { soft, hard, ..Default::default() };
        limit.set_type(RlimitType::RlmtNofile);
        let mut task = task("cpus:1");
        let rlimit_info = Some(v1::RLimitInfo { rlimits: vec![limit] });
        task.container = Some(v1::ContainerInfo { rlimit_info, ..Default::default() });
        super::rlimits(&task)
            .map(|limits| format!("{} {} {}", limits[0].name, limits[0].soft, limits[0].hard))
    };
    assert_eq!(limits(Some(1), Some(2)).unwrap(), "RLIMIT_NOFILE 1 2");
    assert_eq!(limits(None, None).unwrap(), format!("RLIMIT_NOFILE {0} {0}", u64::MAX));
    assert!(limits(Some(3), Some(2)).is_err() && limits(Some(1), None).is_err());
}

pub(super) fn with_linux(linux: v1::LinuxInfo) -> v1::TaskInfo {
    let container = v1::ContainerInfo { linux_info: Some(linux), ..Default::default() };
    v1::TaskInfo { container: Some(container), ..task("cpus:1;mem:64") }
}

/// isolators.md: namespaces/pid and namespaces/ipc share with the agent, refused when that is disallowed.
#[test]
fn sharing_with_the_host_requires_operator_permission() {
    let pid = with_linux(v1::LinuxInfo { share_pid_namespace: Some(true), ..Default::default() });
    let ipc = with_linux(v1::LinuxInfo { ipc_mode: Some(IpcMode::ShareParent.into()), ..Default::default() });
    for (task, flag) in [
        (&pid, "--no-disallow_sharing_agent_pid_namespace"),
        (&ipc, "--no-disallow_sharing_agent_ipc_namespace"),
    ] {
        let why = isolation(&defaults(), task).unwrap_err();
        assert!(why.contains(flag), "{why}");
    }
    let open = Config { shares_pid: true, shares_ipc: true, ..defaults() };
    let of = |task| isolation(&open, task).unwrap();
    assert_eq!((of(&pid).pid, of(&pid).ipc), (false, true));
    assert_eq!((of(&ipc).pid, of(&ipc).ipc), (true, false));
    assert_eq!(of(&task("cpus:1")), open.isolation);
}

/// isolators.md: shm_size only with PRIVATE.
#[test]
fn shm_size_requires_private_ipc_mode() {
    let linux = |mode: Option<IpcMode>, size| v1::LinuxInfo {
        ipc_mode: mode.map(Into::into),
        shm_size: size,
        ..Default::default()
    };
    let of = |linux| shm_bytes(&Config { shm_bytes: Some(7), ..defaults() }, &with_linux(linux));
    assert_eq!(of(linux(Some(IpcMode::Private), Some(2))), Ok(Some(2 << 20)));
    assert_eq!(of(linux(Some(IpcMode::Private), None)), Ok(Some(7)));
    assert_eq!(of(linux(None, None)), Ok(Some(7)));
    for mode in [None, Some(IpcMode::ShareParent)] {
        assert!(of(linux(mode, Some(2))).unwrap_err().contains("only with ipc_mode PRIVATE"));
    }
}

/// behaviour.md section 5: share_cgroups=false on a task that is in no group is an error.
#[test]
fn share_cgroups_is_only_valid_in_task_groups() {
    let linux = |share| with_linux(v1::LinuxInfo { share_cgroups: share, ..Default::default() });
    assert!(check(&linux(Some(false))).unwrap_err().contains("share_cgroups"));
    assert_eq!(check(&linux(Some(true))), Ok(()));
    assert_eq!(check(&linux(None)), Ok(()));
}

/// isolators.md: isolation that an operator sets is never dropped silently.
#[test]
fn user_namespace_requires_an_image_and_no_shared_namespaces() {
    let ids = IdRange { base: 200_000, length: 65_536 };
    let defaults = Config { user_namespace: Some(ids), shares_pid: true, shares_ipc: true, ..defaults() };
    let image = image();
    let of = |task: v1::TaskInfo, image: Option<&(ImageConfig, Rootfs)>| {
        spec(&defaults, &launch(task), Path::new("/s"), image, Network::Host)
    };
    let mapped = of(task("cpus:1"), Some(&(image.clone(), overlay()))).unwrap();
    assert_eq!(mapped.user_namespace, Some(ids));
    let why = of(task("cpus:1"), None).unwrap_err();
    assert!(why.contains("no image") && why.contains("namespaces/user"), "{why}");
    let pid = with_linux(v1::LinuxInfo { share_pid_namespace: Some(true), ..Default::default() });
    let ipc = with_linux(v1::LinuxInfo { ipc_mode: Some(IpcMode::ShareParent.into()), ..Default::default() });
    for (task, word) in [(pid, "share_pid_namespace"), (ipc, "SHARE_PARENT")] {
        let why = of(task, Some(&(image.clone(), overlay()))).unwrap_err();
        assert!(why.contains(word) && why.contains("namespaces/user"), "{why}");
    }
}

#[test]
fn oom_score_and_process_limit_follow_the_host_unless_the_task_sets_them() {
    let host_defaults = HostDefaults { memory: Some(1 << 30), processes: Some(375) };
    let config = Config { host_defaults, ..defaults() };
    let settings = |key: &str, value: &str| {
        let mut task = task("cpus:1;mem:128");
        task.limits.insert("mem".to_owned(), v1::value::Scalar { value: f64::INFINITY });
        let docker = task.container.get_or_insert_default().docker.get_or_insert_default();
        docker.parameters.push(v1::Parameter { key: key.to_owned(), value: value.to_owned() });
        let spec = spec(&config, &launch(task), Path::new("/s"), None, Network::Host).unwrap();
        (spec.oom_score_adj, spec.limits.pids_max)
    };

    assert_eq!(settings("memory", "256m"), (875, Some(375)));
    assert_eq!(settings("memory", "128m"), (0, Some(375)));
    assert_eq!(settings("oom-score-adj", "0"), (0, Some(375)));
    assert_eq!(settings("pids-limit", "1000"), (875, Some(1000)));
    assert_eq!(settings("pids-limit", "9000"), (875, Some(4096)));
}

#[test]
fn operator_limits_apply_to_every_container() {
    let limits = Limits { cpuset_cpus: Some("0".to_owned()), io_weight: Some(7), ..Limits::default() };
    let defaults = Config { limits, ..defaults() };
    let all = limits_of(&defaults, &task("cpus:1;mem:64"));
    assert_eq!((all.cpuset_cpus.as_deref(), all.io_weight), (Some("0"), Some(7)));
    assert_eq!((all.cpu_request_milli, all.pids_max), (Some(1000), Some(4096)));
}
