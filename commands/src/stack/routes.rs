//! Refuses a change that would close a working route of the gateway, as an unset variable in a host name does.

use std::collections::BTreeMap;

use api::definition::Definition;
use routing::labels::{self, Exposures};

use super::Findings;
use super::plan::Plan;
use super::snapshot::{Key, Snapshot};

/// Adds an error for each selected object whose new labels have a mistake that costs it an HTTP route.
pub(super) fn check(plan: &Plan, snapshot: &Snapshot, findings: &mut Findings) {
    for object in plan.stack.objects.iter().filter(|object| !plan.skipped.contains(&object.id)) {
        let problem = snapshot.find(object).and_then(|old| find_closed(&old.definition, &object.definition));
        if let Some(problem) = problem {
            let text = format!("{}: this change would close a working route: {problem}", Key::of(object));
            findings.errors.push(object.location.problem(text));
        }
    }
}

/// The gateway routes that an app's labels define, with the mistakes in them.
fn exposures(definition: &Definition) -> Exposures {
    let app_labels = definition.app().and_then(|app| app.labels.get()).into_iter().flatten();
    let texts = app_labels.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
    labels::read(&BTreeMap::from_iter(texts), "*")
}

/// The mistake in the new labels, if it costs the app a route.
fn find_closed(old: &Definition, new: &Definition) -> Option<String> {
    let old = exposures(old);
    let new = exposures(new);
    let is_lost = new.http.len() < old.http.len();
    new.problems.into_iter().find(|problem| is_lost && !old.problems.contains(problem))
}

#[cfg(test)]
mod tests {
    use api::definition::AppDefinition;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_mistake_that_closes_a_route_is_refused() {
        let app = |rule: Option<&str>| {
            let labels = rule.map(|rule| json!({"traefik.http.routers.web.rule": rule}));
            Definition::App(Box::new(AppDefinition::from_json(&json!({"id": "/web", "labels": labels}))))
        };
        let [working, empty, other] = ["Host(`a.example`)", "Host(``)", "Host(`b.example`)"].map(Some);
        assert!(find_closed(&app(working), &app(empty)).is_some());
        for (old, new) in [(working, other), (working, None), (None, empty), (empty, empty)] {
            assert_eq!(find_closed(&app(old), &app(new)), None, "{old:?} -> {new:?}");
        }
    }
}
