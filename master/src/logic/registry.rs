//! Contents of the registry: admitted, unreachable and gone agents, named networks and virtual addresses.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{AgentId, Timestamp};
use security::access::AccessRecord;
use wire::v1;

use super::claims::{ClaimChanges, ClaimRecords};
use super::identity::Identity;
use super::maintenance::{MaintenanceChange, MaintenanceRecords};
use super::networks::{NetworkChange, NetworkTable, remove_agents};
use super::roles::{RoleChange, RoleTable, apply_role_changes};
use super::secrets::{SecretChange, SecretTable};
use super::tables::LostAgent;
use super::virtual_addresses::{VirtualAddressChange, VirtualAddressTable};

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
    /// Quota and weights.
    pub roles: RoleTable,
    /// Named networks, with the addresses of admitted and unreachable agents.
    pub networks: NetworkTable,
    /// Grants and teams.
    pub grants: Arc<AccessRecord>,
    /// Virtual addresses of tasks.
    pub virtual_addresses: VirtualAddressTable,
    /// Secrets, encrypted.
    pub secrets: SecretTable,
    /// The names that belong to top-level paths.
    pub claims: ClaimRecords,
}

/// One change of the registry, small enough for a transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum RegistryOperation {
    /// Adds an agent, readmits it or updates its info. The identity is given only if it changed.
    Admit(AgentId, Arc<v1::AgentInfo>, Option<Arc<Identity>>),
    /// Removes an agent that left for good, or that was unreachable and has certainly ended.
    Remove(AgentId),
    /// Marks an agent unreachable.
    MarkUnreachable(AgentId, Arc<LostAgent>),
    /// Marks an agent gone.
    MarkGone(AgentId, Timestamp),
    /// Removes old entries from the unreachable and gone lists.
    Prune {
        /// Agents to remove from the unreachable list.
        unreachable: Vec<AgentId>,
        /// Agents to remove from the gone list.
        gone: Vec<AgentId>,
    },
    /// Replaces the grants.
    SetGrants(Arc<AccessRecord>),
    /// Changes the maintenance schedule, or the deactivation of an agent.
    ChangeMaintenance(MaintenanceChange),
    /// Changes quota and weights.
    ChangeRoles(Vec<RoleChange>),
    /// Sets or deletes a secret.
    ChangeSecret(SecretChange),
    /// Adds and removes claims.
    ChangeClaims(ClaimChanges),
    /// Changes named networks.
    ChangeNetworks(Vec<NetworkChange>),
    /// Changes virtual addresses.
    ChangeVirtualAddresses(Vec<VirtualAddressChange>),
}

impl RegistryState {
    /// Removes agents from networks that are neither admitted nor unreachable: earlier versions of the master remove
    /// agents without their addresses.
    pub(crate) fn forget_unknown_agents(&mut self) {
        let (admitted, unreachable) = (&self.admitted, &self.unreachable);
        let is_unknown = |agent: &AgentId| !admitted.contains_key(agent) && !unreachable.contains_key(agent);
        self.maintenance.deactivated.retain(|agent, _| !is_unknown(agent));
        remove_agents(&mut self.networks, is_unknown);
    }

    /// Applies a change. An agent that isn't a member any more, or won't come back, has nothing in named networks.
    pub fn apply(&mut self, change: &RegistryOperation) {
        match change {
            RegistryOperation::Admit(agent, info, owner) => {
                self.unreachable.remove(agent);
                self.admitted.insert(agent.clone(), info.clone());
                self.owners.extend(owner.clone().map(|owner| (agent.clone(), owner)));
            }
            RegistryOperation::Remove(agent) => {
                self.admitted.remove(agent);
                self.unreachable.remove(agent);
                self.owners.remove(agent);
                self.maintenance.deactivated.remove(agent);
                remove_agents(&mut self.networks, |member| member == agent);
            }
            RegistryOperation::MarkUnreachable(agent, lost) => {
                self.admitted.remove(agent);
                self.unreachable.insert(agent.clone(), lost.clone());
            }
            RegistryOperation::MarkGone(agent, at) => {
                self.admitted.remove(agent);
                self.unreachable.remove(agent);
                self.owners.remove(agent);
                self.maintenance.deactivated.remove(agent);
                self.gone.insert(agent.clone(), *at);
                remove_agents(&mut self.networks, |member| member == agent);
            }
            RegistryOperation::Prune { unreachable, gone } => {
                self.unreachable.retain(|agent, _| !unreachable.contains(agent));
                self.owners.retain(|agent, _| !unreachable.contains(agent));
                self.maintenance.deactivated.retain(|agent, _| !unreachable.contains(agent));
                self.gone.retain(|agent, _| !gone.contains(agent));
                remove_agents(&mut self.networks, |member| unreachable.contains(member));
            }
            RegistryOperation::SetGrants(grants) => self.grants = grants.clone(),
            RegistryOperation::ChangeMaintenance(change) => {
                let (admitted, unreachable) = (&self.admitted, &self.unreachable);
                self.maintenance
                    .apply(change, |agent| admitted.contains_key(agent) || unreachable.contains_key(agent));
            }
            RegistryOperation::ChangeRoles(changes) => apply_role_changes(&mut self.roles, changes),
            RegistryOperation::ChangeSecret(change) => change.apply(&mut self.secrets),
            RegistryOperation::ChangeClaims(changes) => {
                for (number, row) in changes {
                    self.claims.remove(number);
                    self.claims.extend(row.clone().map(|row| (*number, row)));
                }
            }
            RegistryOperation::ChangeNetworks(changes) => {
                let (admitted, unreachable) = (&self.admitted, &self.unreachable);
                let is_known =
                    |agent: &AgentId| admitted.contains_key(agent) || unreachable.contains_key(agent);
                changes.iter().for_each(|change| change.apply(&mut self.networks, is_known));
            }
            RegistryOperation::ChangeVirtualAddresses(changes) => {
                changes.iter().for_each(|change| change.apply(&mut self.virtual_addresses));
            }
        }
    }
}
