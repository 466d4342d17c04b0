//! Network isolation of the containers whose workload policy doesn't allow `cluster-access`.
//!
//! The agent records the path of each container with a network of its own, since a policy may be set later. It asks the
//! master for the addresses of the cluster while it has isolated containers, and records them as well. So a restarted
//! agent writes the same rules without a master.

mod cluster;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use model::networks::MAX_HOST_ADDRESSES;
use model::{ContainerId, error_chain};
use prost::Message as _;
use runtime::{IsolationRules, Protocol, VirtualService};
use security::access::{AccessRecord, Path, Rule};
use tokio::sync::watch;
use wire::link;

use super::records::RecordDir;
use super::{WantedNetwork, dns};
use crate::config::Config;
use crate::containerizer::{IsolatedContainer, Pending};
use crate::logic::{LaunchFailure, Program};
use crate::service::containerizer::steps::{Start, Step};
use crate::service::containerizer::{RuntimeContainerizer, Shared, failed, killed};
use crate::service::isolate::warn_once;
use cluster::ClusterAddresses;

/// Timeout for the addresses of the cluster.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(15);
/// File with these addresses. No container has such an id.
const CLUSTER_FILE: &str = "#cluster";
const DNS_PORT: u16 = 53;

pub(crate) struct NetworkIsolation {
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
}

/// Data is valid even if a thread panicked with the lock: the next repair writes what is missing.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
        is_isolated.then_some(team)
    }
}

impl NetworkIsolation {
    /// Restores the state of an earlier agent process.
    pub(crate) fn new(config: &Config) -> NetworkIsolation {
        let records = RecordDir::new(config.runtime_dir.join("isolation"));
        let mut state = State::default();
        for (name, content) in records.read_all() {
            if name == CLUSTER_FILE {
                state.cluster.apply(link::Isolation::decode(&*content).unwrap_or_default());
            } else {
                state.paths.insert(ContainerId::new(name), Path::of(&String::from_utf8_lossy(&content)));
            }
        }
        let saved = Mutex::new(state.cluster.clone());
        NetworkIsolation { state: Mutex::new(state), records, changes: watch::Sender::new(()), saved }
    }

    /// Applies a message of the master soon.
    pub(crate) fn receive(&self, message: link::Isolation) {
        lock(&self.state).cluster.apply(message);
        self.changes.send_replace(());
    }

    /// The rules for the isolated ones among some containers of a network. Blocks.
    pub(super) fn rules<'a>(
        &self,
        shared: &Shared,
        containers: impl Iterator<Item = (&'a ContainerId, Ipv4Addr)>,
    ) -> Result<IsolationRules, String> {
        let grants = shared.policy.now().grants;
        let mut teams: BTreeMap<String, BTreeSet<Ipv4Addr>> = BTreeMap::new();
        for (container, address) in containers {
            if let Some(team) = lock(&self.state).team_of(&grants, container) {
                teams.entry(team).or_default().insert(address);
            }
        }
        self.rules_of_teams(shared, teams)
    }

    fn rules_of_teams(
        &self,
        shared: &Shared,
        teams: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    ) -> Result<IsolationRules, String> {
        if teams.is_empty() {
            return Ok(IsolationRules::default());
        }
        let own = serving::address::own_addresses();
        let mut rules = lock(&self.state).cluster.rules(teams, &own);
        rules.block_own_host().map_err(|error| error_chain(&error))?;
        let settings = &shared.config.networks;
        rules.ranges.extend(&settings.ranges);
        rules.hosts.extend(shared.named.cni_ports().iter().map(|container| container.address));
        let forwarder = *shared.network.gateway().borrow();
        for address in dns::name_servers(settings, forwarder) {
            let service = |protocol| VirtualService { address, protocol, port: DNS_PORT };
            rules.open.extend([Protocol::Udp, Protocol::Tcp].map(service));
        }
        Ok(rules)
    }

    /// Tells the master this host's addresses and the teams of its isolated containers, if they have changed. Blocks.
    fn state_needs(&self, shared: &Shared) {
        let grants = shared.policy.now().grants;
        let is_used = grants.policies.keys().any(|path| is_isolated(&grants, path));
        let mut addresses = if is_used { serving::address::own_addresses() } else { BTreeSet::new() };
        // Addresses of the bridge network come and go, and other hosts block these ranges anyway.
        addresses
            .retain(|address| !shared.config.networks.ranges.iter().any(|range| range.contains(*address)));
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
        });
        // With the lock, so that older needs never follow newer ones.
        shared.named.set_isolation_needs(needs);
    }

    /// Follows policies, the master's messages and this host's addresses, and restores removed rules. Blocks.
    pub(in crate::service::containerizer) fn maintain(&self, shared: &Shared) {
        self.state_needs(shared);
        let results = [shared.network.isolate(shared), shared.named.isolate(shared), self.save()];
        for why in results.into_iter().filter_map(Result::err) {
            warn_once(&format!("containers may reach more than their workload policy allows: {why}"));
        }
    }

    /// Records the addresses of the cluster, if they have changed. Blocks.
    fn save(&self) -> Result<(), String> {
        let mut saved = lock(&self.saved);
        let state = lock(&self.state);
        if state.cluster == *saved {
            return Ok(());
        }
        let cluster = state.cluster.clone();
        drop(state);
        match cluster == ClusterAddresses::default() {
            true => self.records.remove(CLUSTER_FILE)?,
            false => self.records.write(CLUSTER_FILE, &cluster.snapshot().encode_to_vec())?,
        }
        *saved = cluster;
        Ok(())
    }

    /// Removes the records if there are no containers, because the agent ends. Blocks.
    pub(in crate::service::containerizer) fn leave_unused(&self, shared: &Shared) {
        self.maintain(shared);
        self.records.remove_empty();
    }

    /// Waits until the master has sent a snapshot for a team.
    async fn wait_for_snapshot(&self, team: &str) {
        let mut changes = self.changes.subscribe();
        while !lock(&self.state).cluster.has_team(team) {
            // This can't fail: the sender belongs to `self`.
            let _ = changes.changed().await;
        }
    }
}

/// Records a container's path, and gets the addresses of the cluster before anything is sent for an isolated one.
pub(in crate::service::containerizer) struct IsolationStep;

impl Step for IsolationStep {
    fn name(&self) -> &'static str {
        "isolation"
    }

    fn check(&self, start: &Start) -> Result<(), String> {
        let Some(restrictions) = start.confinement.restrictions() else { return Ok(()) };
        let what = match WantedNetwork::of(&start.task) {
            WantedNetwork::Named(wanted)
                if wanted.iter().any(|one| start.containerizer.0.named.is_cni_network(&one.network)) =>
            {
                "The container joins a CNI network, where it can't be isolated from the cluster"
            }
            WantedNetwork::BuiltIn if matches!(start.launch.program, Program::Executor(_)) => {
                "In the bridge network the executor has to reach the agent's port"
            }
            _ => return Ok(()),
        };
        restrictions.require(Rule::ClusterAccess, what).map_err(|violation| violation.to_string())
    }

    fn run<'a>(&'a self, start: &'a mut Start) -> Pending<'a, Result<(), LaunchFailure>> {
        Box::pin(async move {
            let containerizer = start.containerizer.clone();
            let path = start.confinement.path.clone();
            let is_isolated = is_isolated(&containerizer.0.policy.now().grants, &path);
            let has_network =
                matches!(WantedNetwork::of(&start.task), WantedNetwork::BuiltIn | WantedNetwork::Named(_));
            if start.launch.program.is_nested() || !(has_network || is_isolated) {
                return Ok(());
            }
            let team = path.top_level().to_string();
            let container = start.container().clone();
            let recorded = containerizer.blocking(move |shared| {
                let isolation = &shared.isolation;
                isolation.records.write(container.as_str(), path.as_str().as_bytes())?;
                lock(&isolation.state).paths.insert(container, path);
                if is_isolated {
                    isolation.state_needs(shared);
                }
                Ok::<(), String>(())
            });
            recorded.await?.map_err(failed)?;
            if !is_isolated {
                return Ok(());
            }
            let snapshot = containerizer.0.isolation.wait_for_snapshot(&team);
            tokio::select! {
                received = tokio::time::timeout(SNAPSHOT_TIMEOUT, snapshot) => received.map_err(|_| failed(
                    "Can't isolate the container's network: the master has not sent the addresses of the cluster in \
                     time. If this repeats, check the connections of the master to this agent and to ZooKeeper",
                )),
                _ = start.kill.wait_for(Option::is_some) => Err(killed()),
            }
        })
    }

    /// The next repair removes its rules.
    fn undo(&self, shared: &Shared, container: &ContainerId) -> Result<(), String> {
        let isolation = &shared.isolation;
        if lock(&isolation.state).paths.contains_key(container) {
            isolation.records.remove(container.as_str())?;
            lock(&isolation.state).paths.remove(container);
        }
        Ok(())
    }

    fn leftovers(&self, shared: &Shared) -> Vec<ContainerId> {
        lock(&shared.isolation.state).paths.keys().cloned().collect()
    }
}

impl RuntimeContainerizer {
    /// Applies changes of policies and the master's messages until the agent ends.
    pub(super) async fn maintain_isolation(&self) {
        let mut changes = self.0.isolation.changes.subscribe();
        let mut policy = self.0.policy.subscribe();
        while self.blocking(|shared| shared.isolation.maintain(shared)).await.is_ok() {
            tokio::select! {
                _ = changes.changed() => {}
                _ = policy.changed() => {}
            }
        }
    }

    /// What a container may reach, if it is isolated. A nested one has to be named by its outermost parent.
    pub(in crate::service::containerizer) async fn isolation_of(
        &self,
        container: ContainerId,
    ) -> Option<IsolatedContainer> {
        let find = move |shared: &Shared| {
            let path = lock(&shared.isolation.state).paths.get(&container)?.clone();
            let grants = shared.policy.now().grants;
            let violation = grants.restrictions_at(&path)?.require(Rule::ClusterAccess, "").err()?;
            shared.isolation_at(&path, violation.path).ok()
        };
        self.blocking(find).await.ok()?
    }
}

impl Shared {
    /// What the isolated containers at a path may reach. `policy` is where their policy is set. Blocks.
    pub(in crate::service::containerizer) fn isolation_at(
        &self,
        path: &Path,
        policy: Path,
    ) -> Result<IsolatedContainer, String> {
        let team = path.top_level().to_string();
        let rules = self.isolation.rules_of_teams(self, [(team.clone(), BTreeSet::new())].into())?;
        Ok(IsolatedContainer { policy, team, rules })
    }
}
