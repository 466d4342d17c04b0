//! A restored backup has grants and members that were removed later. The agents' copies tell which.
//!
//! A copy only ever takes rights away, and never those that were given after the restore.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{AccessRecord, Grant, Path, Role, Subject, Who};

/// The state of a restore, until an admin has kept or revoked the tokens of the backup.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreReview {
    /// `restored_at` and `version` of the record in the backup.
    origin: (Option<u64>, u64),
    /// Grants since the restore.
    pub(super) granted: BTreeSet<(Who, Path)>,
    /// Memberships since the restore, as team and user.
    joined: BTreeSet<(String, String)>,
    /// Those who have lost a role or a membership by an agent's copy.
    pub demoted: BTreeSet<Who>,
}

impl AccessRecord {
    /// Records a restore at `now`, in seconds since 1970.
    pub fn mark_restored(&mut self, now: u64) {
        let origin = (self.restored_at, self.version);
        self.review = Some(Box::new(RestoreReview { origin, ..RestoreReview::default() }));
        self.restored_at = Some(now);
        self.tokens.mark_restored(now);
    }

    /// The next version, without the tokens, grants and members that `copy` shows as removed. None if there are none.
    pub fn with_removals_of(&self, copy: &AccessRecord) -> Option<AccessRecord> {
        // The copy counts only while the restore awaits its review, and only if it is newer than the backup or this record.
        let is_newer = self.backup_precedes(copy);
        if !self.tokens.needs_review() || !(is_newer || copy.is_ahead_of(self)) {
            return None;
        }
        let mut updated = self.clone();
        updated.tokens.adopt_revocations(&copy.tokens);
        // An open record is replaced as a whole; see `overrides`.
        if is_newer && !self.is_open() {
            updated.limit_to(copy);
        }
        if updated == *self {
            return None;
        }
        updated.version += 1;
        updated.update_guests(self, false);
        updated.update_tokens(self);
        Some(updated)
    }

    /// Whether a copy from before the restore descends from the backup, possibly by an earlier restore of it.
    fn backup_precedes(&self, copy: &AccessRecord) -> bool {
        let Some(review) = &self.review else { return false };
        let (restored_at, version) = review.origin;
        let is_related = copy.restored_at == restored_at
            || copy.review.as_ref().is_some_and(|earlier| earlier.origin == review.origin);
        is_related && copy.restored_at != self.restored_at && copy.version > version
    }

    /// Lowers or removes the grants and memberships that `copy` lacks, except those that were made after the restore.
    fn limit_to(&mut self, copy: &AccessRecord) {
        let Some(review) = &mut self.review else { return };
        self.rows.retain_mut(|row| {
            let role = copy.role_of_holder(row);
            if role >= Some(row.role) || review.granted.contains(&(row.who.clone(), row.path.clone())) {
                return true;
            }
            review.demoted.insert(row.who.clone());
            // Lower the grant to the role in the copy, or drop it if the copy has none.
            row.role = role.unwrap_or(row.role);
            role.is_some()
        });
        self.teams.retain(|team, members| {
            members.retain(|user| {
                let stays =
                    copy.has_member(team, user) || review.joined.contains(&(team.clone(), user.clone()));
                if !stays {
                    review.demoted.insert(Who::Name(user.clone()));
                }
                stays
            });
            !members.is_empty()
        });
    }

    /// The highest role that this record gives the holder of a grant at its path.
    fn role_of_holder(&self, grant: &Grant) -> Option<Role> {
        let user = match &grant.who {
            Who::Name(name) => Some(Subject::named(name)),
            Who::Everyone | Who::Team(_) => None,
        };
        let holds =
            |who: &Who| *who == grant.who || user.as_ref().is_some_and(|user| self.includes(who, user));
        self.rows
            .iter()
            .filter(|row| holds(&row.who) && row.path.covers(&grant.path))
            .map(|row| row.role)
            .max()
    }

    pub(super) fn has_member(&self, team: &str, user: &str) -> bool {
        self.teams.get(team).is_some_and(|members| members.contains(user))
    }

    /// Runs after each change during the review of a restore: records the grants and members that are new since `before`.
    /// Drops the review once an admin has decided about the restored tokens.
    pub(super) fn update_review(&mut self, before: &AccessRecord) {
        let Some(mut review) = self.review.take() else { return };
        if !self.tokens.needs_review() {
            return;
        }
        let old_rows: BTreeSet<_> = before.rows.iter().map(|row| (&row.who, &row.path, row.role)).collect();
        let granted = std::mem::take(&mut review.granted);
        for row in &self.rows {
            let key = (row.who.clone(), row.path.clone());
            if granted.contains(&key) || !old_rows.contains(&(&row.who, &row.path, row.role)) {
                review.granted.insert(key);
            }
        }
        review.joined.retain(|(team, user)| self.has_member(team, user));
        for (team, members) in &self.teams {
            let new_members = members.iter().filter(|user| !before.has_member(team, user));
            review.joined.extend(new_members.map(|user| (team.clone(), user.clone())));
        }
        self.review = Some(review);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::access::TokenChange;

    fn changed(record: &AccessRecord, changes: &[Value]) -> AccessRecord {
        changes.iter().fold(record.clone(), |record, change| {
            record
                .change(&serde_json::from_value(change.clone()).unwrap(), &Subject::named("ops"), &[])
                .unwrap()
        })
    }

    fn grant(who: &str, role: &str) -> Value {
        json!({"grant": {"who": who, "role": role, "path": "/"}})
    }

    fn join(user: &str) -> Value {
        json!({"team": {"name": "shop", "add": [user]}})
    }

    #[test]
    fn a_restore_adopts_only_removals_that_are_newer_than_the_backup() {
        let older = changed(&AccessRecord::closed(), &[grant("ops", "admin")]);
        let backup =
            changed(&older, &[grant("olga", "admin"), grant("carl", "edit"), join("anna"), join("carl")]);
        let removal = json!({"remove_user": {"name": "carl"}});
        let copy = changed(&backup, &[grant("olga", "view"), grant("later", "edit"), removal]);
        assert_eq!(backup.with_removals_of(&copy), None);

        let mut restored = backup.clone();
        restored.mark_restored(1000);
        // These changes take the version past that of the copy.
        let restored =
            changed(&restored, &[grant("new", "view"), grant("new", "edit"), join("x"), join("y")]);
        assert_eq!(restored.with_removals_of(&older), None);
        let next = restored.with_removals_of(&copy).unwrap();
        let rows: Vec<String> = next.rows.iter().map(ToString::to_string).collect();
        assert_eq!(rows, ["new edit /", "olga view /", "ops admin /"]);
        assert_eq!(json!(next.teams), json!({"shop": ["anna", "x", "y"]}));
        assert_eq!(changed(&next, &[join("carl"), grant("olga", "admin")]).with_removals_of(&copy), None);

        let mut again = backup;
        again.mark_restored(2000);
        assert!(!again.with_removals_of(&next).unwrap().has_member("shop", "carl"));
        let kept = again.change(&TokenChange::KeepRestored.at(2000), &Subject::named("ops"), &[]).unwrap();
        assert_eq!((kept.with_removals_of(&copy), kept.review), (None, None));
    }
}
