//! Refuses labels that would leave a page public, or close one that works.

use std::collections::BTreeSet;

use model::services::STACK_LABEL;
use routing::labels::{Exposures, RouteAddress, find_idle_restrictions};

use crate::logic::{AppState, Count, Spec};

/// A label that looks like an access restriction, but has no effect. One that a stored version of the app has is not
/// judged, so that the app can be scaled, changed and rolled back.
pub(super) fn find_idle_restriction(app: Option<&AppState>, target: &Spec) -> Option<String> {
    let is_stored = |key: &str| {
        let specs = app.into_iter().flat_map(|app| app.specs.values());
        specs.flat_map(|spec| spec.named_tasks()).any(|task| task.labels.contains_key(key))
    };

    target.named_tasks().iter().find_map(|task| {
        let mut idle = find_idle_restrictions(&task.labels).into_iter();
        idle.find(|(key, _)| !is_stored(key)).map(|(_, message)| message)
    })
}

/// The mistake by which a change closes a route that works. The planner judges the services of stacks, since a route may
/// move between them.
pub(super) fn find_closed_route(app: &AppState, target: &Spec) -> Option<String> {
    let current = app.record.desired.as_ref()?;
    if current.count == Count::Number(0) || target.labels.contains_key(STACK_LABEL) {
        return None;
    }

    let old_routes = current.spec.gateway_routes("*");
    let new_routes = target.gateway_routes("*");
    if open_addresses(&old_routes).is_subset(&open_addresses(&new_routes)) {
        return None;
    }

    // The loss of a route is on purpose, unless a new mistake explains it.
    let is_known = |problem: &String| old_routes.iter().any(|task| task.problems.contains(problem));
    let problem = new_routes.iter().flat_map(|task| &task.problems).find(|problem| !is_known(problem))?;
    Some(format!("this change would close a working route: {problem}"))
}

fn open_addresses(tasks: &[Exposures]) -> BTreeSet<RouteAddress> {
    let routes = tasks.iter().flat_map(Exposures::by_address);
    routes.filter(|(_, route)| route.options.closed_by.is_none()).map(|(address, _)| address).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::api::change::update_group;
    use crate::api::schema::Cluster;
    use crate::logic::{Event, PathId, Request, Settings, State, StoredState};

    const VHOST: &str = "HAPROXY_0_VHOST";

    /// An app that has had these labels, the oldest first.
    fn app(history: &[Value]) -> Arc<AppState> {
        let now = model::Moment::from_micros(1_500_000_000_000_000);
        let mut state = State::new(Settings::default(), 1);
        let stored = StoredState { epoch: 1, ..StoredState::default() };
        state.step(now, Event::Elected(Box::new(stored)), &mut Vec::new());

        let cluster = Cluster { role: "*".to_owned(), ..Cluster::default() };
        for labels in history {
            let group = json!({"id": "/g", "apps": [{"id": "web", "cmd": "run 1", "labels": labels}]});
            let mut change = update_group(&state.view(), &cluster, None, &group).unwrap();
            change.force = true;
            state.step(now, Event::Request(1, Request::Change(change)), &mut Vec::new());
        }
        state.view().run_spec(&PathId::new("/g/web")).unwrap().0.clone()
    }

    fn spec(labels: &Value) -> Spec {
        Spec::clone(&app(std::slice::from_ref(labels)).record.desired.as_ref().unwrap().spec)
    }

    #[test]
    fn only_an_idle_restriction_that_a_change_adds_is_refused() {
        let public = json!({VHOST: "a.example"});
        let misspelt = json!({VHOST: "a.example", "HAPROXY_0_AUHT": "staff:ann:$6$salt$hash"});
        let target = spec(&misspelt);

        assert!(find_idle_restriction(None, &target).unwrap().contains("HAPROXY_0_AUHT"));
        assert!(find_idle_restriction(Some(&app(std::slice::from_ref(&public))), &target).is_some());
        assert_eq!(find_idle_restriction(Some(&app(std::slice::from_ref(&misspelt))), &target), None);
        assert_eq!(find_idle_restriction(Some(&app(&[misspelt, public])), &target), None);
    }

    #[test]
    fn only_a_mistake_that_closes_a_working_route_is_refused() {
        let closed = json!({VHOST: "a.example", "HAPROXY_0_BACKEND_HEAD": "http-request deny"});
        let working = app(&[json!({VHOST: "a.example"})]);

        assert!(find_closed_route(&working, &spec(&closed)).unwrap().contains("HAPROXY_0_BACKEND_HEAD"));
        assert!(find_closed_route(&working, &spec(&json!({VHOST: "a example"}))).is_some());
        assert_eq!(find_closed_route(&working, &spec(&json!({VHOST: "b.example"}))), None);
        assert_eq!(find_closed_route(&app(std::slice::from_ref(&closed)), &spec(&closed)), None);
    }

    #[test]
    fn a_route_counts_from_the_version_that_added_it() {
        let hosts = ["a.example", "a.example,b.example", "b.example,a.example"];
        let app = app(&hosts.map(|hosts| json!({VHOST: hosts})));

        let added = app.added_routes(&app.record.desired.as_ref().unwrap().spec);
        let route = "path:b.example/".parse().unwrap();
        assert_eq!(Vec::from_iter(added), [(route, app.record.versions[1].version)]);
    }
}
