//! Snapshot of the master's tables, for readers on other threads.
//! Tables are copy-on-write, so a snapshot takes microseconds. Snapshots of unchanged tables have the same version,
//! which lets the response cache reuse what was encoded from them.

mod shares;
mod visible;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::sync::Arc;

use model::virtual_addresses::VirtualPort;
use model::{AgentId, CowMap, FrameworkId, Moment, OfferId, Resources, Role};
use security::Caller;
use security::access::{Action, Object, Rights};
use wire::v1;

pub use visible::Visibility;

use crate::logic::{
    Agent, AgentNeeds, ClaimTable, Deactivation, Executor, ExecutorKey, Framework, InverseOfferState,
    LostAgent, MasterCounters, NetworkTable, Offer, PortInstances, ReplicaId, RoleConfig, Schedule, Secrets,
    SharingSettings, State, Task, TaskCounts, TaskKey, VipTable,
};

/// Snapshot of a leading master's tables, which [`State`] describes. Rows are shared with the state and other views.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub elected: Moment,
    /// Bytes on all agents. Like the counters, it is not filtered for a client.
    pub stored_by_team: std::collections::BTreeMap<String, u64>,
    pub agents: CowMap<AgentId, Agent>,
    pub recovered: CowMap<AgentId, v1::AgentInfo>,
    pub unreachable: CowMap<AgentId, LostAgent>,
    pub absent_holds: CowMap<AgentId, BTreeMap<ReplicaId, Resources>>,
    pub frameworks: CowMap<FrameworkId, Framework>,
    pub completed_frameworks: VecDeque<Arc<Framework>>,
    pub tasks: CowMap<TaskKey, Task>,
    pub unreachable_tasks: CowMap<TaskKey, Task>,
    /// Counts of all `tasks`, also of those that a client may not see.
    pub task_counts: TaskCounts,
    /// The same for `unreachable_tasks`.
    pub unreachable_task_counts: TaskCounts,
    pub executors: CowMap<ExecutorKey, Executor>,
    pub offers: CowMap<OfferId, Offer>,
    pub operations: CowMap<crate::logic::OperationKey, crate::logic::Operation>,
    pub schedule: Arc<Schedule>,
    pub deactivated: CowMap<AgentId, Deactivation>,
    pub inverse_offers: CowMap<(FrameworkId, AgentId), InverseOfferState>,
    pub roles: CowMap<Role, RoleConfig>,
    pub sharing: Arc<SharingSettings>,
    pub networks: Arc<NetworkTable>,
    pub network_needs: CowMap<AgentId, AgentNeeds>,
    pub virtual_addresses: Arc<VipTable>,
    pub secrets: Secrets,
    pub claims: ClaimTable,
    pub stacks: crate::logic::StackTable,
    pub releases: crate::logic::ReleaseTable,
    pub volumes: crate::logic::VolumeTable,
    pub virtual_ports: CowMap<VirtualPort, PortInstances>,
    pub counters: MasterCounters,
    /// Number of offer filters by role.
    pub refusals: BTreeMap<Role, usize>,
    /// Number of subscribers of the operator event stream.
    pub operator_subscribers: usize,
    pub queued_writes: usize,
    /// Number of replicas with a record.
    pub replica_count: usize,
}

impl View {
    /// Takes a snapshot. Cloning a copy-on-write table copies no rows.
    pub fn of(state: &State) -> View {
        View {
            elected: state.elected,
            stored_by_team: state.stored_by_team(),
            agents: state.agents.clone(),
            recovered: state.agents.recovered().clone(),
            unreachable: state.agents.unreachable().clone(),
            absent_holds: state.replicas.absent_holds.clone(),
            frameworks: state.frameworks.clone(),
            completed_frameworks: state.frameworks.completed().clone(),
            tasks: state.tasks.clone(),
            unreachable_tasks: state.tasks.unreachable().clone(),
            task_counts: state.tasks.reachable_counts().clone(),
            unreachable_task_counts: state.tasks.unreachable_counts().clone(),
            executors: state.executors.clone(),
            offers: state.offers.clone(),
            operations: state.operations.clone(),
            schedule: state.maintenance.schedule.clone(),
            deactivated: state.maintenance.deactivated.clone(),
            inverse_offers: state.maintenance.inverse_offers.clone(),
            roles: state.roles.stored.clone(),
            sharing: state.settings.sharing.clone(),
            networks: state.networks.table.clone(),
            network_needs: state.networks.needs.clone(),
            virtual_addresses: state.vips.addresses.clone(),
            secrets: state.secrets.clone(),
            claims: state.claims.table.clone(),
            stacks: state.stacks.clone(),
            releases: state.releases.clone(),
            volumes: state.volumes.clone(),
            virtual_ports: state.vips.ports.clone(),
            counters: state.counters.clone(),
            refusals: state.allocator.filters_by_role(),
            operator_subscribers: state.operator_subscribers(),
            queued_writes: state.writes.iter().len(),
            replica_count: state.replicas.iter().len(),
        }
    }

    /// Whether the tables are still those of the state. Compares pointers, not rows; counters and sums may differ.
    pub fn is_current(&self, state: &State) -> bool {
        // All fields are named, so that a new one fails the build.
        let View {
            elected: _,
            agents,
            recovered,
            unreachable,
            absent_holds,
            frameworks,
            completed_frameworks,
            tasks,
            unreachable_tasks,
            // These change only together with the tasks.
            task_counts: _,
            unreachable_task_counts: _,
            executors,
            offers,
            operations,
            schedule,
            deactivated,
            inverse_offers,
            roles,
            sharing,
            networks,
            network_needs,
            virtual_addresses,
            secrets,
            claims,
            stacks,
            releases,
            volumes,
            virtual_ports,
            counters: _,
            stored_by_team: _,
            refusals: _,
            operator_subscribers: _,
            queued_writes: _,
            replica_count: _,
        } = self;

        let completed = completed_frameworks.iter().map(Arc::as_ptr);
        agents.is_same(&state.agents)
            && tasks.is_same(&state.tasks)
            && recovered.is_same(state.agents.recovered())
            && unreachable.is_same(state.agents.unreachable())
            && absent_holds.is_same(&state.replicas.absent_holds)
            && frameworks.is_same(&state.frameworks)
            && completed.eq(state.frameworks.completed().iter().map(Arc::as_ptr))
            && unreachable_tasks.is_same(state.tasks.unreachable())
            && executors.is_same(&state.executors)
            && offers.is_same(&state.offers)
            && operations.is_same(&state.operations)
            && Arc::ptr_eq(schedule, &state.maintenance.schedule)
            && deactivated.is_same(&state.maintenance.deactivated)
            && inverse_offers.is_same(&state.maintenance.inverse_offers)
            && roles.is_same(&state.roles.stored)
            && Arc::ptr_eq(sharing, &state.settings.sharing)
            && Arc::ptr_eq(networks, &state.networks.table)
            && network_needs.is_same(&state.networks.needs)
            && Arc::ptr_eq(virtual_addresses, &state.vips.addresses)
            && Arc::ptr_eq(&secrets.table, &state.secrets.table)
            && stacks.is_same(&state.stacks)
            && releases.is_same(&state.releases)
            && claims.is_same(&state.claims.table)
            && volumes.is_same(&state.volumes)
            && virtual_ports.is_same(&state.vips.ports)
    }

    /// Terminal tasks of all frameworks.
    pub fn completed_tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        let frameworks = self.frameworks.values().chain(&self.completed_frameworks);
        frameworks.flat_map(|framework| &framework.completed)
    }

    /// All tasks: running, unreachable and terminal ones.
    pub fn all_tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.values().chain(self.unreachable_tasks.values()).chain(self.completed_tasks())
    }

    /// Frees a chunk of the rows that no other view shares. Returns whether there are more.
    pub fn reclaim_chunk(&mut self) -> bool {
        self.tasks.reclaim_chunk()
            || self.agents.reclaim_chunk()
            || self.unreachable_tasks.reclaim_chunk()
            || self.executors.reclaim_chunk()
            || self.offers.reclaim_chunk()
            || self.operations.reclaim_chunk()
            || self.network_needs.reclaim_chunk()
            || self.virtual_ports.reclaim_chunk()
            || self.recovered.reclaim_chunk()
            || self.unreachable.reclaim_chunk()
            || self.volumes.awaited.reclaim_chunk()
            || self.volumes.unlisted.reclaim_chunk()
            || self.volumes.inventories.reclaim_chunk()
            || self.frameworks.reclaim_chunk()
    }
}

/// The part of a view that a client may see, for the answer to that client.
#[derive(Clone, Copy, Debug)]
pub struct ClientView<'a> {
    view: &'a View,
    /// The view with the hidden rows. Mesos: sums and counts include them.
    pub whole: &'a View,
    pub caller: &'a Caller,
    pub rights: &'a Rights,
}

impl<'a> ClientView<'a> {
    /// Calls `work` with a client's part of a view.
    pub fn with<T>(
        whole: &View,
        caller: &Caller,
        rights: &Rights,
        work: impl FnOnce(&ClientView<'_>) -> T,
    ) -> T {
        let visible = whole.visible_to(rights);
        work(&ClientView { view: visible.as_ref().unwrap_or(whole), whole, caller, rights })
    }

    /// Whether the client may see a role in the list of an action.
    pub fn shows_role(&self, action: Action, role: &Role) -> bool {
        Visibility(self.rights).role(action, role.as_str())
    }

    /// Whether the client may do something for the cluster as a whole.
    pub fn may(&self, action: Action) -> bool {
        self.rights.may(action, &Object::cluster())
    }

    /// An agent with the resources of hidden roles, for sums.
    pub fn whole_agent(&self, agent: &'a Agent) -> &'a Agent {
        self.whole.agents.get(&agent.facts.id).map_or(agent, |whole| whole)
    }
}

impl Deref for ClientView<'_> {
    type Target = View;

    fn deref(&self) -> &View {
        self.view
    }
}
