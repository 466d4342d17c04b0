//! Advances moves, restores and imports through their [phases](Phase).
//!
//! ```text
//!   phase      what it does                            what Undo does about it
//!   ────────   ─────────────────────────────────────   ──────────────────────────────────────────
//!   Copy       stages the data while its users run     stops the transfer, deletes the staged data
//!    ▼
//!   Stop       holds launches, kills the users         ends the hold, so schedulers restart them
//!    ▼
//!   Seal       closes the old copy on its agent        opens the old copy again
//!    ▼
//!   CopyRest   stages what has changed since Copy      as for Copy
//!    ▼
//!   Verify     checks that the seal is still the same
//!    ▼ ─ ─ ─ ─ a user can cancel until here ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─
//!   Install    puts the staged data in place           moves the new copy to the trash
//!    ▼
//!   Assign     names the persistent volumes to fill
//!    ▼
//!   Fill       waits until Marathon has created them   leaves their data in the trash
//!    ▼
//!   Switch     makes the new copies current, in one write to the registry
//!    ▼ ═ ═ ═ ═ a failure until here leads to Undo ═ ═ ═ ═ ═ ═ ═ ═ ═ ═ ═ ═ ═ ═ ═ ═ ═ ═ ═▶ Undo
//!   Retire     moves the old copies to the trash                                         │
//!    ▼                                                                                   │
//!   Start      lets schedulers adopt the volumes                                         │
//!    ▼                                                                                   │
//!   Ended ◀──────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Nothing is done for a phase until the registry has it, so a new leader finishes or undoes what the last one began.
//! Two things keep an old copy from changing after its data was read: this master holds all launches on it, and its
//! agent has sealed it.
//!
//! Data that has replaced a volume's in place is not reverted, so a failure says [what it has left](Operation::remains).
//! Agents answer a repeated Install truly, also after a restart.
//!
//! No app is edited. Its tasks are killed, and its scheduler waits for the held volume as for a missing one. Their room on the
//! destination is held from the start (`room`), since nothing returns to an old copy after the switch.

mod admission;
mod orders;
mod room;
mod users;

use std::collections::BTreeMap;
use std::time::Duration;

use model::problems::{Problem, ProblemKind, Subject};
use model::volumes::operations::{Arrival, Failure, Operation, Phase, Plan, Source};
use model::volumes::transfers::{Replacement, Step};
use model::volumes::{Presence, VolumeBlock};
use model::{AgentId, Instant};
use security::access::Path;

use super::backups::{self, unix_secs};
use super::entries::{BackupEntry, put, remove};
use super::{is_up, plan_review, replaced_data, replacements};
use crate::logic::state::State;
use crate::logic::tasks::request_kill;
pub(super) use admission::silence;
pub use orders::{AgentJob, Extent, OperationOrder, StepResult, Work};
pub(super) use users::users_of;

/// How long an agent that a step needs may be away.
const AGENT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long running jobs may take, while the apps go on.
const JOB_TIMEOUT: Duration = Duration::from_secs(30);
/// After this time the agent decides whether the volume is still in use.
const STOP_TIMEOUT: Duration = Duration::from_secs(300);
/// Marathon gives a volume up sooner, unless its `--task_reservation_timeout` was raised.
const FILL_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the agents' reports may take.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);
/// Schedulers are told of a switch for at least the first time, and until their tasks run for at most the second.
const START_TIME: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(86_400));
const START_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a result is kept, in seconds.
pub(super) const RESULT_TIME: u64 = 3600;
/// Maximum number of results of one top-level path.
const MAX_RESULTS: usize = 50;
/// Maximum number of stopped workloads that a record names.
const MAX_STOPPED: usize = 20;

/// What the leader knows about an operation that has not ended, besides its record.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Watch {
    /// The number of the write with its latest record.
    write: u64,
    /// When its phase began, or this leader was elected.
    phase_began: Instant,
    away_since: Option<Instant>,
    next_check: Instant,
}

/// What follows from the current state.
enum Next {
    Wait,
    Step,
    Phase,
    Fail(String),
}

/// Stores an operation and drops its current order. The operation advances only after the registry has the record.
fn store(state: &mut State, operation: Operation) {
    let id = operation.plan.id.clone();
    state.volumes.orders.remove(&id);
    let is_same_phase = state.volumes.operation(&id).is_some_and(|stored| stored.phase == operation.phase);
    let work = &mut state.volume_work;
    if operation.phase == Phase::Ended {
        work.operations.remove(&id);
    } else {
        let phase_began = match work.operations.get(&id) {
            Some(watch) if is_same_phase => watch.phase_began,
            _ => state.now.instant,
        };
        work.operations.insert(id, Watch { write: work.requested + 1, phase_began, ..Watch::default() });
    }
    put(state, BackupEntry::Operation(Box::new(operation)));
}

/// Resumes the operations in the registry. Those in a backup are dropped: the agents know what became of them.
pub(super) fn on_elected(state: &mut State) {
    if state.volume_work.is_adopting && state.restored_at() > 0 {
        return remove(state, |entry| matches!(entry, BackupEntry::Operation(_)));
    }
    let open = state.volumes.operations().filter(|operation| operation.phase != Phase::Ended);
    let watch = Watch { phase_began: state.now.instant, ..Watch::default() };
    state.volume_work.operations.extend(open.map(|operation| (operation.plan.id.clone(), watch)));
}

/// Starts an operation, and drops earlier results that it supersedes. Repeating the same plan succeeds without effect.
pub(super) fn begin(state: &mut State, plan: Plan, author: &str) -> Result<(), String> {
    if let Some(existing) = state.volumes.operation(&plan.id) {
        return if existing.plan == plan { Ok(()) } else { Err("another operation has this id".to_owned()) };
    }
    let states = admission::admit(state, &plan)?;

    let repository = plan.parts[0].volume.repository();
    let related =
        state.volumes.operations().filter(|other| other.plan.parts[0].volume.repository() == repository);
    let mut past: Vec<Operation> = related.filter(|other| !other.is_running()).cloned().collect();
    past.sort_unstable_by_key(|other| std::cmp::Reverse(other.since));
    for (rank, other) in past.into_iter().enumerate() {
        // An earlier operation would pin the users to its own destination.
        if rank >= MAX_RESULTS || plan.parts.iter().any(|part| other.concerns(&part.volume.name)) {
            state.volume_work.operations.remove(&other.plan.id);
            remove(
                state,
                |entry| matches!(entry, BackupEntry::Operation(stored) if stored.plan.id == other.plan.id),
            );
        }
    }

    let operation = Operation {
        host: state.agents.display_name(&AgentId::from(plan.agent_id.as_str())),
        plan,
        author: author.to_owned(),
        phase: Phase::Copy,
        since: unix_secs(state.now.wall),
        step: 0,
        states,
        stopped: Vec::new(),
        failure: None,
    };
    tracing::info!(operation = operation.plan.id, volume = %operation.plan.parts[0].volume, "beginning {operation}");
    store(state, operation);
    Ok(())
}

/// Undoes an operation that has not reached Install. Succeeds without effect if it has failed already.
pub(super) fn cancel(state: &mut State, id: &str, author: &str) -> Result<(), String> {
    let operation = state.volumes.operation(id).cloned().ok_or("there is no such operation")?;
    if operation.phase < Phase::Install {
        fail(state, operation, format!("{author} has cancelled it"));
    } else if operation.failure.is_none() {
        return Err(format!("it is too late to cancel {operation}; the servers finish it"));
    }
    Ok(())
}

/// Stores an operation at the first step of a phase.
fn enter(state: &mut State, operation: Operation, phase: Phase) {
    store(state, Operation { phase, step: 0, since: unix_secs(state.now.wall), ..operation });
}

/// Records why an operation has failed, and starts to undo it.
fn fail(state: &mut State, mut operation: Operation, mut cause: String) {
    let phase = operation.phase;
    let old = operation.plan.parts.iter().find_map(|part| part.old.as_ref());
    if let Some(old) = old
        && matches!(phase, Phase::Stop | Phase::Seal)
        && !operation.plan.is_move()
    {
        cause +=
            &format!(". If its disk has failed, run `tepui agents remove {} --force` first", old.agent_id);
    }
    tracing::warn!(operation = operation.plan.id, "undoing {operation}: {cause}");
    operation.failure = Some(Failure { phase, cause });
    enter(state, operation, Phase::Undo);
}

/// Handles the result of an order, unless another one has taken its place.
pub(super) fn on_result(state: &mut State, order: &OperationOrder, result: StepResult) {
    let is_current = state.volumes.orders.get(&order.operation).is_some_and(|current| **current == *order);
    if !is_current {
        return;
    }

    let Some(mut operation) = state.volumes.operation(&order.operation).cloned() else { return };
    let (index, _) = orders::steps(&operation)[order.step];
    let volume = operation.plan.parts[index].volume.clone();
    let part_state = &mut operation.states[index];
    match (order.phase, result) {
        (Phase::Undo, StepResult::Done { .. }) if matches!(order.work, Work::Run(_, Step::Retire { .. })) => {
            part_state.is_retired = true;
        }
        // Agents report the seals and copies that these steps leave behind.
        (Phase::Undo | Phase::Retire, _) => {}
        (_, StepResult::Untouched(why)) => {
            part_state.is_untouched = true;
            return fail(state, operation, format!("{volume}: {why}"));
        }
        (_, StepResult::Failed(why)) => return fail(state, operation, format!("{volume}: {why}")),
        (Phase::Seal, StepResult::Done { outcome, .. }) => part_state.seal = outcome,
        (Phase::CopyRest | Phase::Verify, StepResult::Done { outcome, .. }) if outcome != part_state.seal => {
            return fail(state, operation, format!("another command has opened {volume} meanwhile"));
        }
        (Phase::Copy | Phase::CopyRest, StepResult::Done { run, .. }) => part_state.staged = run,
        (Phase::Install, StepResult::Done { outcome, .. }) => part_state.installed = outcome,
        (_, StepResult::Done { .. }) => {}
    }

    operation.step += 1;
    store(state, operation);
}

/// Advances the operations whose records are written.
pub(super) fn finish_step(state: &mut State) {
    room::hold(state);
    if state.volume_work.operations.is_empty() {
        return;
    }

    plan_review(state);
    for (id, watch) in state.volume_work.operations.clone() {
        if watch.write > state.volume_work.finished || state.now < watch.next_check {
            continue;
        }
        let Some(mut operation) = state.volumes.operation(&id).cloned() else { continue };
        match examine(state, &operation) {
            Next::Wait => {}
            Next::Step => {
                operation.step += 1;
                store(state, operation);
            }
            Next::Phase => {
                let next = next_phase(&operation);
                enter(state, operation, next);
            }
            Next::Fail(cause) => fail(state, operation, cause),
        }
    }
}

/// Skips the phases without anything to do, each of which would cost a write while the users wait.
fn next_phase(operation: &Operation) -> Phase {
    use Phase::{Assign, CopyRest, Ended, Fill, Install, Retire, Seal, Start, Stop, Switch, Verify};
    let mut later = [Stop, Seal, CopyRest, Verify, Install, Assign, Fill, Switch, Retire, Start].into_iter();
    let is_needed = |phase: Phase| {
        matches!(phase, Stop | Switch | Retire | Start)
            || !orders::steps(&Operation { phase, ..operation.clone() }).is_empty()
    };
    later.find(|phase| *phase > operation.phase && is_needed(*phase)).unwrap_or(Ended)
}

/// Does the work of the current phase, and tells whether to wait, move on or fail.
fn examine(state: &mut State, operation: &Operation) -> Next {
    let watch = state.volume_work.operations.get(&operation.plan.id);
    let elapsed = watch.map_or(Duration::ZERO, |watch| state.now.since(watch.phase_began));
    if operation.phase < Phase::Install
        && let Err(why) = admission::check_sources(state, &operation.plan)
    {
        return Next::Fail(why);
    }
    if (operation.phase < Phase::Install || operation.phase == Phase::Switch)
        && let Err(why) = room::check(state, operation)
    {
        return Next::Fail(why);
    }

    match operation.phase {
        Phase::Stop => stop_users(state, operation, elapsed),
        Phase::Switch => switch(state, operation, elapsed),
        Phase::Retire => {
            // The last leader may have stored the switch, but not the replicas' records.
            room::hand_over(state, operation);
            order_step(state, operation)
        }
        Phase::Start => {
            let has_users = !operation.stopped.is_empty() || operation.plan.handover.is_some();
            if let Some(watch) = state.volume_work.operations.get_mut(&operation.plan.id) {
                watch.next_check = state.now + START_CHECK_INTERVAL;
            }
            // `START_TIME` is the minimum and the maximum length of this phase.
            let is_over = elapsed >= START_TIME.0 && (!has_users || users::has_new_user(state, operation));
            if is_over || elapsed >= START_TIME.1 { Next::Phase } else { Next::Wait }
        }
        Phase::Fill if elapsed > FILL_TIMEOUT => Next::Fail(format!(
            "Marathon has not created the volumes on {}, which may lack a free disk of the right type and size; the \
             copied data waits in its trash for `tepui volume purge`",
            operation.host
        )),
        _ => order_step(state, operation),
    }
}

/// Whether an operation is putting data in place whose users have no other agent to go back to. Only the destination
/// knows what they would find, so the operation waits for it.
fn needs_answer(operation: &Operation) -> bool {
    operation.phase == Phase::Install
        && operation.plan.parts.iter().any(|part| part.successor.is_none())
        && operation.states.iter().all(|part_state| !part_state.needs_seal)
}

/// Waits for an agent that doesn't respond, and fails after [`AGENT_TIMEOUT`] unless the operation [`needs_answer`].
/// `None` if all of these agents respond.
fn await_agents(state: &mut State, operation: &Operation, agents: &[&str]) -> Option<Next> {
    let away = agents.iter().find(|agent| !is_up(state, agent)).map(|agent| AgentId::from(*agent));
    let watch = state.volume_work.operations.get_mut(&operation.plan.id)?;
    let Some(away) = away else {
        watch.away_since = None;
        return None;
    };
    let is_late = state.now.since(*watch.away_since.get_or_insert(state.now.instant)) > AGENT_TIMEOUT;
    Some(if !state.agents.is_member(&away) {
        Next::Fail(format!("the agent {away} has left the cluster"))
    } else if is_late && !needs_answer(operation) {
        Next::Fail(format!("{} doesn't respond", state.agents.display_name(&away)))
    } else {
        Next::Wait
    })
}

/// Issues the order for the current step, or moves on if the phase has no further step.
fn order_step(state: &mut State, operation: &Operation) -> Next {
    let Some((index, work)) = orders::steps(operation).into_iter().nth(operation.step) else {
        return Next::Phase;
    };
    if operation.phase == Phase::Undo {
        if is_skipped(state, &operation.plan.parts[index].volume.name, &work) {
            return Next::Step;
        }
    } else if let Some(next) = await_agents(state, operation, &work.agents()) {
        return next;
    }
    let id = operation.plan.id.clone();
    if !state.volumes.orders.contains(&id) {
        let order =
            OperationOrder { operation: id.clone(), phase: operation.phase, step: operation.step, work };
        state.volumes.orders.insert(id, order);
    }
    Next::Wait
}

/// Whether an undo goes on without a step. An agent that is away drops its staged data by itself.
fn is_skipped(state: &State, path: &str, work: &Work) -> bool {
    let Work::Run(job, step) = work else { return false };
    if job.name.ends_with(orders::REOPEN) {
        return !state.agents.is_member(&AgentId::from(job.agent_id.as_str()));
    }
    if !is_up(state, &job.agent_id) {
        return true;
    }
    // A new copy that workloads have used is not moved to the trash.
    let Step::Retire { id, .. } = step else { return false };
    state.volumes.map.copies(path).iter().any(|copy| copy.id == *id && !copy.workloads.is_empty())
}

/// Runs the Stop phase: waits for jobs that use the old copies, then kills the tasks that their schedulers replace.
fn stop_users(state: &mut State, operation: &Operation, elapsed: Duration) -> Next {
    let parts = || operation.plan.parts.iter().zip(&operation.states);
    let sources =
        parts().filter(|(_, part_state)| part_state.needs_seal).filter_map(|(part, _)| part.old.as_ref());
    let agents: Vec<&str> =
        sources.map(|old| old.agent_id.as_str()).chain([operation.plan.agent_id.as_str()]).collect();
    if let Some(next) = await_agents(state, operation, &agents) {
        return next;
    }
    // An agent with a failed disk can't record that its tasks have exited.
    if let Some((part, _)) = parts().find(|(part, _)| super::has_failed_disk(state, part)) {
        return Next::Fail(format!("the disk of {} fails to write", part.volume));
    }

    let users = users::of_old_copies(state, operation);
    if let Some(job) = users.iter().find(|user| !user.is_replaceable) {
        if elapsed <= JOB_TIMEOUT {
            return Next::Wait;
        }
        return Next::Fail(format!(
            "the job or task {} still uses the volume; let it finish or kill it",
            job.name
        ));
    }

    let mut stopped = operation.stopped.clone();
    for user in &users {
        if state.tasks.get(&user.task.key()).is_some_and(|task| task.kill.is_none()) {
            request_kill(state, &user.task.key(), None);
        }
        if stopped.len() < MAX_STOPPED && !stopped.contains(&user.name) {
            stopped.push(user.name.clone());
        }
    }
    if stopped != operation.stopped {
        store(state, Operation { stopped, ..operation.clone() });
        return Next::Wait;
    }

    if users.is_empty() || elapsed > STOP_TIMEOUT { Next::Phase } else { Next::Wait }
}

/// Makes all replacements or none, in the same write as the next phase.
fn switch(state: &mut State, operation: &Operation, elapsed: Duration) -> Next {
    let plan = &operation.plan;
    if !room::dependents(state, operation).is_empty()
        && let Some(next) = await_agents(state, operation, &[plan.agent_id.as_str()])
    {
        return next;
    }

    let parts = || plan.parts.iter().zip(&operation.states);
    let named_parts = || parts().filter(|(part, _)| part.successor.is_none());
    let replaced_copies: Vec<Replacement> =
        parts().filter_map(|(part, part_state)| orders::replacement(part, part_state)).collect();

    // The destination must have reported each new named copy, before the replacements are checked.
    let unreported = named_parts().find(|(part, part_state)| {
        let copies = state.volumes.map.copies(&part.volume.name);
        !copies.iter().any(|copy| copy.id == part_state.installed && copy.state == Presence::Present)
    });
    let checked = match unreported {
        Some((part, _)) => {
            Err(format!("{} has not reported the new copy of {}", operation.host, part.volume))
        }
        None => replaced_copies.iter().try_for_each(|replacement| replacements::check(state, replacement)),
    };
    if let Err(why) = checked {
        return if elapsed > REPORT_TIMEOUT { Next::Fail(why) } else { Next::Wait };
    }

    room::hand_over(state, operation);
    for replacement in &replaced_copies {
        replacements::apply(state, replacement);
    }
    for (part, part_state) in named_parts().filter(|(part, _)| part.source != Source::OldCopy) {
        let is_in_place = part.old.as_ref().is_some_and(|old| old.id == part_state.installed);
        state.change_volume(&part.volume.name, |copies| {
            for copy in copies.iter_mut().filter(|copy| copy.id == part_state.installed) {
                copy.is_restored = true;
                if is_in_place {
                    copy.generation += 1;
                }
            }
        });

        let mut restored = state.volumes.map.copies(&part.volume.name).to_vec();
        restored.retain(|copy| copy.id == part_state.installed);
        replaced_data::note(state, &restored);
    }

    for part in &plan.parts {
        if let Some(successor) = &part.successor {
            backups::pass_on(state, &part.volume, successor, &plan.agent_id);
        }
    }
    for old in plan.handover.iter().flat_map(|handover| &handover.replaces) {
        backups::add_due_seal(state, old.clone());
    }
    Next::Phase
}

/// The holds on launches, by the id of each old copy.
pub(super) fn holds(state: &State) -> BTreeMap<String, VolumeBlock> {
    let mut holds = BTreeMap::new();
    for operation in state.volumes.operations().filter(|operation| operation.holds_launches()) {
        for part in &operation.plan.parts {
            let hold = VolumeBlock {
                role: part.volume.role.clone(),
                operation: operation.to_string(),
                is_reverted: false,
            };
            holds.extend(part.old.as_ref().map(|old| (old.id.clone(), hold)));
        }
    }
    holds
}

/// What schedulers have to do. They learn of a switch only in a later phase, when that is certain to be on disk.
pub(super) fn arrivals(state: &State) -> Vec<Arrival> {
    let arrival = |operation: &Operation| {
        let Plan { agent_id, parts, handover, .. } = &operation.plan;
        let moved = parts.iter().filter(|part| {
            part.successor.is_none() && part.old.as_ref().is_some_and(|old| old.agent_id != *agent_id)
        });
        Arrival {
            agent_id: agent_id.clone(),
            host: operation.host.clone(),
            paths: moved.map(|part| part.volume.name.clone()).collect(),
            handover: handover.clone(),
            is_final: operation.phase == Phase::Start,
        }
    };
    let operations = state
        .volumes
        .operations()
        .filter(|operation| (Phase::Fill..=Phase::Start).contains(&operation.phase));
    operations
        .map(arrival)
        .filter(|arrival| arrival.handover.is_some() || (arrival.is_final && !arrival.paths.is_empty()))
        .collect()
}

/// Reports the operations that have failed or lack their result, since the commands that started them may have exited.
pub(super) fn problems(state: &State) -> Vec<Problem> {
    state.volumes.operations().filter_map(|operation| problem_of(state, operation)).collect()
}

fn problem_of(state: &State, operation: &Operation) -> Option<Problem> {
    let Plan { agent_id, parts, .. } = &operation.plan;
    let volume = &parts[0].volume;
    let subject = Subject::new("volume", volume);
    let problem = if needs_answer(operation) && !is_up(state, agent_id) {
        let cause = format!("the result of {operation} is unknown until that agent responds");
        let remedy = format!("start the agent, or run `tepui agents remove {agent_id} --force`");
        Problem::warning(ProblemKind::VolumeOperationIncomplete, subject, cause, remedy)
    } else {
        let failure = operation.failure.as_ref()?;
        let cause = format!("{operation} {}: {}", operation.describe_remains(), failure.cause);
        if operation.is_undone() {
            Problem::advice(ProblemKind::VolumeOperationUndone, subject, cause, "")
        } else {
            let remedy = "check the data; repeating the command replaces it, with what was written since";
            Problem::warning(ProblemKind::VolumeOperationIncomplete, subject, cause, remedy)
        }
    };
    Some(problem.owned_by(Path::of_role(&volume.role, None)))
}
