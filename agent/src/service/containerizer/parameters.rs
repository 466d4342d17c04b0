//! Applies `docker.parameters`: converts them to the corresponding fields of Mesos, and adds the others to a container's
//! spec. Does no I/O.

use std::net::{IpAddr, Ipv4Addr};

use model::docker::{ExtraHost, LimitOptions, Parameters};
use runtime::{ContainerSpec, HostEntry, Limits, NameResolution};
use wire::v1;
use wire::v1::environment::variable;

use super::limits::{MIN_CPU_MILLI, MIN_MEMORY};
use super::start::Prepared;
use crate::config::Config;
use crate::logic::Program;

/// Parses a task's `docker.parameters`.
pub(super) fn options(task: &v1::TaskInfo) -> Result<Parameters, String> {
    Parameters::of(task.container.as_ref()).map_err(refusal)
}

fn refusal(why: impl std::fmt::Display) -> String {
    format!("The task's docker.parameters can't be used: {why}")
}

/// Refuses parameters that are invalid, or that don't fit this kind of container.
pub(super) fn check(program: &Program, task: &v1::TaskInfo) -> Result<(), String> {
    let options = options(task)?;
    // The master has already converted both parameters for containers of type DOCKER.
    if options.network.is_some() || options.ip.is_some() {
        return Err(refusal("'network' and 'ip' need a container of type DOCKER"));
    }
    if matches!(program, Program::Executor(_) | Program::Shared(_))
        && options.limits != LimitOptions::default()
    {
        return Err(refusal(
            "an executor's cgroup limits change with its tasks, so parameters can't set them",
        ));
    }
    Ok(())
}

/// Adds the options for which Mesos has no fields.
pub(super) fn add_to_spec(
    config: &Config,
    options: Parameters,
    prepared: &Prepared<'_>,
    spec: &mut ContainerSpec,
) -> Result<(), String> {
    spec.extra_groups.extend(options.groups);
    spec.read_only_rootfs = options.read_only;
    spec.sysctls = options.sysctls;
    spec.stop_signal = options.stop_signal;

    let mut names = options.names;
    if network::has_resolver(&spec.isolation.network) {
        // The network's resolv.conf already has these settings.
        names.servers.clear();
        names.search.clear();
        names.options.clear();
    }

    let gateway = prepared.gateway.map_or(config.endpoint().ip(), IpAddr::V4);
    let container_address = prepared.address.unwrap_or(Ipv4Addr::LOCALHOST.into());
    let hosts = names.hosts.into_iter();
    let hosts =
        hosts.map(|ExtraHost { name, address }| HostEntry { name, address: address.unwrap_or(gateway) });
    let aliases = names.aliases.into_iter().map(|name| HostEntry { name, address: container_address });
    spec.names = NameResolution {
        servers: names.servers,
        search: names.search,
        options: names.options,
        hosts: hosts.chain(aliases).collect(),
    };

    if options.limits.pids.is_none() {
        config.host_defaults.limit_processes(&mut spec.limits);
    }
    tighten_limits(options.limits, &mut spec.limits)
}

/// Lowers a container's limits to those in its parameters. These never raise one: only resources count against offers
/// and quota.
pub(super) fn tighten_limits(options: LimitOptions, limits: &mut Limits) -> Result<(), String> {
    // Takes the smaller of two optional limits, where `None` means unlimited.
    let lower = |limit: &mut Option<u64>, requested: Option<u64>| {
        *limit = limit.iter().copied().chain(requested).min();
    };
    lower(&mut limits.memory_limit_bytes, options.memory_bytes.map(|bytes| bytes.max(MIN_MEMORY)));
    lower(&mut limits.cpu_limit_milli, options.cpu_milli().map(|milli| milli.max(MIN_CPU_MILLI)));
    lower(&mut limits.pids_max, options.pids);
    let cpusets = [
        ("cpus", options.cpuset_cpus, &mut limits.cpuset_cpus),
        ("mems", options.cpuset_mems, &mut limits.cpuset_mems),
    ];
    for (kind, requested, limit) in cpusets {
        if requested.is_some() && limit.is_some() {
            return Err(refusal(format_args!(
                "'cpuset-{kind}' conflicts with this agent's --container_cpuset_{kind}"
            )));
        }
        *limit = requested.or(limit.take());
    }
    Ok(())
}

/// Returns a copy of the task in which Docker parameters are converted to the Mesos fields that correspond to them.
pub(super) fn apply(task: &v1::TaskInfo) -> Result<v1::TaskInfo, String> {
    let options = options(task)?;
    let mut task = task.clone();
    if let Some(container) = &mut task.container {
        options.apply(container);
    }
    let command = task.command.get_or_insert_default();
    if command.user().is_empty() {
        command.user = options.run.user.or(command.user.take());
    }
    let variables = options.run.env.into_iter().map(|(name, value)| v1::environment::Variable {
        name,
        r#type: Some(variable::Type::Value.into()),
        value: Some(value),
        secret: None,
    });
    let variables: Vec<_> = variables.collect();
    if !variables.is_empty() {
        // Variables that the task sets itself come later and override these.
        drop(command.environment.get_or_insert_default().variables.splice(0..0, variables));
    }
    Ok(task)
}

#[cfg(test)]
mod tests {
    use wire::v1::container_info::DockerInfo;

    use super::*;

    fn with(parameters: &[(&str, &str)]) -> v1::TaskInfo {
        let parameter = |(key, value): &(&str, &str)| v1::Parameter {
            key: (*key).to_owned(),
            value: (*value).to_owned(),
        };
        let docker =
            DockerInfo { parameters: parameters.iter().map(parameter).collect(), ..DockerInfo::default() };
        let container = v1::ContainerInfo { docker: Some(docker), ..Default::default() };
        v1::TaskInfo { container: Some(container), ..Default::default() }
    }

    #[test]
    fn task_fields_take_precedence_over_docker_parameters() {
        let mut task = with(&[("env", "A=1"), ("env", "B=1"), ("user", "web"), ("hostname", "h")]);
        let applied = apply(&task).unwrap();
        let command = applied.command.unwrap();
        assert_eq!((command.user(), applied.container.unwrap().hostname()), ("web", "h"));
        let variable = v1::environment::Variable {
            name: "B".to_owned(),
            value: Some("2".to_owned()),
            ..Default::default()
        };
        task.command = Some(v1::CommandInfo {
            user: Some("me".to_owned()),
            environment: Some(v1::Environment { variables: vec![variable] }),
            ..Default::default()
        });
        let command = apply(&task).unwrap().command.unwrap();
        assert_eq!(command.user(), "me");
        let environment = super::super::command::environment(&command).unwrap();
        let last = |name: &str| environment.iter().rev().find(|(n, _)| n == name).unwrap().1.clone();
        assert_eq!([last("A"), last("B")], ["1", "2"]);
    }

    #[test]
    fn a_task_without_parameters_stays_unchanged() {
        let mut task = with(&[]);
        task.command = Some(v1::CommandInfo::default());
        assert_eq!(apply(&task), Ok(task));
    }

    #[test]
    fn unsupported_docker_parameters_are_rejected_by_name() {
        let why = apply(&with(&[("link", "db")])).unwrap_err();
        assert!(why.contains("docker.parameters") && why.contains("'link' is not supported"), "{why}");
    }

    #[test]
    fn docker_parameters_can_only_lower_limits() {
        let task = with(&[("memory", "1g"), ("cpus", "0.5"), ("pids-limit", "10"), ("cpuset-cpus", "1")]);
        let wanted = options(&task).unwrap().limits;
        let before = Limits { memory_limit_bytes: Some(64 << 20), ..Limits::default() };
        let mut limits = before.clone();
        tighten_limits(wanted.clone(), &mut limits).unwrap();
        let cpuset_cpus = Some("1".to_owned());
        assert_eq!(limits, Limits { cpu_limit_milli: Some(500), pids_max: Some(10), cpuset_cpus, ..before });
        assert!(tighten_limits(wanted, &mut limits).unwrap_err().contains("--container_cpuset_cpus"));
    }
}
