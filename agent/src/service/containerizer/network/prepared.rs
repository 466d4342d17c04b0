//! Prepares the network namespace of a container in named networks and those of CNI, and removes what the container
//! had.

use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener};

use model::{ContainerId, error_chain};
use runtime::{NetworkInterface, NetworkNamespace, PortMapping, PreparedNetwork, PublishedPorts};
use tokio::sync::oneshot;
use wire::v1;

use super::addresses::Lease;
use super::named::NamedNetworks;
use super::records::{Connection, Interface};
use crate::containerizer::{ConnectedInterface, ExecutorSocket};
use crate::service::containerizer::Shared;

/// Networks for a container that is starting.
pub(super) struct Request {
    pub(super) container: ContainerId,
    /// In order. The first one has the default route.
    pub(super) interfaces: Vec<RequestedInterface>,
    /// Whether the container has the type DOCKER.
    pub(super) is_docker: bool,
    /// Whether its executor reaches the agent by a socket in the container's network.
    pub(super) needs_socket: bool,
}

pub(super) struct RequestedInterface {
    pub(super) name: String,
    /// Ports of the host that lead to it.
    pub(super) ports: Vec<PortMapping>,
    pub(super) network: RequestedNetwork,
}

pub(super) enum RequestedNetwork {
    Named(Lease),
    /// As the task describes it, which plugins receive.
    Cni(Box<v1::NetworkInfo>),
}

/// The network of a container that can start now.
pub(super) struct Prepared {
    pub(super) network: PreparedNetwork,
    pub(super) connection: Connection,
    pub(super) held: HeldNetwork,
}

/// What the agent holds in a container's network. The namespace must be open until the container has started, and the
/// agent serves its executor until this is dropped.
pub(in crate::service::containerizer) struct HeldNetwork {
    _namespace: NetworkNamespace,
    _socket: Option<oneshot::Sender<()>>,
}

/// Ports of the host with the address to which they are mapped.
type HostPorts = (Ipv4Addr, Vec<PortMapping>);

impl NamedNetworks {
    /// Creates a container's network namespace, and connects it. After an error the container must be disconnected.
    /// Blocks.
    pub(super) fn connect(&self, shared: &Shared, request: Request) -> Result<Prepared, String> {
        let namespace = NetworkNamespace::create()
            .map_err(|error| format!("can't create a network namespace: {}", error_chain(&error)))?;
        let container = request.container;
        let (mut connection, mut ports, mut dns) = (Connection::default(), Vec::new(), None);
        let mut interfaces = request.interfaces.into_iter().enumerate();
        let connected = interfaces.try_for_each(|(position, wanted)| {
            let RequestedInterface { name, ports: own, network } = wanted;
            let (interface, own) = match network {
                RequestedNetwork::Named(lease) => {
                    let (address, is_default_route) = (lease.address, position == 0);
                    let interface = NetworkInterface { name, address, is_default_route, ports: own };
                    self.connect_named(shared, &container, &lease, (interface, &namespace))?
                }
                RequestedNetwork::Cni(info) => {
                    connect_cni(shared, &container, &info, (&name, own), &namespace, &mut dns)?
                }
            };
            connection.interfaces.push(interface);
            ports.extend(own.filter(|(_, ports)| !ports.is_empty()));
            Ok::<(), String>(())
        });
        // Also after an error, so that the container can be disconnected.
        self.containers().insert(container.clone(), connection.clone());
        connected?;
        connection.published = publish(shared, &container, ports)?;
        let listener = request.needs_socket.then(|| listen(&namespace, 0)).transpose()?;
        connection.agent_port = listener.as_ref().map(|(_, port)| *port);
        self.save_assignments()?;
        self.records.add(&container, &connection)?;
        self.containers().insert(container.clone(), connection.clone());
        if connection.interfaces.iter().any(|interface| interface.vni.is_none()) {
            // The table of VIPs has the addresses of containers in CNI networks.
            shared.virtual_addresses.request_repair();
        }
        let network = PreparedNetwork {
            namespace: namespace.path(),
            addresses: connection.addresses(),
            resolv_conf: dns.unwrap_or_else(|| resolv_conf(shared, &connection, request.is_docker)),
            published: connection.published.clone(),
        };
        let socket = listener.and_then(|(listener, _)| self.serve(&container, listener));
        Ok(Prepared { network, connection, held: HeldNetwork { _namespace: namespace, _socket: socket } })
    }

    fn connect_named(
        &self,
        shared: &Shared,
        container: &ContainerId,
        lease: &Lease,
        (interface, namespace): (NetworkInterface, &NetworkNamespace),
    ) -> Result<(Interface, Option<HostPorts>), String> {
        let network = &lease.network;
        let about = ConnectedInterface {
            network: network.name.clone(),
            interface: interface.name.clone(),
            addresses: vec![interface.address.into()],
            gateway: Some(network.gateway.into()),
            ports: interface.ports.clone(),
        };
        let connected = self.devices.connect(shared, network, container, (interface, namespace));
        let outer = connected.map_err(|why| format!("network '{}': {why}", network.name))?;
        // Under the same number they lead into the namespace of the network, which maps them to the container.
        let same = |port: &PortMapping| PortMapping { container_port: port.host_port, ..*port };
        let ports = about.ports.iter().map(same).collect();
        Ok((Interface { about, vni: Some(network.vni) }, Some((outer, ports))))
    }

    /// What a container has, if it is in such networks.
    pub(super) fn of(&self, container: &ContainerId) -> Option<Connection> {
        self.containers().get(container).cloned()
    }

    /// Continues to serve a container that an earlier agent process connected. Blocks.
    pub(super) fn resume(&self, shared: &Shared, container: &ContainerId) -> Result<HeldNetwork, String> {
        let id = runtime::ContainerId::new(container.as_str()).map_err(|error| error.to_string())?;
        let namespace = shared.runtime.network_namespace(&id).map_err(|error| error.to_string())?;
        if let Some(Err(error)) = shared.cni.as_ref().map(|cni| cni.resume(container, &namespace.path())) {
            tracing::warn!(%container, "plugins of CNI may leave something of its network: {error}");
        }
        let port = self.of(container).and_then(|connection| connection.agent_port);
        let listener = port.map(|port| listen(&namespace, port)).transpose()?;
        let socket = listener.and_then(|(listener, _)| self.serve(container, listener));
        Ok(HeldNetwork { _namespace: namespace, _socket: socket })
    }

    /// Disconnects a container from all networks. Does nothing if it has none. Blocks.
    pub(super) fn disconnect(&self, shared: &Shared, container: &ContainerId) -> Result<(), String> {
        let connection = self.of(container);
        let interfaces = connection.iter().flat_map(|connection| &connection.interfaces);
        for vni in interfaces.filter_map(|interface| interface.vni) {
            self.devices.disconnect(vni, container);
        }
        // The rest of the container's cleanup doesn't wait for a plugin that is down.
        if let Some(Err(why)) = shared.cni.as_ref().map(|cni| cni.disconnect(container)) {
            tracing::warn!(%container, "CNI DEL failed and will be retried: {why}");
        }
        if connection.is_some() {
            self.records.remove(container)?;
            self.containers().remove(container);
        }
        self.release(container);
        Ok(())
    }

    /// Lets the agent serve an executor at a socket, until the returned value is dropped.
    fn serve(&self, container: &ContainerId, listener: TcpListener) -> Option<oneshot::Sender<()>> {
        let (held, ended) = oneshot::channel();
        let socket = ExecutorSocket { container: container.clone(), listener, ended };
        self.sockets.get()?.send(socket).ok().map(|()| held)
    }
}

/// Prepares the mapping of the host's ports.
fn publish(
    shared: &Shared,
    container: &ContainerId,
    ports: Vec<HostPorts>,
) -> Result<Option<PublishedPorts>, String> {
    let mut ports = ports.into_iter();
    match (ports.next(), ports.next()) {
        (None, _) => Ok(None),
        (Some((address, ports)), None) => shared.network.publish(container, address, ports).map(Some),
        _ => Err(
            "ports of the host can lead to one of its interfaces only; map all of them in the same network"
                .to_owned(),
        ),
    }
}

/// Content of `/etc/resolv.conf`, if no plugin has decided on it.
fn resolv_conf(shared: &Shared, connection: &Connection, is_docker: bool) -> String {
    let first = connection.interfaces.first();
    let network = first.map_or("", |first| first.about.network.as_str());
    // Through a named network containers reach the gateway of the built-in one.
    let reaches_gateway = first.is_some_and(|first| first.vni.is_some());
    shared.network.resolv_conf_in(&shared.runtime, network, is_docker, reaches_gateway)
}

fn connect_cni(
    shared: &Shared,
    container: &ContainerId,
    info: &v1::NetworkInfo,
    (name, ports): (&str, Vec<PortMapping>),
    namespace: &NetworkNamespace,
    resolv_conf: &mut Option<String>,
) -> Result<(Interface, Option<HostPorts>), String> {
    let cni = shared.cni.as_ref().ok_or("this agent has no CNI networks")?;
    let connected = cni.connect(container, &namespace.path(), name, info, &ports)?;
    if !connected.resolv_conf.is_empty() {
        resolv_conf.get_or_insert(connected.resolv_conf);
    }
    let address = connected.addresses.iter().find_map(|address| match address {
        IpAddr::V4(address) => Some(*address),
        IpAddr::V6(_) => None,
    });
    if address.is_none() && !connected.unmapped.is_empty() {
        return Err(format!(
            "ports can't be mapped in network '{}', which has no IPv4 addresses",
            info.name()
        ));
    }
    let about = ConnectedInterface {
        network: connected.network,
        interface: connected.interface,
        addresses: connected.addresses,
        gateway: connected.gateway,
        ports,
    };
    Ok((Interface { about, vni: None }, address.map(|address| (address, connected.unmapped))))
}

/// Listens on the loopback interface of a container. Port 0 means any free one.
fn listen(namespace: &NetworkNamespace, port: u16) -> Result<(TcpListener, u16), String> {
    let listen = || -> io::Result<(TcpListener, u16)> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
        let port = listener.local_addr()?.port();
        Ok((listener, port))
    };
    let listening = namespace.run(listen).unwrap_or_else(Err);
    listening.map_err(|error| format!("can't listen for its executor in its network: {error}"))
}
