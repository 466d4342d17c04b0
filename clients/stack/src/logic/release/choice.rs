//! Decides from a stack's record to which release a rollback returns.

use anyhow::{Context as _, bail};
use model::releases::ReleaseSummary;
use model::stacks::{INTERRUPTED, NOT_FINISHED, StackRecord};

use crate::RESUME_HINT;

/// The release that the user has named, or else that of an interrupted rollback. `None` leaves the choice open.
pub fn named_target(record: &StackRecord, requested: Option<u64>) -> anyhow::Result<Option<&ReleaseSummary>> {
    let name = &record.name;
    if record.releases.is_empty() {
        bail!(
            "no release of {name} is recorded yet; each successful `tepui apply` records one. For now, apply the earlier \
             files, or return single apps with `tepui app rollback APP`"
        );
    }
    // Its networks, counts and anonymous volumes are gone, and a new start may need its migrations.
    if record.last_result.is_none() {
        bail!(
            "{name} is down; `tepui compose -p {name} restore` returns it to a backup and its release, and `up -d` with \
             the earlier files starts those on the present data"
        );
    }
    let Some(number) = requested.or(interrupted_target(record)) else { return Ok(None) };
    let release = record.releases.iter().find(|release| release.number == number);
    let missing = || format!("{name} has no release {number}; name one of these: {}", list(&record.releases));
    release.map(Some).with_context(missing)
}

/// The release of a rollback that has failed or was interrupted, if that was the last command.
pub fn unfinished_target(record: &StackRecord) -> Option<u64> {
    if record.last_result.as_ref()?.is_success { None } else { record.settings.rollback_target }
}

/// The release of a rollback that was interrupted or has timed out, so that nothing speaks against it.
pub fn interrupted_target(record: &StackRecord) -> Option<u64> {
    let message = record.last_result.as_ref()?.message.as_str();
    let is_interrupted = [NOT_FINISHED, INTERRUPTED].contains(&message) || message.contains(RESUME_HINT);
    if is_interrupted { unfinished_target(record) } else { None }
}

/// The number of a release, with a mark unless it is good.
pub fn label(release: &ReleaseSummary) -> String {
    let mark = if release.is_rolled_back {
        " (rolled back)"
    } else if !release.failed_apps.is_empty() {
        " (failed requests)"
    } else if release.is_good {
        ""
    } else {
        " (unconfirmed)"
    };
    format!("{}{mark}", release.number)
}

/// The labels of releases, by ascending number.
pub fn list(releases: &[ReleaseSummary]) -> String {
    let mut sorted: Vec<&ReleaseSummary> = releases.iter().collect();
    sorted.sort_by_key(|release| release.number);
    sorted.into_iter().map(label).collect::<Vec<_>>().join(", ")
}

/// The newest good release, if it may still run: the last command failed before it recorded a release, or the newest
/// release is unconfirmed and `failure_action` may have reverted it.
pub fn release_before_attempt(record: &StackRecord) -> Option<&ReleaseSummary> {
    let last = record.last_result.as_ref()?;
    // After a failed rollback, the user wants to leave it.
    if unfinished_target(record).is_some() {
        return None;
    }

    let good = last_good(record)?;
    let has_failed = !last.is_success && last.release.is_none();
    (has_failed || !record.releases.first()?.is_good).then_some(good)
}

pub fn last_good(record: &StackRecord) -> Option<&ReleaseSummary> {
    record.releases.iter().find(|release| release.is_trusted())
}

pub fn is_stored(record: &StackRecord, number: u64) -> bool {
    record.releases.iter().any(|release| release.number == number)
}

/// The release that the last command has rolled back.
pub fn just_left(record: &StackRecord) -> Option<u64> {
    let target = record.settings.rollback_target?;
    let last = record.last_result.as_ref()?;
    // A restore has left the release together with its data.
    if record.restore.as_ref().is_some_and(|restore| restore.outcome() == last.message) {
        return None;
    }

    let before = record.earlier_results.iter().find_map(|result| result.release)?;
    (last.is_success && before != target).then_some(before)
}

/// Whether a release has worked, and no rollback has just left it or failed to reach it.
pub fn is_candidate(record: &StackRecord, release: &ReleaseSummary) -> bool {
    let is_target = |target: Option<u64>| target == Some(release.number);
    release.is_trusted() && (is_target(interrupted_target(record)) || !is_target(unfinished_target(record)))
}

/// Whether `tepui rollback` without a number may choose this release. An immediate second one undoes the first.
pub fn is_default(record: &StackRecord, release: &ReleaseSummary) -> bool {
    is_candidate(record, release) || (release.is_good && just_left(record) == Some(release.number))
}

/// Says how to reach the good release before `number`.
pub fn further_back(record: &StackRecord, number: u64) -> String {
    let trusted = record.releases.iter().filter(|release| release.is_trusted());
    match trusted.map(|release| release.number).filter(|earlier| *earlier < number).max() {
        Some(earlier) => format!("to go further back, run `tepui rollback -p {} {earlier}`", record.name),
        None => "there is no good release further back".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::{Value, json};

    use super::*;

    fn target(last_result: &Value, requested: Option<u64>) -> Result<Option<u64>, String> {
        let record: StackRecord = view(&json!({
            "name": "shop", "releases": [{"number": 3}, {"number": 1, "is_good": true}],
            "settings": {"rollback_target": 1}, "last_result": last_result,
        }));
        let target = named_target(&record, requested).map_err(|error| error.to_string())?;
        Ok(target.map(|release| release.number))
    }

    #[test]
    fn only_an_immediate_second_rollback_returns_to_a_rejected_release() {
        let releases =
            [2, 3, 1].map(|number| json!({"number": number, "is_good": true, "is_rolled_back": number == 3}));
        let mut record: StackRecord = view(&json!({
            "name": "shop", "releases": releases, "settings": {"rollback_target": 2},
            "last_result": {"is_success": true, "release": 2}, "earlier_results": [{}, {"release": 3}],
        }));
        assert!(is_default(&record, &record.releases[1]));
        assert!(further_back(&record, 2).ends_with("-p shop 1`"));
        assert!(further_back(&record, 3).ends_with("-p shop 2`"));

        // A failed `apply --rollback` has returned to the same release since.
        record.earlier_results[0].release = Some(2);
        assert!(!is_default(&record, &record.releases[1]));
        assert_eq!(list(&record.releases), "1, 2, 3 (rolled back)");
    }

    #[test]
    fn only_an_interrupted_rollback_is_resumed() {
        let failed = json!({"is_success": false, "message": "the rollback to release 1 has failed"});
        assert_eq!(target(&failed, None), Ok(None));
        let record: StackRecord = view(&json!({"settings": {"rollback_target": 1}, "last_result": failed}));
        let is_chosen = |number: u64| is_default(&record, &view(&json!({"number": number, "is_good": true})));
        assert_eq!([1, 2].map(is_chosen), [false, true]);

        let killed = json!({"is_success": false, "message": "not finished"});
        assert_eq!(target(&killed, None), Ok(Some(1)));
        assert_eq!(target(&killed, Some(3)), Ok(Some(3)));
        assert_eq!(target(&json!({"is_success": true}), None), Ok(None));
    }

    #[test]
    fn a_stack_that_is_down_is_refused() {
        assert!(target(&Value::Null, Some(1)).unwrap_err().starts_with("shop is down;"));
    }

    #[test]
    fn a_rollback_may_stay_only_after_an_attempt_to_leave_the_good_release() {
        let before = |last_result: Value, is_newest_good: bool| {
            let releases = json!([{"number": 2, "is_good": is_newest_good}, {"number": 1, "is_good": true}]);
            let record: StackRecord = view(&json!({"releases": releases, "last_result": last_result}));
            release_before_attempt(&record).map(|release| release.number)
        };
        assert_eq!(before(json!({"is_success": false}), true), Some(2));
        assert_eq!(before(json!({"is_success": true, "release": 2}), false), Some(1));
        assert_eq!(before(json!({"is_success": true, "release": 2}), true), None);
        // A rollback has stayed on the release, and found that it fails.
        assert_eq!(before(json!({"is_success": false, "release": 2}), true), None);
    }

    #[test]
    fn a_missing_release_is_refused_with_the_alternatives() {
        assert_eq!(
            target(&json!({"is_success": true}), Some(2)),
            Err("shop has no release 2; name one of these: 1, 3 (unconfirmed)".to_owned())
        );
        let error = named_target(&StackRecord::default(), Some(1)).unwrap_err();
        assert!(error.to_string().contains("is recorded yet"), "{error}");
    }
}
