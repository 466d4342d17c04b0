//! Replicas outlive their tasks: the master records the agent, the room and the root of each.
//!
//! Marathon stores none of that. Each session gets the master's records. Each reconciliation of an app compares them with
//! its goal (see `wants`), and declares the differences until they are gone. A master of Mesos sends no records, so
//! nothing is declared, and no replica waits for an agent.

mod displaced;
mod needs;
mod numbers;
mod roots;
mod wants;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::{InstanceId, PathId};
use model::replicas::{
    AgentStanding, Declaration, MAX_PER_MESSAGE, Replica, ReplicaKey, ReplicaState, ReplicaUpdate, Slot, Want,
};
use model::{AgentId, CowMap, Instant, Moment, Resources};

use super::Effect;
use super::plan::InstanceView;
use super::spec::Spec;
use super::state::{Goal, Instance, State, Timer};
pub(super) use numbers::free_replicas;
pub(super) use roots::LostFiles;
use wants::{Planner, Wants};

/// A declaration is repeated if the record doesn't meet it after this time.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// What the scheduler knows about replicas in this session. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Replicas {
    /// Whether the master has sent records.
    is_tracked: bool,
    records: CowMap<(PathId, Slot), KnownReplica>,
    /// The records with held resources, by agent.
    holds: CowMap<(AgentId, ReplicaKey), ReplicaState>,
    /// The unmet declarations, with the time at which each was sent.
    declared: CowMap<PathId, BTreeMap<Slot, (Declaration, Instant)>>,
    /// The apps whose replicas have just left unusable agents, each with the end of its precedence.
    displaced: CowMap<PathId, Instant>,
    pub vacancies: CowMap<PathId, Vec<Vacancy>>,
    /// The replicas whose old instances run on until there is room for their new definition.
    pub growing: CowMap<PathId, Vec<Slot>>,
}

#[derive(Clone, Debug)]
pub(super) struct KnownReplica {
    pub state: ReplicaState,
    /// The instance of the record's task.
    instance: Option<InstanceId>,
    /// Since when its agent has had this standing.
    since: Instant,
    /// Consecutive launches on its root that failed before the program started.
    failed_launches: u32,
    /// Whether no program has run on its root, for certain.
    is_unused: bool,
    /// Whether its root is newer than a restored backup, and no later instance can take it over.
    is_stranded: bool,
}

/// A recorded replica that needs a new instance.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Vacancy {
    pub slot: Slot,
    pub agent: AgentId,
    pub route: Route,
}

/// Where the next instance of a recorded replica may run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Route {
    /// Only on its agent, which has room for it or will soon tell.
    Returns,
    /// On its agent if that fits, and otherwise on any other.
    PrefersAgent,
    /// Wherever a new instance could.
    Anywhere,
    /// Nowhere yet: its lost agent is back, and the next status tells whether the old instance still runs.
    AwaitsStatus,
}

impl Vacancy {
    /// Whether no other agent may get an instance in its place. An app on all agents never moves one.
    pub(super) fn is_awaited(&self) -> bool {
        self.number().is_some() && matches!(self.route, Route::Returns | Route::AwaitsStatus)
    }

    pub(super) fn number(&self) -> Option<u32> {
        number_in(&self.slot)
    }
}

fn number_in(slot: &Slot) -> Option<u32> {
    match slot {
        Slot::Number(number) => Some(*number),
        Slot::Agent(_) => None,
    }
}

impl Instance {
    fn slot(&self) -> Slot {
        self.replica.map_or_else(|| Slot::Agent(self.agent.id.clone()), Slot::Number)
    }
}

impl Spec {
    /// Whether the master records its replicas. Resident apps keep their room by reservations.
    fn is_recorded(&self) -> bool {
        !self.is_pod()
            && !self.is_resident()
            && (self.is_compose_service() || self.keeps_roots() || self.has_named_volumes())
    }
}

impl Goal {
    /// The replica that a new instance runs, if the master is to record it.
    pub(super) fn recorded_replica(&self, app: &PathId, instance: &Instance) -> Option<Replica> {
        (self.spec.is_recorded() && instance.stand_in.is_none()).then(|| Replica {
            key: ReplicaKey { app: app.to_string(), slot: instance.slot() },
            definition: self.root_token(),
        })
    }
}

impl Replicas {
    pub(super) fn get(&self, app: &PathId, slot: &Slot) -> Option<&Arc<KnownReplica>> {
        self.records.get(&(app.clone(), slot.clone()))
    }

    pub(super) fn records_of<'a>(&'a self, app: &'a PathId) -> impl Iterator<Item = &'a KnownReplica> {
        let rest = self.records.range((app.clone(), Slot::Number(0))..);
        rest.take_while(move |((id, _), _)| id == app).map(|(_, known)| &**known)
    }

    /// The replicas for which the master holds resources of an agent.
    pub(super) fn holds_on<'a>(&'a self, agent: &'a AgentId) -> impl Iterator<Item = &'a ReplicaState> {
        let first = ReplicaKey { app: String::new(), slot: Slot::Number(0) };
        let rest = self.holds.range((agent.clone(), first)..);
        rest.take_while(move |((id, _), _)| id == agent).map(|(_, state)| &**state)
    }

    /// The replicas for which the master holds resources of a role.
    pub(super) fn holds_in<'a>(&'a self, role: &'a str) -> impl Iterator<Item = &'a ReplicaState> {
        self.holds.values().map(Arc::as_ref).filter(move |state| state.record.role == role)
    }

    /// The hold that an app's next instance on an agent could use.
    pub(super) fn own_hold<'a>(&'a self, app: &PathId, agent: &'a AgentId) -> Option<&'a Resources> {
        let mut holds = self.holds_on(agent).filter(|state| state.record.key.app == app.as_str());
        let vacancies = self.vacancies_of(app);
        let idle =
            holds.find(|state| vacancies.iter().any(|vacancy| vacancy.slot == state.record.key.slot))?;
        Some(&idle.held)
    }

    pub(super) fn vacancies_of(&self, app: &PathId) -> &[Vacancy] {
        self.vacancies.get(app).map(|vacancies| vacancies.as_slice()).unwrap_or_default()
    }

    /// The apps whose decisions depend on agents and volumes at the moment.
    pub(super) fn waiting_apps(&self) -> impl Iterator<Item = &PathId> {
        self.vacancies.keys().chain(self.growing.keys())
    }

    /// Notes a launch, so that no other one in the same round takes its replica.
    pub(super) fn fill(&mut self, app: &PathId, instance: &Instance) {
        if let Some(vacancies) = self.vacancies.get_mut(app) {
            vacancies.retain(|vacancy| vacancy.slot != instance.slot());
        }
    }

    pub(super) fn on_start(&mut self, app: &PathId, instance: &Instance) {
        if let Some(known) = self.records.get_mut(&(app.clone(), instance.slot())) {
            known.failed_launches = 0;
            known.is_unused = false;
        }
    }

    /// Counts an instance that has failed before its start. A refusal is no reason to leave files behind.
    pub(super) fn on_failure(&mut self, app: &PathId, instance: &Instance, is_refused: bool) {
        if instance.started.is_none()
            && let Some(known) = self.records.get_mut(&(app.clone(), instance.slot()))
            && (known.is_unused || !is_refused)
        {
            known.failed_launches += 1;
        }
    }

    fn remove(&mut self, app: &PathId, key: &ReplicaKey) -> Option<Arc<KnownReplica>> {
        let known = self.records.remove(&(app.clone(), key.slot.clone()))?;
        self.holds.remove(&(known.state.record.agent.clone(), key.clone()));
        Some(known)
    }

    fn is_released(&self, app: &PathId, slot: &Slot) -> bool {
        let declared = self.declared.get(app).and_then(|declared| declared.get(slot));
        declared.is_some_and(|(declaration, _)| declaration.want == Want::Released)
    }
}

impl State {
    pub(super) fn on_replicas(&mut self, now: Moment, update: ReplicaUpdate) {
        if !std::mem::replace(&mut self.replicas.is_tracked, true) {
            self.dirty.extend(self.apps.keys().cloned());
        }

        self.set_dead_hosts(now, update.dead_hosts);
        for key in update.removed {
            let app = PathId::new(&key.app);
            if let Some(old) = self.replicas.remove(&app, &key) {
                let is_surplus =
                    self.has_usable_agent(&old.state) && self.replicas.is_released(&app, &key.slot);
                if !is_surplus || old.is_stranded {
                    self.note_displacement(now, &app, &old);
                    self.note_lost_files(now, &app, &old);
                }
            }
            self.dirty.insert(app);
        }

        for state in update.changed {
            let app = PathId::new(&state.record.key.app);
            let old = self.replicas.remove(&app, &state.record.key);
            if !self.recover_files(&app, &state.record)
                && let Some(old) = &old
                && (old.state.record.agent != state.record.agent
                    || (old.is_stranded && old.state.record.root != state.record.root))
            {
                self.note_lost_files(now, &app, old);
            }
            if let Some(old) = &old
                && state.record.need.is_none()
                && !self.has_usable_agent(&state)
            {
                self.note_displacement(now, &app, old);
            }
            self.insert_replica(now, &app, state, old.as_deref());
            self.dirty.insert(app);
        }
    }

    fn has_usable_agent(&self, replica: &ReplicaState) -> bool {
        replica.standing == AgentStanding::Open && !self.moves.is_leaving(&replica.record.agent)
    }

    fn insert_replica(&mut self, now: Moment, app: &PathId, state: ReplicaState, old: Option<&KnownReplica>) {
        let record = &state.record;
        if !state.held.is_empty() {
            self.replicas.holds.insert((record.agent.clone(), record.key.clone()), state.clone());
        }

        let instance = InstanceId::of_task(record.task.as_str());
        let launched = instance.as_ref().and_then(|id| self.instances.get(id));
        let is_new = launched
            .is_some_and(|instance| instance.is_confirmed(self.session) && instance.record.started.is_none());
        let on_agent = old.filter(|old| old.state.record.agent == record.agent);
        let on_root = on_agent.filter(|old| old.state.record.root == record.root);

        let key = (app.clone(), record.key.slot.clone());
        let known = KnownReplica {
            instance,
            since: on_agent
                .filter(|old| old.state.standing == state.standing)
                .map_or(now.instant, |old| old.since),
            failed_launches: on_root.map_or(0, |old| old.failed_launches),
            is_unused: on_root.map_or(is_new, |old| old.is_unused),
            is_stranded: on_root.is_some_and(|old| old.is_stranded),
            state,
        };
        self.replicas.records.insert(key, known);
    }

    /// Compares an app's records with its goal, and marks the instances that stay until their successors have room.
    /// `ids` and `views` describe the same instances in the same order.
    pub(super) fn plan_replicas(
        &mut self,
        now: Moment,
        id: &PathId,
        ids: &[InstanceId],
        views: &mut [InstanceView],
        out: &mut Vec<Effect>,
    ) {
        let app = self.apps.get(id).cloned();
        let goal =
            app.as_ref().and_then(|app| app.record.active.as_ref()).filter(|goal| goal.spec.is_recorded());
        let wants = match app.as_ref().zip(goal) {
            Some((app, goal)) => {
                self.number_instances(id, goal, ids, out);
                Planner::new(self, now, id, &app.record, goal, views).plan(ids, views)
            }
            None => Wants::release_all(self, id),
        };

        self.timers.extend(wants.wakeup.map(|when| (when, Timer::ReconcileApp(id.clone()))));
        // Agents close while the cluster shuts down, which is no reason to leave them.
        if self.replicas.is_tracked && !self.cluster_ends {
            self.declare(now, id, wants.declarations, out);
        }

        // Offers that were declined may be of use now.
        let has_new_vacancies = replace_list(&mut self.replicas.vacancies, id, wants.vacancies);
        let has_new_growth = replace_list(&mut self.replicas.growing, id, wants.growing);
        if has_new_vacancies || has_new_growth {
            self.offer_demand.requests.increase();
        }
    }

    /// Sends those of an app's unmet declarations that are new or overdue.
    fn declare(&mut self, now: Moment, id: &PathId, unmet: Vec<Declaration>, out: &mut Vec<Effect>) {
        let earlier = self.replicas.declared.remove(id);
        let mut declared = BTreeMap::new();
        let mut due = Vec::new();
        for declaration in unmet {
            let slot = declaration.key.slot.clone();
            let sent = match earlier.as_ref().and_then(|earlier| earlier.get(&slot)) {
                Some((last, sent)) if *last == declaration && now < *sent + REPEAT_INTERVAL => *sent,
                _ => {
                    due.push(declaration.clone());
                    now.instant
                }
            };
            self.timers.insert((sent + REPEAT_INTERVAL, Timer::ReconcileApp(id.clone())));
            declared.insert(slot, (declaration, sent));
        }

        out.extend(due.chunks(MAX_PER_MESSAGE).map(|batch| Effect::DeclareReplicas(batch.to_vec())));
        if !declared.is_empty() {
            self.replicas.declared.insert(id.clone(), declared);
        }
    }
}

/// Sets an app's list in a table without empty lists. Returns whether it has changed.
fn replace_list<T: PartialEq>(table: &mut CowMap<PathId, Vec<T>>, app: &PathId, list: Vec<T>) -> bool {
    let has_changed = table.get(app).map_or(!list.is_empty(), |old| **old != list);
    if list.is_empty() {
        table.remove(app);
    } else if has_changed {
        table.insert(app.clone(), list);
    }
    has_changed
}
