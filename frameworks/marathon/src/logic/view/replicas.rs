//! Explains what recorded replicas wait for and what is held for them, and reports lost files.

use std::collections::BTreeSet;
use std::time::Duration;

use api::PathId;
use api::compose_commands::recreate_command;
use model::problems::{Problem, ProblemKind, Subject};
use model::replicas::{AgentStanding, ReplicaRecord, ReplicaState};
use model::services::ALIASES_LABEL;
use model::{AgentId, Moment, Resources};
use sdk::explanation::{Explanation, ExplanationRow};

use super::explanation::{MAX_INSTANCES, instances, with_table};
use crate::logic::amounts::{Amounts, whole};
use crate::logic::replicas::Route;
use crate::logic::spec::Spec;
use crate::logic::state::View;

/// Lost files are reported for this time, unless the app is changed or restarted.
const LOSS_TIME: Duration = Duration::from_secs(24 * 3600);
/// Most apps that the description of holds names.
const MAX_HOLDERS: usize = 3;
const SEE_AGENT: &str = "`tepui agents list` shows its state.";
const FREE_SPACE: &str = "It starts once space is freed there.";

/// The remedy for a replica that waits for its kept files, after `advice` about their agent.
fn advise_recreation(advice: &str, id: &PathId, spec: &Spec) -> String {
    let command = recreate_command(id.as_str(), spec.labels.get(ALIASES_LABEL).map_or("", String::as_str));
    format!(
        "{advice} {command} discards its files outside volumes, and lets it start on any agent that its volumes allow."
    )
}

fn row(record: &ReplicaRecord, reason: String) -> ExplanationRow {
    ExplanationRow { place: record.host.clone(), agent_id: Some(record.agent.to_string()), reason }
}

/// What a definition needs beyond the resources of a replica's last task.
fn describe_growth(spec: &Spec, record: &ReplicaRecord) -> String {
    let used = Amounts::of(&record.resources);
    let mut parts = Vec::new();
    for (needed, used, unit) in [
        (spec.cpus, used.cpus, "cpus"),
        (spec.mem, used.mem, "MiB of memory"),
        (spec.disk, used.disk, "MiB of disk"),
        (whole(spec.gpus), used.gpus, "gpus"),
    ] {
        if needed > used {
            parts.push(format!("{} more {unit}", needed - used));
        }
    }

    if !crate::logic::ports::fit(spec, &used.ports) {
        parts.push("other host ports".to_owned());
    }
    if parts.is_empty() { "resources of another role".to_owned() } else { parts.join(" and ") }
}

/// A clause on those `holds` that aren't an app's own; empty if there are none. It names no apps of other roles, such as teams.
pub(super) fn describe_holds<'a>(
    id: &PathId,
    role: &str,
    holds: impl Iterator<Item = &'a ReplicaState>,
) -> String {
    let mut held = Resources::none();
    let mut holders = BTreeSet::new();
    for replica in holds.filter(|replica| replica.record.key.app != id.as_str()) {
        held.add(&replica.held);
        let app = replica.record.key.app.as_str();
        let is_named = replica.record.role == role && (holders.len() < MAX_HOLDERS || holders.contains(app));
        holders.insert(if is_named { app } else { "other apps" });
    }

    if holders.is_empty() {
        return String::new();
    }
    format!(
        "; {} cpus and {} MiB of memory are held for {}",
        held.cpus(),
        held.mem(),
        Vec::from_iter(holders).join(", ")
    )
}

impl View {
    /// Whether a closed agent would take back an app's replicas.
    pub fn may_return_to(&self, id: &PathId, agent: &AgentId) -> bool {
        self.replicas.records_of(id).any(|known| known.state.record.agent == *agent && known.state.may_return)
    }

    /// Explains that an update waits for room, or that all `waiting` instances wait for their absent or full agents.
    pub(super) fn explain_replicas(&self, id: &PathId, spec: &Spec, waiting: u32) -> Option<Explanation> {
        let waits = instances(waiting, "waits", "wait");
        if let Some(slots) = self.replicas.growing.get(id) {
            let records =
                slots.iter().filter_map(|slot| self.replicas.get(id, slot)).map(|known| &known.state.record);
            let rows = records.take(MAX_INSTANCES).map(|record| {
                let holds =
                    describe_holds(id, self.settings.role_of(spec), self.replicas.holds_on(&record.agent));
                row(record, format!("it needs {}{holds}", describe_growth(spec, record)))
            });
            let explained =
                Explanation::new(format!("{waits} for room, and the old version runs until then"));
            return Some(with_table(explained, ["Agent", "In the way"], rows).with_remedy(
                "No other agent can run it. Free resources there or in its role's quota, or request less.",
            ));
        }

        let idle = self.replicas.vacancies_of(id).iter().filter(|vacancy| vacancy.route != Route::Anywhere);
        let mut closed: Vec<_> = idle.filter_map(|vacancy| self.replicas.get(id, &vacancy.slot)).collect();
        closed.retain(|known| known.state.standing == AgentStanding::Closed && !known.state.may_return);
        if closed.len() >= waiting as usize {
            let rows = closed.iter().take(MAX_INSTANCES).map(|known| {
                row(
                    &known.state.record,
                    "it is deactivated until you run `tepui agents reactivate`, or `tepui status` names it"
                        .to_owned(),
                )
            });
            let explained = Explanation::new(format!("{waits} for the agent of the previous instance"));
            return Some(with_table(explained, ["Agent", "In the way"], rows));
        }

        let mut rows = Vec::new();
        let mut remedy = String::new();
        let awaited = self.replicas.vacancies_of(id).iter().filter(|vacancy| vacancy.is_awaited());
        for known in awaited.filter_map(|vacancy| self.replicas.get(id, &vacancy.slot)) {
            let record = &known.state.record;
            let (obstacle, advice) = if known.state.standing != AgentStanding::Open {
                ("it is down or can't start tasks", SEE_AGENT)
            } else if self.is_low_on_disk(&record.agent) {
                ("its disk is full", FREE_SPACE)
            } else {
                continue;
            };
            rows.push(row(record, obstacle.to_owned()));
            remedy =
                if record.root.is_some() { advise_recreation(advice, id, spec) } else { advice.to_owned() };
        }
        if rows.len() < waiting as usize {
            return None;
        }

        let explained = Explanation::new(format!("{waits} for the agent that has the container's files"));
        Some(
            with_table(explained, ["Agent", "In the way"], rows.into_iter().take(MAX_INSTANCES))
                .with_remedy(remedy),
        )
    }

    pub(super) fn lost_file_problems(&self, now: Moment) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (id, app, goal) in self.apps_below(&PathId::root()) {
            let Some(lost) = &app.lost_files else { continue };
            if lost.config != goal.root_config() || now.since(lost.at) > LOSS_TIME {
                continue;
            }

            let event =
                if lost.was_stranded { "that was newer than the restored backup ended on" } else { "left" };
            let cause = format!(
                "a replica {event} {} at {}, and lost the files outside its volumes",
                lost.host, lost.at.wall
            );
            let remedy = "keep files that must survive in a volume";
            problems.push(
                Problem::advice(ProblemKind::FilesLost, Subject::new("app", id), cause, remedy).owned_by(id),
            );
        }
        problems
    }
}
