//! Contents of the registry: admitted, unreachable and gone agents, overlay networks and VIPs.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::stacks::StackRecord;
use model::{AgentId, Timestamp};
use security::access::AccessRecord;
use wire::v1;

use super::claims::{ClaimChanges, ClaimRecords};
use super::identity::Identity;
use super::maintenance::{MaintenanceChange, MaintenanceRecords};
use super::networks::{NetworkChange, NetworkTable, remove_agents};
use super::releases::{ReleaseKey, StoredRelease};
use super::replicas::{ReplicaChanges, StoredReplica};
use super::roles::{RoleChange, RoleTable, apply_role_changes};
use super::secrets::{SecretChange, SecretTable};
use super::tables::LostAgent;
use super::vips::{VipChange, VipTable};
use super::volumes::{StoredVolumes, VolumeChanges};

/// Everything that the registry stores.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RegistryState {
    /// Epoch of the current leader. Each new leader increases it before it reads the registry.
    pub epoch: u64,
    /// Agents that are members of the cluster.
    pub admitted: BTreeMap<AgentId, Arc<v1::AgentInfo>>,
    /// Agents that were marked unreachable.
    pub unreachable: BTreeMap<AgentId, Arc<LostAgent>>,
    /// Agents that were marked gone, with the time.
    pub gone: BTreeMap<AgentId, Timestamp>,
    /// Verified identities that registered the admitted and unreachable agents.
    pub owners: BTreeMap<AgentId, Arc<Identity>>,
    /// The maintenance schedule and deactivated agents.
    pub maintenance: MaintenanceRecords,
    pub roles: RoleTable,
    /// Overlay networks, with the addresses of admitted and unreachable agents.
    pub networks: NetworkTable,
    /// Grants and teams.
    pub grants: Arc<AccessRecord>,
    pub virtual_addresses: VipTable,
    pub volumes: StoredVolumes,
    /// The records of replicas, by number.
    pub replicas: BTreeMap<u64, Arc<StoredReplica>>,
    /// Secrets, encrypted.
    pub secrets: SecretTable,
    /// The names that belong to top-level paths.
    pub claims: ClaimRecords,
    pub stacks: BTreeMap<String, StackRecord>,
    /// The content of the stacks' releases.
    pub releases: BTreeMap<ReleaseKey, Arc<StoredRelease>>,
}

/// One change of the registry, small enough for a transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum RegistryOperation {
    /// Adds an agent, readmits it or updates its info. The identity is given only if it changed.
    Admit(AgentId, Arc<v1::AgentInfo>, Option<Arc<Identity>>),
    /// Removes an agent that left for good, or that was unreachable and has certainly exited.
    Remove(AgentId),
    MarkUnreachable(AgentId, Arc<LostAgent>),
    MarkGone(AgentId, Timestamp),
    /// Removes old entries from the unreachable and gone lists.
    Prune {
        /// Agents to remove from the unreachable list.
        unreachable: Vec<AgentId>,
        /// Agents to remove from the gone list.
        gone: Vec<AgentId>,
    },
    SetGrants(Arc<AccessRecord>),
    /// Changes the maintenance schedule, or the deactivation of an agent.
    ChangeMaintenance(MaintenanceChange),
    ChangeRoles(Vec<RoleChange>),
    /// Sets or deletes a secret.
    ChangeSecret(SecretChange),
    /// Adds and removes claims.
    ChangeClaims(ClaimChanges),
    /// Sets or removes the record of a stack.
    SetStack(String, Option<Box<StackRecord>>),
    /// Sets or removes the content of a release.
    SetRelease(ReleaseKey, Option<Arc<StoredRelease>>),
    ChangeVolumes(VolumeChanges),
    ChangeReplicas(ReplicaChanges),
    ChangeNetworks(Vec<NetworkChange>),
    ChangeVips(Vec<VipChange>),
}

impl RegistryState {
    /// Removes agents from networks that are neither admitted nor unreachable: earlier versions of the master remove
    /// agents without their addresses.
    pub(crate) fn forget_unknown_agents(&mut self) {
        let is_unknown = |id: &AgentId| !self.admitted.contains_key(id) && !self.unreachable.contains_key(id);
        self.maintenance.deactivated.retain(|agent, _| !is_unknown(agent));
        remove_agents(&mut self.networks, is_unknown);
    }

    /// Removes a member with its overlay addresses.
    fn remove_agent(&mut self, agent: &AgentId) {
        self.admitted.remove(agent);
        self.unreachable.remove(agent);
        self.owners.remove(agent);
        self.maintenance.deactivated.remove(agent);
        remove_agents(&mut self.networks, |member| member == agent);
    }

    pub fn apply(&mut self, change: &RegistryOperation) {
        let is_known = |id: &AgentId| self.admitted.contains_key(id) || self.unreachable.contains_key(id);
        match change {
            RegistryOperation::Admit(agent, info, owner) => {
                self.unreachable.remove(agent);
                self.admitted.insert(agent.clone(), info.clone());
                if let Some(owner) = owner {
                    self.owners.insert(agent.clone(), owner.clone());
                }
            }
            RegistryOperation::Remove(agent) => self.remove_agent(agent),
            RegistryOperation::MarkUnreachable(agent, lost) => {
                self.admitted.remove(agent);
                self.unreachable.insert(agent.clone(), lost.clone());
            }
            RegistryOperation::MarkGone(agent, at) => {
                self.remove_agent(agent);
                self.gone.insert(agent.clone(), *at);
            }
            RegistryOperation::Prune { unreachable, gone } => {
                self.unreachable.retain(|agent, _| !unreachable.contains(agent));
                self.owners.retain(|agent, _| !unreachable.contains(agent));
                self.maintenance.deactivated.retain(|agent, _| !unreachable.contains(agent));
                self.gone.retain(|agent, _| !gone.contains(agent));
                remove_agents(&mut self.networks, |member| unreachable.contains(member));
            }
            RegistryOperation::SetGrants(grants) => self.grants = grants.clone(),
            RegistryOperation::ChangeMaintenance(change) => self.maintenance.apply(change, is_known),
            RegistryOperation::ChangeRoles(changes) => apply_role_changes(&mut self.roles, changes),
            RegistryOperation::ChangeSecret(change) => change.apply(&mut self.secrets),
            RegistryOperation::SetStack(name, Some(record)) => {
                self.stacks.insert(name.clone(), (**record).clone());
            }
            RegistryOperation::SetStack(name, None) => drop(self.stacks.remove(name)),
            RegistryOperation::SetRelease(key, Some(release)) => {
                self.releases.insert(key.clone(), release.clone());
            }
            RegistryOperation::SetRelease(key, None) => drop(self.releases.remove(key)),
            RegistryOperation::ChangeVolumes(changes) => self.volumes.apply(changes),
            RegistryOperation::ChangeReplicas(changes) => {
                for (number, replica) in changes {
                    match replica {
                        Some(replica) => self.replicas.insert(*number, replica.clone()),
                        None => self.replicas.remove(number),
                    };
                }
            }
            RegistryOperation::ChangeClaims(changes) => {
                for (number, row) in changes {
                    match row {
                        Some(row) => self.claims.insert(*number, row.clone()),
                        None => self.claims.remove(number),
                    };
                }
            }
            RegistryOperation::ChangeNetworks(changes) => {
                changes.iter().for_each(|change| change.apply(&mut self.networks, is_known));
            }
            RegistryOperation::ChangeVips(changes) => {
                changes.iter().for_each(|change| change.apply(&mut self.virtual_addresses));
            }
        }
    }
}
