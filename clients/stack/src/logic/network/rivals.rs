//! Reports the routes that a plan adds although another stack or workload has them.
//!
//! The ingress leaves a route with its first holder. So the new service would get no requests, and then all of the
//! other's when that is stopped. A larger weight or a common deployment group says that the two are meant to share it.

use std::collections::{BTreeMap, BTreeSet};

use api::Count;
use api::definition::Definition;
use compose::stack::Object;
use model::stacks::StackRecord;
use routing::claims::{Claim, TaskClaims, of_plain_routes};
use routing::labels::{self, RouteAddress};

use super::routes::label_texts;
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::{Deployed, Key, Snapshot};

/// The default of the gateway's `--ingress_group`.
const USUAL_GROUP: &str = "external";

type Labels = BTreeMap<String, String>;

/// Where clients reach a route.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Http(RouteAddress),
    /// A port that a label names.
    Port(u16),
}

impl Place {
    fn claim(&self) -> Claim {
        match self {
            Place::Http(address) => Claim::path(&address.host, &address.path),
            Place::Port(port) => Claim::port(*port),
        }
    }
}

/// A route that the stack doesn't have yet.
struct NewRoute<'a> {
    object: &'a Object,
    /// The group of the gateways that would serve it.
    gateways: String,
    place: Place,
    weight: i64,
    deployment_group: Option<String>,
    /// See [`of_plain_routes`].
    is_plain: bool,
}

/// Adds a loss for each new route that another workload serves, or that another stack keeps while it is down.
pub fn check(facts: &Facts, plan: &Plan, findings: &mut Findings) -> Step<()> {
    // Marathon has refused the names of those whom the user may not edit, and no flag accepts that.
    if !findings.errors.is_empty() {
        return Ok(());
    }

    let keys: BTreeSet<Key> = plan.stack.objects.iter().map(Key::of).collect();
    let (stack_workloads, others): (Vec<_>, Vec<_>) =
        facts.snapshot.objects.iter().partition(|(key, deployed)| {
            keys.contains(*key) || deployed.owner() == Some(plan.stack.name.as_str())
        });

    let mut routes = new_routes(plan, &stack_workloads);
    // A stack that is down returns to its names.
    routes.retain(|route| !facts.record.claims.contains(&route.place.claim().to_string()));
    if routes.is_empty() {
        return Ok(());
    }

    let records = facts.stack_records()?;
    let served = served_routes(&routes, &others);
    let mut reported = BTreeSet::new();
    for route in &routes {
        let mut rivals = served.get(&(route.gateways.as_str(), route.place.clone())).into_iter().flatten();
        let obstacle = match rivals.find(|rival| rival.is_in_the_way_of(route)) {
            Some(rival) => Some(rival.describe(&route.place)),
            None => describe_keeper(route, &plan.stack.name, records, &facts.snapshot),
        };
        let Some(obstacle) = obstacle else { continue };

        let (kind, subject, name) = match &route.place {
            Place::Http(RouteAddress { host, path, .. }) => {
                (LossKind::Host, host.to_string(), format!("{host}{}", path.text().trim_end_matches('/')))
            }
            Place::Port(port) => (LossKind::Port, port.to_string(), format!("port {port} of the ingress")),
        };
        if reported.insert((&route.object.id, subject.clone())) {
            let text = format!("{} asks for {name}, which {obstacle}", route.object.id);
            findings.add_loss(kind, subject, route.object.location.problem(text));
        }
    }
    Ok(())
}

/// The labels of an app, or of each container of a pod.
fn task_labels(definition: &Definition) -> Vec<Labels> {
    if let Some(app) = definition.app()
        && !app.pod.is_set()
    {
        return vec![label_texts(&app.labels.to_json().unwrap_or_default())];
    }

    let json = definition.to_json();
    // Marathon lists a pod as an app, with its definition in `pod`.
    let containers = json["containers"].as_array().or(json["pod"]["containers"].as_array());
    containers.into_iter().flatten().map(|container| label_texts(&container["labels"])).collect()
}

/// The places that a task has at the gateways of a group, with its weights.
fn places(task: &Labels, gateways: &str) -> Vec<(Place, i64)> {
    let routes = labels::read(task, gateways);
    let http = routes.by_address().into_iter().map(|(address, route)| (Place::Http(address), route.weight));
    let ports = routes.tcp.iter().filter(|route| route.is_named).map(|route| (Place::Port(route.listen), 0));
    http.chain(ports).collect()
}

/// Whether a label names the groups of gateways that serve an app, or one of its ports.
pub fn is_group_key(key: &str) -> bool {
    key.starts_with("HAPROXY_") && key.ends_with("_GROUP") && !key.contains("DEPLOYMENT")
}

/// The usual group of gateways, and those that the labels name.
fn gateway_groups(task: &Labels) -> BTreeSet<&str> {
    let lists = task.iter().filter(|(key, _)| is_group_key(key)).map(|(_, list)| list);
    lists.flat_map(|list| list.split(',')).map(str::trim).chain([USUAL_GROUP]).collect()
}

/// The routes of the selected objects that none of the stack's `workloads` has.
fn new_routes<'a>(plan: &'a Plan, workloads: &[(&Key, &Deployed)]) -> Vec<NewRoute<'a>> {
    let deployed: Vec<Labels> =
        workloads.iter().flat_map(|(_, workload)| task_labels(&workload.definition)).collect();
    let mut old_places = BTreeMap::<String, BTreeSet<Place>>::new();

    let mut routes = Vec::new();
    for object in plan.stack.objects.iter().filter(|object| !plan.skipped.contains(&object.id)) {
        for task in task_labels(&object.definition).iter().filter(|task| labels::has_any(task)) {
            let plain = of_plain_routes(task);
            for gateways in gateway_groups(task) {
                let known = old_places.entry(gateways.to_owned()).or_insert_with(|| {
                    deployed.iter().flat_map(|old| places(old, gateways)).map(|(place, _)| place).collect()
                });
                for (place, weight) in places(task, gateways) {
                    if !known.contains(&place) {
                        routes.push(NewRoute {
                            object,
                            gateways: gateways.to_owned(),
                            is_plain: plain.contains(&place.claim()),
                            place,
                            weight,
                            deployment_group: labels::deployment_group(task).map(str::to_owned),
                        });
                    }
                }
            }
        }
    }
    routes
}

/// A workload outside of the stack, at one of its places.
struct Rival<'a> {
    key: &'a Key,
    stack: Option<&'a str>,
    weight: i64,
    deployment_group: Option<String>,
}

impl Rival<'_> {
    fn is_in_the_way_of(&self, route: &NewRoute<'_>) -> bool {
        let is_partner = self.deployment_group.is_some() && self.deployment_group == route.deployment_group;
        !is_partner && self.weight >= route.weight
    }

    fn describe(&self, place: &Place) -> String {
        let id = &self.key.id;
        let holder = match self.stack {
            Some(stack) => format!("{id} of the stack {stack}"),
            None => id.clone(),
        };
        let remedy = match place {
            Place::Http(_) => {
                "use another host name, or stop that service first, or give yours a larger weight"
            }
            Place::Port(_) => "use another port, or stop that service first",
        };
        format!("{holder} serves; {remedy}")
    }
}

/// The routes of the workloads that aren't stopped, at the gateways of the new `routes`.
fn served_routes<'a>(
    routes: &'a [NewRoute<'_>],
    workloads: &[(&'a Key, &'a Deployed)],
) -> BTreeMap<(&'a str, Place), Vec<Rival<'a>>> {
    let groups: BTreeSet<&str> = routes.iter().map(|route| route.gateways.as_str()).collect();
    let running = workloads.iter().filter(|(_, workload)| workload.definition.count() != Count::Number(0));

    let mut served = BTreeMap::<_, Vec<_>>::new();
    for &(key, workload) in running {
        for task in task_labels(&workload.definition) {
            for &gateways in &groups {
                for (place, weight) in places(&task, gateways) {
                    let deployment_group = labels::deployment_group(&task).map(str::to_owned);
                    let rival = Rival { key, stack: workload.owner(), weight, deployment_group };
                    served.entry((gateways, place)).or_default().push(rival);
                }
            }
        }
    }
    served
}

/// Names another stack that has the route in its record, but no longer in any workload.
fn describe_keeper(
    route: &NewRoute<'_>,
    stack: &str,
    records: &[StackRecord],
    snapshot: &Snapshot,
) -> Option<String> {
    if !route.is_plain {
        return None;
    }

    let claim = route.place.claim();
    let is_in_use = |record: &StackRecord| {
        let workloads = snapshot.owned_by(&record.name).map(|key| &snapshot.objects[key].definition);
        workloads.flat_map(task_labels).any(|task| TaskClaims::at_gateway(&task).explicit.contains(&claim))
    };
    let text = claim.to_string();
    let keeper = records
        .iter()
        .find(|record| record.name != stack && record.claims.contains(&text) && !is_in_use(record))?;
    Some(format!(
        "the stack {name} keeps while it is down; use another host name, or run `tepui claim release 'host:{}' /{name}`",
        claim.host_name()?,
        name = keeper.name
    ))
}

#[cfg(test)]
mod tests {
    use compose::stack::LABEL;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures;

    const RULE: &str = "traefik.http.routers.web.rule";
    const SITE: &str = "Host(`shop.example`)";
    const GROUP: &str = "HAPROXY_DEPLOYMENT_GROUP";

    /// The app `/STACK/web`.
    fn app(stack: &str, mut labels: Value) -> Value {
        labels[LABEL] = json!(stack);
        json!({"id": format!("/{stack}/web"), "labels": labels})
    }

    fn haproxy(group: &str, key: &str, value: &str) -> Value {
        json!({"HAPROXY_GROUP": group, "HAPROXY_0_VHOST": "shop.example", key: value})
    }

    /// The losses of deploying the stack `shop`. The records of the stacks in `keepers` have `shop.example`.
    fn losses(files: Value, deployed: Value, keepers: &[&str]) -> String {
        let record = |name: &&str| StackRecord {
            name: (*name).to_owned(),
            claims: ["host:shop.example", "path:shop.example/"].map(str::to_owned).into(),
            ..StackRecord::default()
        };
        let mut facts = Facts { snapshot: fixtures::snapshot(deployed), ..Facts::default() };
        facts.record = keepers.iter().find(|name| **name == "shop").map(record).unwrap_or_default();
        facts.answers.stack_records = Some(keepers.iter().map(record).collect());

        let plan = Plan { stack: fixtures::stack(files), ..Plan::default() };
        let mut findings = Findings::default();
        check(&facts, &plan, &mut findings).unwrap();
        let lines = findings.losses.iter().map(|loss| format!("{}: {}", loss.subject, loss.problem.message));
        lines.collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn a_route_that_another_workload_serves_is_a_loss() {
        let staging = app("shop", json!({RULE: "Host(`staging.example`)"}));
        let cluster = json!([staging, app("prod", json!({RULE: SITE}))]);
        let pod = json!({"id": "/shop/pod", "containers": [{"name": "c", "labels": {RULE: SITE}}]});
        for file in [
            app("shop", json!({RULE: "Host(`staging.example`) || Host(`Shop.Example`)"})),
            app("shop", haproxy("external", GROUP, "other")),
            pod,
        ] {
            let losses = losses(json!([file]), cluster.clone(), &[]);
            assert!(losses.starts_with("shop.example: /shop/") && losses.lines().count() == 1, "{losses}");
            assert!(
                losses.contains("asks for shop.example, which /prod/web of the stack prod serves"),
                "{losses}"
            );
        }

        let outside = json!([{"id": "/web", "labels": {RULE: SITE}}]);
        assert!(
            losses(json!([app("shop", json!({RULE: SITE}))]), outside, &[]).contains("which /web serves")
        );

        let port = json!({"HAPROXY_GROUP": "external", "HAPROXY_0_PORT": "10000"});
        let losses = losses(json!([app("shop", port.clone())]), json!([app("prod", port)]), &[]);
        assert!(losses.starts_with("10000: /shop/web asks for port 10000"), "{losses}");
    }

    #[test]
    fn canaries_maintenance_pages_and_switches_pass() {
        let site = json!({RULE: SITE});
        let prod = app("prod", site.clone());
        let mut stopped = prod.clone();
        stopped["instances"] = json!(0);
        let sibling = json!({"id": "/shop/old", "labels": {LABEL: "shop", RULE: SITE}});
        let canary = json!({RULE: SITE, GROUP: "site"});

        for (labels, deployed) in [
            (site.clone(), json!([sibling])),
            (canary.clone(), json!([app("prod", canary)])),
            (haproxy("external", "HAPROXY_0_BACKEND_WEIGHT", "1"), json!([prod])),
            (haproxy("external", "HAPROXY_0_PATH", "/api"), json!([prod])),
            (site.clone(), json!([stopped])),
            // The conflict exists already.
            (site.clone(), json!([prod, app("shop", site)])),
            (haproxy("internal", "V", "1"), json!([app("prod", haproxy("external", "V", "1"))])),
        ] {
            assert_eq!(losses(json!([app("shop", labels.clone())]), deployed, &[]), "", "{labels}");
        }
    }

    #[test]
    fn a_stack_that_is_down_keeps_its_routes_if_its_record_has_them() {
        let files = || json!([app("shop", json!({RULE: SITE}))]);
        let refusal = losses(files(), json!([]), &["team/prod"]);
        assert!(refusal.ends_with("`tepui claim release 'host:shop.example' /team/prod`"), "{refusal}");

        let mut stopped = app("prod", json!({RULE: SITE}));
        stopped["instances"] = json!(0);
        assert_eq!(losses(files(), json!([]), &[]), "");
        assert_eq!(losses(files(), json!([stopped]), &["prod"]), "");
        assert_eq!(losses(files(), json!([app("prod", json!({RULE: SITE}))]), &["prod", "shop"]), "");
        for (key, value) in [("HAPROXY_0_BACKEND_WEIGHT", "1"), ("HAPROXY_0_PATH", "/api"), (GROUP, "site")] {
            let files = json!([app("shop", haproxy("external", key, value))]);
            assert_eq!(losses(files, json!([]), &["prod"]), "", "{key}");
        }
    }
}
