//! Refuses a change that would close a working route of the gateway, as an unsupported middleware or an unset variable
//! in a host name does. It compares the whole stack, since a route may move to another router or service.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::{AppDefinition, Definition, Network, Port};
use compose::traefik::{self, StandIn};
use compose::translate::ids;
use compose::{Node, Project};
use model::stacks::StackSettings;
use routing::STAND_IN_KEY;
use routing::labels::{self, Exposures, RouteAddress, SERVICE_PORTS, TaskPort, TaskPorts};
use routing::warning::RouteWarning;
use serde_json::Value;

use crate::logic::definitions::deployed;
use crate::logic::planner::findings::Findings;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::{Key, Snapshot};

/// Adds an error for each selected object with a mistake that would cost the stack a working route, and a note for each
/// label that is ignored or probably wrong.
pub fn check(plan: &Plan, snapshot: &Snapshot, findings: &mut Findings) {
    let keys: BTreeSet<Key> = plan.stack.objects.iter().map(Key::of).collect();
    let deployed = snapshot
        .objects
        .iter()
        .filter(|(key, deployed)| keys.contains(*key) || deployed.owner() == Some(plan.stack.name.as_str()));
    let before: Routes =
        deployed.map(|(key, deployed)| (key.clone(), routes_of(&deployed.definition))).collect();

    let mut after = before.clone();
    let stopped = plan.removal.stopped.iter().map(|stop| &stop.key);
    for key in plan.removal.deleted.iter().chain(&plan.former_kinds).chain(stopped) {
        after.remove(key);
    }
    let selected = || plan.stack.objects.iter().filter(|object| !plan.skipped.contains(&object.id));
    after.extend(selected().map(|object| (Key::of(object), routes_of(&object.definition))));

    let mistakes = find_mistakes(&before, &after);
    let project: Vec<Exposures> =
        plan.stack.objects.iter().flat_map(|object| routes_of(&object.definition)).collect();
    for object in selected() {
        let key = Key::of(object);
        for remark in after.get(&key).into_iter().flatten().flat_map(|task| remarks(task, &project)) {
            findings.add_lasting_note(object.location.problem(format!("{key}: {remark}")));
        }

        if let Some(problem) = mistakes.get(&key) {
            // The error replaces the dry run's warning.
            findings.warnings.retain(|warning| {
                let why =
                    findings.route_warnings.get(warning).and_then(|warning| closed_route(warning, &key));
                why.is_none_or(|why| !problem.starts_with(why))
            });
            let text = format!("{key}: this change would close a working route: {problem}");
            findings.errors.push(object.location.problem(text));
        }
    }
}

/// Says that the ingress stands in for a Traefik service, or refuses that while the service is deployed: it may have routes
/// and restrictions that no label shows. It also refuses routers that the two rank differently.
pub fn announce(stand_in: &StandIn, plan: &mut Plan, snapshot: &Snapshot, findings: &mut Findings) {
    let StandIn { service, at, remark, .. } = stand_in;
    let stack = &plan.stack.name;
    let ids = ids(stack, service);
    let apps = plan.stack.objects.iter().filter_map(|object| object.definition.app());
    let app_labels: Vec<_> = apps.map(|app| label_texts(&app.labels.to_json().unwrap_or_default())).collect();

    if snapshot.owned_by(stack).any(|key| ids.contains(&key.id)) {
        findings.errors.push(at.problem(format!(
            "service {service}: agents have no Docker socket, and the ingress doesn't replace a deployed service; remove \
             the mount, or first run `tepui compose -p {stack} down {service}`"
        )));
    } else if let Some([router, winner]) = labels::find_outranked(&app_labels) {
        findings.errors.push(at.problem(format!(
            "the ingress can't stand in for {service}: it prefers {} for its more specific host or path, while Traefik \
             prefers {}; give the former the higher priority, or make their rules distinct",
            router.escape_default(),
            winner.escape_default()
        )));
    } else {
        plan.remarks.push(format!("{stack}: {remark}"));
    }
}

/// Notes in the settings for which Traefik service the ingress stands in, if any.
pub fn record_stand_in(project: &Project, settings: &mut StackSettings) {
    match &project.stand_in {
        Some(stand_in) => settings.legacy.insert(STAND_IN_KEY.to_owned(), stand_in.service.clone()),
        None => settings.legacy.remove(STAND_IN_KEY),
    };
}

/// The project with the settings of a Traefik whose profile isn't active, if they have been applied before. On Docker that
/// Traefik would still be running, and what it hides would stay hidden.
pub fn with_applied_traefik(
    project: &Project,
    settings: &StackSettings,
    snapshot: &Snapshot,
) -> Option<Project> {
    if let Some(name) = settings.legacy.get(STAND_IN_KEY) {
        return traefik::with_inactive(project, name);
    }

    // Earlier releases kept no record, so the deployed labels must tell.
    let mut candidates =
        project.inactive_traefiks.keys().filter_map(|name| traefik::with_inactive(project, name));
    candidates.find(|adapted| is_deployed_as(adapted, project, snapshot))
}

/// Whether some service is deployed with the labels of `adapted`, and none with the different ones of `plain`.
fn is_deployed_as(adapted: &Project, plain: &Project, snapshot: &Snapshot) -> bool {
    let mut is_adapted = false;
    for (name, deployed) in deployed::find(plain, snapshot) {
        let [before, after] = [plain, adapted].map(|project| &project.services[&name]);
        let label = |service: &Node, key: &str| Some(service.find(&["labels", key])?.as_str()?.to_owned());
        let mut changed: Vec<&str> =
            before.map("labels").chain(after.map("labels")).map(|(key, _)| key).collect();
        changed.retain(|key| label(before, key) != label(after, key));
        if changed.is_empty() {
            continue;
        }

        let has_labels_of =
            |service| changed.iter().all(|key| deployed.label(key) == label(service, key).as_deref());
        if has_labels_of(before) {
            return false;
        }
        is_adapted |= has_labels_of(after);
    }
    is_adapted
}

/// The remarks on a task's labels, and one for each of its restrictions that no task of the `project` uses.
fn remarks(task: &Exposures, project: &[Exposures]) -> Vec<String> {
    let mut remarks: Vec<String> = task.remarks.iter().cloned().collect();
    for name in task.restrictions.keys() {
        if !project.iter().any(|other| other.restrictions.get(name) == Some(&true)) {
            remarks.push(format!(
                "the middleware {} protects nothing until a router lists it in traefik.http.routers.NAME.middlewares",
                name.escape_default()
            ));
        }
    }
    remarks
}

/// The reason in a dry run's warning that a route of this workload is closed.
fn closed_route<'a>(warning: &'a RouteWarning, key: &Key) -> Option<&'a str> {
    match warning {
        RouteWarning::Closed { app, problem } if *app == key.id => Some(problem),
        _ => None,
    }
}

/// The routes of each workload: one item for an app, and one for each container of a pod.
type Routes = BTreeMap<Key, Vec<Exposures>>;

pub fn routes_of(definition: &Definition) -> Vec<Exposures> {
    if let Some(app) = definition.app()
        && !app.pod.is_set()
    {
        return vec![app_routes(app, &app.labels.to_json().unwrap_or_default())];
    }
    let json = definition.to_json();
    // Marathon lists a pod as an app, with its definition in `pod`.
    let containers = json["containers"].as_array().or(json["pod"]["containers"].as_array());
    containers.into_iter().flatten().map(container_routes).collect()
}

fn app_routes(app: &AppDefinition, labels: &Value) -> Exposures {
    // Marathon gives a port to an app whose definition doesn't mention any.
    let default_port = [Port::default()];
    let ports = match app.port_mappings() {
        [] => app.declared_ports().map_or(&default_port[..], Vec::as_slice),
        mappings => mappings,
    };
    let ports = ports.iter().map(|port| TaskPort {
        name: port.name.as_str(),
        number: port.host_port.get().copied().unwrap_or_default(),
        container: port.container_port.get().copied(),
    });
    let ports: Vec<TaskPort<'_>> = ports.collect();
    let is_on_host_network =
        app.port_mappings().is_empty() && app.networks.items().iter().all(Network::is_host);
    let mut labels = label_texts(labels);
    if labels.keys().any(|key| key.starts_with("HAPROXY_")) {
        // Marathon assigns the service ports. Here they only need to be distinct.
        let numbers: Vec<String> = (1..=ports.len()).map(|number| number.to_string()).collect();
        labels.insert(SERVICE_PORTS.to_owned(), numbers.join(","));
    }
    read(&labels, &TaskPorts { ports, is_on_host_network })
}

fn container_routes(container: &Value) -> Exposures {
    let number = |value: &Value| value.as_u64().and_then(|number| u16::try_from(number).ok());
    let ports = container["endpoints"].as_array().into_iter().flatten().map(|endpoint| TaskPort {
        name: endpoint["name"].as_str().unwrap_or_default(),
        number: number(&endpoint["hostPort"]).unwrap_or_default(),
        container: number(&endpoint["containerPort"]),
    });
    read(&label_texts(&container["labels"]), &TaskPorts { ports: ports.collect(), is_on_host_network: false })
}

/// Labels as Marathon stores them: numbers and booleans become strings.
pub fn label_texts(labels: &Value) -> BTreeMap<String, String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    labels.as_object().into_iter().flatten().map(|(key, value)| (key.clone(), text(value))).collect()
}

fn read(labels: &BTreeMap<String, String>, ports: &TaskPorts<'_>) -> Exposures {
    let mut routes = labels::read(labels, "*");
    routes.close_missing_ports(ports);
    routes
}

/// Where clients reach a route.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Http(RouteAddress),
    /// A port that a label names.
    Port(u16),
    /// The service port of a workload, by its position.
    ServicePort(Key, u16),
}

/// The route that gets the requests for a place.
struct Winner<'a> {
    key: &'a Key,
    weight: i64,
    /// The label that closes it.
    closed_by: Option<&'a String>,
}

/// The winner of each place. As in the gateway, the larger weight wins, and then the workload that had it in `earlier`.
fn winners<'a>(routes: &'a Routes, earlier: &BTreeMap<Place, Winner<'_>>) -> BTreeMap<Place, Winner<'a>> {
    let mut winners = BTreeMap::<Place, Winner<'a>>::new();
    let mut add = |place: Place, rival: Winner<'a>| {
        let rank = |winner: &Winner<'_>| {
            let is_earlier = earlier.get(&place).is_some_and(|former| former.key == winner.key);
            (winner.weight, is_earlier, winner.closed_by.is_none())
        };
        if winners.get(&place).is_none_or(|winner| rank(&rival) > rank(winner)) {
            winners.insert(place, rival);
        }
    };

    for (key, tasks) in routes {
        for (address, route) in tasks.iter().flat_map(Exposures::by_address) {
            add(
                Place::Http(address),
                Winner { key, weight: route.weight, closed_by: route.options.closed_by.as_ref() },
            );
        }

        for route in tasks.iter().flat_map(|task| &task.tcp) {
            let winner = Winner { key, weight: 0, closed_by: None };
            // The service port of an app with a host name is rarely open at the gateway, and doesn't count.
            if route.is_named {
                add(Place::Port(route.listen), winner);
            } else if route.options.is_tcp {
                add(Place::ServicePort(key.clone(), route.listen), winner);
            }
        }
    }
    winners
}

fn problems<'a>(routes: &'a Routes, key: &Key) -> Vec<&'a String> {
    routes.get(key).into_iter().flatten().flat_map(|task| &task.problems).collect()
}

/// For each workload, a mistake by which a working route of `before` is closed or missing in `after`.
fn find_mistakes(before: &Routes, after: &Routes) -> BTreeMap<Key, String> {
    let old_winners = winners(before, &BTreeMap::new());
    let new_winners = winners(after, &old_winners);

    let mut new_problems = BTreeMap::new();
    for key in after.keys() {
        let known = problems(before, key);
        if let Some(problem) = problems(after, key).into_iter().find(|problem| !known.contains(problem)) {
            new_problems.insert(key, problem);
        }
    }

    let mut mistakes = BTreeMap::new();
    for (place, old) in old_winners.iter().filter(|(_, old)| old.closed_by.is_none()) {
        if let Some(new) = new_winners.get(place) {
            if let Some(label) = new.closed_by {
                let problem =
                    problems(after, new.key).into_iter().find(|problem| problem.starts_with(label.as_str()));
                mistakes.insert(new.key.clone(), problem.unwrap_or(label).clone());
            }
            continue;
        }

        // The route is gone. That is on purpose, unless a new mistake explains it.
        for (key, problem) in &new_problems {
            if *key == old.key || may_be_meant_for(&after[*key], place) {
                mistakes.entry(Key::clone(key)).or_insert_with(|| String::clone(problem));
            }
        }
    }
    mistakes
}

/// Whether another workload with a mistake may be meant to take over a place: it has a closed route on that host, or
/// the gateway can't tell what its route is for.
fn may_be_meant_for(tasks: &[Exposures], place: &Place) -> bool {
    let routes = tasks.iter().flat_map(|task| &task.http);
    let closed: Vec<_> = routes.filter(|route| route.options.closed_by.is_some()).collect();
    closed.is_empty()
        || matches!(place, Place::Http(address) if closed.iter().any(|route| route.hosts.contains(&address.host)))
}

#[cfg(test)]
mod tests {
    use compose::stack::Kind;
    use serde_json::json;

    use super::*;

    const RULE: &str = "traefik.http.routers.web.rule";
    const MIDDLEWARES: &str = "traefik.http.routers.web.middlewares";
    const PORT: &str = "traefik.http.services.web.loadbalancer.server.port";
    const SITE: &str = "Host(`a.example`)";
    const OTHER: &str = "Host(`b.example`)";

    /// The routes of apps with two ports, from their labels by id.
    fn stack(apps: &Value) -> Routes {
        let app = |(id, labels): (&String, &Value)| {
            let container = json!({"portMappings": [{"containerPort": 80}, {"containerPort": 81}]});
            let definition = Definition::of_app(&json!({"id": id, "labels": labels, "container": container}));
            (Key::new(Kind::App, id), routes_of(&definition))
        };
        apps.as_object().unwrap().iter().map(app).collect()
    }

    /// The ids of the apps that are refused.
    fn refused(before: &Value, after: &Value) -> String {
        let mistakes = find_mistakes(&stack(before), &stack(after));
        mistakes.into_keys().map(|key| key.id).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_a_mistake_that_closes_a_route_is_refused() {
        let site = json!({"web": {RULE: SITE}});
        for labels in [
            json!({RULE: "Host(``)"}),
            json!({RULE: SITE, MIDDLEWARES: "undefined"}),
            json!({RULE: OTHER, MIDDLEWARES: "undefined"}),
            json!({RULE: SITE, MIDDLEWARES: "sso", "traefik.http.middlewares.sso.forwardauth.address": "x"}),
            json!({RULE: SITE, "traefik.http.routers.web.entrypoints": "admin"}),
            json!({RULE: SITE, PORT: 82}),
            json!({RULE: SITE, PORT: "name:http"}),
            json!({RULE: SITE, "TEPUI_RESPONSE_TIMEOUT": "long"}),
            json!({RULE: SITE, "traefik.http.routers.x.rule": SITE, "traefik.http.routers.x.middlewares": "undefined"}),
            json!({"HAPROXY_2_VHOST": "a.example"}),
            json!({"HAPROXY_0_VHOST": "a.example", "HAPROXY_0_AUTH": "x"}),
        ] {
            let broken = json!({"web": labels});
            assert_eq!(refused(&site, &broken), "web", "{labels}");
            assert_eq!(refused(&json!({}), &broken), "", "{labels}");
            assert_eq!(refused(&broken, &broken), "", "{labels}");
        }
        for labels in [
            json!({}),
            json!({RULE: OTHER}),
            json!({RULE: SITE, PORT: 81}),
            json!({RULE: SITE, "traefik.enable": false}),
            json!({RULE: SITE, "traefik.http.routers.web.tls": true}),
            json!({RULE: SITE, "traefik.http.routers.x.rule": OTHER, "traefik.http.routers.x.middlewares": "undefined"}),
        ] {
            assert_eq!(refused(&site, &json!({"web": labels})), "", "{labels}");
        }
    }

    #[test]
    fn a_restriction_that_the_project_does_not_use_gets_a_remark() {
        const OFFICE: &str = "traefik.http.middlewares.office.ipallowlist.sourcerange";
        let apps = json!({
            "a": {RULE: SITE, OFFICE: "10.0.0.0/8"},
            "b": {RULE: OTHER, OFFICE: "10.0.0.0/8", MIDDLEWARES: "office"},
        });
        let project: Vec<Exposures> = stack(&apps).into_values().flatten().collect();
        assert!(remarks(&project[0], &project).is_empty());
        assert!(remarks(&project[0], &project[..1]).concat().contains("office protects nothing"));
    }

    #[test]
    fn a_route_is_followed_to_another_service() {
        let site = json!({"web": {RULE: SITE}});
        let closed = json!({RULE: SITE, MIDDLEWARES: "undefined"});
        let both = json!({"web": {RULE: SITE}, "app": closed});
        assert_eq!(refused(&site, &json!({"app": {RULE: SITE}})), "");
        assert_eq!(refused(&site, &json!({"app": closed})), "app");
        assert_eq!(refused(&site, &json!({"app": {RULE: "Host(``)"}})), "app");
        assert_eq!(refused(&site, &json!({"app": {RULE: OTHER, MIDDLEWARES: "undefined"}})), "");
        // The older app keeps the host name until it is pruned.
        assert_eq!(refused(&site, &both), "");
        assert_eq!(refused(&both, &json!({"app": closed})), "app");
    }

    #[test]
    fn tcp_routes_and_pods_are_checked() {
        for key in ["HAPROXY_0_PORT", "HAPROXY_GROUP"] {
            let open = json!({"db": {key: "10000"}});
            assert_eq!(
                refused(&open, &json!({"db": {key: "10000", "HAPROXY_0_BIND_ADDR": "10.0.0.1"}})),
                "db"
            );
            assert_eq!(refused(&open, &json!({"db": {}})), "");
        }
        let pod = |labels: Value| {
            let container = json!({"name": "c", "labels": labels, "endpoints": [{"name": "http"}]});
            let definition = Definition::of_app(&json!({"id": "/p", "pod": {"containers": [container]}}));
            Routes::from([(Key::new(Kind::Pod, "/p"), routes_of(&definition))])
        };
        let mistakes = find_mistakes(&pod(json!({RULE: SITE})), &pod(json!({RULE: SITE, PORT: "name:web"})));
        assert!(mistakes.values().any(|problem| problem.contains("the port named 'web'")), "{mistakes:?}");
    }
}
