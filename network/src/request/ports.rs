//! Port mappings of a task. Does no I/O.

use model::Resources;
use model::networks::WantedInterface;
use model::resources::Ranges;
use wire::v1;

use crate::ports::{PortMapping, Protocol};

/// All port mappings of a container without duplicates. Mesos has two fields for them: one for Docker containers, one for
/// others.
///
/// # Errors
/// A port can't be mapped. Mesos: one that isn't among the container's resources may be another task's.
pub(super) fn wanted_ports(
    container: Option<&v1::ContainerInfo>,
    resources: &Resources,
) -> Result<Vec<PortMapping>, String> {
    let Some(container) = container else { return Ok(Vec::new()) };

    let docker = container.docker.iter().flat_map(|docker| &docker.port_mappings);
    let docker = docker.map(|port| read(port.host_port, port.container_port, port.protocol.as_deref()));
    let others = container.network_infos.iter().flat_map(|info| &info.port_mappings);
    let others = others.map(|port| read(port.host_port, port.container_port, port.protocol.as_deref()));
    let mut ports: Vec<PortMapping> = docker.chain(others).collect::<Result<_, _>>()?;
    ports.sort_unstable();
    ports.dedup();

    let shares_host_port = |pair: &&[PortMapping]| {
        (pair[0].protocol, pair[0].host_port) == (pair[1].protocol, pair[1].host_port)
    };
    if let Some([first, second]) = ports.windows(2).find(shares_host_port) {
        return Err(format!(
            "The task maps port {} of its host to two ports of its container, {} and {}",
            first.host_port, first.container_port, second.container_port
        ));
    }

    let allocated = resources.ports();
    let is_allocated =
        |port: &&PortMapping| allocated.contains(&Ranges::one(port.host_port.into(), port.host_port.into()));
    match ports.iter().find(|port| !is_allocated(port)) {
        None => Ok(ports),
        Some(port) => Err(format!(
            "The task maps port {} of its host, which is not among its resources: it has the ports {allocated}",
            port.host_port
        )),
    }
}

/// The port mappings of each of `networks`. Mappings that name none of them go to the first network.
pub(super) fn ports_by_network(
    container: Option<&v1::ContainerInfo>,
    networks: &[WantedInterface],
    resources: &Resources,
) -> Result<Vec<Vec<PortMapping>>, String> {
    let infos = || container.into_iter().flat_map(|container| &container.network_infos);
    let has_mapping = |info: &v1::NetworkInfo, mapping: &PortMapping| {
        let mut ports = info.port_mappings.iter();
        ports.any(|port| read(port.host_port, port.container_port, port.protocol.as_deref()) == Ok(*mapping))
    };
    let mut by_network = vec![Vec::new(); networks.len()];
    for port in wanted_ports(container, resources)? {
        let owner = infos().find(|info| has_mapping(info, &port)).map(v1::NetworkInfo::name);
        let position = networks.iter().position(|network| Some(network.network.as_str()) == owner);
        by_network.get_mut(position.unwrap_or(0)).into_iter().for_each(|ports| ports.push(port));
    }
    Ok(by_network)
}

/// Validates one mapping of a task. The protocol defaults to TCP.
fn read(host_port: u32, container_port: u32, protocol: Option<&str>) -> Result<PortMapping, String> {
    let port = |number: u32| {
        u16::try_from(number)
            .ok()
            .filter(|port| *port > 0)
            .ok_or_else(|| format!("The task maps port {number}, but ports are 1 to 65535"))
    };
    // Docker uses lower case, and many users write upper case.
    let protocol = match protocol.unwrap_or_default().trim().to_ascii_lowercase().as_str() {
        "" | "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        other => {
            return Err(format!(
                "The task maps a port with the protocol '{other}'; only tcp and udp are supported"
            ));
        }
    };
    Ok(PortMapping { protocol, host_port: port(host_port)?, container_port: port(container_port)? })
}

#[cfg(test)]
mod tests {
    use wire::v1::container_info::DockerInfo;
    use wire::v1::container_info::docker_info::PortMapping as DockerPort;

    use super::*;

    fn mapped(ports: &[(u32, u32, Option<&str>)]) -> Result<Vec<(u16, u16, &'static str)>, String> {
        let port = |&(host_port, container_port, protocol): &(u32, u32, Option<&str>)| DockerPort {
            host_port,
            container_port,
            protocol: protocol.map(str::to_owned),
        };
        let docker = DockerInfo { port_mappings: ports.iter().map(port).collect(), ..Default::default() };
        let resources = model::resources::parse("ports:[31000-31001, 80-80]", &model::Role::star()).unwrap();
        let container = v1::ContainerInfo { docker: Some(docker), ..Default::default() };
        let ports = wanted_ports(Some(&container), &resources)?;
        Ok(ports.iter().map(|port| (port.host_port, port.container_port, port.protocol.as_str())).collect())
    }

    #[test]
    fn ports_are_mapped_once() {
        let ports = [
            (31_001, 53, Some("UDP ")),
            (31_000, 80, None),
            (31_000, 80, Some("tcp")),
            (80, 8080, Some("")),
            (31_001, 53, Some("tcp")),
        ];
        let expected = [(80, 8080, "tcp"), (31_000, 80, "tcp"), (31_001, 53, "tcp"), (31_001, 53, "udp")];
        assert_eq!(mapped(&ports), Ok(expected.to_vec()));
        assert_eq!(wanted_ports(None, &Resources::none()), Ok(Vec::new()));
    }

    #[test]
    fn ports_are_mapped_on_the_network_that_declares_them() {
        let info = |name: &str, host_port: u32| {
            let port = v1::network_info::PortMapping { host_port, container_port: 80, protocol: None };
            v1::NetworkInfo { name: Some(name.to_owned()), port_mappings: vec![port], ..Default::default() }
        };
        let docker_port = DockerPort { host_port: 80, container_port: 8080, protocol: None };
        let container = v1::ContainerInfo {
            docker: Some(DockerInfo { port_mappings: vec![docker_port], ..Default::default() }),
            network_infos: vec![info("web", 31_001), info("db", 31_000)],
            ..Default::default()
        };
        let resources = model::resources::parse("ports:[31000-31001, 80-80]", &model::Role::star()).unwrap();
        let networks =
            ["web", "db"].map(|name| WantedInterface { network: name.to_owned(), ..Default::default() });
        let ports = ports_by_network(Some(&container), &networks, &resources).unwrap();
        let numbers = ports.iter().map(|ports| ports.iter().map(|port| port.host_port).collect::<Vec<_>>());
        assert_eq!(numbers.collect::<Vec<_>>(), [vec![80, 31_001], vec![31_000]]);
    }

    #[test]
    fn invalid_port_mappings_are_reported() {
        for (ports, words) in [
            (
                &[(31_002, 80, None)][..],
                "port 31002 of its host, which is not among its resources: it has the ports [80-80, 31000-31001]",
            ),
            (&[(31_000, 80, None), (31_000, 81, None)], "to two ports of its container, 80 and 81"),
            (&[(31_000, 0, None)], "port 0, but ports are 1 to 65535"),
            (&[(65_536, 1, None)], "port 65536"),
            (&[(31_000, 80, Some("sctp"))], "'sctp'"),
        ] {
            let why = mapped(ports).unwrap_err();
            assert!(why.contains(words), "{why}");
        }
    }
}
