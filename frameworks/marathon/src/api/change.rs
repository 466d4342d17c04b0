//! Turns the definitions in API requests into changes, based on the current state.
//!
//! A change names the version of each app that it is based on. If the app has changed meanwhile, the logic refuses the
//! change ([`RequestError::Changed`]): then it is made again from a newer
//! [`View`].

use serde_json::{Value, json};

use super::schema::{
    Adjustment, Cluster, Definition, GroupDefinition, read_adjustment, read_app, read_group, read_pod,
};
use super::{Refusal, merge, pins};
use crate::logic::spec::Count;
use crate::logic::{
    AppChange, AppState, Change, DeploymentId, Goal, Group, PathId, RequestError, Spec, Target, Version, View,
};

/// How a PUT or PATCH treats missing fields and missing apps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Update {
    /// Fields that are not given keep their values.
    pub partial: bool,
    /// An app that doesn't exist is created.
    pub create: bool,
}

/// Always `Some`, to fit [`AppChange`], where `None` deletes the app.
fn target(definition: Definition) -> Option<Target> {
    Some(Target { spec: definition.spec, count: definition.instances, restart: false })
}

/// The app's current version, on which a change is based; `None` for a new app.
fn seen(view: &View, id: &PathId) -> Option<Version> {
    view.run_spec(id).map(|(_, goal)| goal.version)
}

/// Adds what the next definition of an app keeps of its current one.
fn inherit(view: &View, id: &PathId, spec: &mut Spec) {
    pins::inherit(view, id, spec);
    if let Some((_, goal)) = view.app(id) {
        scheduling::migrated::keep_labels(&mut spec.labels, &goal.spec.labels);
    }
}

/// A change of a single app or pod. Without a `target` it is deleted.
fn single_change(view: &View, id: &PathId, mut target: Option<Target>) -> Change {
    target.iter_mut().for_each(|target| inherit(view, id, &mut target.spec));
    let change = AppChange { seen: seen(view, id), target };
    Change { apps: [(id.clone(), change)].into(), ..Change::default() }
}

/// `POST /v2/apps`.
pub fn create_app(view: &View, cluster: &Cluster, body: &Value) -> Result<Change, Refusal> {
    let definition = read_app(body, &PathId::root(), cluster)?;
    let id = definition.id.clone();
    if view.app(&id).is_some() {
        return Err(Refusal::new(409, format!("An app with id [{id}] already exists.")));
    }
    Ok(single_change(view, &id, target(definition)))
}

/// `PUT` and `PATCH /v2/apps/{id}`.
pub fn update_app(
    view: &View,
    cluster: &Cluster,
    id: &PathId,
    body: &Value,
    update: Update,
) -> Result<Change, Refusal> {
    let Some((_, goal)) = view.app(id) else {
        if !update.create {
            return Err(Refusal::no_app(id, None));
        }
        return Ok(single_change(view, id, target(read_named(body, id, cluster)?)));
    };
    if let Some(version) = requested_version(body, goal.version)? {
        let (spec, count) = view.past_app(id, version).ok_or_else(|| Refusal::no_app(id, Some(version)))?;
        if !goal.spec.may_return_to(&spec) {
            return Err(RequestError::OtherPlace(id.clone()).into());
        }
        return Ok(single_change(view, id, Some(Target { spec: (*spec).clone(), count, restart: false })));
    }

    let mut definition = match (view.goal_json(id, goal), body) {
        (Value::Object(mut old), Value::Object(new)) => {
            let mut new = new.clone();
            if update.partial && goal.spec.has_overlay_networks() && cluster.team_network(id).is_some() {
                merge::carry_team_ports(&mut old, &mut new);
            }
            let app = merge::changed(old, new, update.partial);
            read_named(&Value::Object(app), id, cluster)?
        }
        _ => read_named(body, id, cluster)?,
    };

    // A request that only scales keeps the pinned images.
    let is_scaling_field =
        |(key, value): (&String, &Value)| key == "id" || key == "instances" || value.is_null();
    let only_scales = merge::is_given(body.get("instances"))
        && body.as_object().is_some_and(|fields| fields.iter().all(is_scaling_field));
    if only_scales {
        definition.spec.pins = goal.spec.pins.clone();
    }
    Ok(single_change(view, id, target(definition)))
}

/// Reads an app whose path comes from the URL. Marathon: relative paths begin at the root, as in a POST.
fn read_named(body: &Value, id: &PathId, cluster: &Cluster) -> Result<Definition, Refusal> {
    let mut body = body.clone();
    if let Some(fields) = body.as_object_mut() {
        fields.insert("id".to_owned(), id.as_str().into());
    }
    read_app(&body, &PathId::root(), cluster)
}

/// The version to return to. A response that a client sends back has a `version`, too, which is ignored.
fn requested_version(body: &Value, current: Version) -> Result<Option<Version>, Refusal> {
    let Some(field) = body.get("version").filter(|field| !field.is_null()) else { return Ok(None) };
    let text = field.as_str().unwrap_or_default();
    let bad = |why: String| invalid("/version", "error.expected.date.isoformat", &why);
    let version: Version = text.parse().map_err(|error| bad(format!("{error}")))?;
    let fields = body.as_object().into_iter().flatten();
    let has_only_version =
        fields.filter(|(_, value)| !value.is_null()).all(|(key, _)| key == "id" || key == "version");
    if has_only_version {
        return Ok(Some(version));
    }
    let is_echoed_response =
        ["versionInfo", "tasksRunning", "deployments"].iter().any(|key| body.get(key).is_some());
    if version == current || is_echoed_response {
        return Ok(None);
    }
    Err(Refusal::rule("/", "The 'version' field may only be combined with the 'id' field."))
}

/// The error for a value of the wrong type.
fn invalid(path: &str, code: &str, why: &str) -> Refusal {
    scheduling::json::Invalid::Types(vec![(path.to_owned(), vec![code.to_owned(), why.to_owned()])]).into()
}

/// `PUT` and `PATCH /v2/apps` with a list of apps. Fails with the first error of [`update_app`].
pub fn update_apps(view: &View, cluster: &Cluster, body: &Value, update: Update) -> Result<Change, Refusal> {
    let apps =
        body.as_array().ok_or_else(|| invalid("/", "error.expected.jsarray", "expected a list of apps"))?;
    let mut change = Change::default();
    for (i, app) in apps.iter().enumerate() {
        let Some(id) = app.get("id").and_then(Value::as_str).map(PathId::new) else {
            return Err(invalid(&format!("({i})/id"), "error.path.missing", "an app needs an id"));
        };
        if change.apps.contains_key(&id) {
            return Err(Refusal::rule(&format!("({i})/id"), format!("{id} is listed twice")));
        }
        let app_change =
            update_listed_app(view, cluster, &id, app, update).map_err(|refusal| refusal.in_item(i))?;
        change.apps.extend(app_change.apps);
    }
    Ok(change)
}

/// The change for one app of a list.
pub(super) fn update_listed_app(
    view: &View,
    cluster: &Cluster,
    id: &PathId,
    app: &Value,
    update: Update,
) -> Result<Change, Refusal> {
    if update.partial && view.app(id).is_none() {
        update_app(view, cluster, id, &without_default_port(app), update)
    } else {
        update_app(view, cluster, id, app, update)
    }
}

/// Marathon: an app that a list creates has no port unless its definition has one. Checks need one.
fn without_default_port(app: &Value) -> Value {
    let mut app = app.clone();
    let names = ["ports", "portDefinitions", "healthChecks", "readinessChecks"];
    let needs_ports = names.iter().any(|name| merge::is_given(app.get(*name)));
    if !needs_ports && let Some(fields) = app.as_object_mut() {
        fields.insert("portDefinitions".to_owned(), Value::Array(Vec::new()));
    }
    app
}

/// `DELETE /v2/apps/{id}`.
pub fn delete_app(view: &View, id: &PathId) -> Result<Change, Refusal> {
    view.app(id).ok_or_else(|| Refusal::no_app(id, None))?;
    Ok(single_change(view, id, None))
}

/// `POST /v2/apps/{id}/restart`.
pub fn restart_app(view: &View, id: &PathId) -> Result<Change, Refusal> {
    let (_, goal) = view.app(id).ok_or_else(|| Refusal::no_app(id, None))?;
    Ok(restart(view, id, goal))
}

fn restart(view: &View, id: &PathId, goal: &Goal) -> Change {
    single_change(view, id, Some(Target { spec: (*goal.spec).clone(), count: goal.count, restart: true }))
}

/// `POST /v2/pods`.
pub fn create_pod(view: &View, cluster: &Cluster, body: &Value) -> Result<Change, Refusal> {
    let definition = read_pod(body, cluster)?;
    let id = definition.id.clone();
    if view.pod(&id).is_some() {
        return Err(Refusal::new(409, format!("A pod with id [{id}] already exists.")));
    }
    Ok(single_change(view, &id, target(definition)))
}

/// `PUT /v2/pods/{id}`. Marathon: the new definition replaces the old one as a whole, and a missing pod is created.
pub fn update_pod(view: &View, cluster: &Cluster, id: &PathId, body: &Value) -> Result<Change, Refusal> {
    let mut definition = read_pod(body, cluster)?;
    if definition.id != *id {
        let other = &definition.id;
        return Err(Refusal::new(400, format!("'{id}' does not match definition's id ('{other}')")));
    }
    // Responses show the scheduler's role for a pod without one. Sending that role back must not change the pod.
    let has_no_role = view.pod(id).is_some_and(|(_, goal)| goal.spec.role.is_none());
    let is_explicit_role = |role: &String| !has_no_role || *role != cluster.role;
    definition.spec.role = definition.spec.role.filter(is_explicit_role);
    // A pod that predates its team's network isn't moved into that network by a mere scale-down.
    if let Some((_, goal)) = view.pod(id).filter(|(_, goal)| goal.spec.networks.is_empty())
        && definition.instances.number() < goal.count.number()
        && let Ok(mut without_policy) =
            read_pod(body, &Cluster { grants: Default::default(), ..cluster.clone() })
    {
        without_policy.spec.role = without_policy.spec.role.filter(is_explicit_role);
        without_policy.spec.pins = goal.spec.pins.clone();
        if without_policy.spec == *goal.spec {
            definition = without_policy;
        }
    }
    Ok(single_change(view, id, target(definition)))
}

/// `DELETE /v2/deployments/{id}` as a change, for its checks only: the logic rolls the deployment back itself.
pub fn rollback(view: &View, deployment: &DeploymentId) -> Change {
    let mut change = Change::default();
    for id in view.deployments.get(deployment).into_iter().flat_map(|deployment| deployment.apps.iter()) {
        let Some(rollout) = view.apps.get(id).and_then(|app| app.record.rollout.as_ref()) else { continue };
        let target = |goal: &Goal| Target { spec: (*goal.spec).clone(), count: goal.count, restart: false };
        change.apps.extend(single_change(view, id, rollout.goal_before().map(target)).apps);
        // With this setting the logic keeps `enforceRole`, which is all that is checked of groups.
        if !view.settings.new_groups_enforce_role {
            change.groups.extend(rollout.groups.clone());
        }
    }
    change
}

/// `PUT` and `PATCH /v2/apps/{id}` from a client that treats pods as apps. It can change the number of a pod's
/// instances, and return to an earlier version.
pub fn adjust_pod(view: &View, id: &PathId, body: &Value) -> Result<Change, Refusal> {
    let (_, goal) = view.pod(id).ok_or_else(|| Refusal::no_pod(id, None))?;
    let Adjustment { version, instances } = read_adjustment(body)?;
    let (spec, count) = match version {
        Some(version) => view.past_app(id, version).ok_or_else(|| Refusal::no_pod(id, Some(version)))?,
        None => (goal.spec.clone(), goal.count),
    };
    let count = instances.unwrap_or(count);
    Ok(single_change(view, id, Some(Target { spec: (*spec).clone(), count, restart: false })))
}

/// `DELETE /v2/pods/{id}`.
pub fn delete_pod(view: &View, id: &PathId) -> Result<Change, Refusal> {
    view.pod(id).ok_or_else(|| Refusal::no_pod(id, None))?;
    Ok(single_change(view, id, None))
}

/// `POST /v2/pods/{id}::restart`.
pub fn restart_pod(view: &View, id: &PathId) -> Result<Change, Refusal> {
    let (_, goal) = view.pod(id).ok_or_else(|| Refusal::no_pod(id, None))?;
    Ok(restart(view, id, goal))
}

/// `POST /v2/groups`, and `POST /v2/groups/{id}`.
pub fn create_group(
    view: &View,
    cluster: &Cluster,
    path: Option<&PathId>,
    body: &Value,
) -> Result<Change, Refusal> {
    let definition = read_group(body, path, cluster)?;
    let id = definition.id.clone();
    let conflict = |why| Err(Refusal::new(409, why));
    if view.has_group(&id) {
        return conflict(format!("Group {id} is already created. Use PUT to change this group."));
    }
    if let Some((_, goal)) = view.run_spec(&id) {
        let kind = if goal.spec.is_pod() { "A pod" } else { "An app" };
        return conflict(format!("{kind} with the path {id} already exists."));
    }
    whole(view, definition)
}

/// `PUT /v2/groups` and `PUT /v2/groups/{id}`.
pub fn update_group(
    view: &View,
    cluster: &Cluster,
    path: Option<&PathId>,
    body: &Value,
) -> Result<Change, Refusal> {
    whole(view, read_group(body, path, cluster)?)
}

/// `DELETE /v2/groups/{id}`.
pub fn delete_group(view: &View, id: &PathId) -> Result<Change, Refusal> {
    view.require_group(id)?;
    let mut change = Change { whole_group: Some(id.clone()), ..Change::default() };
    delete_below(view, id, &mut change);
    change.groups.extend(view.groups.get(id).map(|_| (id.clone(), None)));
    Ok(change)
}

/// Adds the deletion of all apps, pods and subgroups of a group to `change`. The group's own record is left alone.
fn delete_below(view: &View, id: &PathId, change: &mut Change) {
    let apps = view.run_specs_below(id);
    change
        .apps
        .extend(apps.map(|(id, _, goal)| (id.clone(), AppChange { seen: Some(goal.version), target: None })));
    change.groups.extend(view.groups.range(id.below()).map(|(id, _)| (id.clone(), None)));
}

/// Scales a group, returns it to an earlier version, or replaces its contents, whichever `definition` asks for.
/// The change lists every app of the group, changed or not.
fn whole(view: &View, definition: GroupDefinition) -> Result<Change, Refusal> {
    let id = definition.id.clone();
    let mut change = Change { whole_group: Some(id.clone()), ..Change::default() };
    if let Some(factor) = definition.scale_by {
        each_app(view, &id, &mut change, |_, _, target| {
            let count = if target.spec.is_pod() { target.count } else { scaled(target.count, factor) };
            Some(Target { count, ..target })
        });
    } else if let Some(version) = definition.version {
        let predates_all_apps = view
            .run_specs_below(&id)
            .all(|(_, app, _)| app.record.versions.iter().all(|past| past.version > version));
        if predates_all_apps {
            return Err(Refusal::no_group(&id, Some(version)));
        }

        each_app(view, &id, &mut change, |id, app, target| {
            let Some(past) = app.record.versions.iter().find(|past| past.version <= version) else {
                // A newer app is deleted, unless that would destroy data.
                return view.has_data(id).then_some(Target { count: Count::Number(0), ..target });
            };
            let spec = (**app.specs.get(&past.config)?).clone();
            Some(Target { spec, count: past.count, restart: false })
        });
    } else {
        update_below(view, definition, &mut change);
    }
    Ok(change)
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
fn scaled(count: Count, factor: f64) -> Count {
    match count {
        // Limited to the highest number that a definition may have.
        Count::Number(number) => {
            Count::Number((f64::from(number) * factor).ceil().min(f64::from(i32::MAX)) as u32)
        }
        Count::All => Count::All,
    }
}

/// Changes each app and pod of a group; `new_target` maps its current target to the new one, or to `None` to delete it.
fn each_app(
    view: &View,
    group: &PathId,
    change: &mut Change,
    new_target: impl Fn(&PathId, &AppState, Target) -> Option<Target>,
) {
    for (id, app, goal) in view.run_specs_below(group) {
        let target = Target { spec: (*goal.spec).clone(), count: goal.count, restart: false };
        change
            .apps
            .insert(id.clone(), AppChange { seen: Some(goal.version), target: new_target(id, app, target) });
    }
}

/// Replaces a group's apps and subgroups with the listed ones. Omitted lists change nothing, and pods are always kept.
fn update_below(view: &View, definition: GroupDefinition, change: &mut Change) {
    let GroupDefinition { id, dependencies, enforce_role, apps, groups, .. } = definition;
    // With a list of apps, the group's direct children are first marked as deleted; the listed ones are then put back.
    let stays = |path: &PathId| apps.is_none() || path.parent().as_ref() != Some(&id);
    each_app(view, &id, change, |path, _, target| {
        let is_kept = target.spec.is_pod() || stays(path);
        is_kept.then_some(target)
    });
    for mut app in apps.into_iter().flatten() {
        inherit(view, &app.id, &mut app.spec);
        let seen = seen(view, &app.id);
        change.apps.insert(app.id.clone(), AppChange { seen, target: target(app) });
    }

    let has_groups = match groups {
        None => view.groups.range(id.below()).next().is_some(),
        Some(groups) => {
            let has_groups = !groups.is_empty();
            replace_subgroups(view, &id, groups, change);
            has_groups
        }
    };
    let has_apps = change.apps.iter().any(|(path, app)| id.contains(path) && app.target.is_some());

    let stored = view.groups.get(&id).map(|group| Group::clone(group));
    let is_new_top = id.segments().count() == 1 && !view.has_group(&id);
    let enforces_role_by_default = is_new_top && view.settings.new_groups_enforce_role;
    let has_record = stored.is_some() || enforces_role_by_default;
    let stored =
        stored.unwrap_or_else(|| Group { enforce_role: enforces_role_by_default, ..Group::default() });
    let group = Group {
        dependencies: dependencies.unwrap_or(stored.dependencies),
        enforce_role: enforce_role.unwrap_or(stored.enforce_role),
    };

    let is_empty = !has_groups && !has_apps && !id.is_root();
    // A new group needs a record only if it has settings, or no contents that imply it.
    if has_record || group != Group::default() || is_empty {
        change.groups.insert(id, Some(group));
    }
}

/// Deletes the direct subgroups that aren't listed, and updates the listed ones.
fn replace_subgroups(view: &View, parent: &PathId, listed: Vec<GroupDefinition>, change: &mut Change) {
    for child in view.child_groups(parent) {
        if listed.iter().any(|group| group.id == child) {
            continue;
        }
        delete_below(view, &child, change);
        let has_record = view.groups.get(&child).is_some();
        if has_record {
            change.groups.insert(child, None);
        }
    }
    for group in listed {
        update_below(view, group, change);
    }
}

/// `PATCH /v2/groups/{id}`: only sets whether the group's name is the role of its apps. Refused for a group inside
/// another one.
pub fn patch_group(view: &View, cluster: &Cluster, id: &PathId, body: &Value) -> Result<Change, Refusal> {
    if id.segments().count() != 1 {
        return Err(Refusal::rule("/", "Path needs to be top-level"));
    }
    view.require_group(id)?;
    let definition = json!({"enforceRole": body.get("enforceRole")});
    let stored = view.groups.get(id).map(|group| Group::clone(group)).unwrap_or_default();
    let enforce_role =
        read_group(&definition, Some(id), cluster)?.enforce_role.unwrap_or(stored.enforce_role);
    Ok(Change { groups: [(id.clone(), Some(Group { enforce_role, ..stored }))].into(), ..Change::default() })
}
