//! Keeps apps on the hosts that have their named volumes. Any other agent would create an empty one.
//!
//! The hosts are recorded at each launch. Like the volumes, the record outlives its app, and doesn't depend on agent
//! ids. An app leaves a host only when one of its constraints on the host name excludes it.

use std::collections::{BTreeMap, BTreeSet};

use api::PathId;
use model::CowMap;

use super::Effect;
use super::records::RecordChange;
use super::spec::{Constraint, Operator, Spec};
use super::state::{AppState, Goal, State, View};

pub type Hosts = BTreeSet<String>;
/// Stored record of the hosts where an app has used each of its named volumes, by the volume's path.
pub type VolumeHosts = BTreeMap<String, Hosts>;

/// Whether an app that must run on `required` may run on a host.
pub(super) fn is_allowed(required: Option<&Hosts>, host: &str) -> bool {
    required.is_none_or(|hosts| hosts.contains(host))
}

fn excludes(constraint: &Constraint, host: &str) -> bool {
    matches!(constraint.field.as_str(), "hostname" | "@hostname")
        && match &constraint.operator {
            Operator::Is(wanted) | Operator::Cluster(Some(wanted)) => wanted != host,
            Operator::Like(expression) => !expression.is_match(host),
            Operator::Unlike(expression) => expression.is_match(host),
            _ => false,
        }
}

/// The least number of hosts on which the constraints allow `count` instances.
fn hosts_needed(spec: &Spec, count: u32) -> usize {
    let needed = spec.constraints.iter().map(|constraint| match constraint.operator {
        Operator::Unique => count,
        Operator::MaxPer(most) => count.div_ceil(most.max(1)),
        Operator::GroupBy(Some(groups)) => count.div_ceil(count.div_ceil(groups.max(1)).max(1)),
        _ => 1,
    });
    let of_ports = if spec.fixed_ports().next().is_some() { count } else { 1 };
    needed.fold(of_ports, u32::max).max(1) as usize
}

/// The hosts of each volume that agents create on demand. An app that hasn't used a volume yet joins another app that
/// has, preferably one that still exists. An app on all agents has a volume on each.
fn current(
    records: &CowMap<PathId, VolumeHosts>,
    apps: &CowMap<PathId, AppState>,
    id: &PathId,
    goal: &Goal,
) -> VolumeHosts {
    let volumes = goal.spec.external_volumes().filter(|_| goal.count.number().is_some());
    let of_volume = |path: String| {
        let of_others = || {
            let users = records.range(id.top().unwrap_or_else(PathId::root).below());
            let users = users.filter_map(|(user, record)| Some((user, record.get(&path)?)));
            users.max_by_key(|(user, _)| apps.contains(*user)).map(|(_, hosts)| hosts)
        };
        let known = records.get(id).and_then(|own| own.get(&path)).or_else(of_others);
        let mut hosts = known.cloned().unwrap_or_default();
        hosts.retain(|host| !goal.spec.constraints.iter().any(|constraint| excludes(constraint, host)));
        (path, hosts)
    };
    let home = || id.top().unwrap_or_else(PathId::root);
    volumes.filter_map(|volume| volume.on_demand_path(id.as_str(), home().as_str())).map(of_volume).collect()
}

/// The hosts that have all volumes. `None` while the app may use another one.
fn required(volumes: VolumeHosts, goal: &Goal) -> Option<Hosts> {
    let count = goal.count.number()?;
    let settled = volumes.into_values().filter(|hosts| hosts.len() >= hosts_needed(&goal.spec, count));
    settled.reduce(|common, hosts| &common & &hosts)
}

impl State {
    /// The hosts to which its named volumes restrict an app, if they do.
    pub(super) fn required_hosts(&self, id: &PathId, goal: &Goal) -> Option<Hosts> {
        required(current(&self.volume_hosts, &self.apps, id, goal), goal)
    }

    /// Records that an instance is launched on a host. Volumes of earlier versions stay, for a rollback.
    pub(super) fn record_volume_host(&mut self, id: &PathId, goal: &Goal, host: &str, out: &mut Vec<Effect>) {
        let used = current(&self.volume_hosts, &self.apps, id, goal);
        if used.is_empty() {
            return;
        }
        let before = self.volume_hosts.get(id).cloned().unwrap_or_default();
        let mut record = VolumeHosts::clone(&before);
        for (path, mut hosts) in used {
            hosts.insert(host.to_owned());
            record.insert(path, hosts);
        }
        if record != *before {
            out.push(Effect::Store(RecordChange::VolumeHosts(id.clone(), record.clone())));
            self.volume_hosts.insert(id.clone(), record);
        }
    }
}

impl View {
    /// See [`State::required_hosts`].
    pub(super) fn required_hosts(&self, id: &PathId, goal: &Goal) -> Option<Hosts> {
        required(current(&self.volume_hosts, &self.apps, id, goal), goal)
    }
}
