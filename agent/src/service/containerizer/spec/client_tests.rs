//! Container specs of API calls.

use std::sync::Arc;

use model::Resources;

use super::tests::{defaults, launch_of, overlay, task, with_linux};
use super::*;
use crate::logic::RunId;

fn prepared(network: Network) -> Prepared<'static> {
    let sandbox = Path::new("/srv/containers/alone");
    let (address, agent_port, token) = (None, None, None);
    Prepared {
        sandbox,
        nested: None,
        image: None,
        network,
        address,
        gateway: None,
        agent_port,
        token,
        sandboxes: "/srv/slaves".into(),
    }
}

/// The spec of a standalone container, or of one within `top`.
fn of(task: v1::TaskInfo, is_nested: bool) -> Result<ContainerSpec, String> {
    let top = Arc::new(RunId::of_client("top".into()));
    let parent = is_nested.then(|| SandboxName::of_run(top));
    let resources = Resources::from_wire(&task.resources).unwrap();
    let program = Program::Client { parent, task: Arc::new(task.clone()) };
    check(&program, &task)?;
    spec(&defaults(), &launch_of(program, resources), &prepared(Network::Host))
}

#[test]
fn standalone_containers_have_limits_of_their_own() {
    let alone = of(task("cpus:1;mem:64"), false).unwrap();
    assert_eq!(alone.limits.memory_limit_bytes, Some(64 << 20));
    assert_eq!((alone.shares_limits_with, alone.shares_ipc_with, alone.hidden), (None, None, None));
    assert_eq!(alone.isolation.controllers, Isolation::default().controllers);
    let mut config = defaults();
    config.cgroups_enable_cfs = true;
    let program = Program::Client { parent: None, task: Arc::default() };
    let launch = launch_of(program, Resources::none());
    let idle = spec(&config, &launch, &prepared(Network::Host)).unwrap();
    assert_eq!((idle.limits.cpu_limit_milli, idle.limits.memory_limit_bytes), (None, None));
}

#[test]
fn nested_containers_share_parent_limits_unless_they_set_their_own() {
    let top = runtime::ContainerId::new("top").unwrap();
    let inner = of(task("cpus:1"), true).unwrap();
    assert_eq!((inner.shares_limits_with.as_ref(), inner.shares_ipc_with.as_ref()), (Some(&top), Some(&top)));
    assert!(inner.isolation.controllers.is_empty());
    let unshared = v1::LinuxInfo { share_cgroups: Some(false), ..Default::default() };
    let inner = of(with_linux(unshared), true).unwrap();
    assert_eq!(inner.shares_limits_with, None);
    assert!(!inner.isolation.controllers.is_empty());
    let pid = v1::LinuxInfo { share_pid_namespace: Some(true), ..Default::default() };
    assert_eq!(inner.shares_pids_with, None);
    assert_eq!(of(with_linux(pid), true).unwrap().shares_pids_with, Some(top));
}

#[test]
fn api_containers_get_only_the_sandbox_variable() {
    let program = Program::Client { parent: None, task: Arc::default() };
    let launch = launch_of(program, Resources::none());
    let prepared = prepared(Network::Host);
    let variables = environment::variables(&defaults(), &launch, &prepared, prepared.sandbox);
    assert_eq!(variables, [("MESOS_SANDBOX".to_owned(), "/srv/containers/alone".to_owned())]);
}

#[test]
fn an_image_has_its_own_shm_without_an_ipc_namespace() {
    let image = (ImageConfig::default(), overlay());
    let top = Arc::new(RunId::of_client("top".into()));
    for (isolates_ipc, image, mode, expected) in [
        (false, Some(&image), None, true),
        (false, Some(&image), Some(IpcMode::ShareParent), false),
        (false, None, None, false),
        (true, Some(&image), None, false),
    ] {
        let mut config = Config { shares_ipc: true, ..defaults() };
        config.isolation.ipc = isolates_ipc;
        let mut task = task("cpus:1");
        task.container.get_or_insert_default().linux_info.get_or_insert_default().ipc_mode =
            mode.map(i32::from);

        for parent in [None, Some(SandboxName::of_run(top.clone()))] {
            let program = Program::Client { parent, task: Arc::new(task.clone()) };
            let launch = launch_of(program, Resources::from_wire(&task.resources).unwrap());
            let spec = spec(&config, &launch, &Prepared { image, ..prepared(Network::Host) }).unwrap();
            assert_eq!(spec.has_own_shm, expected, "{isolates_ipc} {mode:?}");
        }
    }
}
