//! Checks the names that a change claims: host names, paths, ports, VIPs, service and DNS names.

use std::collections::BTreeMap;
use std::time::Duration;

use model::services::STACK_LABEL;
use routing::claims::{Claim, Kind, NameHolders, of_plain_routes};
use routing::dns_labels::LabelRule;
use routing::labels::deployment_group;
use routing::warning::RouteWarning;
use scheduling::stack_volumes;
use security::access::Path;
use serde::Deserialize;
use wire::query::encode;

use super::Refusal;
use super::route_checks::{find_closed_route, find_idle_restriction};
use super::server::{Api, ApiRequest};
use crate::logic::{Change, PathId, Spec, View};
use crate::service::AppClaims;

const MASTER_TIMEOUT: Duration = Duration::from_secs(3);

/// The response to `GET /claims`.
#[derive(Deserialize)]
struct ClaimList {
    claims: Vec<ListedClaim>,
}

#[derive(Deserialize)]
struct ListedClaim {
    name: String,
    path: String,
    source: String,
}

impl Api {
    /// Refuses a change that exceeds the limits of an app, has a harmful mistake in its labels, or adds a name that it
    /// can't have. Names that an app has already aren't checked, so it can always be scaled and repaired.
    pub(super) async fn check_claims(
        &self,
        request: &ApiRequest,
        view: &View,
        change: &Change,
    ) -> Result<(), Refusal> {
        let framework = &self.config.service.framework_name;
        let claims_client = &request.leader.claims;
        let is_active = claims_client.is_active();

        let mut added = AppClaims::new();
        for (id, app) in &change.apps {
            let current_spec = view.run_spec(id).map(|(_, goal)| &*goal.spec);
            let Some(target) = app.target.as_ref().filter(|target| current_spec != Some(&target.spec)) else {
                continue;
            };
            if let Some(excess) = target.spec.label_claims(framework).excess {
                return Err(Refusal::rule("/labels", format!("{id}: {excess}")).about(id));
            }

            let stored = view.apps.get(id).map(|app| &**app);
            let mut mistake = find_idle_restriction(stored, &target.spec);
            // Other clients than the CLI and the console may mean the labels for a marathon-lb of their own.
            if mistake.is_none() && request.treats_pods_as_apps() {
                mistake = stored.and_then(|app| find_closed_route(app, &target.spec));
            }
            if let Some(mistake) = mistake {
                request.check_change(change)?;
                return Err(Refusal::rule("/labels", format!("{id}: {mistake}")).about(id));
            }

            if is_active {
                let held = current_spec.map(|spec| spec.claims(id, framework)).unwrap_or_default();
                added.insert(id.clone(), &target.spec.claims(id, framework) - &held);
            }
        }

        added.retain(|_, claims| !claims.is_empty());
        if added.is_empty() {
            return Ok(());
        }

        // Permissions are checked before the master is asked about the names.
        request.check_change(change)?;
        let Some(why) = claims_client.refusal(&added).await else {
            Box::pin(self.check_holders(request, &added)).await?;
            return Box::pin(self.check_kept(request, change, &added)).await;
        };

        if request.is_dry_run() {
            // The master's objection is only a text, so the app is found by asking for each one.
            for (id, claims) in added {
                let app_claims = AppClaims::from([(id.clone(), claims)]);
                if let Some(why) = claims_client.refusal(&app_claims).await {
                    return Err(Refusal::rule("/", why).about(&id));
                }
            }
        }
        Err(Refusal::rule("/", why))
    }

    /// Refuses new host names of workloads and stacks that the client may not edit.
    async fn check_holders(&self, request: &ApiRequest, added: &AppClaims) -> Result<(), Refusal> {
        let may_edit = |path: &str| stack_volumes::may_edit(&request.rights, path);
        let mut teams = BTreeMap::<Path, NameHolders>::new();
        for (id, names) in added {
            let team = Path::of(id.as_str()).top_level();
            if may_edit(team.as_str()) || !names.iter().any(Claim::is_ownable) {
                continue;
            }
            if !teams.contains_key(&team) {
                let path = format!("/claims?holders={}", encode(team.as_str()));
                let Some(holders) = self.context.master.get(&path, MASTER_TIMEOUT).await else {
                    return Err(unknown_holders(id));
                };
                teams.insert(team.clone(), holders);
            }
            let checked = teams[&team].check(names, &may_edit);
            checked.map_err(|owned| Refusal::new(403, owned.to_string()).about(id))?;
        }
        Ok(())
    }

    /// Refuses the routes that a stack keeps while it is down to workloads outside of stacks. The planner judges those of
    /// other stacks, and the checks above those that the client may not edit.
    async fn check_kept(
        &self,
        request: &ApiRequest,
        change: &Change,
        added: &AppClaims,
    ) -> Result<(), Refusal> {
        let mut routes = BTreeMap::<String, (Claim, &PathId)>::new();
        for (id, names) in added {
            let Some(target) = change.apps.get(id).and_then(|app| app.target.as_ref()) else { continue };
            if !target.spec.labels.contains_key(STACK_LABEL) {
                let plain =
                    target.spec.named_tasks().into_iter().flat_map(|task| of_plain_routes(&task.labels));
                routes.extend(
                    plain.filter(|name| names.contains(name)).map(|name| (name.to_string(), (name, id))),
                );
            }
        }
        let Some((_, first_id)) = routes.values().next() else { return Ok(()) };

        let list: Option<ClaimList> = self.context.master.get("/claims?source=stack", MASTER_TIMEOUT).await;
        for ListedClaim { name, path, source } in list.ok_or_else(|| unknown_holders(first_id))?.claims {
            if source == "stack"
                && let Some((route, id)) = routes.get(&name)
                && stack_volumes::may_edit(&request.rights, &path)
            {
                let why = format!(
                    "{id}: the stack {path} keeps {name} while it is down; choose another host name, or run: tepui claim \
                     release 'host:{}' {path}",
                    route.host_name().unwrap_or_default()
                );
                return Err(Refusal::rule("/labels", why).about(id));
            }
        }
        Ok(())
    }
}

fn unknown_holders(id: &PathId) -> Refusal {
    Refusal::new(503, format!("the master doesn't say whether the host names of {id} are in use; try again"))
}

/// Warns if another app has the same DNS name, as `/web-shop` and `/shop/web` do. Only a change of one app is checked.
pub(super) fn dns_warning(view: &View, apps: &[PathId]) -> Option<String> {
    let [id] = apps else { return None };
    let label = |id: &PathId| LabelRule::default().label(&id.task_name());
    // Ids with the same DNS name differ only in separators, so a cheap checksum of the other bytes rules out most apps.
    let checksum =
        |id: &PathId| id.as_str().bytes().filter(u8::is_ascii_alphanumeric).map(usize::from).sum::<usize>();
    let app_checksum = checksum(id);
    let name = label(id);
    let mut others = view.run_specs_below(&PathId::root()).map(|(other, ..)| other);
    let other =
        others.find(|other| checksum(other) == app_checksum && *other != id && label(other) == name)?;
    Some(format!("{id} and {other} have the same DNS name {name}: it resolves to the instances of both"))
}

/// Explains why the gateway disables routes of an app.
pub(super) fn closed_routes(view: &View, id: &PathId) -> Vec<RouteWarning> {
    let tasks = view.run_spec(id).into_iter().flat_map(|(_, goal)| goal.spec.gateway_routes("*"));
    let problems = tasks.flat_map(|routes| routes.problems);
    problems.map(|problem| RouteWarning::Closed { app: id.to_string(), problem }).collect()
}

/// Warns about labels that disable an ingress route, and about names that another visible app claims, too.
pub(super) fn warnings(view: &View, apps: &[PathId]) -> Vec<String> {
    let by_app = route_warnings(view, apps);
    dns_warning(view, apps).into_iter().chain(by_app.values().flatten().map(ToString::to_string)).collect()
}

/// The warnings about the routes of each of these apps, from one pass over all apps.
pub(super) fn route_warnings<'a>(view: &View, apps: &'a [PathId]) -> BTreeMap<&'a PathId, Vec<RouteWarning>> {
    let mut warnings = BTreeMap::<_, Vec<_>>::new();
    let mut claimants = BTreeMap::<&Claim, Vec<(&PathId, &Spec)>>::new();
    for id in apps {
        let Some((_, goal)) = view.run_spec(id) else { continue };
        warnings.entry(id).or_default().extend(closed_routes(view, id));
        for claim in goal.spec.gateway_claims() {
            claimants.entry(claim).or_default().push((id, &goal.spec));
        }
    }
    if claimants.is_empty() {
        return warnings;
    }

    for (other, _, goal) in view.run_specs_below(&PathId::root()) {
        let group = deployment_group(&goal.spec.labels);
        let is_rival = |(id, spec): &&(&PathId, &Spec)| {
            *id != other && (group.is_none() || deployment_group(&spec.labels) != group)
        };
        let conflict = goal.spec.gateway_claims().iter().find_map(|claim| {
            let (id, _) = claimants.get(claim)?.iter().find(is_rival)?;
            let effect = match claim.kind() {
                Kind::Service => "requests go to either app",
                _ => "only the app with the larger weight, or else the one that had it first, gets the traffic; if that app is \
                      stopped or removed, the other one gets it",
            };
            let conflict = format!("{claim}: {effect}");
            Some((*id, RouteWarning::Rival { app: id.to_string(), rival: other.to_string(), conflict }))
        });
        if let Some((id, warning)) = conflict {
            warnings.entry(id).or_default().push(warning);
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::api::change::update_group;
    use crate::api::schema::Cluster;
    use crate::logic::{Event, Request, Settings, State, StoredState};

    #[test]
    fn claim_conflicts_are_only_warnings_without_teams() {
        let now = model::Moment::from_micros(1_500_000_000_000_000);
        let mut state = State::new(Settings::default(), 1);
        state.step(
            now,
            Event::Elected(Box::new(StoredState { epoch: 1, ..StoredState::default() })),
            &mut Vec::new(),
        );
        let blue_green = json!({"HAPROXY_0_VHOST": "blog.example", "HAPROXY_DEPLOYMENT_GROUP": "blog"});
        let apps = [
            ("web", json!({"HAPROXY_0_VHOST": "shop.example"})),
            ("canary", json!({"traefik.frontend.rule": "Host:Shop.Example"})),
            ("api", json!({"HAPROXY_0_VHOST": "shop.example", "HAPROXY_0_PATH": "/api"})),
            ("blue", blue_green.clone()),
            ("green", blue_green),
            ("a.b", json!({})),
            ("a-b", json!({})),
            ("bad", json!({"HAPROXY_0_VHOST": "a b"})),
        ];
        let apps = apps.map(|(id, labels)| json!({"id": id, "cmd": "run 1", "labels": labels}));
        let cluster = Cluster { role: "*".to_owned(), ..Cluster::default() };
        let change = update_group(&state.view(), &cluster, None, &json!({"id": "/g", "apps": apps})).unwrap();
        state.step(now, Event::Request(1, Request::Change(change)), &mut Vec::new());
        let of = |id: &str| warnings(&state.view(), &[PathId::new(id)]).join("\n");
        assert!(of("/g/canary").contains("/g/canary and /g/web both claim path:shop.example/:"));
        assert!(of("/g/a-b").contains("/g/a.b have the same DNS name a-b-g"));
        assert!(of("/g/bad").contains("closes a route of /g/bad: HAPROXY_0_VHOST"));
        assert_eq!([of("/g/api"), of("/g/green")], ["", ""]);
    }
}
