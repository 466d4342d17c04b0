//! The network's part of the host check: resolves a name and reaches peers from the bridge network, and looks for
//! firewalls that block other hosts.
//!
//! The trial uses two bare network namespaces, which end with the agent. It is repeated only while it fails, or when the
//! firewall's denials or the servers have changed.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use model::problems::{Problem, ProblemKind, Subject};
use model::{ContainerId, error_chain};
use runtime::{Network, NetworkNamespace};

use crate::bridge::{BridgeRequest, TRIAL_IDS, VethNetwork};
use crate::dns::relay::{connect_udp, query_server};
use crate::dns::upstreams::zones_query;
use crate::dns::{DNS_PORT, redirect};
use crate::error::{Context as _, Error};
use crate::firewall::{self, Decision, NeededPorts, Obstacle};
use crate::kernel::links::{self, DEVICES};
use crate::kernel::netlink::Netlink;
use crate::kernel::routes;
use crate::manager::{NetworkManager, Networks};
use crate::ports::Protocol;
use crate::tunnel;

/// Long enough for one retransmission.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// The most peers that a cause names.
const MAX_PEERS: usize = 3;

/// Checks the network of an agent's host, again and again.
pub struct NetworkCheck {
    manager: NetworkManager,
    /// The first and last port that tasks get by default.
    task_ports: Option<(u16, u16)>,
    /// The circumstances of the last successful trial.
    passed: Option<Circumstances>,
    /// Since when each DNS server has not answered, although its tunnel is not known to be broken.
    silent_servers: BTreeMap<SocketAddr, Instant>,
}

#[derive(PartialEq)]
struct Circumstances {
    denials: Vec<Decision>,
    obstacles: Vec<Obstacle>,
    has_legacy_rules: bool,
    /// Whether a name server of the containers answers the host.
    has_dns: bool,
}

impl NetworkCheck {
    #[must_use]
    pub fn new(manager: NetworkManager, task_ports: Option<(u16, u16)>) -> NetworkCheck {
        NetworkCheck { manager, task_ports, passed: None, silent_servers: BTreeMap::new() }
    }

    /// Returns the current problems. Blocks, for seconds if packets are dropped.
    pub fn run(&mut self) -> Vec<Problem> {
        let networks = &*self.manager.0;
        // The operator gives tasks no network.
        if networks.config.isolation.network != Network::Host {
            return Vec::new();
        }

        let mut problems = self.inspect_input();
        problems.extend(missing_default_route());

        let mut has_dns = false;
        let silent_before = std::mem::take(&mut self.silent_servers);
        for server in networks.config.settings.dns.get() {
            if query_server(server, &zones_query()).is_ok() {
                has_dns = true;
                continue;
            }

            let since = silent_before.get(&server).copied().unwrap_or_else(Instant::now);
            if !networks.config.settings.broken_tunnels.borrow().iter().any(|host| *host == server.ip()) {
                self.silent_servers.insert(server, since);
            }
            // A broken tunnel has the same symptom, and hides it once that is known.
            if !tunnel::carries_traffic() || since.elapsed() > tunnel::DETECTION_TIME {
                problems.extend(blocked_server(networks, server));
            }
        }

        let legacy_tables = std::fs::read_to_string("/proc/thread-self/net/ip_tables_names");
        let circumstances = Circumstances {
            denials: Netlink::netfilter()
                .and_then(|filter| firewall::forward_denials(&filter))
                .unwrap_or_default(),
            obstacles: firewall::blocked_forwarding(),
            has_legacy_rules: legacy_tables.is_ok_and(|names| names.contains("filter")),
            has_dns,
        };

        if self.passed.as_ref() != Some(&circumstances) {
            let trial_problems = run_trial(networks, &circumstances).unwrap_or_else(|error| {
                let cause = format!("containers can't have their own network: {}", error_chain(&error));
                vec![critical(
                    ProblemKind::ContainerNetworkFailed,
                    cause,
                    "fix that; the check repeats by itself",
                )]
            });
            self.passed = trial_problems.is_empty().then_some(circumstances);
            problems.extend(trial_problems);
        }
        problems
    }

    /// Evaluates the input rules for the packets that other hosts send.
    fn inspect_input(&self) -> Vec<Problem> {
        let config = &self.manager.0.config;
        let Some(local_address) = config.address else {
            let cause = "its address is IPv6, but stacks, overlay networks, VIPs and the protection of internal \
                         ports need IPv4";
            return vec![Problem::warning(
                ProblemKind::NoIpv4,
                Subject::this_host(),
                cause,
                "give --ip an IPv4 address",
            )];
        };
        let servers: Vec<_> =
            config.settings.servers.ipv4().iter().map(|server| *server.ip()).filter(is_remote).collect();
        let mut problems = self.inspect_overlay_port(local_address, !servers.is_empty());
        for obstacle in self.task_port_obstacles(local_address, &servers) {
            problems.push(firewall_warning(ProblemKind::FirewallBlocksTasks, &obstacle));
        }
        problems
    }

    /// Looks for the cause of failed probes in this host's firewall. Without a peer to probe, warns of a closed port.
    fn inspect_overlay_port(&self, local_address: Ipv4Addr, has_remote_servers: bool) -> Vec<Problem> {
        let networks = &*self.manager.0;
        let port = networks.config.settings.vxlan_port;
        let kind = || ProblemKind::FirewallBlocksOverlay;
        if has_remote_servers && !networks.overlay.peers().iter().any(is_remote) {
            let obstacles = firewall::blocked_ports(Some(local_address), &[NeededPorts::vxlan(port, None)]);
            return obstacles.iter().map(|obstacle| firewall_warning(kind(), obstacle)).collect();
        }

        let silent = networks.config.settings.paths.silent();
        let mut problems = Vec::from_iter(silent.first().and_then(|peer| blocked_output(*peer, port)));
        let names: Vec<String> = silent.iter().take(MAX_PEERS).map(ToString::to_string).collect();
        for obstacle in firewall::blocked_overlay(&networks.config, &silent) {
            let cause = format!("{} from {}", obstacle.cause, names.join(", "));
            problems.push(critical(kind(), cause, &obstacle.remedy()));
        }
        problems.into_iter().map(|problem| problem.at_addresses(&[local_address.into()])).collect()
    }

    /// The input rules that keep the `servers` from the ports of tasks.
    fn task_port_obstacles(&self, local_address: Ipv4Addr, servers: &[Ipv4Addr]) -> Vec<Obstacle> {
        let mut ranges = Vec::new();
        if let Some((first, last)) = self.task_ports {
            let effect = "ingress can't reach tasks on the host's network";
            for server in servers {
                ranges.push(NeededPorts {
                    protocol: Protocol::Tcp,
                    first,
                    last,
                    client: Some(*server),
                    effect,
                });
            }
        }

        let obstacles = firewall::blocked_ports(Some(local_address), &ranges);
        if !obstacles.is_empty() {
            // The remedy for the range opens single backends, too.
            return obstacles;
        }

        let effect = "they can't reach the instance behind it (`tepui ps` shows which)";
        let mut backends = Vec::new();
        for (protocol, port) in self.manager.0.ports.backends() {
            for server in servers {
                backends.push(NeededPorts {
                    protocol,
                    first: port,
                    last: port,
                    client: Some(*server),
                    effect,
                });
            }
        }
        firewall::denied_ports(local_address, &backends)
    }
}

fn critical(kind: ProblemKind, cause: impl std::fmt::Display, remedy: &str) -> Problem {
    Problem::critical(kind, Subject::this_host(), cause, remedy)
}

fn firewall_warning(kind: ProblemKind, obstacle: &Obstacle) -> Problem {
    Problem::warning(kind, Subject::this_host(), &obstacle.cause, obstacle.remedy())
}

fn is_remote(address: &Ipv4Addr) -> bool {
    !serving::address::is_own((*address).into())
}

fn is_reachable(server: SocketAddr) -> bool {
    TcpStream::connect_timeout(&server, CONNECT_TIMEOUT).is_ok()
}

/// Detects an output rule that drops VXLAN by sending a peer an empty packet, which it ignores: the kernel fails such a send.
fn blocked_output(peer: Ipv4Addr, port: u16) -> Option<Problem> {
    // The same failure comes from the tunnel's own table, for a packet that a routing rule has diverted.
    if tunnel::carries_traffic() {
        return None;
    }

    let sent = connect_udp((peer, port).into()).and_then(|socket| socket.send(&[]));
    sent.err().filter(|error| error.kind() == ErrorKind::PermissionDenied)?;
    let cause = format!(
        "the firewall drops outgoing packets to port {port}/udp, so overlay traffic can't leave this host for {peer}"
    );
    let remedy = format!(
        "run `ufw allow out {port}/udp` or `nft insert rule inet filter output udp dport {port} accept`"
    );
    Some(critical(ProblemKind::FirewallBlocksOverlay, cause, &remedy))
}

/// The advice for a host whose services have no way out, even if the host itself has one by IPv6.
fn missing_default_route() -> Option<Problem> {
    let routes = Netlink::route().and_then(|socket| routes::all(&socket)).ok()?;
    let cause = "it has no IPv4 default route, so its services can't reach the outside";
    let remedy = "if they need to, add that route, or give them a proxy with an IPv4 address";
    (!routes::has_default(&routes))
        .then(|| Problem::advice(ProblemKind::NoIpv4Route, Subject::this_host(), cause, remedy))
}

/// The problem of a server of the cluster that runs, but whose DNS port is filtered.
fn blocked_server(networks: &Networks, dns: SocketAddr) -> Option<Problem> {
    let server = networks.config.settings.servers.get().into_iter().find(|server| server.ip() == dns.ip())?;
    // A server that is starting refuses the query.
    let is_filtered =
        || query_server(dns, &zones_query()).is_err_and(|error| error.kind() != ErrorKind::ConnectionRefused);
    if serving::address::is_own(dns.ip()) || !is_reachable(server) || !is_filtered() {
        return None;
    }
    let effect = "containers can't resolve the cluster's names there";
    let client = networks.config.address;
    let needed = NeededPorts { protocol: Protocol::Udp, first: dns.port(), last: dns.port(), client, effect };
    let cause =
        format!("the DNS server at {dns} doesn't answer, probably because of a firewall, so {effect}");
    let remedy = format!("on {}, run {}", dns.ip(), needed.any_command(&[Protocol::Udp, Protocol::Tcp]));
    let ends = client.map_or_else(Vec::new, |client| vec![dns.ip(), client.into()]);
    Some(critical(ProblemKind::DnsServerBlocked, cause, &remedy).at_addresses(&ends))
}

/// The problem of a server that answers at `running`, but drops packets to its `master` port. Blocks for seconds.
#[must_use]
pub fn blocked_master(running: SocketAddr, master: u16, client: Option<Ipv4Addr>) -> Option<Problem> {
    let address = SocketAddr::new(running.ip(), master);
    let error = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).err()?;
    if error.kind() == ErrorKind::ConnectionRefused || !is_reachable(running) {
        return None;
    }
    let effect = "this agent can't register";
    let needed = NeededPorts { protocol: Protocol::Tcp, first: master, last: master, client, effect };
    let cause =
        format!("the master at {address} doesn't answer, probably because of a firewall, so {effect}");
    Some(critical(
        ProblemKind::MasterBlocked,
        cause,
        &format!("on {}, run {}", running.ip(), needed.any_command(&[Protocol::Tcp])),
    ))
}

/// A namespace in the bridge network.
struct Member<'a> {
    networks: &'a Networks,
    id: ContainerId,
    veth: VethNetwork,
    namespace: NetworkNamespace,
}

impl<'a> Member<'a> {
    fn connect(networks: &'a Networks, name: &str) -> Result<Member<'a>, Error> {
        let namespace = NetworkNamespace::create().context("can't create a network namespace")?;
        let id = ContainerId::new(name);
        let veth = networks.bridge.connect(&id, BridgeRequest::default())?.network;
        // Build the value first, so that `Drop` releases the address if the next step fails.
        let member = Member { networks, id, veth, namespace };
        member.veth.reconnect(&member.namespace, name).context("can't create a veth pair (module veth)")?;
        Ok(member)
    }

    fn run<T: Send>(&self, act: impl FnOnce() -> T + Send) -> Result<T, Error> {
        self.namespace.run(act).context("can't enter a network namespace")
    }
}

impl Drop for Member<'_> {
    fn drop(&mut self) {
        // If this fails, the kernel removes the veth pair with the namespace a little later.
        let _ =
            Netlink::route().and_then(|host| links::remove(&host, &links::device_name(self.veth.address)));
        if let Err(error) = self.networks.bridge.disconnect(&self.id) {
            tracing::warn!("can't clean up after the host check: {}", error_chain(&error));
        }
    }
}

/// Connects two test namespaces to the bridge network. From one, tries DNS, the other one, and a server on another host.
fn run_trial(networks: &Networks, circumstances: &Circumstances) -> Result<Vec<Problem>, Error> {
    let mut servers = networks.config.settings.servers.ipv4().into_iter().map(SocketAddr::V4);
    let server = servers.find(|server| !serving::address::is_own(server.ip()) && is_reachable(*server));

    // The lock is held to the end, so that a shutdown waits for the trial.
    let is_shut_down = locking::lock(&networks.is_shut_down);
    if *is_shut_down {
        return Ok(Vec::new());
    }

    let client = Member::connect(networks, TRIAL_IDS[0])?;
    let peer = Member::connect(networks, TRIAL_IDS[1])?;
    let mut problems = Vec::new();
    if circumstances.has_dns {
        problems.extend(try_dns(&client, circumstances)?);
    }

    let neighbour = SocketAddr::from((peer.veth.address, 80));
    let _listener =
        peer.run(|| TcpListener::bind(neighbour))?.context("can't listen in a network namespace")?;
    // A server that the host can't reach either is not a problem of the container network.
    let unreachable = match server {
        _ if !client.run(|| is_reachable(neighbour))? => "another container".to_owned(),
        Some(server) if !client.run(|| is_reachable(server))? && is_reachable(server) => server.to_string(),
        _ => return Ok(problems),
    };

    problems
        .extend(explain_forwarding(&format!("a test container can't reach {unreachable}"), circumstances));
    Ok(problems)
}

/// Queries the DNS forwarder from a test namespace. Returns a problem if it can't start or doesn't answer.
fn try_dns(client: &Member<'_>, circumstances: &Circumstances) -> Result<Option<Problem>, Error> {
    let gateway = client.veth.gateway;
    if let Err(error) = client.networks.bridge.serve_dns(gateway) {
        let remedy = "stop the program that uses that port (`ss -lntup` shows it)";
        return Ok(Some(critical(ProblemKind::ContainerDnsFailed, error_chain(&error), remedy)));
    }
    // The forwarder may first wait for a server that is down.
    if client.run(|| (0..3).any(|_| query_server((gateway, DNS_PORT).into(), &zones_query()).is_ok()))? {
        return Ok(None);
    }
    let listener = *redirect::listener(gateway).ip();
    let remedy = match circumstances.obstacles.first() {
        _ if circumstances.has_legacy_rules => {
            format!("run `iptables-legacy -I INPUT -i {DEVICES}+ -d {listener} -j ACCEPT`")
        }
        Some(obstacle) => obstacle.remedy(),
        None => format!("let the firewall pass packets between the interfaces {DEVICES}* and {listener}"),
    };
    let cause = "a test container can't resolve names, probably because of a firewall";
    Ok(Some(critical(ProblemKind::ContainerDnsFailed, cause, &remedy)))
}

/// Blames a failed trial on the known firewalls, else on iptables-legacy. Without either, it is only a warning.
fn explain_forwarding(symptom: &str, circumstances: &Circumstances) -> Vec<Problem> {
    if !circumstances.obstacles.is_empty() {
        let problem = |obstacle: &Obstacle| {
            critical(
                ProblemKind::FirewallBlocksContainers,
                format!("{symptom}: {}", obstacle.cause),
                &obstacle.remedy(),
            )
        };
        return circumstances.obstacles.iter().map(problem).collect();
    }
    let cause = format!("{symptom}, probably because of a firewall");
    if circumstances.has_legacy_rules {
        let [from, to] =
            ["-i", "-o"].map(|way| format!("iptables-legacy -I FORWARD {way} {DEVICES}+ -j ACCEPT"));
        return vec![critical(ProblemKind::FirewallBlocksContainers, cause, &format!("run `{from}; {to}`"))];
    }
    let remedy = format!(
        "unless that is intended, remove the rule that denies forwarding from {DEVICES}* (`nft list ruleset` shows it)"
    );
    vec![Problem::warning(ProblemKind::FirewallBlocksContainers, Subject::this_host(), cause, remedy)]
}
