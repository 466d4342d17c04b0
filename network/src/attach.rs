//! Attaches containers to their networks, and detaches them.
//!
//! For overlay and CNI networks the agent creates and connects the container's namespace, and the runtime receives it
//! ready. In the bridge network the agent assigns the address, and the keeper creates the interface ([`crate::plugin`]).

use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener};

use model::networks::{WantedInterface, interface_names};
use model::{ContainerId, error_chain};
use runtime::{AttachedNetwork, Network, NetworkNamespace};
use serde_json::json;
use tokio::sync::oneshot;
use wire::v1;
use wire::v1::network_info::{IpAddress, Protocol};

use crate::bridge::{BridgeRequest, namespace_of};
use crate::connections::{Connection, Interface};
use crate::error::{Context as _, Error};
use crate::manager::{NetworkManager, Networks};
use crate::overlay::{Lease, OverlayInterface};
use crate::plugin::{self, Setup};
use crate::port_filter::ContainerPorts;
use crate::ports::PortMapping;
use crate::request::{Mode, Request};
use crate::separation::Separation;
use crate::services::{Member, Membership};

/// Context of errors while attaching a container.
const CONNECT: &str = "Can't connect the task to its networks";

/// The network of a container that can start now.
#[derive(Debug, Default)]
pub struct Attachment {
    /// For the container's spec.
    pub network: Network,
    /// The container's first address, unless it has those of the host.
    pub address: Option<IpAddr>,
    /// The host's address, for a container in the bridge network.
    pub gateway: Option<Ipv4Addr>,
    /// Port on the container's loopback interface at which its executor reaches the agent.
    pub agent_port: Option<u16>,
    /// Its addresses and ports, for the task's status.
    pub infos: Vec<v1::NetworkInfo>,
    /// To be held as long as the container runs.
    pub guard: Option<NamespaceGuard>,
}

/// Keeps a container's namespace open, and its [`ExecutorSocket`] served.
#[derive(Debug)]
pub struct NamespaceGuard {
    namespace: NetworkNamespace,
    _socket: Option<oneshot::Sender<()>>,
}

/// A socket in the network of a container. Its clients are the executor in that container.
#[derive(Debug)]
pub struct ExecutorSocket {
    pub container: ContainerId,
    pub listener: TcpListener,
    /// Ready when the container has exited.
    pub ended: oneshot::Receiver<()>,
}

/// The overlay and CNI networks of a container that is starting.
struct Plan {
    container: ContainerId,
    /// In order. The first one has the default route.
    interfaces: Vec<PlannedInterface>,
    is_docker: bool,
    needs_socket: bool,
}

struct PlannedInterface {
    name: String,
    /// Ports of the host that lead to it.
    ports: Vec<PortMapping>,
    /// Its address in an overlay network; none in a CNI network.
    lease: Option<Lease>,
    /// The network as the task describes it, which CNI plugins receive.
    info: v1::NetworkInfo,
    /// It decides the MAC address in an overlay network.
    separation: Option<Separation>,
}

/// An interface that was created.
struct Connected {
    interface: Interface,
    /// The ports that the agent's table has to map, and the address to which they lead.
    ports: Option<(Ipv4Addr, Vec<PortMapping>)>,
    /// Content of `/etc/resolv.conf`, if a plugin has decided on it.
    resolv_conf: Option<String>,
}

impl Attachment {
    /// `is_named`: the task asked for its networks by name, so its status reports their names.
    fn new(network: Network, interfaces: &[Interface], is_named: bool) -> Attachment {
        let address = interfaces.iter().flat_map(|interface| &interface.addresses).next().copied();
        let infos = interfaces.iter().map(|interface| network_info(interface, is_named)).collect();
        Attachment { network, address, infos, ..Attachment::default() }
    }
}

/// Describes an interface for the task's status. `is_named`: the task asked for the network by name.
fn network_info(interface: &Interface, is_named: bool) -> v1::NetworkInfo {
    let addresses = interface.addresses.iter().map(|address| {
        let protocol = if address.is_ipv4() { Protocol::IPv4 } else { Protocol::IPv6 };
        IpAddress { protocol: Some(protocol.into()), ip_address: Some(address.to_string()) }
    });
    let ports = interface.ports.iter().map(|port| v1::network_info::PortMapping {
        host_port: port.host_port.into(),
        container_port: port.container_port.into(),
        protocol: Some(port.protocol.as_str().to_owned()),
    });
    v1::NetworkInfo {
        name: is_named.then(|| interface.network.clone()),
        ip_addresses: addresses.collect(),
        port_mappings: ports.collect(),
        ..Default::default()
    }
}

impl NetworkManager {
    /// Attaches a container to the networks that it asks for. May wait for the master, until `cancelled` is ready. The
    /// container must be [detached](Self::detach) also after an error.
    pub async fn attach(&self, request: &Request<'_>, cancelled: impl Future) -> Result<Attachment, Error> {
        // A task can't override the operator's isolation.
        let has_no_network = self.0.config.isolation.network != Network::Host;

        // A nested container shares its parent's network.
        if let Some(parent) = &request.parent {
            let id = runtime::ContainerId::new(parent.as_str())
                .map_err(|error| Error::Invalid(error.to_string()))?;
            let (interfaces, is_named) = self.interfaces(parent).await;
            let mut attachment = Attachment::new(Network::Container(id), &interfaces, is_named);
            if has_no_network && interfaces.is_empty() {
                attachment.address = Some(Ipv4Addr::LOCALHOST.into());
            }
            return Ok(attachment);
        }

        let ports = match ContainerPorts::new(&request.ports()?, request.labels) {
            None if matches!(request.mode(), Mode::Host) => {
                ContainerPorts::on_host(&request.resources.ports(), request.labels)
            }
            mapped => mapped,
        };
        if let Some(ports) = ports {
            let container = request.container.clone();
            let filtered = self.blocking(move |networks| {
                networks.ports.add(container, ports)?;
                networks.filter_ports()
            });
            filtered.await?.context("This agent can't give the task a network of its own (port mappings)")?;
        }

        match request.mode() {
            Mode::Bridge | Mode::Named(_) if has_no_network => Err(Error::Invalid(
                "The task asks for a container network or port mappings, but this agent gives its tasks no \
                 network (namespaces/net in --isolation)"
                    .to_owned(),
            )),
            Mode::Bridge => self.attach_to_bridge(request).await,
            Mode::Named(requested) => self.attach_to_named(request, &requested, cancelled).await,
            Mode::Host if !has_no_network => Ok(Attachment::default()),
            Mode::Host | Mode::None => Ok(Attachment { network: Network::None, ..Attachment::default() }),
        }
    }

    async fn attach_to_bridge(&self, request: &Request<'_>) -> Result<Attachment, Error> {
        let container = request.container.clone();
        let bridge_request = BridgeRequest {
            ports: request.ports()?,
            is_docker: request.is_docker(),
            is_named: request.names_bridge(),
        };
        let connected = self.blocking(move |networks| {
            let member = networks.bridge.connect(&container, bridge_request)?;
            networks.bridge.isolate(&networks.isolation).map(|()| member)
        });
        let error_context =
            "This agent can't give the task a network of its own (docker.network BRIDGE, port mappings)";
        let member = connected.await?.context(error_context)?;
        let attachment =
            Attachment::new(plugin::bridge_network(&member.network), &[member.interface()], member.is_named);
        Ok(Attachment { gateway: Some(member.network.gateway), ..attachment })
    }

    /// Attaches a container to overlay and CNI networks. Only the wait for overlay addresses can be cancelled.
    async fn attach_to_named(
        &self,
        request: &Request<'_>,
        requested: &[WantedInterface],
        cancelled: impl Future,
    ) -> Result<Attachment, Error> {
        let overlay = &self.0.overlay;
        let ports = request.ports_by_network(requested)?;
        let membership = Membership::of(request)?;

        let in_overlays: Vec<_> = requested
            .iter()
            .filter(|interface| !overlay.is_cni_network(&interface.network))
            .cloned()
            .collect();
        let mut leases = tokio::select! {
            leases = overlay.lease(request.container, &in_overlays) => leases.context(CONNECT)?,
            _ = cancelled => return Err(Error::Cancelled),
        };

        let mut separation = None;
        if let Some(membership) = membership {
            let waited = self.blocking(move |networks| networks.services.wait_for_peers(membership));
            separation = Some(waited.await?.context(CONNECT)?);
        }

        let interfaces =
            requested.iter().zip(interface_names(requested)).zip(ports).map(|((interface, name), ports)| {
                PlannedInterface {
                    name,
                    ports,
                    lease: leases.remove(&interface.network),
                    info: request.network_info(&interface.network),
                    separation: separation.clone(),
                }
            });
        let plan = Plan {
            container: request.container.clone(),
            interfaces: interfaces.collect(),
            is_docker: request.is_docker(),
            needs_socket: request.needs_socket,
        };

        let attachment =
            self.blocking(move |networks| networks.create_namespace(plan)).await?.context(CONNECT)?;
        self.add_services(request, separation, attachment).await.context(CONNECT)
    }

    /// Gives the container of a Compose service the service addresses and the resolver, and separates it.
    async fn add_services(
        &self,
        request: &Request<'_>,
        separation: Option<Separation>,
        mut attachment: Attachment,
    ) -> Result<Attachment, Error> {
        let Network::Attached(network) = &attachment.network else { return Ok(attachment) };
        // Other containers stay as they are.
        let Some((member, resolv_conf)) = Member::of(request, separation, &network.resolv_conf) else {
            return Ok(attachment);
        };
        let container = request.container.clone();
        let added = self.blocking(move |networks| {
            if let Attachment { network: Network::Attached(network), guard: Some(guard), .. } =
                &mut attachment
                && networks.services.add(networks, &container, member, &guard.namespace)?
            {
                network.resolv_conf = resolv_conf;
            }
            Ok::<Attachment, Error>(attachment)
        });
        added.await?
    }

    /// Releases the addresses and ports of a container, if it has any. Most interfaces were removed with its processes.
    /// Blocks.
    pub fn detach(&self, container: &ContainerId) -> Result<(), Error> {
        let released = self.0.bridge.disconnect(container);
        // Both steps run even if the first one fails.
        self.0.disconnect_namespace(container).and(released)?;
        if self.0.ports.remove(container)? {
            self.0.maintain_port_filter();
        }
        Ok(())
    }

    /// The addresses and ports of a container; none if it uses the network of the host or of another container.
    pub async fn network_infos(&self, container: &ContainerId) -> Vec<v1::NetworkInfo> {
        let (interfaces, is_named) = self.interfaces(container).await;
        interfaces.iter().map(|interface| network_info(interface, is_named)).collect()
    }

    /// Resumes serving a container that an earlier agent process attached, until the returned value is dropped.
    pub async fn reattach(&self, container: &ContainerId) -> Option<NamespaceGuard> {
        let agent_port = self.0.connections.get(container)?.agent_port;
        let id = container.clone();
        let resumed = self.blocking(move |networks| networks.open_namespace(&id, agent_port)).await.ok()?;
        resumed.inspect_err(|error| tracing::debug!(%container, "can't open its network: {error}")).ok()
    }

    /// Opens the network namespace of a running container.
    pub async fn namespace(&self, container: &ContainerId) -> Option<NetworkNamespace> {
        let container = container.clone();
        self.blocking(move |networks| namespace_of(&networks.runtime, &container)).await.ok()?.ok()
    }

    /// The interfaces of a container, and whether its task has named their networks.
    pub(crate) async fn interfaces(&self, container: &ContainerId) -> (Vec<Interface>, bool) {
        if let Some(connection) = self.0.connections.get(container) {
            return (connection.interfaces, true);
        }
        let member = self.0.bridge.get(container).await;
        member.map(|member| (vec![member.interface()], member.is_named)).unwrap_or_default()
    }
}

impl Networks {
    /// Creates a container's network namespace, and connects it. Blocks.
    fn create_namespace(&self, plan: Plan) -> Result<Attachment, Error> {
        let namespace = NetworkNamespace::create().context("can't create a network namespace")?;
        let container = &plan.container;

        let mut connection = Connection::default();
        let mut ports = Vec::new();
        let mut resolv_conf = None;
        let connected = plan.interfaces.into_iter().try_for_each(|planned| {
            let is_first = connection.interfaces.is_empty();
            let added = self.connect_interface(container, &namespace, planned, is_first)?;
            connection.interfaces.push(added.interface);
            if let Some((address, mapped)) = added.ports
                && !mapped.is_empty()
            {
                ports.push((address, mapped));
            }
            resolv_conf = resolv_conf.take().or(added.resolv_conf);
            Ok::<(), Error>(())
        });

        // Record the interfaces even after an error, so that the container can be detached.
        self.connections.all().insert(container.clone(), connection.clone());
        connected?;

        if ports.len() > 1 {
            let why =
                "host ports can be mapped to only one of its interfaces; map all of them in the same network";
            return Err(Error::Invalid(why.to_owned()));
        }
        if let Some((address, mapped)) = ports.pop() {
            connection.published = Some(self.bridge.publish(container, address, mapped)?);
        }

        let mut listener = None;
        if plan.needs_socket {
            let (socket, port) =
                listen(&namespace, 0).context("can't listen for its executor in its network")?;
            listener = Some(socket);
            connection.agent_port = Some(port);
        }

        self.overlay.save_assignments()?;
        self.connections.save(container, &connection)?;
        let Connection { interfaces, published, agent_port, .. } = connection;
        if interfaces.iter().any(|interface| interface.vni.is_none()) {
            // The table of VIPs has the addresses of containers in CNI networks.
            self.vips.request_repair();
        }

        let resolv_conf = match (resolv_conf, interfaces.first()) {
            (Some(text), _) => text,
            (None, Some(first)) => self.bridge.resolv_conf_for(first, plan.is_docker),
            (None, None) => String::new(),
        };
        let addresses = interfaces.iter().flat_map(|interface| &interface.addresses);
        let network = Network::Attached(AttachedNetwork {
            namespace: Some(namespace.path()),
            // The container's host name resolves to its first address only.
            addresses: addresses.take(1).copied().collect(),
            resolv_conf,
            plugin: published.map(|ports| json!(Setup::Ports(ports))),
        });
        let guard = Some(self.guard(container, namespace, listener));
        Ok(Attachment { agent_port, guard, ..Attachment::new(network, &interfaces, true) })
    }

    /// Creates an interface in an overlay network if `planned` has a lease, and otherwise in a CNI network.
    fn connect_interface(
        &self,
        container: &ContainerId,
        namespace: &NetworkNamespace,
        planned: PlannedInterface,
        is_default_route: bool,
    ) -> Result<Connected, Error> {
        let Some(Lease { network, address }) = planned.lease else {
            return self.connect_cni(container, namespace, planned);
        };

        let PlannedInterface { name, ports, separation, .. } = planned;
        let device = OverlayInterface {
            name: name.clone(),
            address,
            is_default_route,
            ports: ports.clone(),
            separation,
        };
        let connected = self.overlay.connect(container, namespace, &network, device);
        let outer_address = connected.context(format_args!("network '{}'", network.name))?;

        // The host forwards each port unchanged to the overlay's namespace, which maps it to the container's port.
        let outer_ports =
            ports.iter().map(|port| PortMapping { container_port: port.host_port, ..*port }).collect();
        let interface = Interface {
            network: network.name,
            name,
            addresses: vec![address.into()],
            gateway: Some(network.gateway.into()),
            ports,
            vni: Some(network.vni),
        };
        Ok(Connected { interface, ports: Some((outer_address, outer_ports)), resolv_conf: None })
    }

    fn connect_cni(
        &self,
        container: &ContainerId,
        namespace: &NetworkNamespace,
        planned: PlannedInterface,
    ) -> Result<Connected, Error> {
        let PlannedInterface { name, ports, info, .. } = planned;
        let cni = self
            .cni
            .as_ref()
            .ok_or_else(|| Error::Unavailable("this agent has no CNI networks".to_owned()))?;
        let added = cni.connect(container, &namespace.path(), &name, &info, &ports)?;

        let interface = Interface {
            network: added.network,
            name,
            addresses: added.addresses,
            gateway: added.gateway,
            ports,
            vni: None,
        };
        if interface.ipv4().is_none() && !added.unmapped.is_empty() {
            let why =
                format!("ports can't be mapped in network '{}', which has no IPv4 addresses", info.name());
            return Err(Error::Unavailable(why));
        }

        // The agent maps only the ports that no plugin has mapped.
        let ports = interface.ipv4().map(|address| (address, added.unmapped));
        Ok(Connected {
            interface,
            ports,
            resolv_conf: Some(added.resolv_conf).filter(|text| !text.is_empty()),
        })
    }

    /// Opens the namespace of a running container, and its executor's socket. Blocks.
    fn open_namespace(&self, container: &ContainerId, agent_port: Option<u16>) -> io::Result<NamespaceGuard> {
        let namespace = namespace_of(&self.runtime, container)?;
        if let Some(Err(error)) = self.cni.as_ref().map(|cni| cni.resume(container, &namespace.path())) {
            tracing::warn!(%container, "CNI plugins may leak resources of its network: {error}");
        }
        let listener = agent_port.map(|port| listen(&namespace, port)).transpose()?;
        Ok(self.guard(container, namespace, listener.map(|(listener, _)| listener)))
    }

    /// Disconnects a container from its overlay and CNI networks, if it has any. Blocks.
    fn disconnect_namespace(&self, container: &ContainerId) -> Result<(), Error> {
        // Closed last, since the removal of a network waits for the address.
        let _sockets = self.services.remove(container);
        let connection = self.connections.get(container);
        let interfaces = connection.iter().flat_map(|connection| &connection.interfaces);
        for vni in interfaces.filter_map(|interface| interface.vni) {
            self.overlay.disconnect(vni, container);
        }
        // The rest of the container's cleanup doesn't wait for a plugin that is down.
        if let Some(Err(error)) = self.cni.as_ref().map(|cni| cni.disconnect(container)) {
            tracing::warn!(%container, "CNI DEL failed and will be retried: {}", error_chain(&error));
        }
        if connection.is_some() {
            self.connections.remove(container)?;
        }
        self.overlay.release(container);
        Ok(())
    }

    /// Hands an executor's socket to the agent, which serves it until the guard is dropped.
    fn guard(
        &self,
        container: &ContainerId,
        namespace: NetworkNamespace,
        listener: Option<TcpListener>,
    ) -> NamespaceGuard {
        // The guard holds `end_sender`; dropping it completes `ended`.
        let socket = listener.and_then(|listener| {
            let (end_sender, ended) = oneshot::channel();
            let socket = ExecutorSocket { container: container.clone(), listener, ended };
            self.sockets.get()?.send(socket).ok().map(|()| end_sender)
        });
        NamespaceGuard { namespace, _socket: socket }
    }
}

/// Listens on the loopback interface of a container. Port 0 means any free one; the bound port is returned.
fn listen(namespace: &NetworkNamespace, port: u16) -> io::Result<(TcpListener, u16)> {
    let listener = namespace.run(|| TcpListener::bind((Ipv4Addr::LOCALHOST, port)))??;
    let port = listener.local_addr()?.port();
    Ok((listener, port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_reported_as_in_mesos() {
        let port =
            PortMapping { protocol: crate::ports::Protocol::Udp, host_port: 31_000, container_port: 53 };
        let interface = Interface {
            network: "web".to_owned(),
            name: "eth0".to_owned(),
            addresses: vec![[10, 0, 0, 4].into(), "fd00::4".parse().unwrap()],
            gateway: None,
            ports: vec![port],
            vni: None,
        };
        let info = network_info(&interface, true);
        assert_eq!((info.name.as_deref(), info.ip_addresses.len()), (Some("web"), 2));
        assert_eq!(info.ip_addresses[1].protocol(), Protocol::IPv6);
        assert_eq!(info.port_mappings[0].protocol.as_deref(), Some("udp"));
        assert_eq!(network_info(&interface, false).name, None);
    }
}
