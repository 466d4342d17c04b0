//! Network isolation of the containers whose workload policy doesn't allow `cluster-access`.
//!
//! The agent records the path of each container with a network of its own, since a policy may be set later. It asks the
//! master for the addresses of the cluster while it has isolated containers, and records them as well. So a restarted
//! agent writes the same rules without a master.
//!
//! Only an operator lifts isolation. If a policy is lost with a restore, its containers stay isolated until they exit.

mod cluster;
pub(crate) mod egress;
mod rules;
pub(crate) mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster::ClusterAddresses;
use locking::lock;
use model::ContainerId;
use model::networks::MAX_HOST_ADDRESSES;
use model::problems::{Problem, ProblemKind, Subject};
use prost::Message as _;
use security::access::{AccessPolicy, AccessRecord, Path, Rule};
use tokio::sync::watch;
use wire::link;

use crate::config::Config;
use crate::connections::Connections;
use crate::dns::{self, DNS_PORT};
use crate::error::Error;
use crate::ports::{Protocol, TransportAddress};
use crate::records::RecordDir;

pub(crate) use rules::interface_key;
pub(crate) use table::{IsolationRules, IsolationTable};

/// Timeout for the addresses of the cluster.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(15);
/// File with these addresses. No container has such an id.
const CLUSTER_FILE: &str = "#cluster";
/// File with the containers whose policy was lost, one per line.
const HELD_FILE: &str = "#held";

/// What the isolated containers of a team may reach, at one moment.
#[derive(Clone, Debug)]
pub struct EgressFilter {
    team: String,
    rules: IsolationRules,
}

impl EgressFilter {
    /// Whether TCP connections to a server outside of the team's overlay networks are rejected. All of IPv6 is.
    #[must_use]
    pub fn blocks(&self, server: SocketAddr) -> bool {
        let IpAddr::V4(address) = server.ip().to_canonical() else { return true };
        self.rules
            .blocks(&self.team, TransportAddress { address, protocol: Protocol::Tcp, port: server.port() })
    }
}

pub(crate) struct Isolation {
    config: Arc<Config>,
    policy: watch::Receiver<AccessPolicy>,
    connections: Arc<Connections>,
    /// The gateway of the bridge network, at which the DNS forwarder listens.
    gateway: watch::Receiver<Option<Ipv4Addr>>,
    state: Mutex<State>,
    records: RecordDir,
    /// Notified when the master has sent something.
    changes: watch::Sender<()>,
    /// The recorded addresses of the cluster. Locked while they are written.
    saved: Mutex<ClusterAddresses>,
}

#[derive(Default)]
struct State {
    paths: BTreeMap<ContainerId, Path>,
    cluster: ClusterAddresses,
    /// The teams that the master is asked for, and the number of their changes.
    teams: BTreeSet<String>,
    generation: u64,
    /// The last readable grants.
    grants: Arc<AccessRecord>,
    /// The containers that a lost policy has isolated, and those of them that are recorded.
    held: BTreeSet<ContainerId>,
    saved_held: BTreeSet<ContainerId>,
}

/// Whether the policy at a path isolates containers.
fn is_isolated(grants: &AccessRecord, path: &Path) -> bool {
    grants.restrictions_at(path).is_some_and(|restrictions| !restrictions.allows(Rule::ClusterAccess))
}

impl State {
    /// The team of a container, if it is isolated.
    fn team_of(&self, grants: &AccessRecord, container: &ContainerId) -> Option<String> {
        let path = self.paths.get(container)?;
        let team = path.top_level().to_string();
        // Grants that can't be read have no rows, and must not lift the isolation.
        let is_isolated =
            if grants.rows.is_empty() { self.cluster.has_team(&team) } else { is_isolated(grants, path) };
        (is_isolated || self.held.contains(container)).then_some(team)
    }

    /// Takes in new grants. If they come from a restored backup and lack a container's policy, the container stays isolated
    /// (`held`) until a policy covers it again.
    fn observe(&mut self, grants: &Arc<AccessRecord>) {
        let is_unreadable = grants.rows.is_empty() && grants.version == 0;
        if Arc::ptr_eq(&self.grants, grants) || is_unreadable {
            return;
        }
        let previous = std::mem::replace(&mut self.grants, grants.clone());
        for (container, path) in &self.paths {
            if is_isolated(grants, path) {
                self.held.remove(container);
            } else if grants.rewinds(&previous) && is_isolated(&previous, path) {
                self.held.insert(container.clone());
            }
        }
    }

    /// One warning for each team whose containers are isolated only by a policy that a restore has lost.
    fn problems(&self) -> Vec<Problem> {
        let paths = self.held.iter().filter_map(|container| self.paths.get(container));
        let teams: BTreeSet<String> = paths.map(|path| path.top_level().to_string()).collect();
        let problem = |team: &String| {
            let name = team.trim_start_matches('/');
            let cause = "its workload policy is newer than the restored backup. Running containers stay isolated, but new ones would not be";
            let remedy = format!("set it again with `tepui team create {name}` or `tepui policy set {team}`");
            Problem::warning(ProblemKind::PolicyLost, Subject::new("path", team), cause, remedy)
        };
        teams.iter().map(problem).collect()
    }
}

impl Isolation {
    /// Restores the state of an earlier agent process.
    pub(crate) fn new(
        config: Arc<Config>,
        policy: watch::Receiver<AccessPolicy>,
        connections: Arc<Connections>,
        gateway: watch::Receiver<Option<Ipv4Addr>>,
    ) -> Isolation {
        let records = RecordDir::new(config.runtime_dir.join("isolation"));
        let mut state = State { grants: policy.borrow().grants.clone(), ..State::default() };
        for (name, content) in records.read_all() {
            if name == CLUSTER_FILE {
                state.cluster.apply(link::Isolation::decode(&*content).unwrap_or_default());
            } else if name == HELD_FILE {
                state.held = String::from_utf8_lossy(&content).lines().map(ContainerId::from).collect();
                state.saved_held.clone_from(&state.held);
            } else {
                state.paths.insert(ContainerId::new(name), Path::of(&String::from_utf8_lossy(&content)));
            }
        }

        let saved = Mutex::new(state.cluster.clone());
        Isolation {
            config,
            policy,
            connections,
            gateway,
            state: Mutex::new(state),
            records,
            changes: watch::Sender::new(()),
            saved,
        }
    }

    /// The current grants. As a side effect, updates which containers a lost policy still isolates.
    fn grants(&self) -> Arc<AccessRecord> {
        // Read with the lock, so that older grants never follow newer ones.
        let mut state = lock(&self.state);
        let grants = self.policy.borrow().grants.clone();
        state.observe(&grants);
        grants
    }

    /// Whether the policy at a path isolates containers.
    pub(crate) fn applies_at(&self, path: &Path) -> bool {
        is_isolated(&self.grants(), path)
    }

    /// Records the path of a container. Blocks.
    pub(crate) fn add(&self, container: ContainerId, path: Path) -> Result<(), Error> {
        self.records.write(container.as_str(), path.as_str().as_bytes())?;
        lock(&self.state).paths.insert(container, path);
        Ok(())
    }

    /// Removes the record of a container, if there is one. The next repair removes its rules. Blocks.
    pub(crate) fn remove(&self, container: &ContainerId) -> Result<(), Error> {
        if lock(&self.state).paths.contains_key(container) {
            self.records.remove(container.as_str())?;
            let mut state = lock(&self.state);
            state.paths.remove(container);
            state.held.remove(container);
        }
        Ok(())
    }

    pub(crate) fn containers(&self) -> Vec<ContainerId> {
        lock(&self.state).paths.keys().cloned().collect()
    }

    /// Stores a message of the master, and wakes the task that rewrites the rules.
    pub(crate) fn receive(&self, message: link::Isolation) {
        lock(&self.state).cluster.apply(message);
        self.changes.send_replace(());
    }

    /// The rules for the isolated ones among some containers of a network. Blocks.
    pub(crate) fn rules<'a>(
        &self,
        containers: impl Iterator<Item = (&'a ContainerId, Ipv4Addr)>,
    ) -> Result<IsolationRules, Error> {
        let grants = self.grants();
        let mut teams: BTreeMap<String, BTreeSet<Ipv4Addr>> = BTreeMap::new();
        for (container, address) in containers {
            if let Some(team) = lock(&self.state).team_of(&grants, container) {
                teams.entry(team).or_default().insert(address);
            }
        }
        self.rules_of_teams(teams)
    }

    /// The rules for these containers, by team: the master's data, plus local addresses to block and name servers to allow.
    fn rules_of_teams(&self, teams: BTreeMap<String, BTreeSet<Ipv4Addr>>) -> Result<IsolationRules, Error> {
        if teams.is_empty() {
            return Ok(IsolationRules::default());
        }
        let local_addresses = serving::address::own_addresses();
        let mut rules = lock(&self.state).cluster.rules(teams, &local_addresses);
        rules.block_own_host()?;
        let settings = &self.config.settings;
        rules.ranges.extend(&settings.ranges);
        rules.hosts.extend(self.connections.cni_ports().iter().map(|container| container.address));
        let forwarder = *self.gateway.borrow();
        for address in dns::name_servers(settings, forwarder) {
            let service = |protocol| TransportAddress { address, protocol, port: DNS_PORT };
            rules.open.extend([Protocol::Udp, Protocol::Tcp].map(service));
        }
        Ok(rules)
    }

    /// Passes on what the master has to know: this host's addresses and the teams of its isolated containers. Blocks.
    pub(crate) fn report_needs(&self, report: impl FnOnce(Option<link::IsolationNeeds>)) {
        let grants = self.grants();
        let wants_hosts = self.config.settings.internal_clients.ranges(self.config.address).is_some()
            || self.config.settings.blocks_egress;
        let is_used = wants_hosts || grants.policies.keys().any(|path| is_isolated(&grants, path));
        let mut addresses = if is_used { serving::address::own_addresses() } else { BTreeSet::new() };
        // Addresses of the bridge network come and go, and other hosts block these ranges anyway.
        addresses.retain(|address| !self.config.settings.ranges.iter().any(|range| range.contains(*address)));

        let mut state = lock(&self.state);
        let teams: BTreeSet<String> =
            state.paths.keys().filter_map(|container| state.team_of(&grants, container)).collect();
        state.cluster.retain(&teams);
        if state.teams != teams {
            state.teams = teams;
            state.generation += 1;
        }

        let needs = is_used.then(|| link::IsolationNeeds {
            addresses: addresses.iter().take(MAX_HOST_ADDRESSES).map(|address| address.to_bits()).collect(),
            teams: state.teams.iter().cloned().collect(),
            generation: state.generation,
            wants_hosts,
        });
        // Report while holding the lock, so that older needs never follow newer ones.
        report(needs);
    }

    /// Records the addresses of the cluster, if they have changed. Blocks.
    pub(crate) fn save(&self) -> Result<(), Error> {
        let mut saved = lock(&self.saved);
        self.save_held()?;
        let state = lock(&self.state);
        if state.cluster == *saved {
            return Ok(());
        }
        let cluster = state.cluster.clone();
        drop(state);
        if cluster == ClusterAddresses::default() {
            self.records.remove(CLUSTER_FILE)?;
        } else {
            self.records.write(CLUSTER_FILE, &cluster.snapshot().encode_to_vec())?;
        }
        *saved = cluster;
        Ok(())
    }

    /// Reports lost policies as problems, and records the containers that they still isolate if those have changed.
    fn save_held(&self) -> Result<(), Error> {
        let state = lock(&self.state);
        serving::problems::set("lost policies", state.problems());
        if state.held == state.saved_held {
            return Ok(());
        }
        let held = state.held.clone();
        drop(state);
        let lines: Vec<&str> = held.iter().map(ContainerId::as_str).collect();
        if held.is_empty() {
            self.records.remove(HELD_FILE)?;
        } else {
            self.records.write(HELD_FILE, lines.join("\n").as_bytes())?;
        }
        lock(&self.state).saved_held = held;
        Ok(())
    }

    /// Removes the directory of the records, if it is empty. Blocks.
    pub(crate) fn remove_empty(&self) {
        self.records.remove_empty();
    }

    /// Waits until the master has sent a snapshot for the team at a path.
    pub(crate) async fn wait_for_snapshot(&self, path: &Path) -> Result<(), Error> {
        let team = path.top_level().to_string();
        let mut changes = self.changes.subscribe();
        let deadline = tokio::time::Instant::now() + SNAPSHOT_TIMEOUT;
        while !lock(&self.state).cluster.has_team(&team) {
            if tokio::time::timeout_at(deadline, changes.changed()).await.is_err() {
                let why = "Can't isolate the container's network: the master has not sent the addresses of the cluster in \
                    time. If this repeats, check the connections of the master to this agent and to ZooKeeper";
                return Err(Error::Unavailable(why.to_owned()));
            }
        }
        Ok(())
    }

    /// Calls `apply` now, and after each change of a policy or message of the master, until it fails.
    pub(crate) async fn follow<F: Future<Output = ()>>(&self, apply: impl Fn() -> F) -> Infallible {
        let mut changes = self.changes.subscribe();
        let mut policy = self.policy.clone();
        policy.mark_unchanged();
        loop {
            apply().await;
            tokio::select! {
                _ = changes.changed() => {}
                Ok(()) = policy.changed() => {}
            }
        }
    }

    /// What the isolated containers at a path may reach. Blocks.
    pub(crate) fn filter_at(&self, path: &Path) -> Result<EgressFilter, Error> {
        let team = path.top_level().to_string();
        let rules = self.rules_of_teams([(team.clone(), BTreeSet::new())].into())?;
        Ok(EgressFilter { team, rules })
    }

    /// Where the policy is set that isolates a container, and what the container may reach. Blocks.
    pub(crate) fn filter_of(&self, container: &ContainerId) -> Option<(Path, EgressFilter)> {
        let path = lock(&self.state).paths.get(container)?.clone();
        // The check fails exactly for an isolated container, and its error has the path of the policy.
        let violation = self.grants().restrictions_at(&path)?.require(Rule::ClusterAccess, "").err()?;
        Some((violation.path, self.filter_at(&path).ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::table::IsolatedTeam;
    use super::*;

    #[test]
    fn isolation_is_lifted_by_an_operator_but_not_by_a_restore() {
        let container = ContainerId::from("c");
        let mut state =
            State { paths: [(container.clone(), Path::of("/bank/api"))].into(), ..State::default() };
        let mut is_isolated_by = |version, restored_at, has_policy: bool| {
            let mut grants = AccessRecord { version, restored_at, ..AccessRecord::default() };
            if has_policy {
                grants.policies.insert(Path::of("/bank"), Default::default());
            }
            let grants = Arc::new(grants);
            state.observe(&grants);
            state.team_of(&grants, &container).is_some()
        };
        assert!(is_isolated_by(5, None, true));
        assert!(is_isolated_by(9, Some(1), false), "restored, and changed before the agent is back");
        assert!(is_isolated_by(10, Some(1), false));
        assert!(is_isolated_by(11, Some(1), true));
        assert!(!is_isolated_by(12, Some(1), false));
    }

    #[test]
    fn a_filter_blocks_the_clusters_hosts_and_ipv6() {
        let team = IsolatedTeam { reaches_outside: true, ..IsolatedTeam::default() };
        let rules = IsolationRules {
            teams: [("/shop".to_owned(), team)].into(),
            hosts: [[198, 51, 100, 1].into()].into(),
            ..IsolationRules::default()
        };
        let filter = EgressFilter { team: "/shop".to_owned(), rules };
        let blocks = |server: &str| filter.blocks(server.parse().unwrap());
        assert!(blocks("198.51.100.1:5051") && blocks("[2001:db8::1]:5051") && !blocks("198.51.100.2:80"));
    }
}
