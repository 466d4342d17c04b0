//! Requests for the overview of apps and for their addresses, which commands, the web console and scripts use.

use std::collections::BTreeSet;
use std::time::Duration;

use api::secret_users::{Definition, Definitions, Sources, Workload, WorkloadKind};
use axum::response::Response;
use model::overview::{Agents, Explanation, ListQuery, STACK_LABEL, UNKNOWN_STATE, VirtualAddresses};
use model::problems::Problem;
use model::volumes::VolumeList;
use routing::default_route::{IngressInfo, label_key};
use security::access::Path;
use serde_json::{Value, json};

use super::Refusal;
use super::admission::{check_stored, limit_problems, policy_problems, remedy};
use super::json::{
    Rivals, addresses, dns_names, running_instances, stopped_hosts, vip_ports, wanted_services,
};
use super::server::{Api, ApiRequest, ok};
use crate::logic::spec::Spec;
use crate::logic::{PathId, View};

/// Timeout for the master's lists.
pub(super) const MASTER_TIMEOUT: Duration = Duration::from_secs(2);

impl Api {
    /// The ids of the agents that don't answer the master; none if the master doesn't answer either.
    pub(super) async fn silent_agents(&self) -> BTreeSet<String> {
        let list: Option<VolumeList> = self.context.master.get("/volumes?path=/", MASTER_TIMEOUT).await;
        list.into_iter().flat_map(|list| list.down).collect()
    }

    /// The apps on agents that are not back since the master's election. The master doesn't know their tasks.
    pub(super) async fn cut_off_apps(&self, request: &ApiRequest) -> Vec<Problem> {
        let page = "/overview/agents?state=recovered&limit=1000";
        let Some(Agents { agents, .. }) = self.context.master.get(page, MASTER_TIMEOUT).await else {
            return Vec::new();
        };
        request.view().cut_off_problems(&agents.into_iter().map(|agent| agent.id).collect())
    }

    /// What a command needs to know to give an app at `path` a default route.
    fn ingress_info(&self, request: &ApiRequest, path: &str) -> IngressInfo {
        let owner = Path::of(path).top_level();
        let teams = request.grants.team_paths();
        let unfiltered_view = request.leader.event_loop.view();
        let mut taken_ports = self.config.ingress_ports.clone();
        taken_ports.retain(|port| {
            let key = label_key(*port);
            unfiltered_view
                .run_specs_below(&PathId::root())
                .any(|(_, _, goal)| goal.spec.labels.contains_key(&key))
        });

        IngressInfo {
            ports: self.config.ingress_ports.clone(),
            taken_ports,
            has_teams: !teams.is_empty(),
            is_team: request.rights.shows(&owner) && teams.contains(&owner),
        }
    }

    /// The addresses of a stack's apps and pods by id, without the ports of their instances and the IPs of VIPs.
    fn stack_addresses(&self, view: &View, stack: &str) -> Value {
        let (mut ids, mut specs) = (Vec::new(), Vec::<&Spec>::new());
        for (id, _, goal) in view.run_specs_below(&PathId::root()) {
            if goal.spec.labels.get(STACK_LABEL).is_some_and(|name| name == stack) {
                ids.push(id);
                specs.push(&goal.spec);
            }
        }

        let rivals = Rivals::new(view, &specs);
        let (framework, gateway) = (&self.config.service.framework_name, self.config.gateway.get().copied());
        let mut lists = json!({});
        for (id, spec) in ids.into_iter().zip(specs) {
            let mut list = addresses(spec, &[], framework, gateway, &VirtualAddresses::default());
            rivals.mark_lost_addresses(id, &mut list["addresses"]);
            lists[id.as_str()] = json!({"addresses": list["addresses"]});
        }
        lists
    }

    /// `GET /overview/addresses?id=/web`, of apps and pods. With `stopped=GROUP`, gateways get the host names of the apps
    /// without instances, and with `wanted` the services that hold their routes. With `default_route=PATH`, commands
    /// get an [`IngressInfo`]. With `stack=NAME`, the console gets the addresses of a stack's apps.
    pub(super) async fn addresses(&self, request: &ApiRequest) -> Result<Response, Refusal> {
        if let Some(group) = request.parameters.get("stopped") {
            return Ok(ok(&json!(stopped_hosts(&request.view(), group))));
        }

        if request.parameters.get("wanted").is_some() {
            return Ok(ok(&json!(wanted_services(&request.view()))));
        }

        if let Some(path) = request.parameters.get("default_route") {
            let info = self.ingress_info(request, path);
            return Ok(ok(&json!(info)));
        }

        if let Some(stack) = request.parameters.get("stack") {
            return Ok(ok(&self.stack_addresses(&request.view(), stack)));
        }

        let id = PathId::new(request.parameters.get("id").unwrap_or_default().trim());
        let view = request.view();
        let (_, goal) = view.run_spec(&id).ok_or_else(|| Refusal::no_app(&id, None))?;
        let framework = &self.config.service.framework_name;
        let gateway = self.config.gateway.get().copied();
        let vips = if vip_ports(&goal.spec, framework).is_empty() {
            VirtualAddresses::default()
        } else {
            self.context.master.get("/virtual_addresses", MASTER_TIMEOUT).await.unwrap_or_default()
        };

        let mut answer = addresses(&goal.spec, &running_instances(&view, &id), framework, gateway, &vips);
        Rivals::new(&view, &[&goal.spec]).mark_lost_addresses(&id, &mut answer["addresses"]);
        answer["names"] = json!(dns_names(&id, &goal.spec, framework));
        Ok(ok(&answer))
    }
}

impl ApiRequest {
    /// `GET /overview/apps`: `q`, `state`, `stack`, `id`, `offset`, `limit`.
    pub(super) fn overview(&self, silent_agents: &BTreeSet<String>) -> Response {
        let query = ListQuery::new(|name| self.parameters.get(name));
        let id = self.parameters.get("id").map(str::trim).filter(|id| !id.is_empty()).map(PathId::new);
        let mut overview = self.view().overview(self.now, &query, id.as_ref(), silent_agents);
        overview.problem = self.leader.event_loop.problem();
        if let (Some(id), Some(details)) = (&id, &mut overview.details) {
            details.explanation = match overview.apps.first() {
                Some(app) if app.state == UNKNOWN_STATE => Explanation::new(app.headline.clone())
                    .with_remedy(
                        "Have that host started. Only an instance without volumes is replaced elsewhere.",
                    ),
                _ => self.explanation(id),
            };
        }
        let mut body = json!(overview);
        if overview.details.is_some()
            && let Some(id) = id
        {
            body["waits_for_quota_or_volumes"] = self.view().waits_for_quota_or_volumes(self.now, &id).into();
        }
        ok(&body)
    }

    /// `GET /overview/problems`
    pub(super) fn problems(&self, mut problems: Vec<Problem>) -> Response {
        problems.extend(self.view().problems(self.now));
        problems.extend(limit_problems(&self.view(), &self.grants));
        problems.extend(policy_problems(&self.view(), &self.grants, &problems));
        problems.extend(serving::problems::ended_loops());
        ok(&json!(self.leader.event_loop.problem_list("marathon", problems, &self.rights)))
    }

    /// `GET /overview/secrets`
    pub(super) fn secret_users(&self) -> Response {
        let view = self.view();
        let mut workloads = Vec::new();
        for (id, _, goal) in view.run_specs_below(&PathId::root()) {
            let spec = &goal.spec;
            let sources: Sources = spec.tasks().flat_map(|container| spec.secret_uses(container)).collect();
            if !sources.is_empty() {
                let kind = if spec.is_pod() { WorkloadKind::Pod } else { WorkloadKind::App };
                let workload = Workload { kind, name: id.to_string(), path: id.to_string() };
                workloads.push(Definition { workload, sources });
            }
        }
        let framework = view.framework.as_ref().map_or("", |id| id.as_str()).to_owned();
        ok(&json!(Definitions { framework, runs_apps: true, workloads }))
    }

    /// Explains an app's state. A problem of the scheduler itself takes precedence, then a violated workload policy.
    pub(super) fn explanation(&self, id: &PathId) -> Explanation {
        let view = self.view();
        let mut explained = view.explanation(self.now, id, true);
        if let Some((_, goal)) = view.run_spec(id)
            && let Err(why) = check_stored(&view, &self.grants, id, &goal.spec)
        {
            explained = Explanation::new(format!("no new instance can be launched: {why}")).with_remedy(
                format!("Running instances stay; {}.", remedy(&view, &self.grants, id, &goal.spec)),
            );
        }
        if let Some(problem) = self.leader.event_loop.problem() {
            explained = Explanation::new(problem).with_remedy(format!(
                "Tasks keep running, but none is started or stopped. The last known state: {}.",
                explained.headline
            ));
        }
        explained.remedies.extend(super::claims::closed_routes(&view, id).iter().map(ToString::to_string));
        explained
    }
}
