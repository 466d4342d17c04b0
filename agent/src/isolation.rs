//! Translates Mesos' names of isolators in `--isolation` to settings of the runtime.

use std::collections::BTreeSet;

use runtime::{Controller, Isolation, Network};

/// Isolators of Mesos that limit every task and are not supported.
const UNSUPPORTED: &[&str] = &[
    "cgroups/net_cls",
    "cgroups/net_prio",
    "cgroups/perf_event",
    "disk/xfs",
    "network/port_mapping",
    "network/ports",
];

/// Isolators of Mesos that only offer a feature to tasks. They are accepted; tasks that need the feature are refused
/// with the reason.
const ON_DEMAND: &[&str] = &["appc/runtime", "filesystem/posix", "filesystem/shared", "volume/csi"];

/// The parsed value of `--isolation`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Isolators {
    pub(crate) runtime: Isolation,
    /// Measure the tasks' disk usage. Mesos: `disk/du`, formerly `posix/disk`.
    pub(crate) disk: bool,
    /// Every container has its own user namespace.
    pub(crate) users: bool,
    /// Tasks may join CNI networks. Mesos: also without this name, as soon as there are such networks.
    pub(crate) cni: bool,
    /// The agent offers the GPUs of its CDI specs. Mesos: `gpu/nvidia`.
    pub(crate) gpus: bool,
    /// `linux/nnp` is named, not just implied by `cgroups` or `namespaces`.
    pub(crate) nnp: bool,
    /// Names that work only on hosts with cgroup v1 controllers.
    pub(crate) only_v1: Vec<&'static str>,
    /// Accepted names without effect.
    pub(crate) without_effect: Vec<&'static str>,
}

/// Parses the comma-separated value of `--isolation`, and checks that each isolator has those that it depends on.
///
/// # Errors
/// Mesos: a duplicate or unknown name stops the agent.
pub(crate) fn parse(text: &str) -> Result<Isolators, String> {
    let mut isolators = Isolators {
        runtime: nothing(),
        disk: false,
        users: false,
        cni: false,
        gpus: false,
        nnp: false,
        only_v1: Vec::new(),
        without_effect: Vec::new(),
    };

    let mut seen = BTreeSet::new();
    let mut errors = Vec::new();
    for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        if !seen.insert(name) {
            errors.push(format!("'{name}' is listed twice"));
        }
        match name {
            "disk/du" | "posix/disk" => isolators.disk = true,
            "namespaces/user" => isolators.users = true,
            "network/cni" => isolators.cni = true,
            "gpu/cdi" | "gpu/nvidia" => isolators.gpus = true,
            name => match ON_DEMAND.iter().find(|on_demand| **on_demand == name) {
                Some(on_demand) => isolators.without_effect.push(on_demand),
                None => errors.extend(add(&mut isolators.runtime, name).err()),
            },
        }
        if name == "cgroups/blkio" {
            isolators.only_v1.push("cgroups/blkio");
        }
    }

    if !errors.is_empty() {
        return Err(errors.join("; "));
    }
    if seen.is_empty() {
        return Err("expected a list such as cgroups,namespaces".to_owned());
    }

    isolators.nnp = seen.contains("linux/nnp");
    let enabled = &isolators.runtime;
    if isolators.gpus && !enabled.controllers.contains(&Controller::Devices) {
        return Err("GPUs need cgroups or cgroups/devices as well".to_owned());
    }
    if isolators.users && !(enabled.pid && enabled.ipc && enabled.uts && enabled.cgroup) {
        return Err(
            "'namespaces/user' needs the other namespaces as well: namespaces,namespaces/user".to_owned()
        );
    }

    Ok(isolators)
}

/// No isolation but the mount namespace, which every container has.
fn nothing() -> Isolation {
    Isolation {
        controllers: BTreeSet::new(),
        pid: false,
        ipc: false,
        uts: false,
        cgroup: false,
        network: Network::Host,
        seccomp: false,
        socketcall: false,
        capabilities: false,
        no_new_privileges: false,
    }
}

/// Turns on the runtime settings of one isolator. Fails if the name is unknown or unsupported.
fn add(isolation: &mut Isolation, name: &str) -> Result<(), String> {
    match name {
        // More than Mesos' `cgroups`, which is cpu and memory only. Huge pages have to be named: nothing limits them
        // yet, and many kernels lack the controller.
        "cgroups" => {
            harden(isolation);
            isolation
                .controllers
                .extend(Controller::ALL.into_iter().filter(|controller| *controller != Controller::Hugetlb));
        }
        "namespaces" => {
            harden(isolation);
            (isolation.pid, isolation.ipc, isolation.uts, isolation.cgroup) = (true, true, true, true);
        }
        "cgroups/all" => isolation.controllers.extend(Controller::ALL),
        "cgroups/cpu" => isolation.controllers.extend([Controller::Cpu]),
        "cgroups/mem" => isolation.controllers.extend([Controller::Memory]),
        "cgroups/pids" => isolation.controllers.extend([Controller::Pids]),
        "cgroups/cpuset" => isolation.controllers.extend([Controller::Cpuset]),
        "cgroups/io" | "cgroups/blkio" => isolation.controllers.extend([Controller::Io]),
        "cgroups/hugetlb" => isolation.controllers.extend([Controller::Hugetlb]),
        "cgroups/devices" => isolation.controllers.extend([Controller::Devices]),
        "namespaces/pid" => isolation.pid = true,
        "namespaces/ipc" => isolation.ipc = true,
        "namespaces/uts" => isolation.uts = true,
        "namespaces/cgroup" => isolation.cgroup = true,
        "namespaces/net" => isolation.network = Network::None,
        "linux/seccomp" => isolation.seccomp = true,
        "linux/capabilities" => isolation.capabilities = true,
        "linux/nnp" => isolation.no_new_privileges = true,
        // Always on; posix/* limit nothing in Mesos either.
        "filesystem/linux"
        | "namespaces/mnt"
        | "linux/devices"
        | "docker/runtime"
        | "posix/rlimits"
        | "posix/cpu"
        | "posix/mem"
        | "process"
        | "environment_secret"
        | "docker/volume"
        | "volume/host_path"
        | "volume/image"
        | "volume/sandbox_path"
        | "volume/secret" => {}
        _ if UNSUPPORTED.contains(&name) => return Err(format!("'{name}' is not supported yet")),
        _ => return Err(format!("'{name}' is not a valid isolator; see --help for the names")),
    }
    Ok(())
}

/// Protections that `cgroups` and `namespaces` turn on as well.
fn harden(isolation: &mut Isolation) {
    (isolation.seccomp, isolation.capabilities, isolation.no_new_privileges) = (true, true, true);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn isolators(runtime: Isolation, disk: bool) -> Isolators {
        Isolators {
            runtime,
            disk,
            users: false,
            cni: false,
            gpus: false,
            nnp: false,
            only_v1: Vec::new(),
            without_effect: Vec::new(),
        }
    }

    #[test]
    fn optional_unsupported_isolators_are_accepted() {
        let read = parse("filesystem/linux,volume/sandbox_path,network/cni,volume/csi").unwrap();
        assert_eq!((read.cni, read.without_effect), (true, vec!["volume/csi"]));
    }

    #[test]
    fn default_isolation_enables_everything_except_network() {
        let mut usual = Isolation::default();
        usual.controllers.remove(&Controller::Hugetlb);
        let only = |runtime| Ok(isolators(runtime, false));
        assert_eq!(parse("cgroups,namespaces"), only(usual.clone()));
        let with_net = Isolation { network: Network::None, ..usual };
        assert_eq!(parse(" namespaces, cgroups ,namespaces/net"), only(with_net));
    }

    #[test]
    fn listing_isolators_enables_only_those() {
        let isolation =
            parse("cgroups/cpu,cgroups/mem,namespaces/pid,docker/runtime,filesystem/linux").unwrap();
        let isolation = isolation.runtime;
        assert_eq!(isolation.controllers, BTreeSet::from([Controller::Cpu, Controller::Memory]));
        assert!(isolation.pid && !isolation.ipc && !isolation.seccomp && !isolation.no_new_privileges);
        let disk = |disk| Ok(isolators(nothing(), disk));
        assert_eq!(parse("posix/cpu,posix/mem"), disk(false));
        assert_eq!(parse("disk/du"), disk(true));
        assert_eq!(parse("posix/disk"), disk(true));
    }

    #[test]
    fn user_namespace_requires_the_other_namespaces() {
        let all = parse("cgroups,namespaces/user,namespaces").unwrap();
        assert!(all.users && all.runtime == parse("cgroups,namespaces").unwrap().runtime);
        assert!(
            parse("namespaces/pid,namespaces/ipc,namespaces/uts,namespaces/cgroup,namespaces/user").is_ok()
        );
        for text in ["cgroups,namespaces/user", "namespaces/pid,namespaces/user"] {
            assert!(parse(text).unwrap_err().contains("needs the other namespaces"), "{text}");
        }
    }

    #[test]
    fn blkio_is_accepted_as_the_v1_name_of_io() {
        let of = |text| parse(text).unwrap();
        assert_eq!(of("cgroups/blkio").runtime, of("cgroups/io").runtime);
        assert_eq!((of("cgroups/blkio").only_v1, of("cgroups/io").only_v1), (vec!["cgroups/blkio"], vec![]));
    }

    #[test]
    fn invalid_isolator_lists_are_rejected() {
        for (text, why) in [
            ("", "expected a list such as cgroups,namespaces"),
            ("cgroups,cgroups", "'cgroups' is listed twice"),
            ("cgroup", "'cgroup' is not a valid isolator; see --help for the names"),
            ("gpu/nvidia,cgroups/cpu", "GPUs need cgroups or cgroups/devices as well"),
            ("disk/xfs", "'disk/xfs' is not supported yet"),
            (
                "disk/xfs,com_example_Module",
                "'disk/xfs' is not supported yet; 'com_example_Module' is not a valid isolator; see --help for the names",
            ),
        ] {
            assert_eq!(parse(text).unwrap_err(), why, "{text}");
        }
    }
}
