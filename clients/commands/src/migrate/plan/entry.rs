//! A workload in a plan, and whether it may move. No I/O.

use api::definition::Definition;
use client::room::demand::has_persistent_volumes;
use command_line::print::visible;

use super::super::Side;
use super::super::apps::{Record, must_stop_first};
use super::super::inspect::Verdict;
use super::super::mounts::Mounts;
use super::super::standing::{MigrationStage, runs};

/// What the user has agreed to.
#[derive(Clone, Copy, Default)]
pub(in super::super) struct Consent {
    pub adds_docker_defaults: bool,
    pub starts_empty: bool,
    pub has_empty_host_paths: bool,
    pub is_copied: bool,
    pub ignores_routes: bool,
    pub is_edited: bool,
    pub is_forced: bool,
    pub stops_first: bool,
    pub leaves_data: bool,
}

pub(in super::super) struct Entry {
    pub old: Definition,
    /// The definition on tepui.
    pub new: Option<Definition>,
    /// Whether a deployment of the old cluster is changing it.
    pub is_deploying: bool,
    pub is_in_cycle: bool,
    /// The fields in which the two definitions differ.
    pub changed_fields: Vec<String>,
    pub lacks_host_paths: bool,
    pub verdict: Verdict,
}

impl Entry {
    pub fn new(old: Definition, new: Option<Definition>) -> Entry {
        Entry {
            verdict: Verdict::new(old.clone()),
            old,
            new,
            is_deploying: false,
            is_in_cycle: false,
            changed_fields: Vec::new(),
            lacks_host_paths: false,
        }
    }

    /// A workload that is on its way to this side.
    pub fn between(source: Definition, target: Definition, to: Side) -> Entry {
        if to == Side::New { Entry::new(source, Some(target)) } else { Entry::new(target, Some(source)) }
    }

    pub fn standing(&self) -> MigrationStage {
        MigrationStage::of(&self.old, self.new.as_ref())
    }

    pub fn record(&self) -> Option<Record> {
        Record::of(self.new.as_ref()?)
    }

    /// Whether its move to this side has yet to begin.
    pub fn is_pending(&self, to: Side) -> bool {
        match to {
            Side::New => matches!(self.standing(), MigrationStage::NotOnTepui | MigrationStage::Prepared),
            Side::Old => self.standing() == MigrationStage::Moved,
        }
    }

    /// Whether the old app stops before the one on tepui starts.
    pub fn stops_first(&self, consent: Consent) -> bool {
        self.verdict.count() > 0 && (consent.stops_first || must_stop_first(&self.old))
    }

    /// Adds the blockers that lie in the old cluster.
    pub fn add_old_blockers(&mut self) {
        if self.is_in_cycle {
            self.verdict.block("its dependencies form a cycle".to_owned());
        }
        if self.is_deploying && runs(&self.old) {
            let why =
                "a deployment on the old cluster is changing it; wait for that, or cancel it with --force";
            self.verdict.block(why.to_owned());
        }
    }

    /// Why a move to this side would replace the running definition by another one. Continues the workload's name.
    pub fn conflict(&self, to: Side, consent: Consent) -> Option<String> {
        let new = self.new.as_ref()?;
        let source = if to == Side::New { &self.old } else { new };
        if consent.is_edited || self.changed_fields.is_empty() || !runs(source) {
            return None;
        }
        // Deleting an app stops it, and deletes what it has written on tepui.
        let alternative = if runs(new) || has_persistent_volumes(new) { "update" } else { "delete" };
        Some(format!(
            "has another definition on {} ({}); give --edited to use that one, or {alternative} it there",
            to.name(),
            self.changed_fields.join(", ")
        ))
    }

    /// Why it must not move to this side.
    pub fn objection(&self, to: Side, consent: Consent) -> Option<String> {
        let why = match to {
            Side::New => {
                self.conflict(to, consent).or_else(|| self.objection_to_move(consent).map(str::to_owned))
            }
            // `back` skips an app that no move has created.
            Side::Old if self.old.job().is_none() && self.record().is_none() => None,
            Side::Old => {
                self.objection_to_return(consent).map(str::to_owned).or_else(|| self.conflict(to, consent))
            }
        };
        Some(visible(&format!("{} {}", self.old.id(), why?)))
    }

    fn objection_to_move(&self, consent: Consent) -> Option<&'static str> {
        let verdict = &self.verdict;
        if self.old.job().is_none() && self.new.as_ref().is_some_and(runs) && self.record().is_none() {
            Some("runs on tepui already, but not by a move; scale it to 0 there first")
        } else if !self.is_pending(Side::New) {
            // Nothing may hold up a move that has begun: the workload could be down.
            None
        } else if self.lacks_host_paths {
            Some("would start without the files of its host paths; --empty_host_paths allows that")
        } else if self.stops_first(consent) && verdict.places.is_none() {
            Some("is blocked, and would be down, since it stops before it starts on tepui")
        } else if verdict.is_blocked() && !consent.is_forced {
            Some("is blocked; --force tries it anyway")
        } else if !verdict.empty_volumes.is_empty() && !consent.starts_empty {
            Some("would start on empty volumes; --empty allows that")
        } else if self.writes_to_host_paths() && !consent.is_copied && !consent.has_empty_host_paths {
            Some(
                "still writes to host paths, so a copy of them may be outdated; stop it on the old cluster and copy them, or \
                 give --copied",
            )
        } else {
            None
        }
    }

    /// Whether it can still change files on the old cluster's hosts.
    fn writes_to_host_paths(&self) -> bool {
        runs(&self.old) && !Mounts::of(&self.old).written_host_paths.is_empty()
    }

    fn objection_to_return(&self, consent: Consent) -> Option<&'static str> {
        let new = self.new.as_ref()?;
        let record = self.record()?;
        let mounts = Mounts::of(new);
        let has_volumes = has_persistent_volumes(new) || !mounts.named_volumes.is_empty();
        if !consent.leaves_data && has_volumes && (record.is_attached() || runs(new)) {
            Some(
                "has volumes, and what it has written on tepui would stay here; `tepui volume export` saves that, and \
                 --yes returns it to its old data",
            )
        } else if !consent.leaves_data && !mounts.written_host_paths.is_empty() && record.is_started {
            Some(
                "writes to host paths, and what it has written on tepui would stay here; --yes returns it to its old data",
            )
        } else if self.verdict.is_blocked() && !consent.is_forced {
            Some("is blocked on the old cluster; --force tries it anyway")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn app(instances: u32) -> Definition {
        Definition::of_app(&json!({"id": "/a", "instances": instances, "labels": {"tepui.migration": "{}"}}))
    }

    #[test]
    fn force_neither_stops_an_unplaced_app_nor_starts_one_without_its_files() {
        let forced = Consent { is_forced: true, ..Consent::default() };
        let stop_first = Consent { stops_first: true, ..forced };
        let mut entry = Entry::new(app(1), None);
        entry.verdict.block("no room".to_owned());
        assert!(entry.objection(Side::New, Consent::default()).unwrap().contains("--force"));
        assert_eq!(entry.objection(Side::New, forced), None);
        assert!(entry.objection(Side::New, stop_first).unwrap().contains("would be down"));
        entry.verdict.places = Some([("a1".to_owned(), 1)].into());
        assert_eq!(entry.objection(Side::New, stop_first), None);
        entry.lacks_host_paths = true;
        assert!(entry.objection(Side::New, forced).unwrap().contains("--empty_host_paths"));
    }

    #[test]
    fn an_app_that_still_writes_to_a_host_path_moves_only_if_its_copy_is_confirmed() {
        let objection = |instances: u32, mode: &str, consent| {
            let volumes = json!([{"hostPath": "/srv/db", "containerPath": "/db", "mode": mode}]);
            let app = json!({"id": "/a", "instances": instances, "container": {"volumes": volumes}});
            Entry::new(Definition::of_app(&app), None).objection(Side::New, consent)
        };

        assert!(
            objection(1, "RW", Consent { is_forced: true, ..Consent::default() })
                .unwrap()
                .contains("--copied")
        );
        assert_eq!(objection(1, "RW", Consent { is_copied: true, ..Consent::default() }), None);
        assert_eq!(objection(0, "RW", Consent::default()), None);
        assert_eq!(objection(1, "RO", Consent::default()), None);
    }

    #[test]
    fn only_a_running_definition_is_protected_from_a_differing_one() {
        for (old, new) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            let entry =
                Entry { changed_fields: vec!["cmd".to_owned()], ..Entry::new(app(old), Some(app(new))) };
            for (to, source) in [(Side::New, old), (Side::Old, new)] {
                let objection = entry.objection(to, Consent { is_forced: true, ..Consent::default() });
                assert_eq!(
                    objection.is_some_and(|why| why.contains("(cmd)")),
                    source > 0,
                    "{old} {new} {to:?}"
                );
                assert_eq!(entry.objection(to, Consent { is_edited: true, ..Consent::default() }), None);
            }
        }
    }
}
