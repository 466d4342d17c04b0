//! Which backup is the right one, when a target has those of several clusters, of wrong clocks and of failed uploads.
//!
//! ```text
//!   line A   1 ── 2 ── 3 ── 4 ── 5      goes on, so B reports it as a second writer
//!                      │
//!   line B             └─ 6 ── 7        restored from A; sees 1, 2, 3, 6 and 7
//! ```
//!
//! - A *line* is a cluster's life from its creation, or from a restore, to the next restore. It sees its own backups, and
//!   those that its ancestors had in the target when it first read that.
//! - The *order* of a backup is the servers' time, but above that of all earlier backups in its repository. So it never
//!   goes back, unless the last backup is purged and the servers' time is behind its order. A child of the line could then
//!   take a later backup for an inherited one.
//! - A *set* is the volumes that were frozen together. It is complete once the target has had them all.
//!
//! All three are [tags](Snapshot) of restic's snapshots, and a [`Listing`] makes every choice from them.
//!
//! For example, cluster A has made the backups 1 to 3 when B is restored from its target. A was only cut off, and adds
//! 4 and 5. A restore on B still takes 3, and after B's first backup 6, even if A's clock gives 5 the latest date. B
//! counts 4 and 5 as another line's, so its retention never deletes them.

mod history;
mod listing;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use history::{TwoHistories, latest};
pub use listing::{Deletion, Listing, Retention};
pub use snapshot::{SetPart, Snapshot, VOLUME_HOST};

/// The repository of the cluster's state.
pub const STATE_REPOSITORY: &str = "cluster";
/// The repository of the servers' images.
pub const IMAGE_REPOSITORY: &str = "images";
/// Stands for the line of the volume backups that earlier versions have made.
pub const UNTAGGED: &str = "untagged";
/// Chooses none of the lines in a target.
pub const NO_LINE: &str = "none";
/// A line forgets its oldest ancestors beyond this number. Their backups then count as those of other lines.
const MAX_ANCESTORS: usize = 50;

/// The order of a line's last backup in each repository.
pub type Reach = BTreeMap<String, u64>;

/// A cluster's line. It is stored in the registry, so later versions may only add fields.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Line {
    /// The first line of a cluster has the cluster's id, which earlier versions have given its state and images.
    pub id: String,
    /// When it began, in seconds since the epoch.
    pub began: u64,
    /// The parent first.
    pub ancestors: Vec<Ancestor>,
    /// Whether the target was set and not read yet, so that it may have a line to continue.
    pub is_new_to_target: bool,
    /// Whether it was restored without a look at the target, which may show that its parent was continued before.
    pub may_have_sibling: bool,
    /// Whether the target had several lines to continue, and no admin has chosen one. It then sees only its own backups.
    pub is_undecided: bool,
}

/// A line that another one continues.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Ancestor {
    /// Its id.
    pub id: String,
    /// How far it had come; `None` until the target was read.
    pub reach: Option<Reach>,
    /// Whether the cluster has only found it in a target, and was not restored from it. Its backups then never expire.
    pub is_joined: bool,
}

/// What a target shows of a line. It is stored in the registry, so later versions may only add fields.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LineSummary {
    /// Its id.
    pub id: String,
    /// The host that has made its last backup; empty if an earlier version has.
    pub host: String,
    /// When it began, in seconds since the epoch; 0 if unknown.
    pub began: u64,
    /// The time of its last backup, in milliseconds since the epoch.
    pub last_ms: u64,
    /// How far it has come.
    pub reach: Reach,
    /// How far its ancestors had come, by their ids. Only the repositories in which it has backups tell.
    pub ancestors: BTreeMap<String, Reach>,
}

impl LineSummary {
    /// Whether it has backups of volumes.
    pub fn has_volumes(&self) -> bool {
        self.reach
            .keys()
            .any(|repository| ![STATE_REPOSITORY, IMAGE_REPOSITORY].contains(&repository.as_str()))
    }

    /// Whether it has a backup beyond those of an earlier summary.
    pub fn is_beyond(&self, earlier: &LineSummary) -> bool {
        self.reach.iter().any(|(repository, order)| earlier.reach.get(repository) < Some(order))
    }

    /// Adds what another reading of the target has shown of the same line.
    pub fn merge(&mut self, other: LineSummary) {
        // Backups of images name no host.
        if !other.host.is_empty() && (other.last_ms >= self.last_ms || self.host.is_empty()) {
            self.host = other.host;
        }
        self.last_ms = self.last_ms.max(other.last_ms);
        self.began = self.began.max(other.began);
        for (repository, order) in other.reach {
            let known = self.reach.entry(repository).or_default();
            *known = order.max(*known);
        }
        for (id, reach) in other.ancestors {
            self.ancestors.entry(id).or_default().extend(reach);
        }
    }

    /// One summary for each line, from those of several repositories.
    pub fn merged(summaries: impl IntoIterator<Item = LineSummary>) -> Vec<LineSummary> {
        let mut lines = BTreeMap::new();
        for summary in summaries {
            let empty = LineSummary { id: summary.id.clone(), ..LineSummary::default() };
            lines.entry(summary.id.clone()).or_insert(empty).merge(summary);
        }
        lines.into_values().collect()
    }

    /// A line of text by which a user recognizes it, starting with the flag that chooses it.
    pub fn choice(&self) -> String {
        let time = |secs: u64| {
            let time = i64::try_from(secs).ok().and_then(|secs| jiff::Timestamp::from_second(secs).ok());
            time.unwrap_or_default().strftime("%F %T UTC").to_string()
        };
        let mut facts = Vec::new();
        if self.host.is_empty() {
            facts.push("made by an earlier version".to_owned());
        } else {
            facts.push(format!("on {}", self.host.escape_debug()));
            let beginning = if self.ancestors.is_empty() { "began" } else { "restored" };
            facts.push(format!("{beginning} {}", time(self.began)));
        }
        facts.push(format!("last backup {}", time(self.last_ms / 1000)));
        let id: String = self.id.chars().take(8).collect();
        format!("--line={} ({})", id.escape_debug(), facts.join(", "))
    }
}

impl Ancestor {
    fn unread(id: &str, is_joined: bool) -> Ancestor {
        Ancestor { id: id.to_owned(), reach: None, is_joined }
    }
}

impl Line {
    /// The line that a restore begins, with this one as its parent.
    pub fn child(&self, id: String, began: u64) -> Line {
        let mut ancestors = vec![Ancestor::unread(&self.id, false)];
        ancestors.extend(self.ancestors.iter().take(MAX_ANCESTORS - 1).cloned());
        Line { id, began, ancestors, ..self.clone() }
    }

    /// Continues another line of the target or [`NO_LINE`], in place of all former ancestors.
    pub fn choose(&mut self, id: &str) {
        let was_restored = self.ancestors.iter().any(|ancestor| !ancestor.is_joined);
        self.ancestors.clear();
        if id != NO_LINE {
            self.ancestors.push(Ancestor::unread(id, !was_restored));
        }
        self.is_new_to_target = false;
        self.may_have_sibling = false;
        self.is_undecided = false;
    }

    /// Whether it is not known yet how far an ancestor had come.
    pub fn has_unread_ancestor(&self) -> bool {
        self.ancestors.iter().any(|ancestor| ancestor.reach.is_none())
    }

    /// Whether it waits for [`Line::settle`].
    pub fn is_unsettled(&self) -> bool {
        self.is_new_to_target || self.has_unread_ancestor()
    }

    fn ancestor(&self, id: &str) -> Option<&Ancestor> {
        self.ancestors.iter().find(|ancestor| ancestor.id == id)
    }

    /// Fixes what this line sees, from all lines that the target has now.
    pub fn settle(&mut self, lines: &[LineSummary]) {
        if std::mem::take(&mut self.is_new_to_target) {
            self.join_target(lines);
        }
        if std::mem::take(&mut self.may_have_sibling) {
            self.is_undecided |= self.has_later_sibling(lines);
        }

        let find = |id: &str| lines.iter().find(|line| line.id == id);
        // How far each ancestor had come according to its child. That wins over how far it has come by now.
        let mut inherited: BTreeMap<&str, &Reach> = BTreeMap::new();
        let reach_of = |id: &str, inherited: Option<&Reach>| {
            let mut reach = find(id).map(|line| line.reach.clone()).unwrap_or_default();
            reach.extend(inherited.cloned().unwrap_or_default());
            Some(reach)
        };

        for ancestor in self.ancestors.iter_mut().filter(|ancestor| ancestor.reach.is_none()) {
            ancestor.reach = reach_of(&ancestor.id, inherited.get(ancestor.id.as_str()).copied());
            for (id, reach) in find(&ancestor.id).into_iter().flat_map(|line| &line.ancestors) {
                inherited.entry(id).or_insert(reach);
            }
        }

        let is_joined = self.ancestors.iter().any(|ancestor| ancestor.is_joined);
        for (id, reach) in inherited {
            if id != self.id && self.ancestor(id).is_none() && self.ancestors.len() < MAX_ANCESTORS {
                self.ancestors.push(Ancestor {
                    id: id.to_owned(),
                    reach: reach_of(id, Some(reach)),
                    is_joined,
                });
            }
        }
    }

    /// Whether another restore has continued the parent, and has later backups than that.
    fn has_later_sibling(&self, lines: &[LineSummary]) -> bool {
        let Some(parent) = self.ancestors.first() else { return false };
        let parent_ms = lines.iter().find(|line| line.id == parent.id).map_or(0, |line| line.last_ms);
        lines.iter().any(|line| {
            line.id != self.id
                && line.ancestors.contains_key(&parent.id)
                && line.has_volumes()
                && line.last_ms > parent_ms
        })
    }

    /// Continues the line of a new target's volumes, unless the choice is ambiguous.
    fn join_target(&mut self, lines: &[LineSummary]) {
        self.is_undecided = false;
        let tagged: Vec<&LineSummary> =
            lines.iter().filter(|line| line.has_volumes() && line.id != UNTAGGED).collect();
        if tagged.iter().any(|line| line.id == self.id) {
            return;
        }

        if tagged.iter().any(|line| self.ancestor(&line.id).is_some()) {
            // What is known about the ancestors came from another target.
            self.ancestors.iter_mut().for_each(|ancestor| ancestor.reach = None);
            self.may_have_sibling = true;
            return;
        }

        let has_untagged = lines.iter().any(|line| line.id == UNTAGGED);
        if has_untagged && self.ancestor(UNTAGGED).is_none() {
            self.ancestors.push(Ancestor::unread(UNTAGGED, true));
        }
        match tagged[..] {
            [] => {}
            // Untagged backups precede a cluster's first line. Beside a later line they may be those of its rival.
            [only] if only.ancestors.is_empty() || !has_untagged => {
                self.ancestors.insert(0, Ancestor::unread(&only.id, true));
            }
            _ => self.is_undecided = true,
        }
        self.ancestors.truncate(MAX_ANCESTORS);
    }
}
