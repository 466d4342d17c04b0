//! Judges the running release of a stack by the requests of its apps, since a deploy may have had none to go by.
//!
//! An app fails on a release when the gateways' verdict, which a deploy uses too, holds for several clients. Serving
//! clients well takes that back, and protects the release from later verdicts on that app.

use std::collections::BTreeMap;

use model::releases::ReleaseSummary;
use model::stacks::StackRecord;
use model::traffic::{AppReport, REPORT_INTERVAL};

use crate::logic::stacks;
use crate::logic::state::State;

/// An app has served well after this many successes, if it has had less than a tenth as many errors.
const MIN_SUCCESSES: u64 = 10;
/// Until this many seconds after a deploy, reports may have the errors of the release before.
const ERROR_DELAY: f64 = 2.0 * REPORT_INTERVAL.as_secs_f64();
/// Until this many seconds after a deploy that didn't wait, the release before may still serve.
const UNCONFIRMED_DELAY: f64 = 300.0;

/// The requests of an app since its last verdict.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    successes: u64,
    errors: u64,
}

/// By stack: the time of its running release, and the tallies of the apps that have yet to prove it.
#[derive(Clone, Debug, Default)]
pub struct RequestTallies(BTreeMap<String, (f64, BTreeMap<String, Tally>)>);

/// Adds an app's report to its tally, `age` seconds after the deploy. Returns whether the release has changed.
fn judge(release: &mut ReleaseSummary, tally: &mut Tally, report: &AppReport, age: f64) -> bool {
    let gateway_errors = report.failures.iter().filter(|failure| matches!(failure.status, Some(502 | 504)));
    let errors =
        u64::from(report.app_errors) + gateway_errors.map(|failure| u64::from(failure.requests)).sum::<u64>();
    let is_settled = age >= ERROR_DELAY;
    tally.successes += u64::from(report.successes);
    tally.errors += if is_settled { errors } else { 0 };

    if !report.failing.is_empty() {
        let has_failed = report.has_several_victims && is_settled;
        *tally = Tally::default();
        return has_failed && release.failed_apps.insert(report.path.clone());
    }
    if tally.successes < MIN_SUCCESSES || errors * 10 > u64::from(report.successes) {
        return false;
    }

    let Tally { successes, errors } = std::mem::take(tally);
    if errors * 10 >= successes {
        return false;
    }
    let is_proven =
        (release.is_good || age >= UNCONFIRMED_DELAY) && release.proven_apps.insert(report.path.clone());
    release.failed_apps.remove(&report.path) || is_proven
}

/// The stack of an app, if its running release has yet to be proven by that app.
fn find_unproven<'a>(state: &'a State, path: &str) -> Option<&'a StackRecord> {
    let names = path.rmatch_indices('/').filter_map(|(end, _)| path.get(1..end));
    let record = names.filter_map(|name| state.stacks.get(name)).find(|record| record.has_app(path))?;
    (!record.running_release()?.proven_apps.contains(path)).then_some(record)
}

pub(in crate::logic) fn on_requests(state: &mut State, reports: &[AppReport]) {
    for report in reports {
        let Some(mut record) = find_unproven(state, &report.path).cloned() else { continue };
        let release = &mut record.releases[0];

        let (time, tallies) = state.request_tallies.0.entry(record.name.clone()).or_default();
        if *time < release.time {
            *time = release.time;
            tallies.clear();
        }
        let tally = tallies.entry(report.path.clone()).or_default();
        if judge(release, tally, report, state.now.wall.as_secs_f64() - release.time) {
            stacks::replace(state, record);
        }
    }

    let stacks = &state.stacks;
    state.request_tallies.0.retain(|name, _| stacks.contains(name));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In `reports`, `+` has successes, `-` a verdict for several clients, and `1` for one.
    fn after(is_good: bool, age: f64, reports: &str) -> ReleaseSummary {
        let mut release = ReleaseSummary { is_good, ..ReleaseSummary::default() };
        let mut tally = Tally::default();
        for kind in reports.chars() {
            let mut report = AppReport { path: "/shop/web".to_owned(), successes: 6, ..AppReport::default() };
            if kind != '+' {
                (report.successes, report.app_errors) = (0, 20);
                (report.failing, report.has_several_victims) = ("it fails".to_owned(), kind == '-');
            }
            if release.proven_apps.is_empty() {
                judge(&mut release, &mut tally, &report, age);
            }
        }
        release
    }

    #[test]
    fn a_release_fails_by_several_clients_unless_it_has_served_well() {
        for (reports, is_trusted) in
            [("-", false), ("111", true), ("++-", true), ("+-", false), ("-+", false), ("-++-", true)]
        {
            assert_eq!(after(true, 60.0, reports).is_trusted(), is_trusted, "{reports}");
        }
    }

    #[test]
    fn the_release_before_decides_nothing() {
        assert!(after(true, 4.0, "-").is_trusted());
        assert!(!after(false, 60.0, "++-").failed_apps.is_empty());
        assert!(after(false, 60.0, "-++").failed_apps.is_empty());
        assert!(after(false, 400.0, "++-").failed_apps.is_empty());
    }
}
