//! Tells the definitions that an app needs from those that it keeps only as history. The images and files of the latter
//! may be evicted to make room.

use std::collections::{BTreeMap, BTreeSet};

use api::labels::STOPPED_LABEL;
use api::{PathId, Version};

use super::records::StoredState;
use super::spec::Spec;
use super::state::{App, ConfigId};

/// Number of an app's last good definitions that stay.
const GOOD_RELEASES: usize = 2;

impl StoredState {
    /// The definitions that are only history, each with its last version.
    pub fn history(&self) -> BTreeMap<(PathId, ConfigId), Version> {
        let mut history = BTreeMap::new();
        for (id, app) in &self.apps {
            let needed = self.needed_configs(id, app);
            for past in app.versions.iter().filter(|past| !needed.contains(&past.config)) {
                // Versions are sorted newest first, so the first entry of a config stays.
                history.entry((id.clone(), past.config)).or_insert(past.version);
            }
        }
        for (id, instance) in &self.instances {
            history.remove(&(id.app.clone(), instance.config));
        }
        history
    }

    /// An app's goals, its last good releases, and the definition to which a rollback returns by default.
    fn needed_configs(&self, id: &PathId, app: &App) -> BTreeSet<ConfigId> {
        let earlier = app.rollout.iter().flat_map(|rollout| rollout.earlier_goals());
        let mut needed: BTreeSet<ConfigId> =
            app.desired.iter().chain(&app.active).chain(earlier).map(|goal| goal.config).collect();

        let current = app.desired.as_ref().map(|goal| goal.spec.without_marks());
        let mut failed: BTreeSet<ConfigId> =
            app.versions.iter().filter(|past| past.failure.is_some()).map(|past| past.config).collect();
        if app.rollout.is_some() {
            // The config being rolled out isn't known to be good yet. Earlier versions with the same definition still count.
            failed.extend(app.desired.iter().map(|goal| goal.config));
        }

        let mut good: Vec<Spec> = Vec::new();
        let mut has_rollback_target = false;
        for past in app.versions.iter().filter(|past| !past.unfinished) {
            let Some(spec) = self.specs.get(&(id.clone(), past.config)) else { continue };
            // Stops and restarts create versions, but don't count as releases.
            let release = spec.without_marks();
            if !has_rollback_target
                && !spec.labels.contains_key(STOPPED_LABEL)
                && current.as_ref() != Some(&release)
            {
                has_rollback_target = true;
                needed.insert(past.config);
            }

            if good.len() < GOOD_RELEASES && !failed.contains(&past.config) && !good.contains(&release) {
                good.push(release);
                needed.insert(past.config);
            }
            if has_rollback_target && good.len() == GOOD_RELEASES {
                break;
            }
        }
        needed
    }
}

#[cfg(test)]
mod tests {
    use api::DeploymentId;
    use model::history::Author;

    use super::*;
    use crate::logic::state::{Goal, PastGoal, Rollout};
    use crate::logic::{Count, SharedSpec};

    /// A version is the letter of its definition, with `?` if it was never reached, or `!` if it has failed later.
    /// Returns the letters that are only history, oldest first.
    fn only_history(versions: &str, is_deploying: bool) -> String {
        let id = PathId::new("/web");
        let mut state = StoredState::default();
        let mut app = App::default();
        for (millis, text) in (1..).zip(versions.split(' ')) {
            let version = Version::from_millis(millis);
            let spec = SharedSpec::new(Spec { cmd: Some(text[..1].to_owned()), ..Spec::default() });
            state.specs.insert((id.clone(), version), spec.clone());
            let count = Count::Number(1);
            let past = PastGoal {
                version,
                config: version,
                count,
                unfinished: text.ends_with('?'),
                failure: text.ends_with('!').then(|| "crashed".to_owned()),
                author: Author::default(),
            };
            app.versions.insert(0, past);
            app.desired = Some(Goal { version, config: version, count, roots: None, spec });
        }
        app.rollout = is_deploying.then(|| Rollout {
            stop_timeout: None,
            pace: Default::default(),
            deployment: DeploymentId::from_bytes([0; 16]),
            version: Version::default(),
            previous: None,
            cancelled: false,
            replaced: None,
            limit: None,
            groups: BTreeMap::new(),
        });
        state.apps.insert(id, app);
        state.history().keys().filter_map(|key| state.specs[key].cmd.clone()).collect()
    }

    #[test]
    fn last_two_good_releases_and_the_rollback_target_are_no_history() {
        for (versions, is_deploying, expected) in [
            ("a b c d", false, "ab"),
            ("a b c d", true, "a"),
            ("a b c c c", false, "acc"),
            ("a b c d? e? f?", false, "ade"),
            ("a b c! d! e", false, "ac"),
            ("a b c d? c", false, "acd"),
        ] {
            assert_eq!(only_history(versions, is_deploying), expected, "{versions}");
        }
    }
}
