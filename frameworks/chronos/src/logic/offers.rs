//! Matches offers with waiting jobs. The same checks explain why a job is still waiting.

use std::ops::Bound;
use std::sync::Arc;

use api::JobName;
use model::resources::{Amount, Ranges};
use model::{Resource, Resources};
use scheduling::{MAX_ACCEPT_SIZE, MAX_LAUNCHES, Offer};

use super::effect::{Effect, Launch};
use super::spec::{Spec, TaskSpec};
use super::state::{JobState, Run, RunId, State, Task, Waiting};
use super::time::Time;

/// Why an offer doesn't fit a job: the first of several reasons, in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Mismatch {
    /// The agent doesn't have the job's named volumes.
    Volumes,
    /// The agent takes only tasks whose volumes it has.
    DiskFull,
    /// The agent doesn't meet the constraint with this index.
    Constraint(usize),
    /// The agent is in maintenance.
    Maintenance,
    Cpus,
    Mem,
    Disk,
    /// Not enough ports for its port mappings.
    Ports,
}

/// The part of an offer that a task uses, or why the offer doesn't fit.
fn pick(now: Time, offer: &Offer, task: &TaskSpec) -> Result<Resources, Mismatch> {
    if let Some(index) = task.constraints.iter().position(|constraint| !constraint.allows(&offer.agent)) {
        return Err(Mismatch::Constraint(index));
    }
    if offer.maintenance.is_some_and(|start| Time::from(start) <= now) {
        return Err(Mismatch::Maintenance);
    }

    let mut needed = Resources::none();
    let scalars = [
        ("cpus", task.cpus, Mismatch::Cpus),
        ("mem", task.mem, Mismatch::Mem),
        ("disk", task.disk, Mismatch::Disk),
    ];
    for (name, amount, mismatch) in scalars {
        let resource: Resources = std::iter::once(Resource::scalar(name, amount)).collect();
        sdk::fit::pick(&offer.resources, &resource).ok_or(mismatch)?;
        needed.add(&resource);
    }

    if let Some(container) = &task.container {
        let ports = container.host_ports(&offer.resources.ports()).ok_or(Mismatch::Ports)?;
        let ports = ports.into_iter().map(|port| (port.into(), port.into()));
        let amount = Amount::Ranges(Ranges::from_pairs(ports.collect()));
        needed.add_one(&Resource { name: "ports".into(), amount, kind: Arc::default() });
    }

    sdk::fit::pick(&offer.resources, &needed).ok_or(Mismatch::Ports)
}

/// Approximate size of a task's description in bytes, with a flat allowance for the fields that aren't counted.
fn length(spec: &Spec) -> usize {
    let task = &spec.task;
    let env: usize = task.env.iter().map(|(name, value)| name.len() + value.len()).sum();
    let arguments: usize = task.arguments.iter().map(String::len).sum();
    task.command.len() + env + arguments + 2000
}

/// Takes a run out of the job's record: one that is launched again, or else a new one from its requests or its schedule.
fn take_run(job: &mut JobState, now: Time, id: RunId, latest_start: Time) -> Option<Run> {
    if let Some(index) = job.record.runs.iter().position(|run| run.id == id) {
        return Some(job.record.runs.remove(index));
    }
    match id {
        RunId::Requested(_) => {
            let request = job.record.requested.pop_front()?;
            Some(Run::new(id, request.at, request.arguments, latest_start))
        }
        RunId::Due { number, .. } => {
            let next = job.after(number);
            job.record.launched.insert(number, next);
            job.record.next = number + 1;
            Some(Run::new(id, job.due_time(now, number), None, latest_start))
        }
    }
}

impl State {
    /// Launches waiting runs on each offer in turn, and declines the unused offers.
    pub(super) fn match_offers(&mut self, now: Time, offers: Vec<Offer>, out: &mut Vec<Effect>) {
        let mut unused = Vec::new();
        let mut offers = offers.into_iter();
        while let Some(mut offer) = offers.next() {
            let later_offers = offers.as_slice();
            let launches = self.fill_offer(now, &mut offer, later_offers, out);
            if launches.is_empty() {
                unused.push(offer.id);
            } else {
                out.push(Effect::Accept { offer: offer.id, operations: Vec::new(), launches });
            }
        }
        out.extend(Effect::decline(unused, self.waiting.is_empty()));
    }

    /// Launches as many runs as fit on an offer and into one ACCEPT. Jobs with a high priority come first, and among equals
    /// the one that has waited longest.
    fn fill_offer(
        &mut self,
        now: Time,
        offer: &mut Offer,
        later_offers: &[Offer],
        out: &mut Vec<Effect>,
    ) -> Vec<Launch> {
        let mut launches = Vec::new();
        let mut bytes = 0;
        // A launch changes the queue, so each turn looks up the first job from this bound on.
        let mut from = Bound::Unbounded;
        while !self.cluster_ends && launches.len() < MAX_LAUNCHES && bytes < MAX_ACCEPT_SIZE {
            let Some(queued) = self.queue.range((from, Bound::Unbounded)).next().cloned() else { break };
            let Some(launch) = self.launch(now, &queued.job, offer, later_offers, out) else {
                from = Bound::Excluded(queued);
                continue;
            };

            // The job gets another turn, since a concurrent one may have more runs to launch.
            from = Bound::Included(queued);
            bytes += length(&launch.spec);
            self.reconcile_job(now, &launch.job, out);
            launches.push(launch);
        }
        launches
    }

    /// Takes the resources for the job's next run from `offer`, and stores the run with the moved cursor. The caller sends the
    /// ACCEPT. `None` if no run is ready or fits, or if the run failed on this agent and fits one of `other_offers`.
    fn launch(
        &mut self,
        now: Time,
        name: &JobName,
        offer: &mut Offer,
        other_offers: &[Offer],
        out: &mut Vec<Effect>,
    ) -> Option<Launch> {
        let stored = self.jobs.get(name)?.clone();
        if offer.role != *self.settings.role_of(&stored.spec) {
            return None;
        }

        let demand = super::named_volumes::demand(&self.volumes.map, &offer.role, name, &stored.spec);
        let placement = self.volumes.map.place(&demand);
        let has_volumes = |offer: &Offer| {
            placement.as_ref().is_ok_and(|placement| placement.allows(offer.agent.id.as_str()))
        };
        if !has_volumes(offer) {
            let is_full = placement.is_ok_and(|placement| placement.is_disk_full(offer.agent.id.as_str()));
            self.set_mismatch(name, if is_full { Mismatch::DiskFull } else { Mismatch::Volumes });
            return None;
        }

        let resources = match pick(now, offer, &stored.spec.task) {
            Ok(resources) => resources,
            Err(mismatch) => {
                self.set_mismatch(name, mismatch);
                return None;
            }
        };

        let mut job = (*stored).clone();
        let (id, latest_start) = job.next_run(now, self.due_end(now, &stored))?;
        let failed_task =
            job.record.runs.iter().find(|run| run.id == id).and_then(|run| run.last_task.as_ref());
        let has_failed_here = failed_task.is_some_and(|task| task.agent == offer.agent.id);
        let is_alternative = |other: &Offer| {
            other.agent.id != offer.agent.id
                && other.role == offer.role
                && has_volumes(other)
                && pick(now, other, &stored.spec.task).is_ok()
        };
        if has_failed_here && other_offers.iter().any(is_alternative) {
            return None;
        }

        let mut run = take_run(&mut job, now, id, latest_start)?;
        if !offer.resources.try_subtract(&resources) {
            return None;
        }
        self.volumes.assume(self.clocks.instant, &demand, &offer.agent);

        self.last_number += 1;
        // Chronos: the last part has the arguments. Here it makes the id unique.
        let due = run.due.millis();
        let attempt = run.failures;
        let task = Task {
            id: format!("ct:{due}:{attempt}:{name}:{}-{}", self.epoch, self.last_number),
            agent: offer.agent.id.clone(),
            host: offer.agent.host.clone(),
            launched: now,
        };

        let launch = Launch {
            task: task.id(),
            job: name.clone(),
            run: id,
            due: run.due,
            attempt,
            latest_start,
            spec: job.spec.clone(),
            config: job.record.config,
            arguments: run.arguments.clone(),
            agent: Arc::clone(&offer.agent),
            resources,
            volume_label: demand.label(),
        };

        run.task = Some(task);
        run.too_late = false;
        job.record.runs.push(run);
        self.tasks.insert(launch.task.clone(), name.clone());
        self.save(now, name, job, out);
        Some(launch)
    }

    /// Records why the closest offer didn't fit: the one that failed the latest check.
    fn set_mismatch(&mut self, name: &JobName, mismatch: Mismatch) {
        let Some(recorded) = self.waiting.get(name).map(|waiting| **waiting) else { return };
        if recorded.mismatch.is_none_or(|recorded| recorded < mismatch) {
            self.waiting.insert(name.clone(), Waiting { mismatch: Some(mismatch), ..recorded });
        }
    }
}
