//! Stops the use of a copy whose [mark](model::volumes::marks) has gone back, until a user restores or accepts it.
//!
//! Marks are learnt only from agents' reports, which arrive in order and have only what is synced. So a mark that was not
//! written is never expected, and an older registry expects less. Both decisions raise the mark on the disk, and thus
//! outlast a restore of the cluster. Launches and backups name the expected marks, since they may precede the report.
//!
//! If the registry went back too, only the target shows the revert, at the next backup. The volume is in use again by then,
//! so that is only a warning.

use std::collections::BTreeMap;
use std::time::Duration;

use model::problems::{Problem, ProblemKind, Subject};
use model::volumes::backups::BackupStatus;
use model::volumes::marks::{ExpectedMarks, is_reverted};
use model::volumes::operations::{Operation, Source};
use model::volumes::transfers::VolumeRef;
use model::volumes::{Presence, VolumeBlock};
use model::{AgentId, Timestamp};
use security::access::Path;
use serde::{Deserialize, Serialize};
use wire::link::HeldVolumes;

use super::VolumeTable;
use super::backups::{unix_millis, unix_secs};
use super::entries::{BackupEntry, put, remove};
use super::operations::users_of;
use crate::logic::state::State;
use crate::logic::tasks::request_kill;

/// Maximum number of a copy's reverts whose last backups are kept.
const MAX_REVERTS: usize = 10;
/// The seconds for which a [`NewerBackup`] is reported.
const NEWER_BACKUP_NOTICE: u64 = 7 * 86_400;
const DECISION: &str =
    "a decision about data that is older than its last backup or import (see `tepui status`)";

/// The highest mark that a copy has had. It is stored in the registry, so later versions may only add fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkRecord {
    pub volume: VolumeRef,
    /// See [`VolumeTable::identify`].
    copy: String,
    /// Clones on several agents each have their own marks.
    pub agent_id: String,
    mark: u64,
    /// Whether the agent's last report had a lower one.
    is_reverted: bool,
    is_agent_removed: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    newer_backup: Option<NewerBackup>,
}

/// A backup of a copy that neither its mark nor the registry knew. Times are seconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct NewerBackup {
    made: u64,
    noticed: u64,
}

fn key_prefix(volume: &VolumeRef, copy: &str) -> String {
    format!("mark {} {} {copy}", volume.role, volume.name)
}

fn as_mark(entry: &BackupEntry) -> Option<&MarkRecord> {
    if let BackupEntry::Mark(record) = entry { Some(record) } else { None }
}

impl MarkRecord {
    pub(super) fn key(&self) -> String {
        format!("{} {}", key_prefix(&self.volume, &self.copy), self.agent_id)
    }

    /// Whether the backups with this [copy](model::volumes::backups::BackupStatus::copy) are of its data.
    fn has_backups_as(&self, copy: &str) -> bool {
        self.volume.instance().is_some() || self.copy == copy
    }
}

impl VolumeTable {
    /// What tells an agent's copy from other data of that name; `None` for a named volume that the agent lacks.
    fn identify<'a>(&'a self, agent: &'a str, volume: &'a VolumeRef) -> Option<&'a str> {
        if volume.path().is_some() {
            let mut copies = self.map.copies(&volume.name).iter();
            let present = copies.find(|copy| copy.agent_id == agent && copy.state == Presence::Present);
            return present.map(|copy| copy.id.as_str());
        }
        // Mesos: a persistence id is unique only on its agent. Marathon's have a UUID.
        Some(volume.instance().map_or(agent, |(_, uuid)| uuid))
    }

    /// The record of an agent's copy, or else that of the agent from which it has taken the copy over.
    fn find_mark(&self, agent: &str, volume: &VolumeRef) -> Option<&MarkRecord> {
        let is_vacant = |record: &MarkRecord| {
            if volume.path().is_none() {
                return record.is_agent_removed;
            }
            let copies = self.map.copies(&volume.name);
            !copies.iter().any(|copy| copy.id == record.copy && copy.agent_id == record.agent_id)
        };

        self.entries_of(&key_prefix(volume, self.identify(agent, volume)?))
            .filter_map(as_mark)
            .filter(|record| record.agent_id == agent || is_vacant(record))
            .max_by_key(|record| (record.agent_id == agent, record.mark))
    }

    /// The marks that these volumes must have on an agent.
    pub fn expected_marks(&self, agent: &str, volumes: &[VolumeRef]) -> ExpectedMarks {
        let records = volumes.iter().filter_map(|volume| self.find_mark(agent, volume));
        records.map(|record| (record.volume.name.clone(), record.mark)).collect()
    }

    pub fn is_reverted(&self, agent: &str, volume: &VolumeRef) -> bool {
        self.find_mark(agent, volume).is_some_and(|record| record.is_reverted)
    }

    fn marks(&self) -> impl Iterator<Item = &MarkRecord> {
        self.entries_of("mark").filter_map(as_mark)
    }

    /// The copies that wait for a decision, except for named ones that were lost since.
    pub fn reverted(&self) -> impl Iterator<Item = &MarkRecord> {
        self.marks().filter(|record| {
            record.is_reverted
                && self.identify(&record.agent_id, &record.volume) == Some(record.copy.as_str())
        })
    }
}

/// Whether a registered agent has a persistent volume; `None` for any other agent.
fn has_persistent(state: &State, agent: &str, volume: &VolumeRef) -> Option<bool> {
    let mut resources = state.agents.get(agent)?.total.volumes();
    Some(resources.any(|resource| {
        resource.volume_id() == Some(volume.name.as_str()) && resource.reserved_for().as_str() == volume.role
    }))
}

fn remove_marks(state: &mut State, is_removed: impl Fn(&MarkRecord) -> bool) {
    remove(state, |entry| as_mark(entry).is_some_and(&is_removed));
}

/// Compares the marks in a report, to which the records of named volumes are already adjusted.
pub(super) fn on_report(state: &mut State, agent: &AgentId, report: &HeldVolumes) {
    let agent = agent.as_str();
    for held in &report.volumes {
        if let (Ok(path), Some(mark)) = (held.path.parse(), held.mark) {
            compare(state, agent, &VolumeRef::named(&path), mark);
        }
    }

    let reported: BTreeMap<(&str, &str), u64> = report
        .persistent_marks
        .iter()
        .map(|held| ((held.role.as_str(), held.id.as_str()), held.mark))
        .collect();
    let Some(row) = state.agents.get(agent).cloned() else { return };
    for volume in row.total.volumes().filter_map(super::persistent_ref).filter(VolumeRef::is_valid) {
        if let Some(mark) = reported.get(&(volume.role.as_str(), volume.name.as_str())) {
            compare(state, agent, &volume, *mark);
        }
    }
}

/// Records the mark that an agent has found, and kills the volume's users if that is too low.
fn compare(state: &mut State, agent: &str, volume: &VolumeRef, found: u64) {
    let Some(copy) = state.volumes.identify(agent, volume) else { return };
    let known = state.volumes.find_mark(agent, volume).cloned();
    let expected = known.as_ref().map(|known| known.mark);
    // A restore or import in place keeps the copy's id, and raises its mark.
    let has_new_data = Some(found) > expected
        && state.volumes.operations().any(|operation| {
            operation.is_running() && operation.plan.parts.iter().any(|part| part.volume == *volume)
        });
    let record = MarkRecord {
        volume: volume.clone(),
        copy: copy.to_owned(),
        agent_id: agent.to_owned(),
        mark: found.max(expected.unwrap_or(0)),
        is_reverted: is_reverted(expected, Some(found)),
        is_agent_removed: false,
        newer_backup: if has_new_data { None } else { known.as_ref().and_then(|known| known.newer_backup) },
    };

    // A snapshot with memory brings its tasks back, whose further writes a restore would discard.
    if record.is_reverted {
        for user in users_of(state, agent, &volume.name).iter().filter(|user| user.task.kill.is_none()) {
            request_kill(state, &user.task.key(), None);
        }
    }
    if record.mark == 0 || known.as_ref() == Some(&record) {
        return;
    }

    if record.is_reverted && known.as_ref().is_some_and(|known| !known.is_reverted) {
        tracing::warn!(%volume, agent_id = agent, "a volume is older than its last backup or import");
        keep_last_backup(state, &record, unix_millis(state.now.wall));
    }
    match known {
        None => remove_obsolete(state, volume),
        Some(known) if known.agent_id != agent => remove_marks(state, |former| *former == known),
        Some(_) => {}
    }
    put(state, BackupEntry::Mark(record));
}

/// Records a backup that an agent has found to be newer than its volume's mark, unless the registry knows of it.
pub(super) fn on_newer_backup(state: &mut State, agent: &str, found: BackupStatus) {
    let BackupStatus { volume, copy, history } = found;
    let table = &state.volumes;
    let Some(made) = history.succeeded else { return };
    let Some(id) = table.identify(agent, &volume) else { return };
    let is_known = table
        .statuses_of(&volume)
        .any(|status| status.copy == copy && status.history.succeeded >= Some(made));

    let mut record = table.find_mark(agent, &volume).cloned().unwrap_or_else(|| MarkRecord {
        volume: volume.clone(),
        copy: id.to_owned(),
        agent_id: agent.to_owned(),
        mark: 0,
        is_reverted: false,
        is_agent_removed: false,
        newer_backup: None,
    });
    if is_known || record.newer_backup.is_some_and(|newer| newer.made == made) {
        return;
    }

    record.newer_backup = Some(NewerBackup { made, noticed: unix_secs(state.now.wall) });
    keep_last_backup(state, &record, made.saturating_mul(1000).saturating_add(999));
    put(state, BackupEntry::Mark(record));
}

/// Exempts a copy's last backup up to a time from its retention.
fn keep_last_backup(state: &mut State, record: &MarkRecord, time_ms: u64) {
    let statuses =
        state.volumes.statuses_of(&record.volume).filter(|status| record.has_backups_as(&status.copy));
    for mut status in Vec::from_iter(statuses.cloned()) {
        let reverts = &mut status.history.reverts;
        reverts.push(time_ms);
        reverts.drain(..reverts.len().saturating_sub(MAX_REVERTS));
        put(state, BackupEntry::Status(status));
    }
}

/// Removes the records of deleted and replaced copies in the role of a volume that gets its first one.
fn remove_obsolete(state: &mut State, added: &VolumeRef) {
    let table = &state.volumes;
    let exists = |MarkRecord { volume, copy, agent_id, .. }: &MarkRecord| {
        if volume.path().is_some() {
            return table.map.copies(&volume.name).iter().any(|record| record.id == *copy);
        }
        has_persistent(state, agent_id, volume).unwrap_or_else(|| table.statuses_of(volume).next().is_some())
    };

    let records = table.entries_of(&format!("mark {}", added.role)).filter_map(as_mark);
    let obsolete: Vec<MarkRecord> = records.filter(|record| !exists(record)).cloned().collect();
    if !obsolete.is_empty() {
        remove_marks(state, |record| obsolete.contains(record));
    }
}

/// Lets the marks of a removed agent pass to the next one that has its volumes.
pub(super) fn on_agent_removed(state: &mut State, agent: &AgentId) {
    let records =
        state.volumes.marks().filter(|record| record.agent_id == agent.as_str() && !record.is_agent_removed);
    for record in Vec::from_iter(records.cloned()) {
        put(state, BackupEntry::Mark(MarkRecord { is_agent_removed: true, ..record }));
    }
}

/// Expects nothing more of a named volume's copy that a user has given up.
pub(super) fn on_forgotten(state: &mut State, agent: &str, id: &str) {
    remove_marks(state, |record| record.agent_id == agent && record.copy == id);
}

/// Ends the wait of a persistent volume whose app has got another one.
pub(super) fn on_replaced(state: &mut State, volume: &VolumeRef) {
    remove_marks(state, |record| record.volume == *volume && record.is_reverted);
}

/// The holds on launches. The persistence ids of other frameworks may repeat, so only their agents refuse those.
pub(super) fn holds(table: &VolumeTable) -> BTreeMap<String, VolumeBlock> {
    let mut holds = BTreeMap::new();
    for MarkRecord { volume, copy, .. } in table.marks().filter(|record| record.is_reverted) {
        let hold =
            VolumeBlock { role: volume.role.clone(), operation: DECISION.to_owned(), is_reverted: true };
        if volume.path().is_some() {
            holds.insert(copy.clone(), hold);
        } else if volume.instance().is_some() {
            holds.insert(volume.name.clone(), hold);
        }
    }
    holds
}

pub(super) fn problems(state: &State) -> Vec<Problem> {
    let table = &state.volumes;
    let exists = |MarkRecord { volume, agent_id, .. }: &&MarkRecord| {
        volume.path().is_some() || has_persistent(state, agent_id, volume) == Some(true)
    };
    let outdated = table.marks().filter(|record| record.newer_backup.is_some()).filter(exists);
    let warnings = outdated.filter_map(|record| describe_newer_backup(state, record));
    table.reverted().filter(exists).map(|record| describe(state, record)).chain(warnings).collect()
}

/// The warning about a [`NewerBackup`], until the volume is restored or the notice expires.
fn describe_newer_backup(state: &State, record: &MarkRecord) -> Option<Problem> {
    let MarkRecord { volume, agent_id, .. } = record;
    let table = &state.volumes;
    let newer = record.newer_backup?;
    let is_current = table.identify(agent_id, volume) == Some(record.copy.as_str())
        && !table.statuses_of(volume).any(|status| status.history.is_replaced);
    let is_expired = unix_secs(state.now.wall).abs_diff(newer.noticed) > NEWER_BACKUP_NOTICE;
    if record.is_reverted || !is_current || is_expired {
        return None;
    }

    let cause = format!(
        "its data went back to before its backup of {}, as after a revert to a snapshot, so later backups lack those writes",
        Timestamp::ZERO + Duration::from_secs(newer.made)
    );
    let remedy = format!(
        "find that backup with `tepui volume backups {volume}`, and restore it by its id; if you want the older data, this \
         warning expires after a week"
    );
    let warning =
        Problem::warning(ProblemKind::VolumeReverted, Subject::new("volume", volume), cause, remedy);
    Some(warning.owned_by(Path::of_role(&volume.role, None)).on_agent(agent_id))
}

fn describe(state: &State, record: &MarkRecord) -> Problem {
    let MarkRecord { volume, agent_id, .. } = record;
    let table = &state.volumes;
    let cause = format!(
        "its data on {} is older than its last backup or import, as after a revert to a snapshot, so its workloads wait",
        state.agents.display_name(&AgentId::from(agent_id.as_str()))
    );

    let is_unique = volume.instance().is_some() || table.map.copies(&volume.name).len() == 1;
    let name = if is_unique { volume.to_string() } else { format!("{volume}@{agent_id}") };
    let statuses = table.statuses_of(volume).filter(|status| record.has_backups_as(&status.copy));
    let last_backup = statuses.filter_map(|status| status.history.succeeded).max();
    let recovery = recovery_advice(table, record, &name, last_backup);
    let remedy = format!("{recovery}, or go on with the older data with `tepui volume forget {name}`");

    Problem::critical(ProblemKind::VolumeReverted, Subject::new("volume", volume), cause, remedy)
        .owned_by(Path::of_role(&volume.role, None))
        .on_agent(agent_id)
}

/// How to get back the data of the last mark. `last_backup` is the end of the copy's last backup, in Unix seconds.
fn recovery_advice(table: &VolumeTable, record: &MarkRecord, name: &str, last_backup: Option<u64>) -> String {
    if let Some(secs) = last_backup.filter(|secs| *secs >= record.mark / 1000) {
        let time = Timestamp::ZERO + Duration::from_secs(secs);
        return format!(
            "get the backup that finished at {time} with `tepui volume restore {name} --backup=latest --whole_set`"
        );
    }

    // The latest backup may have the very data that the user has replaced.
    let mut later =
        table.operations().filter(|operation| last_backup.is_none_or(|secs| secs <= operation.since));
    match later.find_map(|operation| restore_flags(operation, record)) {
        Some(flags) => format!("repeat its last restore with `tepui volume restore {name} {flags}`"),
        None => format!(
            "repeat its last import or restore, or choose a backup from `tepui volume backups {}`",
            record.volume
        ),
    }
}

/// The flags that repeat an operation, if it has restored this copy from one of the volume's own backups.
fn restore_flags(operation: &Operation, record: &MarkRecord) -> Option<String> {
    if operation.is_running() || operation.failure.is_some() || operation.plan.agent_id != record.agent_id {
        return None;
    }

    let parts = &operation.plan.parts;
    let part = parts.iter().find(|part| *part.successor.as_ref().unwrap_or(&part.volume) == record.volume)?;
    let Source::Backup { from, id } = &part.source else { return None };
    let set = if parts.len() > 1 { " --whole_set" } else { "" };
    (*from == part.volume).then(|| format!("--backup={id:.8}{set}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The advice after a restore at second 100.
    fn advice(failure: &Value, last_backup: u64, mark_secs: u64) -> String {
        let volume = VolumeRef { role: "shop".to_owned(), name: "/shop/pg".to_owned() };
        let part = json!({"volume": volume, "source": {"backup": {"from": volume, "id": "0123456789"}}});
        let operation = json!({
            "plan": {"id": "1", "agent_id": "a", "parts": [part]}, "host": "", "author": "",
            "phase": "ended", "since": 100, "step": 0, "states": [], "stopped": [], "failure": failure,
        });
        let entry = BackupEntry::Operation(serde_json::from_value(operation).unwrap());
        let mut table = VolumeTable::default();
        table.backups.insert(entry.key(), entry);

        let record = MarkRecord {
            volume,
            copy: String::new(),
            agent_id: "a".to_owned(),
            mark: mark_secs * 1000,
            is_reverted: true,
            is_agent_removed: false,
            newer_backup: None,
        };
        recovery_advice(&table, &record, "/shop/pg", Some(last_backup))
    }

    #[test]
    fn the_advice_names_the_source_of_the_last_mark() {
        assert!(advice(&Value::Null, 50, 100).ends_with("restore /shop/pg --backup=01234567`"));
        assert!(advice(&Value::Null, 150, 150).contains("--backup=latest"));
        assert!(!advice(&Value::Null, 150, 200).contains("--backup="));
        assert!(!advice(&json!({"phase": "copy", "cause": ""}), 50, 100).contains("--backup="));
    }
}
