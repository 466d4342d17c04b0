//! The cluster's [line](model::volumes::lines) of backups, and the other lines that write to its target.

use model::problems::{Problem, ProblemKind, Subject};
use model::volumes::lines::{Line, LineSummary, NO_LINE, UNTAGGED};

use super::VolumeTable;
use super::backups::unix_secs;
use super::entries::{BackupEntry, LINE_KEY, other_line_key, put, remove};
use crate::logic::state::State;

/// The seconds after its last backup for which another line counts as live. By default a cluster saves its state daily.
const LIVE_TIME: u64 = 2 * 86_400;
/// Maximum number of other lines that are remembered.
const MAX_OTHER_LINES: usize = 200;
/// Bounds the key of a line that was read from the target.
const MAX_ID: usize = 100;

impl VolumeTable {
    /// `None` until the cluster gets a target or is restored.
    pub fn line(&self) -> Option<&Line> {
        if let BackupEntry::Line { line, .. } = self.entry(LINE_KEY)? { Some(line) } else { None }
    }
}

/// The cluster's line, which begins now if it has none.
fn current_line(state: &State) -> Line {
    let id = state.settings.cluster_id.clone().unwrap_or_else(|| state.settings.master.to_string());
    state.volumes.line().cloned().unwrap_or(Line { id, began: unix_secs(state.now.wall), ..Line::default() })
}

/// Stores the line. Until it is known what its ancestors have left, the target counts as unread.
fn store(state: &mut State, line: Line) {
    state.volumes.needs_scan |= line.has_unread_ancestor();
    let entry = BackupEntry::Line { line, restored_at: state.restored_at() };
    if state.volumes.entry(LINE_KEY) != Some(&entry) {
        put(state, entry);
    }
}

/// Begins a new line after a restore, and the first one after an upgrade.
pub(super) fn on_elected(state: &mut State) {
    state.volumes.is_read_only = state.settings.is_rehearsal;
    let line_restored_at = match state.volumes.entry(LINE_KEY) {
        Some(BackupEntry::Line { restored_at, .. }) => *restored_at,
        _ => 0,
    };
    if state.volume_work.is_adopting && state.restored_at() != line_restored_at {
        let mut line = current_line(state).child(state.settings.master.to_string(), state.restored_at());
        line.may_have_sibling = state.volumes.entry(&BackupEntry::ChosenLine.key()).is_none();
        remove(state, |entry| matches!(entry, BackupEntry::OtherLine { .. } | BackupEntry::ChosenLine));
        store(state, line);
    } else if state.volumes.target().is_some() {
        store(state, current_line(state));
    }
}

/// Prepares for a target that an admin has set. That also ends the reports of other writers, until they write again.
pub(super) fn on_target_set(state: &mut State, is_new: bool) {
    let mut line = current_line(state);
    line.is_new_to_target |= is_new;
    store(state, line);
    for entry in Vec::from_iter(state.volumes.entries_of("other-line").cloned()) {
        match entry {
            _ if is_new => remove(state, |other| *other == entry),
            BackupEntry::OtherLine { summary, .. } => {
                put(state, BackupEntry::OtherLine { summary, wrote_at: None });
            }
            _ => {}
        }
    }
}

/// Makes the cluster continue another line of its target.
pub(super) fn choose(state: &mut State, id: &str) -> Result<(), String> {
    let mut line = current_line(state);
    let id = if id == line.id { NO_LINE } else { id };
    if ![UNTAGGED, NO_LINE].contains(&id) && state.volumes.entry(&other_line_key(id)).is_none() {
        return Err(format!("the backup target has no other line '{}'", id.escape_debug()));
    }
    line.choose(id);
    store(state, line);
    Ok(())
}

/// Takes in the lines of the whole target. The first scan only shows what was there before this line.
pub(super) fn on_scanned(state: &mut State, lines: Vec<LineSummary>) {
    let mut line = current_line(state);
    let is_first = line.is_unsettled();
    line.settle(&lines);
    store(state, line);
    remember(state, lines, !is_first);
}

/// Takes in the lines of one repository.
pub(super) fn on_listed(state: &mut State, lines: Vec<LineSummary>) {
    if state.volumes.has_news(&lines) {
        remember(state, lines, true);
    }
}

impl VolumeTable {
    fn other_line(&self, id: &str) -> Option<&LineSummary> {
        if let BackupEntry::OtherLine { summary, .. } = self.entry(&other_line_key(id))? {
            Some(summary)
        } else {
            None
        }
    }

    /// Whether a summary shows a backup of another line that this cluster didn't know.
    fn is_news(&self, found: &LineSummary) -> bool {
        if found.id == UNTAGGED
            || found.id.len() > MAX_ID
            || self.line().is_none_or(|line| line.id == found.id)
        {
            return false;
        }
        match self.other_line(&found.id) {
            Some(known) => found.is_beyond(known),
            None => self.entries_of("other-line").count() < MAX_OTHER_LINES,
        }
    }

    /// Whether the lines of a repository are worth recording. Before the first scan nothing tells new backups from old ones.
    pub fn has_news(&self, lines: &[LineSummary]) -> bool {
        self.line().is_some_and(|line| !line.is_unsettled()) && lines.iter().any(|found| self.is_news(found))
    }
}

/// Records how far other lines have come. With `are_recent`, those that have advanced count as writers.
fn remember(state: &mut State, lines: Vec<LineSummary>, are_recent: bool) {
    let now = unix_secs(state.now.wall);
    for found in lines {
        if !state.volumes.is_news(&found) {
            continue;
        }
        let known = state.volumes.other_line(&found.id).cloned();
        // An upgraded cluster has made no first scan, so a line that is new to it may be long dead.
        let is_live = known.is_some() || now.saturating_sub(found.last_ms / 1000) < LIVE_TIME;
        let mut summary = known.unwrap_or_else(|| found.clone());
        summary.merge(found);
        summary.ancestors.clear();
        put(state, BackupEntry::OtherLine { summary, wrote_at: (are_recent && is_live).then_some(now) });
    }
}

/// Reports the other clusters that write to the target. A rehearsal expects production to do that.
pub(super) fn problems(state: &State) -> Vec<Problem> {
    let now = unix_secs(state.now.wall);
    let mut problems = Vec::new();
    if state.volumes.target().is_none() {
        return problems;
    }

    if state.volumes.line().is_some_and(|line| line.is_undecided) {
        let cause =
            "the backup target has the backups of several clusters, so none of them counts as the latest";
        let remedy =
            "choose one with `tepui volume target set --line=ID`; `tepui volume backups --scan` lists them";
        problems.push(Problem::warning(ProblemKind::BackupTargetShared, Subject::cluster(), cause, remedy));
    }

    if state.volumes.is_read_only {
        return problems;
    }
    for entry in state.volumes.entries_of("other-line") {
        if let BackupEntry::OtherLine { summary, wrote_at: Some(time) } = entry
            && now.abs_diff(*time) < LIVE_TIME
        {
            let place = if summary.host.is_empty() {
                String::new()
            } else {
                format!(" on {}", summary.host.escape_debug())
            };
            let cause = format!(
                "another cluster{place} writes to the backup target, so a restore has to choose between the two"
            );
            let remedy = "stop that cluster or give it its own target, then repeat `tepui volume target set`; test restores \
                          with `tepui restore --rehearsal`";
            let subject = Subject::new("line", summary.id.chars().take(8).collect::<String>());
            problems.push(Problem::warning(ProblemKind::BackupTargetShared, subject, cause, remedy));
        }
    }
    problems
}
