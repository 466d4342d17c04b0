//! The ACCEPT calls of scenarios, with the tasks, groups and executors that they launch, and other operations.

use master::logic::SchedulerAction;
use model::{FrameworkId, Milli, OfferId, Resources, Role};
use sdk::operations as build;
use wire::v1;
use wire::v1::executor_info::Type as ExecutorType;
use wire::v1::offer::Operation;
use wire::v1::offer::operation::Type;

use crate::messages::{self, launch, launch_group, resources};
use crate::scenario::Scenario;
use crate::script::option;

/// Parses the operations of an ACCEPT:
/// ```text
/// f accepts O1,O2 [refuse=5]: t1 cpus:1;mem:64, t2 cpus:1 on=b, t3 cpus:1 executor=e/cpus:0.1;mem:32
/// f accepts O1: t1 cpus:1 network=vnet1/10.0.0.5
/// f accepts O1: t1 cpus:1 vip=/web:80 port=31000
/// f accepts O1: t1 cpus:1 + t2 cpus:1 group=e/cpus:0.1;mem:32;disk:1
/// f accepts O1: RESERVE disk:20 id=r, CREATE disk:10 volume=v shared, t1 cpus:1 reserved=disk:10 volume=v shared
/// ```
pub fn accept(line: &str, scenario: &Scenario) -> SchedulerAction {
    let (head, tail) = line.split_once(": ").unwrap_or((line, ""));
    let words: Vec<&str> = head.split_whitespace().collect();
    let offers: Vec<OfferId> = words[2].trim_end_matches(':').split(',').map(OfferId::from).collect();
    let operations = match tail.trim() {
        "" => Vec::new(),
        tasks => tasks.split(", ").map(|text| operation(text, &words, scenario)).collect(),
    };
    SchedulerAction::Accept {
        offers,
        operations,
        refuse_seconds: option(&words, "refuse").map(|seconds| seconds.parse().expect("seconds")),
    }
}

fn operation(text: &str, head: &[&str], scenario: &Scenario) -> Operation {
    let words: Vec<&str> = text.split_whitespace().collect();
    if let Some(kind) = Type::from_str_name(words[0]) {
        let id = option(&words, "id").map(|id| v1::OperationId { value: id.to_owned() });
        return Operation { id, ..conversion(kind, &words) };
    }
    let tasks = words.split(|word| *word == "+").map(|words| task(words, head, scenario)).collect();
    let Some(group) = option(&words, "group") else { return launch(tasks) };
    let framework = scenario.framework_id(head[0]);
    launch_group(executor_info(&framework, group, ExecutorType::Default, &words), tasks)
}

/// An operation on a reservation or a volume. Volumes are resized by 5 MB.
fn conversion(kind: Type, words: &[&str]) -> Operation {
    let all = reserved(words.get(1).copied().unwrap_or_default(), words);
    let resource = || all.iter().next().expect("a resource");
    let first = || Resources::from_iter([resource().clone()]);
    match kind {
        Type::Reserve => build::reserve(&all),
        Type::Unreserve => build::unreserve(&all),
        Type::Create => build::create(&first()),
        Type::Destroy => build::destroy(&first()),
        Type::GrowVolume => build::grow(resource(), Milli::from_millis(5000)),
        Type::ShrinkVolume => build::shrink(resource(), Milli::from_millis(5000)),
        _ => Operation { r#type: Some(kind.into()), ..Default::default() },
    }
}

/// Reserved resources, with the options `for=db by=principal volume=v shared`.
fn reserved(text: &str, options: &[&str]) -> Resources {
    let role = Role::new(option(options, "for").unwrap_or("db")).expect("a role");
    let principal = option(options, "by");
    let all = build::reserved(&resources(text), &role, principal, &[]);
    let Some(id) = option(options, "volume") else { return all };
    let volumes = all.iter().map(|disk| build::volume(disk, id, "data", principal));
    volumes.map(|volume| if options.contains(&"shared") { build::shared(volume) } else { volume }).collect()
}

fn task(words: &[&str], head: &[&str], scenario: &Scenario) -> v1::TaskInfo {
    let agent = option(words, "on").or_else(|| option(head, "on")).unwrap_or("a");
    let uses = words.get(1).filter(|word| word.contains(':')).map(|uses| resources(uses).to_wire());
    let more = option(words, "reserved").map(|text| reserved(text, words).to_wire());
    let framework = scenario.framework_id(head[0]);
    let executor = option(words, "executor")
        .map(|executor| executor_info(&framework, executor, ExecutorType::Custom, words));
    let command = v1::CommandInfo { value: Some("true".to_owned()), ..Default::default() };
    v1::TaskInfo {
        name: words[0].to_owned(),
        task_id: v1::TaskId { value: words[0].to_owned() },
        agent_id: (&scenario.agent_id(agent)).into(),
        resources: uses.into_iter().chain(more).flatten().collect(),
        command: executor.is_none().then_some(command),
        executor,
        container: option(words, "network").map(container),
        discovery: discovery(words),
        ..Default::default()
    }
}

/// The options `vip=/web:80 port=31000`: a port of the task with a label for a VIP.
pub fn discovery(words: &[&str]) -> Option<v1::DiscoveryInfo> {
    let number = option(words, "port").map_or(0, |port| port.parse().expect("a number"));
    option(words, "vip").map(|label| messages::discovery(label, number))
}

/// A container in the network `vnet1`, or with a chosen address there, `vnet1/10.0.0.5`.
fn container(network: &str) -> v1::ContainerInfo {
    let (name, address) =
        network.split_once('/').map_or((network, None), |(name, address)| (name, Some(address)));
    let address = address.map(|address| v1::network_info::IpAddress {
        ip_address: Some(address.to_owned()),
        ..Default::default()
    });
    let info = v1::NetworkInfo {
        name: Some(name.to_owned()),
        ip_addresses: address.into_iter().collect(),
        ..Default::default()
    };
    let r#type = v1::container_info::Type::Mesos.into();
    v1::ContainerInfo { r#type, network_infos: vec![info], ..Default::default() }
}

/// The executor `e` or `e/cpus:0.1;mem:32` of a framework. The option `runs=x` sets its command, which custom executors
/// have anyway.
pub fn executor_info(
    framework: &FrameworkId,
    executor: &str,
    kind: ExecutorType,
    options: &[&str],
) -> v1::ExecutorInfo {
    let (id, uses) = executor.split_once('/').unwrap_or((executor, ""));
    let runs = option(options, "runs").or((kind == ExecutorType::Custom).then_some("./executor"));
    let command = runs.map(|runs| v1::CommandInfo { value: Some(runs.to_owned()), ..Default::default() });
    v1::ExecutorInfo {
        r#type: Some(kind.into()),
        executor_id: v1::ExecutorId { value: id.to_owned() },
        framework_id: Some(framework.into()),
        command,
        resources: if uses.is_empty() { Vec::new() } else { resources(uses).to_wire() },
        ..Default::default()
    }
}
