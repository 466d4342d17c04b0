//! The placement rule: a workload runs where its named volumes are, and waits if they are lost.
//!
//! Of several copies it takes those that it has used before, else those that other workloads use, else any. It gets a
//! new copy only while there are fewer than its definition needs. An agent that is low on disk space takes only the
//! workloads whose volumes it has.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::operations::Arrival;
use super::{Origin, Presence, SCAN_REMEDY, TERMS_LABEL, VolumeMap, VolumeRecord};

/// Maximum number of workloads that a record remembers. Further ones follow these.
pub const MAX_WORKLOADS: usize = 64;
/// Follows the path of a Compose service in that of its one-off tasks.
pub const ONE_OFF_SUFFIX: &str = "-one-off";
/// Maximum number of hosts that a message names.
const MAX_NAMED_HOSTS: usize = 10;

/// What a workload's definition says about the copies of its volumes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Terms {
    /// The number of agents that it needs at once; `None` for a copy on each agent.
    pub copies: Option<usize>,
    /// The agents with a copy that its constraints on the host name rule out.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub excluded: BTreeSet<String>,
    /// Whether it waits if nothing tells which of several copies has its data.
    #[serde(skip)]
    pub never_guesses: bool,
    /// Whether it mounts paths of its Compose project in place. Its host is then pinned, and has that data.
    #[serde(skip)]
    pub is_in_place: bool,
}

impl Terms {
    /// The terms of a workload that needs one agent.
    pub fn single() -> Terms {
        Terms { copies: Some(1), ..Terms::default() }
    }
}

/// The named volumes of a workload.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Demand {
    /// The path of the app, job or task.
    pub workload: String,
    /// The paths of the volumes, each with whether its first use may create it.
    pub mounts: BTreeMap<String, bool>,
    /// How many copies it may have, and where.
    pub terms: Terms,
}

impl Demand {
    /// The task label by which the master checks the placement; `None` without volumes.
    pub fn label(&self) -> Option<(String, String)> {
        let json = || serde_json::to_string(&self.terms).expect("terms have no maps");
        (!self.mounts.is_empty()).then(|| (TERMS_LABEL.to_owned(), json()))
    }

    /// Whether the workload has used a copy.
    pub fn has_used(&self, copy: &VolumeRecord) -> bool {
        copy.workloads.contains(&self.workload)
    }

    /// The index of the copy that the workload gets on an agent. A directory that has taken the place of a lost copy
    /// doesn't count, unless the workload is known to use it.
    pub fn copy_on(&self, copies: &[VolumeRecord], agent: &str) -> Option<usize> {
        let on_agent = copies.iter().enumerate().filter(|(_, copy)| copy.agent_id == agent);
        // Prefer an intact copy that the workload has used, then a lost one, then any other.
        let best = on_agent.max_by_key(|(_, copy)| (self.has_used(copy) && !copy.is_lost(), copy.is_lost()));
        best.map(|(index, _)| index)
    }

    /// Binds the workload to the copy at `index`, and unbinds it from any copies beyond the number that it needs.
    pub fn bind(&self, copies: &mut [VolumeRecord], index: usize) {
        let copy = &mut copies[index];
        if self.terms.copies.is_some() && copy.origin == Origin::PerHost {
            copy.origin = Origin::Created;
        }
        copy.former_workloads.remove(&self.workload);
        // Nothing else changes if the record is full, or if the workload was already bound to this copy.
        if copy.workloads.len() >= MAX_WORKLOADS || !copy.workloads.insert(self.workload.clone()) {
            return;
        }
        let Some(needed) = self.terms.copies else { return };
        let mut other_indexes: Vec<usize> =
            (0..copies.len()).filter(|i| *i != index && self.has_used(&copies[*i])).collect();
        // The copies to keep sort first: those on allowed agents, and among them the mounted ones.
        other_indexes.sort_by_key(|i| {
            (self.terms.excluded.contains(&copies[*i].agent_id), copies[*i].containers == 0)
        });
        for i in other_indexes.into_iter().skip(needed.saturating_sub(1)) {
            copies[i].workloads.remove(&self.workload);
            copies[i].former_workloads.remove(&self.workload);
        }
    }
}

impl VolumeRecord {
    /// The workloads that tie this copy to their other volumes, so that those are frozen and moved with it.
    pub fn tied_workloads(&self) -> impl Iterator<Item = &String> {
        self.workloads.iter().filter(|workload| {
            let service = workload.strip_suffix(ONE_OFF_SUFFIX).unwrap_or(workload);
            let has_left =
                self.former_workloads.contains(*workload) || self.former_workloads.contains(service);
            // Unrelated tasks of `tepui run` share the root path, or that of the volume's directory. One of them may have
            // copied the data of a former volume to its successor.
            let is_directory = workload.strip_prefix('/') == Some(self.role());
            let is_unrelated = *workload == "/" || (is_directory && !self.former_workloads.is_empty());
            !has_left && !is_unrelated
        })
    }
}

/// Why no agent can run a workload, with the remedy.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum Obstacle {
    #[error("{}; {}", .0.loss(), .0.loss_remedy(None))]
    Lost(Box<VolumeRecord>),
    #[error(
        "the volume {path} is on {hosts}, which the constraints exclude; change them, or start over elsewhere with \
         `tepui volume create {path} AGENT`"
    )]
    Excluded { path: String, hosts: String },
    #[error(
        "the volume {path} may be on {host}, which has not reported its volumes yet; start or remove that agent, or \
         make an empty volume with `tepui volume create {path} AGENT`"
    )]
    Unlisted { path: String, host: String },
    #[error(
        "the volume {path} may have backups in the target, which has not been scanned since the cluster was restored; {}",
        SCAN_REMEDY
    )]
    Unscanned { path: String },
    #[error(
        "{hosts} each have a volume {path}, whose data may differ; choose one with a hostname constraint, or compare \
         them and remove the others with `tepui volume delete`"
    )]
    Ambiguous { path: String, hosts: String },
    #[error("the volumes are on different agents: {0}; move the data to one of them")]
    Scattered(String),
    #[error("the volume {path} waits for {operation}")]
    Held { path: String, operation: String },
    #[error(
        "the volume {path} is sealed for a move; if none is running, `tepui volume move {path} {host}` opens it again"
    )]
    Moving { path: String, host: String },
    #[error(
        "a newer copy of the volume {path} may be on {host}, which has not reported since the cluster was restored; \
         start that agent, or remove it with `tepui agents remove`"
    )]
    Unconfirmed { path: String, host: String },
    #[error("the agent's disk is full, so it takes only tasks whose volumes it has")]
    DiskFull,
}

/// The agents on which a workload may run.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Placement {
    /// Their host names by agent id; `None` while any other agent will do, too.
    pub only: Option<BTreeMap<String, String>>,
    /// The agents that have lost their copy, whose copy an operation holds, or whose disk is full.
    pub except: BTreeMap<String, Obstacle>,
}

impl Placement {
    /// Whether the workload may run on an agent.
    pub fn allows(&self, agent: &str) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains_key(agent)) && !self.except.contains_key(agent)
    }

    /// Whether only its full disk rules out an agent.
    pub fn is_disk_full(&self, agent: &str) -> bool {
        self.only.is_none() && self.except.get(agent) == Some(&Obstacle::DiskFull)
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.only.as_ref().map_or_else(|| "any agent".to_owned(), |only| list(only.values())))
    }
}

/// Joins the first few host names for a message.
fn list<'a>(hosts: impl Iterator<Item = &'a String>) -> String {
    hosts.take(MAX_NAMED_HOSTS).map(String::as_str).collect::<Vec<_>>().join(", ")
}

impl VolumeMap {
    /// Adds the agents of the copies for which `is_excluded` holds to `demand.terms.excluded`. Does nothing for a workload
    /// with a copy on each agent.
    pub fn exclude(&self, demand: &mut Demand, is_excluded: impl Fn(&VolumeRecord) -> bool) {
        if demand.terms.copies.is_some() {
            let copies = demand.mounts.keys().flat_map(|path| self.copies(path));
            let copies = copies.filter(|copy| !copy.is_only_backed_up());
            demand
                .terms
                .excluded
                .extend(copies.filter(|copy| is_excluded(copy)).map(|copy| copy.agent_id.clone()));
        }
    }

    /// The host to which an operation has just brought a workload's volumes, and to which its pins follow.
    pub fn destination(&self, demand: &Demand) -> Option<&str> {
        let has_arrived = |arrival: &Arrival, path: &String| {
            let copies = self.copies(path);
            let mut arrived = copies.iter().filter(|copy| copy.agent_id == arrival.agent_id);
            // A sole copy counts even if it isn't bound to the workload, since a job that has never run is in no record.
            demand.mounts.contains_key(path) && arrived.any(|copy| copies.len() == 1 || demand.has_used(copy))
        };
        let mut arrivals = self.context.arrivals.iter().filter(|arrival| arrival.is_final);
        arrivals
            .find(|arrival| arrival.paths.iter().any(|path| has_arrived(arrival, path)))
            .map(|arrival| arrival.host.as_str())
    }

    /// The agents on which a workload may run: the intersection of the placements of all its volumes.
    pub fn place(&self, demand: &Demand) -> Result<Placement, Obstacle> {
        let mut common = Placement::default();
        let mut locations = Vec::new();
        for (path, creates) in &demand.mounts {
            let placement = self.place_one(demand, path, *creates)?;
            if placement.only.is_some() {
                locations.push(format!("{path} on {placement}"));
            }
            common.except.extend(placement.except);
            match (&mut common.only, placement.only) {
                (Some(common), Some(only)) => common.retain(|agent, _| only.contains_key(agent)),
                (unset @ None, only) => *unset = only,
                (Some(_), None) => {}
            }
        }

        for agent in &self.context.low_on_disk {
            if !self.has_data_on(demand, agent) {
                common.except.entry(agent.clone()).or_insert(Obstacle::DiskFull);
            }
        }

        let Some(only) = &common.only else { return Ok(common) };
        if only.is_empty() {
            return Err(Obstacle::Scattered(locations.join(", ")));
        }

        let is_unused = |path: &&String| self.copies(path).iter().all(|copy| copy.workloads.is_empty());
        // The choice is a guess if there are more candidate agents than needed, and no workload has used any of the copies.
        let is_guess = demand.terms.copies.is_some_and(|needed| only.len() > needed)
            && demand.mounts.iter().all(|(path, creates)| *creates && is_unused(&path));
        match demand.mounts.keys().find(|path| self.copies(path).len() > 1) {
            Some(path) if is_guess && demand.terms.never_guesses => {
                Err(Obstacle::Ambiguous { path: path.clone(), hosts: common.to_string() })
            }
            _ => Ok(common),
        }
    }

    /// Whether one of a workload's volumes exists on an agent, or it needs only its project there.
    pub fn has_data_on(&self, demand: &Demand, agent: &str) -> bool {
        if demand.mounts.is_empty() {
            return demand.terms.is_in_place;
        }

        let mut copies = demand.mounts.keys().flat_map(|path| self.copies(path));
        copies.any(|copy| copy.agent_id == agent && copy.state == Presence::Present)
    }

    /// The obstacle if a move, restore, import or revert holds launches on this copy.
    fn find_operation(&self, copy: &VolumeRecord) -> Option<Obstacle> {
        let hold = self.context.held.get(&copy.id).filter(|hold| !(hold.is_reverted && copy.is_lost()))?;
        Some(Obstacle::Held { path: copy.path.clone(), operation: hold.operation.clone() })
    }

    /// Why the workloads of a copy have to wait, other than for its loss or revert.
    fn find_hold(&self, copy: &VolumeRecord) -> Option<Obstacle> {
        if self.context.held.get(&copy.id).is_some_and(|hold| !hold.is_reverted) {
            return self.find_operation(copy);
        }
        match &self.context.unlisted {
            _ if copy.is_lost() => None,
            _ if copy.is_sealed => {
                Some(Obstacle::Moving { path: copy.path.clone(), host: copy.host.clone() })
            }
            Some(host) if copy.may_be_replaced && self.context.has_backups => {
                Some(Obstacle::Unconfirmed { path: copy.path.clone(), host: host.clone() })
            }
            _ => None,
        }
    }

    /// A host that may have the successor of a lost copy, because it has not reported since the cluster was restored.
    /// Until then a volume that was moved or restored elsewhere looks lost, and its backups may be stale.
    pub fn find_possible_holder(&self, copy: &VolumeRecord) -> Option<&str> {
        let is_unconfirmed =
            copy.may_be_replaced || copy.state == Presence::Deleted || copy.is_only_backed_up();
        if copy.is_lost() && is_unconfirmed { self.context.unlisted.as_deref() } else { None }
    }

    /// The placement that a single volume allows. `creates` tells whether the workload may create the volume.
    fn place_one(&self, demand: &Demand, path: &str, creates: bool) -> Result<Placement, Obstacle> {
        let copies = self.copies(path);
        let lost = |copy: &VolumeRecord| match self.find_possible_holder(copy) {
            Some(host) => Obstacle::Unconfirmed { path: copy.path.clone(), host: host.to_owned() },
            None => Obstacle::Lost(Box::new(copy.clone())),
        };
        let blocks_its_agent = |copy: &&VolumeRecord| {
            copy.is_lost()
                && demand.copy_on(copies, &copy.agent_id).is_some_and(|index| copies[index].is_lost())
        };
        let mut except: BTreeMap<String, Obstacle> =
            copies.iter().filter(blocks_its_agent).map(|copy| (copy.agent_id.clone(), lost(copy))).collect();
        except.extend(
            copies.iter().filter_map(|copy| Some((copy.agent_id.clone(), self.find_operation(copy)?))),
        );

        // Any agent will do if the workload has a copy on each, or if the volume neither exists nor may be created.
        let needed = match demand.terms.copies {
            Some(needed) if creates || !copies.is_empty() => needed,
            _ => return Ok(Placement { only: None, except }),
        };

        let allowed = || copies.iter().filter(|copy| !demand.terms.excluded.contains(&copy.agent_id));
        let is_shared = |copy: &VolumeRecord| !copy.workloads.is_empty() && copy.origin != Origin::PerHost;
        // Widen the candidates until there are enough: this workload's copies, then shared ones, then all allowed ones.
        let mut candidates: Vec<&VolumeRecord> = allowed().filter(|copy| demand.has_used(copy)).collect();
        if candidates.len() < needed {
            candidates = allowed().filter(|copy| demand.has_used(copy) || is_shared(copy)).collect();
        }
        if candidates.len() < needed {
            candidates = allowed().collect();
        }
        if let Some(obstacle) = candidates.iter().find_map(|copy| self.find_hold(copy)) {
            return Err(obstacle);
        }

        // Copies on excluded agents count here too, so that a constraint never makes a workload start with an empty volume.
        let may_create = creates
            && copies.iter().filter(|copy| demand.has_used(copy)).count() < needed
            && !copies.iter().any(VolumeRecord::is_only_backed_up);
        if candidates.len() < needed && may_create && self.context.unlisted.is_none() {
            if copies.is_empty() && self.context.awaits_scan {
                return Err(Obstacle::Unscanned { path: path.to_owned() });
            }
            return Ok(Placement { only: None, except });
        }

        let usable = candidates.iter().filter(|copy| !copy.is_lost() && !except.contains_key(&copy.agent_id));
        let only: BTreeMap<_, _> = usable.map(|copy| (copy.agent_id.clone(), copy.host.clone())).collect();
        if !only.is_empty() {
            return Ok(Placement { only: Some(only), except });
        }

        let path = path.to_owned();
        Err(match (candidates.first(), &self.context.unlisted) {
            (Some(copy), _) => except.get(&copy.agent_id).cloned().unwrap_or_else(|| lost(copy)),
            (None, Some(host)) if may_create => Obstacle::Unlisted { path, host: host.clone() },
            (None, _) => Obstacle::Excluded { path, hosts: list(copies.iter().map(|copy| &copy.host)) },
        })
    }
}
