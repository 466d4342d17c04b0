//! Permissions: the check of each route, the part of the state that a client may see, and the checks of changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::Method;
use model::masking::MASK_REFUSAL;
use scheduling::teams::editable_paths;
use scheduling::{ApiError, filtered};
use security::access::Action::{EditApp, ManageServers, ViewApp, ViewCluster, ViewServers};
use security::access::{Action, Check, Object, Path, Rights};

use super::Refusal;
use super::admission::check_enforced_roles;
use super::routes::Route;
use super::server::ApiRequest;
use crate::logic::{AppChange, Change, Goal, PathId, Request, Target, View};

impl Route {
    /// The permission that a request needs.
    pub(super) fn check(&self, method: &Method) -> Check {
        const VIEW: Check = Check::Objects(&[ViewApp]);
        const EDIT: Check = Check::Objects(&[EditApp]);
        const LIST: Check = Check::Filter(&[ViewApp]);
        const CLUSTER: Check = Check::Gate(&[ViewCluster]);
        const SERVERS: Check = Check::Gate(&[ViewServers]);
        const MANAGE: Check = Check::Gate(&[ManageServers]);

        let [read, change] = match self {
            Route::Ping => [Check::Open; 2],
            Route::Start => [Check::Login; 2],
            Route::Audit => [Check::Filter(&[security::access::Action::ViewRecord]); 2],
            Route::Metrics | Route::Prometheus => [SERVERS; 2],
            Route::Info | Route::Plugins => [CLUSTER; 2],
            Route::Leader => [CLUSTER, MANAGE],
            Route::Logging => [SERVERS, MANAGE],
            Route::Events | Route::Overview | Route::Problems | Route::Addresses | Route::Queue => [LIST; 2],
            Route::Moves(_) | Route::Stack | Route::Secrets => [LIST; 2],
            Route::Apps | Route::AppsBelow(_) | Route::Pods | Route::PodStatuses => [LIST, EDIT],
            Route::Group(_) | Route::GroupApps(_) | Route::GroupVersions(_) | Route::GroupVersion(..) => {
                [LIST, EDIT]
            }
            Route::Tasks | Route::TasksBelow(_) | Route::KillTasks => [LIST, EDIT],
            Route::Deployments | Route::Deployment(_) | Route::Volumes => [LIST, EDIT],
            Route::App(_) | Route::AppVersions(_) | Route::AppVersion(..) | Route::Restart(_) => [VIEW, EDIT],
            Route::AppTasks(_) | Route::AppTask(..) | Route::Delay(_) | Route::Pod(..) => [VIEW, EDIT],
        };
        if method == Method::GET || method == Method::HEAD { read } else { change }
    }

    /// The app or pod that the path names.
    pub(super) fn app(&self) -> Option<&PathId> {
        match self {
            Route::App(id) | Route::AppVersions(id) | Route::AppVersion(id, _) | Route::Restart(id) => {
                Some(id)
            }
            Route::AppTasks(id) | Route::AppTask(id, _) | Route::Delay(id) | Route::Pod(id, _) => Some(id),
            _ => None,
        }
    }
}

/// The path that a request's audit entry has until its handler names the apps that it changes.
pub(crate) fn audit_path(url_path: &str) -> Option<Path> {
    match Route::read(url_path)? {
        Route::Ping | Route::Metrics | Route::Prometheus | Route::Leader | Route::Logging => {
            Some(Path::root())
        }
        // These may succeed without changing any app.
        Route::Start | Route::Info | Route::KillTasks => Some(Path::root()),
        Route::Group(id) => Some(Path::of(id.as_str())),
        route => route.app().map(|id| Path::of(id.as_str())),
    }
}

/// Records in the audit entry which apps and groups a request changes.
pub(super) fn audit_ids<'a>(ids: impl IntoIterator<Item = &'a PathId>) {
    let ids: Vec<&PathId> = ids.into_iter().collect();
    serving::audit::add_paths(ids.iter().map(|id| Path::of(id.as_str())));
    serving::audit::set_target(ids);
}

fn object(id: &PathId) -> Object {
    Object::at(Path::of(id.as_str()))
}

impl ApiRequest {
    pub(super) fn require(&self, action: Action, id: &PathId) -> Result<(), Refusal> {
        let Err(denied) = self.rights.require(action, &object(id)) else { return Ok(()) };
        let mut refusal = ApiError::from(denied);
        // With an id outside any group, the user probably omitted the team's path.
        if let (Some(name), None) = (id.segments().next(), id.top())
            && let Some(editable_path) = editable_paths(&self.rights).first()
        {
            refusal.message =
                format!("{}; ids that you may edit look like {editable_path}/{name}", refusal.message);
        }
        Err(Refusal::from(refusal).about(id))
    }

    /// Checks the permission for the app in the request's path, whether or not it exists.
    pub(super) fn check_path(&self, route: &Route) -> Result<(), Refusal> {
        match (route.check(&self.method), route.app()) {
            (Check::Objects(actions), Some(id)) => {
                actions.iter().try_for_each(|action| self.require(*action, id))
            }
            _ => Ok(()),
        }
    }

    /// Checks the permission for each app that a request concerns.
    pub(super) fn check_request(&self, request: &Request) -> Result<(), Refusal> {
        match request {
            Request::Change(change) | Request::ChangeFiles(change) => self.check_change(change),
            Request::Kill { instances, .. } | Request::Wipe(instances) => {
                audit_ids(instances.iter().map(|id| &id.app).collect::<BTreeSet<_>>());
                instances.iter().try_for_each(|id| self.require(EditApp, &id.app))
            }
            Request::CreateVolumes(creation) => self.require(EditApp, &creation.id.app),
            Request::AdoptVolumes(adoption) => {
                // The volumes may have been restored to a third app before.
                let unfiltered_view = self.leader.event_loop.view();
                let owners = unfiltered_view
                    .reservations
                    .iter()
                    .filter(|(id, reservation)| reservation.record.label(id) == adoption.label);
                let mut apps = owners.map(|(id, _)| &id.app).chain([&adoption.app, &adoption.label.app]);
                apps.try_for_each(|app| self.require(EditApp, app))
            }
            Request::ResetDelay(id) => self.require(EditApp, id),
            Request::Cancel(id) | Request::RollBack(id, _) => match self.view().deployments.get(id) {
                Some(deployment) => {
                    audit_ids(deployment.apps.iter());
                    deployment.apps.iter().try_for_each(|app| self.require(EditApp, app))
                }
                None if self.rights.may_all(&[EditApp]) => Ok(()),
                None => Err(crate::logic::RequestError::NoSuchDeployment(*id).into()),
            },
        }
    }

    /// Checks the permission for each app and group that a change modifies.
    pub(super) fn check_change(&self, change: &Change) -> Result<(), Refusal> {
        audit_ids(change.whole_group.iter().chain(change.apps.keys()));
        if change.apps.is_empty() {
            serving::audit::add_paths(change.groups.keys().map(|id| Path::of(id.as_str())));
        }
        self.check_edits(change)?;
        check_enforced_roles(&self.leader.event_loop.view(), &self.rights, change)
    }

    /// Requires the permission to edit each app and group that really changes; those listed unchanged need none.
    fn check_edits(&self, change: &Change) -> Result<(), Refusal> {
        if self.rights.may_all(&[EditApp]) {
            return Ok(());
        }
        // The change was made from the apps that the client sees.
        change.whole_group.iter().try_for_each(|group| self.require(ViewApp, group))?;
        let view = self.view();
        let apps = change.apps.iter().filter(|(id, app)| !is_unchanged(&view, id, app)).map(|(id, _)| id);
        let groups = change.groups.iter().filter(|(id, group)| {
            group.as_ref().is_none_or(|group| view.groups.get(*id).is_none_or(|stored| **stored != *group))
        });
        let mut changed = apps.chain(groups.map(|(id, _)| id)).peekable();
        if changed.peek().is_none() {
            // Even a no-op starts a deployment, and replaces others with `force`.
            let mut mentioned_ids =
                change.whole_group.iter().chain(change.apps.keys()).chain(change.groups.keys());
            return self.require(EditApp, mentioned_ids.next().unwrap_or(&PathId::root()));
        }
        changed.try_for_each(|id| self.require(EditApp, id))
    }
}

fn is_unchanged(view: &View, id: &PathId, change: &AppChange) -> bool {
    let is_same = |goal: &Goal, target: &Target| {
        !target.restart && *goal.spec == target.spec && goal.count == target.count
    };
    view.run_spec(id).zip(change.target.as_ref()).is_some_and(|((_, goal), target)| is_same(goal, target))
}

/// The part of the state that a client may see. A deployment is visible if all of its apps are.
pub(super) fn visible(full_view: Arc<View>, rights: &Rights) -> Arc<View> {
    if rights.may_all(&[ViewApp]) {
        return full_view;
    }
    let may_see = |id: &PathId| rights.may(ViewApp, &object(id));
    let mut view = View::clone(&full_view);
    view.groups = filtered(&full_view.groups, |id, _| may_see(id));
    view.apps = filtered(&full_view.apps, |id, _| may_see(id));
    view.instances = filtered(&full_view.instances, |id, _| view.apps.contains(&id.app));
    view.reservations = filtered(&full_view.reservations, |id, _| view.apps.contains(&id.app));
    view.deployments = filtered(&full_view.deployments, |_, deployment| {
        let planned = deployment.plan.steps.iter().flatten().map(|action| &action.app);
        deployment.apps.iter().chain(planned).all(may_see)
    });
    Arc::new(view)
}

/// A view with masks in the definitions that a client may not edit.
pub(super) fn masked(view: Arc<View>, rights: &Rights) -> Arc<View> {
    if rights.may_all(&[EditApp]) {
        return view;
    }
    Arc::new(view.with_masks(&|id| !rights.may(EditApp, &object(id))))
}

/// Refuses a change that would deploy a mask, as after a read with a viewer's token. What runs with one stays allowed.
pub(super) fn refuse_masks(view: &View, change: &mut Change) -> Result<(), Refusal> {
    for (id, app) in &mut change.apps {
        let had_mask =
            || view.run_spec(id).is_some_and(|(_, goal)| (*goal.spec).clone().private_texts().has_mask());
        if app.target.as_mut().is_some_and(|target| target.spec.private_texts().has_mask()) && !had_mask() {
            return Err(Refusal::rule("/", format!("{id}: {MASK_REFUSAL}")).about(id));
        }
    }
    Ok(())
}

/// Whether a client may edit all of these paths, and so gets their events without masks.
pub(super) fn may_edit_all<'a>(rights: &Rights, mut paths: impl Iterator<Item = &'a str>) -> bool {
    paths.all(|path| rights.may(EditApp, &Object::at(Path::of(path))))
}

/// Whether a client may see an event about these paths. Events without a path concern the whole cluster.
pub(super) fn may_see_event<'a>(rights: &Rights, paths: impl Iterator<Item = &'a str>) -> bool {
    let mut paths = paths.peekable();
    rights.may_all(&[ViewApp])
        || (paths.peek().is_some() && paths.all(|path| rights.may(ViewApp, &Object::at(Path::of(path)))))
}
