//! Turns a release into a stack to apply. It keeps what has changed for reasons other than a deploy: the numbers of
//! instances, the hosts of data, addresses, and substitute ports.

use std::collections::{BTreeMap, BTreeSet};

use api::Count;
use api::definition::{Definition, Field, NetworkDefinition};
use api::labels::{INSTANCES_LABEL, STOPPED_FOR_VOLUME_LABEL, STOPPED_LABEL};
use client::masking::Passwords;
use compose::Location;
use compose::stack::{FixedHostPort, Kind, Object, PlacementSet, Reference, Stack, Volume};
use model::overview::FieldChange;
use model::releases::ReleaseSummary;
use model::stacks::{Origin, StackRecord};
use security::access::Path;
use serde_json::Value;

use super::format::{
    COUNT_LABELS, Release, StoredObject, StoredSet, count_when_started, is_global, is_one_shot, is_pin,
    is_retired, set_instances, set_pin,
};
use super::{order, policy};
use crate::logic::definitions::restarts::COUNTER_LABELS;
use crate::logic::network::{addresses, ports, separation};
use crate::logic::planner::plan::{self, Action, Plan};
use crate::logic::planner::snapshot::{Deployed, Key, Snapshot};
use crate::logic::volumes::records::Records;

/// The present state of a stack.
#[derive(Debug, Default)]
pub struct Current {
    pub record: StackRecord,
    pub snapshot: Snapshot,
    /// The hosts that have each named volume, by its path.
    pub volume_hosts: BTreeMap<String, Vec<String>>,
}

impl Current {
    pub fn new(record: StackRecord, snapshot: Snapshot, volumes: &Records) -> Current {
        let mut volume_hosts = BTreeMap::<String, Vec<String>>::new();
        for volume in volumes.all().filter(|volume| !volume.is_lost()) {
            volume_hosts.entry(volume.path.clone()).or_default().push(volume.host.clone());
        }
        Current { record, snapshot, volume_hosts }
    }
}

/// A release, adapted to the present state of its stack.
#[derive(Clone, Debug)]
pub struct Restored {
    pub summary: ReleaseSummary,
    pub release: Release,
    /// Without one-shot jobs.
    pub stack: Stack,
    /// The deployed one-shot jobs, which are neither changed nor removed.
    pub spared: BTreeSet<Key>,
    /// The stack's origin, with the release's commit.
    pub origin: Origin,
    pub passwords: Passwords,
    /// Sentences about the counts that differ from those of the release.
    pub notes: Vec<String>,
}

impl Restored {
    pub fn new(summary: &ReleaseSummary, release: Release, current: &mut Current) -> Restored {
        let location = Location::file(&format!("release {}", summary.number));
        let mut stored: Vec<&StoredObject> =
            release.objects.iter().filter(|object| !object.traits.one_shot).collect();
        if release.is_compose {
            stored.retain(|object| {
                !policy::is_replaced_network(object.kind, &current.record.name, &current.snapshot)
            });
        }
        let mut stack =
            Stack { name: current.record.name.clone(), needs_dns: release.needs_dns, ..Stack::default() };
        for object in &stored {
            add_object(&mut stack, object, &location);
        }
        if release.is_compose {
            stack.needs = order::restore(&release.objects);
        }

        current.snapshot.match_job_names(&stack);
        let current = &*current;
        policy::add_defaults(&mut stack, release.is_compose, &current.snapshot);
        if release.is_compose {
            ports::keep_deployed(&mut stack, &current.snapshot);
            separation::keep_deployed(&mut stack, &current.snapshot, current.record.settings.separation);
        }
        addresses::keep_deployed(&mut stack, &current.snapshot);

        let mut notes = Vec::new();
        let is_stopped = is_stack_stopped(current);
        for (object, stored) in stack.objects.iter_mut().zip(stored) {
            let deployed = current.snapshot.find(object);
            if release.is_tied_to_host(stored, &stored.typed()) {
                let host = choose_host(&object.definition, deployed, release.is_placed(stored), current);
                set_pin(&mut object.definition, host.as_deref());
            }
            if object.definition.is_scheduled_service() {
                notes.extend(keep_schedule_state(object, deployed.map_or(is_stopped, Deployed::is_stopped)));
            }
            if let Some(deployed) = deployed {
                let is_pruned = !is_stopped
                    && is_listed(&stack.name, &release.services, &object.id)
                    && !is_listed(&stack.name, &current.record.origin.services, &object.id);
                notes.extend(keep_state(object, deployed, is_pruned));
            } else if is_stopped && matches!(object.kind, Kind::App | Kind::Pod) {
                mark_stopped(&mut object.definition);
                notes.push(format!("{}: returns stopped, like the rest of the stack", object.id));
            }
        }

        stack.placement_sets =
            release.placement_sets.iter().map(|set| restore_set(set, &stack, &location)).collect();
        stack.placement_sets.retain(|set| !set.members.is_empty());
        let reference = |path: &String| Reference { path: path.clone(), location: location.clone() };
        stack.external_secrets = release.external_secrets.iter().map(reference).collect();

        let snapshot = &current.snapshot;
        let spared =
            snapshot.owned_by(&stack.name).filter(|key| is_one_shot(&snapshot.objects[*key].definition));
        let spared = spared.cloned().collect();
        let deployed = snapshot.owned_by(&stack.name).map(|key| &snapshot.objects[key].definition);
        let definitions = deployed.chain(stack.objects.iter().map(|object| &object.definition));
        let mut passwords = Passwords::of(&definitions.map(Definition::to_json).collect::<Value>());
        passwords.add_all(&release.passwords);
        let origin = Origin {
            commit: summary.commit.clone(),
            subject: summary.subject.clone(),
            ..current.record.origin.clone()
        };
        Restored { summary: summary.clone(), release, stack, spared, origin, passwords, notes }
    }

    pub fn is_compose(&self) -> bool {
        self.release.is_compose
    }

    /// The stack's origin once it runs the release.
    pub fn final_origin(&self) -> Origin {
        Origin { services: self.release.services.clone(), ..self.origin.clone() }
    }

    /// Whether the cluster has all of its objects, and no other workload that a rollback would remove.
    pub fn has_same_objects(&self, snapshot: &Snapshot) -> bool {
        let leftovers = plan::leftovers(&self.stack, snapshot, &self.spared);
        self.stack.objects.iter().all(|object| snapshot.find(object).is_some())
            && leftovers.iter().all(|key| key.kind == Kind::Network || is_retired(&snapshot.objects[key]))
    }

    /// Whether the `changes` of its objects leave the workloads as they are, or only give them the defaults of a policy
    /// that is newer than the release.
    pub fn is_running(&self, changes: &[Vec<FieldChange>], snapshot: &Snapshot) -> bool {
        self.stack.objects.iter().zip(changes).all(|(object, changes)| {
            let has_policy =
                snapshot.grants.restrictions_at(&Path::of(object.definition.path().as_str())).is_some();
            changes.is_empty() || (has_policy && self.release.is_deployed_as(&Key::of(object), snapshot))
        })
    }

    /// Starts all services that are stopped, except these.
    pub fn start_all_but(&mut self, stopped: &BTreeSet<String>) {
        self.notes.clear();
        for object in self.stack.objects.iter_mut().filter(|object| object.definition.is_stopped()) {
            if stopped.contains(&object.id) {
                self.notes.push(format!("{}: stays stopped", object.id));
            } else if let Definition::Job(job) = &mut object.definition {
                job.disabled = false.into();
            } else {
                let count = count_when_started(&object.definition);
                object.definition.labels_mut().remove(STOPPED_LABEL);
                set_instances(&mut object.definition, count.into());
            }
        }
    }

    /// Makes the plan of an `apply --prune` that of a rollback.
    pub fn adapt(&self, plan: &mut Plan) {
        let removal = &mut plan.removal;
        removal.left.extend(removal.volumes.drain(..).map(|volume| volume.path));
        // An unchanged one-shot job doesn't run, but its dependents still wait for what it needs.
        for job in self.release.objects.iter().filter(|object| object.traits.one_shot) {
            add_object(&mut plan.stack, job, &Location::default());
            plan.actions.push(Action::Keep);
        }
        if self.is_compose() {
            // One-shot jobs are spared, so these have a schedule, and would go on running rejected code.
            plan.former_kinds.extend(plan.removal.deleted.extract_if(.., |key| key.kind == Kind::Job));
        }
        if let Some(restored) = &self.release.inputs {
            // A release has the inputs of its first deploy. The same values may have come from variables since.
            plan.inputs = crate::logic::inputs::merge(restored, &plan.inputs.take().unwrap_or_default());
        }
        plan.is_rollback = true;
        plan.guesses_passwords = self.is_compose();
        plan.settings.rollback_target = Some(self.summary.number);
    }
}

fn add_object(stack: &mut Stack, stored: &StoredObject, location: &Location) {
    let index = stack.objects.len();
    let traits = &stored.traits;
    stack.objects.push(Object {
        kind: stored.kind,
        id: stored.id.clone(),
        definition: stored.typed(),
        one_shot: traits.one_shot,
        location: location.clone(),
    });
    let fixed = |port: &u16| FixedHostPort { port: *port, object: index, location: location.clone() };
    stack.fixed_host_ports.extend(traits.fixed_host_ports.iter().map(fixed));
    if traits.uses_host {
        stack.host_users.push(index);
    }
    if traits.overlaps_drains {
        stack.overlapping.insert(stored.id.clone());
    }
}

/// Whether the files with these [services](Origin::services) define an app or a pod.
pub(super) fn is_listed(stack: &str, services: &BTreeSet<String>, id: &str) -> bool {
    let origin = Origin { services: services.clone(), ..Origin::default() };
    services.contains(id)
        || StackRecord { name: stack.to_owned(), origin, ..StackRecord::default() }.has_app(id)
}

/// Whether the files of the last apply have deployed apps or pods, and all of those are stopped.
fn is_stack_stopped(Current { record, snapshot, .. }: &Current) -> bool {
    let is_service = |key: &&Key| {
        matches!(key.kind, Kind::App | Kind::Pod) && is_listed(&record.name, &record.origin.services, &key.id)
    };
    let services: Vec<&Key> = snapshot.owned_by(&record.name).filter(is_service).collect();
    !services.is_empty() && services.into_iter().all(|key| is_stopped_by_user(&snapshot.objects[key]))
}

fn is_stopped_by_user(deployed: &Deployed) -> bool {
    deployed.is_stopped() && deployed.definition.stopped_for().is_none()
}

/// Leaves a scheduled service stopped or started, whatever it was in the release. Returns a note for the user.
fn keep_schedule_state(object: &mut Object, is_stopped: bool) -> Option<String> {
    let Definition::Job(job) = &mut object.definition else { return None };
    job.disabled = is_stopped.into();
    is_stopped.then(|| format!("{}: stays stopped", object.id))
}

/// Scales a definition to 0, as `tepui compose stop` does.
pub fn mark_stopped(definition: &mut Definition) {
    let count = count_when_started(definition);
    definition.set_label(STOPPED_LABEL, &count.to_string());
    definition.labels_mut().remove(INSTANCES_LABEL);
    set_instances(definition, Count::Number(0).into());
}

/// The pin of a workload that is tied to its host: its current one, unless its volumes are elsewhere.
fn choose_host(
    recorded: &Definition,
    deployed: Option<&Deployed>,
    is_placed: bool,
    current: &Current,
) -> Option<String> {
    let pin = match deployed.map(|deployed| deployed.definition.pinned_host()) {
        Some(Some(host)) => host,
        // Placement pins it if it needs that, and schedulers follow its volumes.
        Some(None) if is_placed || !recorded.writes_to_host() => return None,
        _ => recorded.pinned_host()?,
    };
    let volumes = recorded.named_volumes();
    let holders: Vec<&String> =
        volumes.iter().filter_map(|path| current.volume_hosts.get(path)).flatten().collect();
    let holder = holders.iter().find(|host| host.as_str() == pin).or(holders.first());
    Some(holder.map_or(pin, |host| host.as_str()).to_owned())
}

/// Gives an object the count and the restart counters that it has in the cluster. `is_pruned`: the last apply
/// has removed it from the files, and may have stopped it for its successor. Such a stop ends, as does one for a
/// migration. Returns a note for the user.
fn keep_state(object: &mut Object, deployed: &Deployed, is_pruned: bool) -> Option<String> {
    let definition = &mut object.definition;
    let live = &deployed.definition;
    if let Definition::Network(network) = definition {
        // A network can't be changed, so it is used as it is.
        let name = network.name.clone();
        let labels = network.labels.clone();
        **network = NetworkDefinition { name, labels, ..NetworkDefinition::default() };
        return None;
    }

    for label in COUNTER_LABELS {
        copy_label(live, definition, label);
    }
    // Running on every agent is part of the definition, and not a matter of scale.
    if object.kind == Kind::Job
        || (is_global(definition) != is_global(live) && live.count() != Count::Number(0))
    {
        return None;
    }

    let recorded = count_when_started(definition);
    for label in COUNT_LABELS {
        copy_label(live, definition, label);
    }
    if (is_pruned && deployed.is_stopped()) || live.stopped_for().is_some() {
        definition.labels_mut().remove(STOPPED_LABEL);
        definition.labels_mut().remove(STOPPED_FOR_VOLUME_LABEL);
        set_instances(definition, deployed.count().into());
        return None;
    }

    set_instances(definition, live.instances().cloned().unwrap_or(Field::Absent));
    let count = live.count();
    if deployed.is_stopped() {
        Some(format!("{}: stays stopped", object.id))
    } else if count == recorded {
        None
    } else {
        Some(format!("{}: keeps its current number of instances, {count} instead of {recorded}", object.id))
    }
}

/// Sets or removes a label.
fn copy_label(from: &Definition, to: &mut Definition, key: &str) {
    match from.label(key) {
        Some(value) => to.set_label(key, value),
        None => drop(to.labels_mut().remove(key)),
    }
}

/// A placement set, with the pins that its members have in `stack` in place of the recorded ones.
fn restore_set(set: &StoredSet, stack: &Stack, location: &Location) -> PlacementSet {
    let position = |id: &String| stack.objects.iter().position(|object| object.id == *id);
    let members: Vec<usize> = set.members.iter().filter_map(position).collect();
    let hosts = members.iter().filter_map(|member| stack.objects[*member].definition.pinned_host());
    let pins = hosts.map(|host| ["hostname", "IS", host].map(str::to_owned).to_vec());
    let constraints =
        set.constraints.iter().filter(|constraint| !is_pin(constraint)).cloned().chain(pins).collect();
    let volumes = set.volumes.iter().map(|volume| Volume {
        path: volume.path.clone(),
        external: volume.external,
        backup: None,
        location: location.clone(),
    });
    PlacementSet {
        members,
        volumes: volumes.collect(),
        cpus: set.cpus,
        mem: set.mem,
        gpus: set.gpus,
        ports: set.ports.clone(),
        constraints,
        location: location.clone(),
    }
}
