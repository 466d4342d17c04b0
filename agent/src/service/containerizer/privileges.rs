//! Grants a task capabilities and full privileges, as far as the operator allows it.

use std::collections::BTreeSet;

use runtime::{Capability, ContainerSpec};
use wire::v1;
use wire::v1::capability_info::Capability as Wire;

use super::{parameters, seccomp};
use crate::config::Config;

/// Gives a container the capabilities that its task requests, or all privileges.
pub(super) fn grant(config: &Config, task: &v1::TaskInfo, spec: &mut ContainerSpec) -> Result<(), String> {
    let allowed = &config.privileges;
    let container = task.container.as_ref();
    if container.and_then(|container| container.docker.as_ref()).is_some_and(|docker| docker.privileged()) {
        check_privileged(config, "docker.privileged")?;
        spec.make_privileged();
        return Ok(());
    }

    let options = parameters::options(task)?;
    if options.hooks.iter().any(|(_, hook)| hook.privileged) {
        check_privileged(config, "a privileged hook")?;
    }

    let request = seccomp::request_of(task);
    let is_unconfined = options.unconfined || request.is_some_and(v1::SeccompInfo::unconfined);
    let profile = if is_unconfined {
        Some("unconfined")
    } else if options.socketcall {
        Some("socketcall")
    } else {
        request.and_then(|request| request.profile_name.as_deref())
    };
    if let Some(profile) = profile
        && !allowed.allow_privileged
    {
        return Err(format!(
            "The task asks for seccomp={profile}, which this agent forbids; start the agent with \
             --allow_privileged to allow it"
        ));
    }
    spec.isolation.socketcall = options.socketcall;
    spec.isolation.seccomp &= !is_unconfined;
    spec.isolation.no_new_privileges |= options.no_new_privileges;
    spec.is_apparmor_unconfined = options.is_apparmor_unconfined;

    let parse_all =
        |list: Vec<Wire>| list.into_iter().map(parse).collect::<Result<BTreeSet<Capability>, _>>();
    let added = parse_all(options.run.capabilities)?;
    let dropped = if options.drops_all_capabilities {
        Capability::all()
    } else {
        parse_all(options.dropped_capabilities)?
    };

    let linux = container.and_then(|container| container.linux_info.as_ref());
    let RequestedCapabilities { effective, bounding } = requested_capabilities(linux)?;
    // Docker: cap-add wins over cap-drop.
    let add_and_drop = |set: BTreeSet<Capability>| -> BTreeSet<Capability> { &(&set - &dropped) | &added };
    if effective.is_some() || bounding.is_some() || !dropped.is_empty() {
        // Restrict this task's capabilities even if the agent doesn't restrict those of others.
        spec.isolation.capabilities = true;
    }
    spec.capabilities =
        add_and_drop(bounding.or_else(|| effective.clone()).unwrap_or_else(|| allowed.default.clone()));
    spec.effective = effective.map(add_and_drop);

    check_capabilities(spec, &allowed.bounding)
}

/// Requires that this agent runs privileged processes. `request` names what the task asks for.
fn check_privileged(config: &Config, request: &str) -> Result<(), String> {
    let prefix = format!("The task asks for {request}, which this agent");
    if config.user_namespace.is_some() {
        return Err(format!(
            "{prefix} can't provide: its tasks have user namespaces (namespaces/user in --isolation)"
        ));
    }
    if !config.privileges.allow_privileged {
        return Err(format!("{prefix} forbids; start the agent with --allow_privileged to allow it"));
    }
    Ok(())
}

/// Checks a container's bounding set against the agent's, and its effective set against its bounding set.
fn check_capabilities(spec: &ContainerSpec, allowed: &BTreeSet<Capability>) -> Result<(), String> {
    if let Some(names) = list_forbidden(&spec.capabilities, allowed) {
        // The message suggests the complete value of the flag, including what is allowed already.
        let list: Vec<String> = (allowed | &spec.capabilities).into_iter().map(short_name).collect();
        return Err(format!(
            "The task asks for capabilities that this agent forbids: {names}; start the agent with \
             --bounding_capabilities={} to allow them",
            list.join(",")
        ));
    }

    // Mesos: effective capabilities must be among the bounding ones.
    match spec.effective.as_ref().and_then(|effective| list_forbidden(effective, &spec.capabilities)) {
        Some(names) => Err(format!(
            "linux_info.effective_capabilities includes capabilities missing from bounding_capabilities: \
             {names}"
        )),
        None => Ok(()),
    }
}

/// The names of the capabilities in `set` that aren't permitted, for a message; `None` if there are none.
fn list_forbidden(set: &BTreeSet<Capability>, permitted: &BTreeSet<Capability>) -> Option<String> {
    let names: Vec<String> = set.difference(permitted).map(|capability| short_name(*capability)).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// The capability sets that a task sets.
#[derive(Default)]
struct RequestedCapabilities {
    effective: Option<BTreeSet<Capability>>,
    bounding: Option<BTreeSet<Capability>>,
}

fn requested_capabilities(linux: Option<&v1::LinuxInfo>) -> Result<RequestedCapabilities, String> {
    let Some(linux) = linux else { return Ok(RequestedCapabilities::default()) };
    // An unknown capability is an error, not ignored.
    let number = |number: &i32| parse(Wire::try_from(*number).unwrap_or(Wire::Unknown));
    let parse_set =
        |info: &v1::CapabilityInfo| info.capabilities.iter().map(number).collect::<Result<_, String>>();
    // Mesos: `capability_info` is the older name.
    let effective = match (&linux.effective_capabilities, &linux.capability_info) {
        (Some(_), Some(_)) => {
            return Err(
                "linux_info has both effective_capabilities and capability_info, its older name".to_owned()
            );
        }
        (new, old) => new.as_ref().or(old.as_ref()),
    };
    Ok(RequestedCapabilities {
        effective: effective.map(parse_set).transpose()?,
        bounding: linux.bounding_capabilities.as_ref().map(parse_set).transpose()?,
    })
}

fn parse(capability: Wire) -> Result<Capability, String> {
    let name = capability.as_str_name();
    name.parse().map_err(|_| format!("The task asks for the capability {name}, which Linux doesn't have"))
}

/// The name without `CAP_`, as in Mesos.
fn short_name(capability: Capability) -> String {
    let name = capability.to_string();
    name.strip_prefix("CAP_").map_or_else(|| name.clone(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use runtime::{ContainerId, IdRange};

    use super::super::spec::tests::defaults;
    use super::*;

    fn set(names: &str) -> BTreeSet<Capability> {
        names.split_whitespace().map(|name| name.parse().unwrap()).collect()
    }

    fn task(effective: Option<&[Wire]>, bounding: Option<&[Wire]>, added: &[&str]) -> v1::TaskInfo {
        let info = |all: &[Wire]| v1::CapabilityInfo {
            capabilities: all.iter().map(|capability| (*capability).into()).collect(),
        };
        let linux = v1::LinuxInfo {
            effective_capabilities: effective.map(info),
            bounding_capabilities: bounding.map(info),
            ..Default::default()
        };
        let parameter =
            |value: &&str| v1::Parameter { key: "cap-add".to_owned(), value: (*value).to_owned() };
        let docker = v1::container_info::DockerInfo {
            parameters: added.iter().map(parameter).collect(),
            ..Default::default()
        };
        let container =
            v1::ContainerInfo { linux_info: Some(linux), docker: Some(docker), ..Default::default() };
        v1::TaskInfo { container: Some(container), ..Default::default() }
    }

    fn granted(defaults: &Config, task: &v1::TaskInfo) -> Result<ContainerSpec, String> {
        let mut spec = ContainerSpec::new(ContainerId::new("c").unwrap(), vec!["true".to_owned()]);
        spec.isolation = defaults.isolation.clone();
        grant(defaults, task, &mut spec).map(|()| spec)
    }

    #[test]
    fn capabilities_are_limited_to_the_allowed_set() {
        use Wire::{Chown, Kill, NetAdmin, NetRaw};
        let mut defaults = defaults();
        defaults.privileges.default = set("CHOWN KILL");
        defaults.privileges.bounding = set("CHOWN KILL NET_RAW");
        for (task, bounding, effective) in [
            (task(None, None, &[]), "CHOWN KILL", None),
            (task(None, None, &["NET_RAW", "CHOWN"]), "CHOWN KILL NET_RAW", None),
            (task(Some(&[NetRaw]), None, &[]), "NET_RAW", Some("NET_RAW")),
            (task(Some(&[]), None, &[]), "", Some("")),
            (task(None, Some(&[Chown, NetRaw]), &[]), "CHOWN NET_RAW", None),
            (task(Some(&[Chown]), Some(&[Chown, Kill]), &[]), "CHOWN KILL", Some("CHOWN")),
            (task(Some(&[Chown]), Some(&[Chown]), &["kill"]), "CHOWN KILL", Some("CHOWN KILL")),
        ] {
            let spec = granted(&defaults, &task).unwrap();
            assert_eq!((spec.capabilities, spec.effective), (set(bounding), effective.map(set)), "{task:?}");
        }
        for (task, words) in [
            (
                task(None, None, &["NET_ADMIN"]),
                "forbids: NET_ADMIN; start the agent with --bounding_capabilities=CHOWN,KILL,NET_ADMIN,NET_RAW to",
            ),
            (task(Some(&[NetAdmin]), None, &[]), "forbids: NET_ADMIN"),
            (task(None, Some(&[Chown, NetAdmin]), &[]), "forbids: NET_ADMIN"),
            (task(Some(&[Chown, Kill]), Some(&[Kill]), &[]), "missing from bounding_capabilities: CHOWN"),
            (task(Some(&[Wire::Unknown]), None, &[]), "UNKNOWN"),
        ] {
            let why = granted(&defaults, &task).unwrap_err();
            assert!(why.contains(words), "{why}");
        }
        let mut twice = task(Some(&[Chown]), None, &[]);
        let linux = twice.container.as_mut().unwrap().linux_info.as_mut().unwrap();
        linux.capability_info = linux.effective_capabilities.clone();
        assert!(granted(&defaults, &twice).unwrap_err().contains("capability_info"));
        linux_of(&mut twice).effective_capabilities = None;
        assert_eq!(granted(&defaults, &twice).unwrap().effective, Some(set("CHOWN")));
    }

    fn linux_of(task: &mut v1::TaskInfo) -> &mut v1::LinuxInfo {
        task.container.as_mut().unwrap().linux_info.as_mut().unwrap()
    }

    #[test]
    fn socketcall_needs_permission_and_keeps_the_filter() {
        let mut defaults = defaults();
        let mut task = task(None, None, &[]);
        assert!(!granted(&defaults, &task).unwrap().isolation.socketcall);
        let option = v1::Parameter { key: "security-opt".to_owned(), value: "seccomp=socketcall".to_owned() };
        task.container.as_mut().unwrap().docker.as_mut().unwrap().parameters.push(option);
        assert!(
            granted(&defaults, &task).unwrap_err().contains("seccomp=socketcall, which this agent forbids")
        );
        defaults.privileges.allow_privileged = true;
        let isolation = granted(&defaults, &task).unwrap().isolation;
        assert!(isolation.seccomp && isolation.socketcall);
    }

    #[test]
    fn apparmor_unconfined_needs_no_permission() {
        let mut task = task(None, None, &[]);
        assert!(!granted(&defaults(), &task).unwrap().is_apparmor_unconfined);
        let option =
            v1::Parameter { key: "security-opt".to_owned(), value: "apparmor:unconfined".to_owned() };
        task.container.as_mut().unwrap().docker.as_mut().unwrap().parameters.push(option);
        assert!(granted(&defaults(), &task).unwrap().is_apparmor_unconfined);
    }

    /// threats K28: a task gets the rights of the host's root only if the operator allows it.
    #[test]
    fn privileged_mode_needs_permission_and_lifts_all_restrictions() {
        let mut task = task(None, None, &[]);
        task.container.as_mut().unwrap().docker.as_mut().unwrap().privileged = Some(true);
        let mut defaults = defaults();
        let why = granted(&defaults, &task).unwrap_err();
        assert!(why.contains("docker.privileged") && why.contains("--allow_privileged"), "{why}");
        defaults.privileges.allow_privileged = true;
        let spec = granted(&defaults, &task).unwrap();
        let isolation = &spec.isolation;
        assert!(spec.exposes_host && isolation.pid);
        assert!(!isolation.capabilities && !isolation.seccomp && !isolation.no_new_privileges);
        defaults.user_namespace = Some(IdRange { base: 200_000, length: 65_536 });
        assert!(granted(&defaults, &task).unwrap_err().contains("user namespaces"));
    }
}
