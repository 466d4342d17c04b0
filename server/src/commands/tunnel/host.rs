//! One round of a host: stores what the view asks of it, applies that, and describes the result. Everything here blocks.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, ToSocketAddrs};
use std::time::{Duration, Instant};

use authority::encryption::{
    Fault, HostEncryption, HostReport, MAX_EXEMPT_PORTS, Stage, TUNNEL_PORT, tunnel_address,
};
use authority::{ServerAddress, files};
use cluster::{ClusterView, Ensemble, Layout, Membership};
use model::error_chain;
use network::tunnel::{self, Peer, Settings, TunnelError, Tunnels};
use serving::problems::{self, Problem, ProblemKind, Subject};
use tokio::sync::watch;

const KEY_FILE: &str = "key";
const STATE_FILE: &str = "peers.json";
const PROBLEM_SOURCE: &str = "tunnels";
/// How often the SSH ports and the servers' external addresses are looked up.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(15);

pub(super) struct Host {
    layout: Layout,
    address: Ipv4Addr,
    external_servers: Vec<ServerAddress>,
    agent_port: Option<u16>,
    state: HostEncryption,
    /// The state that is on disk.
    stored: HostEncryption,
    keys: Option<KeyPair>,
    lookups: Lookups,
    tunnels: Tunnels,
    stage_start: Instant,
    /// The results of its agent's probes.
    pub overlay: network::OverlayPaths,
    /// For its agent's host check.
    pub broken_tunnels: watch::Sender<BTreeSet<Ipv4Addr>>,
    /// `None` until the host has had tunnels.
    pub report: watch::Sender<Option<HostReport>>,
    /// Why its agent takes no new tasks.
    pub refusal: watch::Sender<Option<String>>,
}

struct KeyPair {
    private: String,
    public: String,
    is_stored: bool,
}

#[derive(Default)]
struct Lookups {
    time: Option<Instant>,
    /// Of SSH and the agent.
    ports: BTreeSet<u16>,
    external_servers: Vec<Ipv4Addr>,
}

fn fault_of(error: &TunnelError) -> Fault {
    Fault { cause: error_chain(error), remedy: error.remedy().to_owned() }
}

/// Removes the tunnels and their files, if this work directory has any.
pub(super) fn remove(layout: &Layout) -> anyhow::Result<()> {
    if layout.tunnel().exists() {
        match tunnel::remove() {
            // Then it has created nothing either.
            Err(network::Error::NotPermitted) => {}
            removed => removed?,
        }
        std::fs::remove_dir_all(layout.tunnel())?;
    }
    Ok(())
}

impl Host {
    pub fn open(member: &Membership, address: Ipv4Addr, agent_port: Option<u16>) -> Host {
        let stored =
            files::read_json::<Stored>(&member.layout.tunnel().join(STATE_FILE)).unwrap_or_else(|error| {
                tracing::warn!("taking the peers from the cached view: {}", error_chain(&error));
                None
            });
        let stored = stored.filter(|stored| stored.cluster == member.view.id);
        let state = stored.map_or_else(HostEncryption::default, |stored| stored.state);
        Host {
            layout: member.layout.clone(),
            address,
            external_servers: member.external.clone(),
            agent_port,
            stored: state.clone(),
            state,
            keys: None,
            lookups: Lookups::default(),
            tunnels: Tunnels::default(),
            stage_start: Instant::now(),
            overlay: network::OverlayPaths::default(),
            broken_tunnels: watch::Sender::default(),
            report: watch::Sender::new(None),
            refusal: watch::Sender::new(None),
        }
    }

    pub fn follow(&mut self, view: &ClusterView) {
        let former_stage = self.state.stage;
        self.state = self.state.follow(view, authority::now());
        let HostEncryption { stage, committed_at, .. } = self.state;
        if stage != former_stage {
            self.stage_start = Instant::now();
            tracing::info!(?stage, "encryption between hosts");
        }

        let mut report = HostReport { view: view.stamp(), stage, committed_at, ..HostReport::default() };
        if stage != Stage::Off {
            self.maintain(view, &mut report);
        } else if former_stage != Stage::Off || self.layout.tunnel().exists() {
            report.fault = self.turn_off().err().map(|error| Fault {
                cause: format!("its tunnels can't be removed: {error:#}"),
                remedy: "fix that; the host keeps trying".to_owned(),
            });
        } else {
            return;
        }

        let is_ready = self.state.peers.get(&self.address).is_some_and(|peer| peer.is_ready);
        let refusal = (stage.is_committed() && (!is_ready || report.key.is_none())).then(|| {
            "its tunnels to the other hosts don't work yet; see `tepui network encryption`".to_owned()
        });
        self.refusal.send_if_modified(|current| std::mem::replace(current, refusal) != *current);
        self.broken_tunnels.send_replace(report.unheard.clone());
        self.report.send_replace(Some(report));
    }

    fn turn_off(&mut self) -> anyhow::Result<()> {
        self.tunnels = Tunnels::default();
        self.stored = HostEncryption::default();
        self.keys = None;
        problems::clear(PROBLEM_SOURCE);
        // On a full disk, the tunnels may have no files.
        if self.layout.tunnel().exists() { remove(&self.layout) } else { Ok(tunnel::remove()?) }
    }

    /// Fills in the report. It has a key only if the tunnels are set up.
    fn maintain(&mut self, view: &ClusterView, report: &mut HostReport) {
        self.look_up();
        report.ports.clone_from(&self.lookups.ports);
        report.mtu = tunnel::interface_mtu(self.address);

        let loaded = self.load_keys();
        let mut warnings = Vec::new();
        if let Err(error) = self.store(view) {
            let cause = format!("failed to store the peers of its tunnels: {}", error_chain(&error));
            warnings.push(Problem::critical(
                ProblemKind::WriteFailed,
                Subject::this_host(),
                cause,
                "check that --work_dir is writable",
            ));
        }

        let settings = self.settings(view);
        let maintained =
            self.tunnels.maintain(&settings, self.keys.as_ref().map(|keys| keys.private.as_str()));
        let findings = tunnel::inspect_tunnel(&settings);

        match loaded.and(maintained) {
            Ok(reception) => {
                report.key = self.keys.as_ref().map(|keys| keys.public.clone());
                report.heard = reception.heard;
                report.unheard = reception.unheard;
                report.is_settled = reception.is_settled;
                report.overlay = self.overlay.unproven(self.stage_start);
                let obstacle = tunnel::find_diverting_rule(&settings).or(findings.blocked);
                report.fault = obstacle.map(|found| Fault { cause: found.cause, remedy: found.remedy });
            }
            Err(error) => report.fault = Some(fault_of(&error)),
        }
        report.closed_port =
            findings.closed_port.map(|found| Fault { cause: found.cause, remedy: found.remedy });

        if let Some(found) = findings.bypassed {
            warnings.push(Problem::warning(
                ProblemKind::FirewallMissesTunnel,
                Subject::this_host(),
                found.cause,
                found.remedy,
            ));
        }
        problems::set(PROBLEM_SOURCE, warnings);
    }

    fn look_up(&mut self) {
        if self.lookups.time.is_some_and(|time| time.elapsed() < LOOKUP_INTERVAL) {
            return;
        }
        let resolved = self
            .external_servers
            .iter()
            .filter_map(|server| (server.host.as_str(), 0).to_socket_addrs().ok());
        let ports = self.agent_port.into_iter().chain(tunnel::ssh_ports());
        self.lookups = Lookups {
            time: Some(Instant::now()),
            ports: ports.take(MAX_EXEMPT_PORTS).collect(),
            external_servers: resolved.flatten().filter_map(|address| tunnel_address(address.ip())).collect(),
        };
    }

    /// Reads the private key. A missing or damaged one is replaced, and the peers learn the new one from the report.
    fn load_keys(&mut self) -> Result<(), TunnelError> {
        if self.keys.is_some() {
            return Ok(());
        }
        if let Ok(private) = files::read(&self.layout.tunnel().join(KEY_FILE))
            && let Ok(public) = tunnel::public_key(&private)
        {
            self.keys = Some(KeyPair { private: private.trim().to_owned(), public, is_stored: true });
            return Ok(());
        }
        let private = tunnel::generate_key()?;
        self.keys = Some(KeyPair { public: tunnel::public_key(&private)?, private, is_stored: false });
        Ok(())
    }

    fn store(&mut self, view: &ClusterView) -> Result<(), authority::CaError> {
        let directory = self.layout.tunnel();
        if self.state != self.stored {
            files::create_dir(&directory)?;
            files::replace_json(
                &directory.join(STATE_FILE),
                &Stored { cluster: view.id.clone(), state: self.state.clone() },
            )?;
            self.stored = self.state.clone();
        }
        if let Some(keys) = self.keys.as_mut().filter(|keys| !keys.is_stored) {
            files::replace(&directory.join(KEY_FILE), &keys.private, files::PRIVATE)?;
            keys.is_stored = true;
        }
        Ok(())
    }

    fn settings(&self, view: &ClusterView) -> Settings {
        let mut settings = Settings {
            address: self.address,
            port: TUNNEL_PORT,
            exempt_ports: exempt_ports(view, self.address, &self.lookups.ports),
            smallest_mtu: self.state.peers.values().filter_map(|peer| peer.mtu).min(),
            peers: Default::default(),
            routes_traffic: self.state.stage.sends_through_tunnel(),
            drops_cleartext: self.state.stage == Stage::On,
        };
        for (address, peer) in self.state.peers.iter().filter(|(address, _)| **address != self.address) {
            let mut endpoints = Vec::new();
            if view.server((*address).into()).is_some() {
                endpoints.clone_from(&self.lookups.external_servers);
            }
            endpoints.extend(peer.nat_address);
            endpoints.push(*address);
            let mut exempt_ports = exempt_ports(view, *address, &peer.ports);
            // A restore can make any host a server, and this host must be able to learn of that.
            exempt_ports.insert(view.settings.ports.cluster);
            settings.peers.insert(*address, Peer { key: peer.key.clone(), endpoints, exempt_ports });
        }
        settings
    }
}

/// The content of [`STATE_FILE`].
#[derive(serde::Serialize, serde::Deserialize)]
struct Stored {
    cluster: String,
    state: HostEncryption,
}

/// The ports of a host that have their own encryption, and are needed to repair a tunnel.
fn exempt_ports(view: &ClusterView, host: Ipv4Addr, reported: &BTreeSet<u16>) -> BTreeSet<u16> {
    let mut exempt = reported.clone();
    let ports = view.settings.ports;
    if view.server(host.into()).is_some() {
        exempt.extend([ports.cluster, ports.master, ports.marathon, ports.chronos, ports.gateway]);
        // An operator's own ZooKeeper may lack TLS.
        if let Some(Ensemble::Own { .. }) = view.storage.ensemble() {
            exempt.extend([ports.zookeeper, ports.zookeeper_quorum, ports.zookeeper_election]);
        }
    }
    // The kernel refuses rules for these two numbers.
    exempt.retain(|port| (1..u16::MAX).contains(port));
    exempt
}
