//! The questions that only some plans have for the cluster, and their answers.
//!
//! Each accessor returns the answer, or halts the planner with its question.

use std::collections::{BTreeMap, BTreeSet};

use api::admission::{Needs, Refusal};
use api::secret_users::SecretUsers;
use client::{Agent, App, Capacity, ClaimList};
use model::services::PortReport;
use model::stacks::HostPath;
use routing::default_route::IngressInfo;

use super::agents::AgentState;
use super::facts::{Asked, Facts, Step};
use crate::logic::volumes::records::{Records, TrashedCopy};

/// The answers of the agents that gave one, by id.
pub type ByAgent<T> = BTreeMap<String, T>;
/// The reports of the agents that gave one, with their host names.
pub type PortReports = Vec<(String, PortReport)>;

#[derive(Debug)]
pub enum Probe {
    /// These ports, by the id of the agent to ask.
    Ports(ByAgent<Vec<String>>),
    HostPaths(Vec<String>),
    LocalAgents,
    DockerWriters(Vec<String>),
    CopiesWithData(BTreeSet<String>),
    Admission(Vec<Needs>),
    Ingress,
    ClaimRights,
    Addresses,
    Apps,
    /// With the shares of the workloads below this path.
    Capacity(String),
    Volumes,
    Agents,
    Trash(BTreeSet<String>),
    SecretUsers,
}

#[derive(Default)]
pub struct Probes {
    pub ports: Asked<ByAgent<Vec<String>>, PortReports>,
    pub host_paths: Asked<Vec<String>, ByAgent<BTreeMap<String, HostPath>>>,
    pub local_agents: Option<BTreeSet<String>>,
    pub docker_writers: Asked<Vec<String>, BTreeMap<String, String>>,
    pub copies_with_data: Asked<BTreeSet<String>, BTreeSet<String>>,
    pub admission: Asked<Vec<Needs>, ByAgent<Vec<Vec<Refusal>>>>,
    pub ingress: Option<IngressInfo>,
    pub claim_rights: Option<ClaimRights>,
    pub addresses: Option<Addresses>,
    pub apps: Option<Vec<App>>,
    pub capacity: Option<Capacity>,
    pub volumes: Option<Records>,
    pub agents: Option<Vec<AgentState>>,
    pub trash: Asked<BTreeSet<String>, BTreeMap<String, TrashedCopy>>,
    pub secret_users: Option<SecretUsers>,
}

/// Who has the cluster's names, and whether the user may take them.
pub struct ClaimRights {
    /// Empty in a cluster without teams.
    pub list: ClaimList,
    pub is_admin: bool,
    /// Whether the user may edit the stack's top-level path.
    pub may_edit_owner: bool,
}

/// What has addresses, besides the networks.
pub struct Addresses {
    pub vip_range: String,
    pub agents: Vec<Agent>,
}

impl Facts {
    /// What each agent says about the ports that `names` gives for its host.
    pub fn port_reports(&self, names: impl Fn(&str) -> Vec<String>) -> Step<&[(String, PortReport)]> {
        let agents = self.agents.iter().map(|state| &state.agent);
        let mut question: ByAgent<_> =
            agents.map(|agent| (agent.id.clone(), names(&agent.hostname))).collect();
        question.retain(|_, names| !names.is_empty());
        if question.is_empty() {
            return Ok(&[]);
        }

        Ok(self.probes.ports.get(&question).ok_or(Probe::Ports(question))?.as_slice())
    }

    /// What each agent has at these host paths.
    pub fn located(&self, paths: &BTreeSet<&str>) -> Step<&ByAgent<BTreeMap<String, HostPath>>> {
        let paths: Vec<String> = paths.iter().map(|path| (*path).to_owned()).collect();
        Ok(self.probes.host_paths.get(&paths).ok_or(Probe::HostPaths(paths))?)
    }

    /// The ids of the agents on this machine that let the stack mount the project's directory.
    pub fn local_agents(&self) -> Step<&BTreeSet<String>> {
        Ok(self.probes.local_agents.as_ref().ok_or(Probe::LocalAgents)?)
    }

    /// The id of a Docker container on this machine for each of these paths that it mounts writable.
    pub fn docker_writers(&self, paths: Vec<String>) -> Step<&BTreeMap<String, String>> {
        Ok(self.probes.docker_writers.get(&paths).ok_or(Probe::DockerWriters(paths))?)
    }

    /// Those of these volumes that have more than was copied from the project.
    pub fn copies_with_data(&self, paths: BTreeSet<String>) -> Step<&BTreeSet<String>> {
        Ok(self.probes.copies_with_data.get(&paths).ok_or(Probe::CopiesWithData(paths))?)
    }

    /// Each agent's refusals of `needs`, in their order.
    pub fn refusals(&self, needs: Vec<Needs>) -> Step<&ByAgent<Vec<Vec<Refusal>>>> {
        Ok(self.probes.admission.get(&needs).ok_or(Probe::Admission(needs))?)
    }

    pub fn ingress(&self) -> Step<&IngressInfo> {
        Ok(self.probes.ingress.as_ref().ok_or(Probe::Ingress)?)
    }

    pub fn claim_rights(&self) -> Step<&ClaimRights> {
        Ok(self.probes.claim_rights.as_ref().ok_or(Probe::ClaimRights)?)
    }

    pub fn addresses(&self) -> Step<&Addresses> {
        Ok(self.probes.addresses.as_ref().ok_or(Probe::Addresses)?)
    }

    /// The stack's apps and pods with their instances.
    pub fn live_apps(&self) -> Step<&[App]> {
        if self.snapshot.owned_by(&self.name).next().is_none() {
            return Ok(&[]);
        }
        Ok(self.probes.apps.as_deref().ok_or(Probe::Apps)?)
    }

    /// The quotas and the agents, with the stack's part of them.
    pub fn capacity(&self) -> Step<&Capacity> {
        // Native definitions may have any path.
        let directory = format!("/{}/", self.name);
        let is_contained = self.live_apps()?.iter().all(|app| app.id.starts_with(&directory));
        let scope = if is_contained { format!("/{}", self.name) } else { "/".to_owned() };

        Ok(self.probes.capacity.as_ref().ok_or(Probe::Capacity(scope))?)
    }

    /// The named volumes, also for a stack that didn't need them from the start.
    pub fn volume_records(&self) -> Step<&Records> {
        if self.has_agents {
            return Ok(&self.records);
        }
        Ok(self.probes.volumes.as_ref().ok_or(Probe::Volumes)?)
    }

    /// The agents, also for a stack that didn't need them from the start.
    pub fn agent_states(&self) -> Step<&[AgentState]> {
        if self.has_agents {
            return Ok(&self.agents);
        }

        // The agents' states list their volumes.
        self.volume_records()?;
        Ok(self.probes.agents.as_ref().ok_or(Probe::Agents)?)
    }

    /// The last deleted copy of each of these volumes.
    pub fn trashed(&self, paths: BTreeSet<String>) -> Step<&BTreeMap<String, TrashedCopy>> {
        Ok(self.probes.trash.get(&paths).ok_or(Probe::Trash(paths))?)
    }

    pub fn secret_users(&self) -> Step<&SecretUsers> {
        Ok(self.probes.secret_users.as_ref().ok_or(Probe::SecretUsers)?)
    }
}
