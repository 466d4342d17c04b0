//! `POST /v2/apps?dryRun=true`: the dry run of many apps and pods at once, which is the plan of `tepui apply`.

use std::collections::BTreeMap;

use axum::response::Response;
use model::networks::Subnet;
use model::overview::OverlayNetwork;
use scheduling::json::ObjectNames;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Refusal;
use super::change::{Update, update_listed_app, update_pod};
use super::claims::{dns_warning, route_warnings};
use super::dry_run::{DryRun, dry_run_response};
use super::networks::MakeChange;
use super::refusal::INVALID_OBJECT;
use super::schema::{APP, Cluster, POD};
use super::server::{Api, ApiRequest};
use crate::logic::{Change, PathId, View};

/// The body of the request.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Stack {
    apps: Vec<Value>,
    pods: Vec<Value>,
    networks: Vec<OverlayNetwork>,
    secrets: Vec<String>,
}

/// What the client will create before it makes a change. The checks treat it as existing.
#[derive(Default)]
pub(super) struct Planned {
    pub networks: Vec<OverlayNetwork>,
    /// The paths of secrets.
    pub secrets: Vec<String>,
    /// Whether the client may still push the images.
    pub has_images: bool,
}

impl Stack {
    fn read(body: Value) -> Result<Stack, Refusal> {
        let refuse = |why: String| {
            Refusal::new(
                400,
                format!("This dry run takes apps, pods, networks and secrets ({why}); nothing was changed"),
            )
        };
        if !body.is_object() {
            return Err(refuse("expected an object".to_owned()));
        }
        let mut stack: Stack = serde_json::from_value(body).map_err(|why| refuse(why.to_string()))?;
        for network in &mut stack.networks {
            let subnet = network.subnet.parse::<Subnet>().map_err(|why| refuse(why.into()))?;
            if network.gateway.is_empty() {
                network.gateway = subnet.first().to_string();
            }
        }
        Ok(stack)
    }

    /// The change of all apps and pods. The error has the details of all invalid ones.
    fn change(&self, view: &View, cluster: &Cluster, update: Update) -> Result<Change, Refusal> {
        let mut change = Change::default();
        let mut details = Vec::new();
        for (list, definitions) in [("apps", &self.apps), ("pods", &self.pods)] {
            for (i, definition) in definitions.iter().enumerate() {
                let outcome = match id_of(definition) {
                    None => Err(Refusal::rule("/id", "an id is needed")),
                    Some(id) if change.apps.contains_key(&id) => {
                        Err(Refusal::rule("/id", format!("{id} is listed twice")))
                    }
                    Some(id) if list == "pods" => update_pod(view, cluster, &id, definition),
                    Some(id) => update_listed_app(view, cluster, &id, definition, update),
                };
                match outcome {
                    Ok(app_change) => change.apps.extend(app_change.apps),
                    Err(refusal) => details.extend(details_below(&format!("/{list}({i})"), &refusal)),
                }
            }
        }
        if details.is_empty() {
            return Ok(change);
        }
        Err(Refusal::with_body(422, json!({"message": INVALID_OBJECT, "details": details})))
    }
}

fn id_of(definition: &Value) -> Option<PathId> {
    definition["id"].as_str().map(PathId::new)
}

/// The details of a refusal of one definition, with paths from the root of the body.
fn details_below(item_path: &str, refusal: &Refusal) -> Vec<Value> {
    let Some(details) = refusal.body["details"].as_array() else {
        return vec![json!({"path": item_path, "errors": [refusal.body["message"]]})];
    };
    let detail = |detail: &Value| {
        let path = detail["path"].as_str().filter(|path| *path != "/").unwrap_or_default();
        json!({"path": format!("{item_path}{path}"), "errors": detail["errors"]})
    };
    details.iter().map(detail).collect()
}

impl Api {
    /// `POST /v2/apps?dryRun=true`. A refusal that is about one app or pod gets its `id` in the body.
    pub(super) async fn plan_stack(&self, request: &ApiRequest) -> Result<Response, Refusal> {
        self.try_stack(request).await.map_err(|mut refusal| {
            if let Some(id) = refusal.object.take() {
                refusal.body["id"] = json!(id);
            }
            refusal
        })
    }

    /// Checks all definitions of a stack as one change, and describes the change's effect on each app and pod.
    async fn try_stack(&self, request: &ApiRequest) -> Result<Response, Refusal> {
        let mut stack = Stack::read(request.json()?)?;
        if stack.apps.is_empty() && stack.pods.is_empty() {
            return Ok(dry_run_response(&json!({"steps": [], "apps": [], "pods": []})));
        }

        let planned = Planned {
            networks: std::mem::take(&mut stack.networks),
            secrets: std::mem::take(&mut stack.secrets),
            has_images: true,
        };
        let view = request.view();
        let make: &MakeChange<'_> = &|view, cluster| stack.change(view, cluster, request.update());
        let change = self.make_change(request, &view, make, &planned).await?;
        request.check_change(&change)?;
        let force = request.parameters.is_set("force", false);
        let dry_run = DryRun::new(&view, request.now, Change { force, ..change })?;

        let ids: Vec<PathId> = stack.apps.iter().chain(&stack.pods).filter_map(id_of).collect();
        let route_warnings = route_warnings(&dry_run.after, &ids);
        let explains_warnings = request.parameters.all("embed").any(|part| part == "routeWarnings");
        let mut blockers = BTreeMap::new();
        if request.parameters.all("embed").any(|part| part == "blocker") {
            for id in &ids {
                blockers.insert(id, self.find_blocker(request, &dry_run.after, id).await);
            }
        }

        let describe = |names: &'static ObjectNames, definition: &Value| {
            let id = id_of(definition)?;
            let mut ignored =
                self.ignored_fields(&dry_run.after, names, definition, std::slice::from_ref(&id));
            let about_routes = route_warnings.get(&id).map(Vec::as_slice).unwrap_or_default();
            ignored.extend(dns_warning(&dry_run.after, &ids));
            ignored.extend(about_routes.iter().map(ToString::to_string));
            ignored.extend(request.image_warnings_of(&id));

            let mut item = dry_run.of_app(&view, request.now, &id, ignored);
            item["isNew"] = view.run_spec(&id).is_none().into();
            // A change may return to the config of instances that a running deployment would have replaced.
            let unrecognized = view.count_unrecognized(&id, dry_run.replaces(&view, &id));
            if unrecognized > 0 {
                item["unrecognizedInstances"] = unrecognized.into();
            }
            if let Some(((_, old), (_, new))) = view.run_spec(&id).zip(dry_run.after.run_spec(&id))
                && old.spec.keeps_roots()
            {
                item["restartKeepsRoots"] = new.spec.may_reuse_roots(&old.spec).into();
            }
            if dry_run.after.run_spec(&id).is_some_and(|(_, new)| view.can_keep_instances(&id, new)) {
                item["canKeepInstances"] = true.into();
            }
            if let Some(blocker) = blockers.get(&id) {
                item["blocker"] = json!(blocker);
            }
            if explains_warnings {
                item["routeWarnings"] =
                    about_routes.iter().map(|warning| (warning.to_string(), json!(warning))).collect();
            }
            item["id"] = json!(id);
            Some(item)
        };

        let mut plan = dry_run.summary();
        plan["apps"] = stack.apps.iter().filter_map(|app| describe(&APP, app)).collect();
        plan["pods"] = stack.pods.iter().filter_map(|pod| describe(&POD, pod)).collect();
        Ok(dry_run_response(&plan))
    }
}
