//! What a container asks of the networks, read from Mesos' messages. Does no I/O.

mod ports;

use model::networks::{BUILT_IN_NETWORK, WantedInterface, wanted};
use model::overview::Networks;
use model::{ContainerId, Resources};
use security::access::{Path, Restrictions, Rule};
use wire::v1;
use wire::v1::container_info::docker_info::Network as DockerNetwork;

use crate::error::Error;
use crate::ports::PortMapping;

/// A container that is about to start.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    pub container: &'a ContainerId,
    /// The container around it, whose network it shares.
    pub parent: Option<ContainerId>,
    /// Its networks and port mappings.
    pub info: Option<&'a v1::ContainerInfo>,
    /// The labels of its task or executor, which may restrict its ports.
    pub labels: Option<&'a v1::Labels>,
    /// Its resources, which must contain the mapped ports of the host.
    pub resources: &'a Resources,
    /// The path of its workload.
    pub path: &'a Path,
    /// The workload policy at that path, if there is one.
    pub restrictions: Option<Restrictions<'a>>,
    /// Whether it runs a custom executor, which has to reach the agent.
    pub has_executor: bool,
    /// Whether that executor gets an [`ExecutorSocket`](crate::ExecutorSocket) in an overlay or CNI network.
    pub needs_socket: bool,
}

impl Request<'_> {
    pub(crate) fn mode(&self) -> Mode {
        Mode::of(self.info)
    }

    pub(crate) fn is_docker(&self) -> bool {
        self.info.is_some_and(|info| info.r#type() == v1::container_info::Type::Docker)
    }

    /// Whether it asks for the bridge network by its name.
    pub(crate) fn names_bridge(&self) -> bool {
        self.info.is_some_and(names_bridge)
    }

    pub(crate) fn ports(&self) -> Result<Vec<PortMapping>, Error> {
        ports::wanted_ports(self.info, self.resources).map_err(Error::Invalid)
    }

    /// The port mappings of each of these interfaces.
    pub(crate) fn ports_by_network(
        &self,
        networks: &[WantedInterface],
    ) -> Result<Vec<Vec<PortMapping>>, Error> {
        ports::ports_by_network(self.info, networks, self.resources).map_err(Error::Invalid)
    }

    /// A network as the task describes it.
    pub(crate) fn network_info(&self, name: &str) -> v1::NetworkInfo {
        let mut infos = self.info.into_iter().flat_map(|info| &info.network_infos);
        infos.find(|info| info.name() == name).cloned().unwrap_or_default()
    }

    /// Refuses what the container's policy forbids or no agent can do.
    pub(crate) fn check(&self, is_cni_network: impl Fn(&str) -> bool) -> Result<(), Error> {
        let mode = self.mode();
        let isolation_bypass = match &mode {
            Mode::Named(wanted) if wanted.iter().any(|interface| is_cni_network(&interface.network)) => {
                Some("The container joins a CNI network, where it can't be isolated from the cluster")
            }
            Mode::Bridge if self.has_executor => {
                Some("In the bridge network the executor has to reach the agent's port")
            }
            _ => None,
        };
        if let Some((restrictions, reason)) = self.restrictions.zip(isolation_bypass) {
            restrictions
                .require(Rule::ClusterAccess, reason)
                .map_err(|violation| Error::Invalid(violation.to_string()))?;
        }

        mode.check().map_err(Error::Invalid)?;
        if mode != Mode::Host && self.parent.is_some() {
            let why = "A task in a group or a nested container can't have a network or ports of its own: \
                it uses those of its parent container";
            return Err(Error::Invalid(why.to_owned()));
        }

        // Reading the port mappings validates them.
        if mode.has_addresses() { self.ports().map(drop) } else { Ok(()) }
    }
}

/// The network that a task requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    Host,
    /// Only a loopback interface.
    None,
    /// The agent's bridge network, with ports mapped from the host. Mesos: BRIDGE, or port mappings without a name.
    Bridge,
    /// Overlay and CNI networks, one interface each. Mesos: USER, or `network_infos` with names.
    Named(Vec<WantedInterface>),
}

impl Mode {
    fn of(container: Option<&v1::ContainerInfo>) -> Mode {
        let Some(container) = container else { return Mode::Host };
        let interfaces = wanted(Some(container));
        if !interfaces.is_empty() {
            return Mode::Named(interfaces);
        }
        let infos = &container.network_infos;
        let docker = container.docker.as_ref();
        let maps_ports = infos.iter().any(|info| !info.port_mappings.is_empty())
            || docker.is_some_and(|docker| !docker.port_mappings.is_empty());
        match docker.map(v1::container_info::DockerInfo::network) {
            _ if maps_ports || names_bridge(container) => Mode::Bridge,
            Some(DockerNetwork::Bridge | DockerNetwork::User) => Mode::Bridge,
            Some(DockerNetwork::None) => Mode::None,
            Some(DockerNetwork::Host) | None => Mode::Host,
        }
    }

    /// Whether the container has addresses of its own.
    pub(crate) fn has_addresses(&self) -> bool {
        matches!(self, Mode::Bridge | Mode::Named(_))
    }

    /// Refuses what can't work on any agent. The master has checked it for tasks, but not for API calls. It also knows
    /// which networks exist.
    fn check(&self) -> Result<(), String> {
        let Mode::Named(wanted) = self else { return Ok(()) };
        // Treat every name as an existing CNI network, so that only the form of the request is checked.
        let names = wanted.iter().map(|interface| &interface.network);
        let cni = names.filter(|name| !name.is_empty() && *name != BUILT_IN_NETWORK).cloned().collect();
        let checked = model::networks::check(wanted, &Networks { cni, ..Networks::default() });
        checked.map_err(|why| format!("The task's network request is invalid: {why}"))
    }
}

/// Whether a container asks for the bridge network by its name.
fn names_bridge(container: &v1::ContainerInfo) -> bool {
    container.network_infos.iter().any(|info| info.name.as_deref() == Some(BUILT_IN_NETWORK))
}

#[cfg(test)]
mod tests {
    use wire::v1::container_info::DockerInfo;
    use wire::v1::network_info::PortMapping;

    use super::*;

    fn docker(network: DockerNetwork) -> v1::ContainerInfo {
        let mut docker = DockerInfo { image: "busybox".to_owned(), ..Default::default() };
        docker.set_network(network);
        v1::ContainerInfo { docker: Some(docker), ..Default::default() }
    }

    fn wanted_by(container: v1::ContainerInfo) -> Mode {
        Mode::of(Some(&container))
    }

    fn infos(name: Option<&str>, port: bool) -> Vec<v1::NetworkInfo> {
        let mapping = PortMapping { host_port: 31_000, container_port: 80, protocol: None };
        let port_mappings = port.then_some(mapping).into_iter().collect();
        vec![v1::NetworkInfo { name: name.map(str::to_owned), port_mappings, ..Default::default() }]
    }

    fn named(name: &str) -> Mode {
        Mode::Named(vec![WantedInterface { network: name.to_owned(), ..Default::default() }])
    }

    #[test]
    fn all_forms_of_network_requests_are_parsed() {
        let with = |infos| v1::ContainerInfo { network_infos: infos, ..Default::default() };
        let user = |infos| v1::ContainerInfo { network_infos: infos, ..docker(DockerNetwork::User) };
        assert_eq!(Mode::of(None), Mode::Host);
        for (container, expected) in [
            (docker(DockerNetwork::Host), Mode::Host),
            (docker(DockerNetwork::None), Mode::None),
            (docker(DockerNetwork::Bridge), Mode::Bridge),
            (docker(DockerNetwork::User), named("")),
            (with(infos(None, false)), Mode::Host),
            (with(infos(None, true)), Mode::Bridge),
            (with(infos(Some("web"), true)), named("web")),
            (with(infos(Some("mesos-bridge"), false)), Mode::Bridge),
            (user(infos(Some("mesos-bridge"), false)), Mode::Bridge),
            (user(infos(Some("web"), false)), named("web")),
        ] {
            assert_eq!(wanted_by(container), expected);
        }
    }

    #[test]
    fn unsupported_network_requests_are_rejected() {
        for wanted in [Mode::Host, Mode::None, Mode::Bridge, named("web")] {
            assert_eq!(wanted.check(), Ok(()));
        }
        let both = |first: Mode, second: Mode| match (first, second) {
            (Mode::Named(first), Mode::Named(second)) => Mode::Named([first, second].concat()),
            _ => Mode::Host,
        };
        for (wanted, words) in [
            (named(""), "docker.network USER"),
            (both(named("web"), named("web")), "'web'"),
            (both(named("web"), named("mesos-bridge")), "'mesos-bridge'"),
        ] {
            let why = wanted.check().unwrap_err();
            assert!(why.contains(words), "{why}");
        }
    }
}
