//! Permissions: the check of each route, the jobs that a client may see, and the checks of changes.

use std::sync::Arc;

use http::Method;
use model::masking::PrivateTexts;
use scheduling::teams::editable_paths;
use scheduling::{ApiError, filtered};
use security::access::Action::{EditApp, ViewApp, ViewCluster, ViewServers};
use security::access::{Check, Object, Path, Rights};

use super::Refusal;
use super::routes::Route;
use super::server::ApiRequest;
use crate::logic::spec::{Spec, TaskSpec};
use crate::logic::{JobName, JobState, Request, RequestError, View};

impl Route {
    /// The permission that a request needs.
    pub(super) fn check(&self, method: &Method) -> Check {
        const VIEW: Check = Check::Objects(&[ViewApp]);
        const EDIT: Check = Check::Objects(&[EditApp]);
        let [read, change] = match self {
            Route::Ping => [Check::Open; 2],
            Route::Start => [Check::Login; 2],
            Route::Audit => [Check::Filter(&[security::access::Action::ViewRecord]); 2],
            Route::Metrics | Route::Prometheus => [Check::Gate(&[ViewServers]); 2],
            Route::Leader | Route::Info => [Check::Gate(&[ViewCluster]); 2],
            Route::Jobs | Route::Summary | Route::Overview | Route::Problems | Route::Search => {
                [Check::Filter(&[ViewApp]); 2]
            }
            Route::GraphDot | Route::GraphCsv | Route::Stats(_) | Route::Secrets => {
                [Check::Filter(&[ViewApp]); 2]
            }
            Route::Create | Route::Job(_) | Route::Success(_) | Route::KillTasks(_) => [VIEW, EDIT],
            Route::Stat(_) | Route::History(_) | Route::Progress | Route::TaskStatus => [VIEW, EDIT],
        };
        if method == Method::GET || method == Method::HEAD { read } else { change }
    }

    /// Whether a request other than GET can succeed although it concerns no existing job.
    pub(super) fn may_succeed_without_job(&self) -> bool {
        matches!(
            self,
            Route::Ping
                | Route::Metrics
                | Route::Prometheus
                | Route::Leader
                | Route::Info
                | Route::Success(_)
        )
    }
}

fn object(name: &JobName, spec: &Spec) -> Object {
    Object::at(Path::of(&spec.path(name)))
}

impl ApiRequest {
    /// Fails unless the client may edit the job. For a job without a group, the error suggests one that it may edit.
    fn require_edit(&self, name: &JobName, spec: &Spec) -> Result<(), Refusal> {
        let Err(denied) = self.rights.require(EditApp, &object(name, spec)) else { return Ok(()) };
        let mut refusal = ApiError::from(denied);
        if spec.group.is_empty()
            && let Some(group) = editable_paths(&self.rights).first()
        {
            refusal.message = format!(
                "{}; give the job a group that you may edit, as with --group={group}",
                refusal.message
            );
        }
        Err(refusal.into())
    }

    /// Adds the job's path to the audit entry. A job that changes its group has both paths.
    fn summarize(&self, name: &JobName, request: &Request) {
        let unfiltered = self.leader.view();
        let stored_path = unfiltered.jobs.get(name).map(|job| job.spec.path(name));
        let (verb, path) = match request {
            Request::Put(_, definition) => ("define the job", Some(definition.spec.path(name))),
            Request::Delete(..) => ("delete the job", stored_path.clone()),
            Request::Run(..) => ("run the job", stored_path.clone()),
            Request::MarkSuccess(_) => ("record a success of the job", stored_path.clone()),
            Request::KillTasks(..) => ("kill the tasks of the job", stored_path.clone()),
        };
        let Some(path) = path else { return };
        serving::audit::add_paths(stored_path.iter().chain([&path]).map(|path| Path::of(path)));
        let former = stored_path
            .filter(|stored_path| *stored_path != path)
            .map(|stored_path| format!(", instead of {stored_path}"));
        serving::audit::set_summary(format!("{verb} {path}{}", former.unwrap_or_default()));
    }

    /// Checks the permission for each job that a request changes. Jobs that the client may not see don't exist for it.
    pub(super) fn check_request(&self, request: &Request) -> Result<(), Refusal> {
        let (Request::Put(name, _)
        | Request::Delete(name, _)
        | Request::Run(name, _)
        | Request::MarkSuccess(name)
        | Request::KillTasks(name, _)) = request;
        serving::audit::set_target([name]);
        self.summarize(name, request);
        if self.rights.may_all(&[EditApp]) {
            return Ok(());
        }

        let (unfiltered, view) = (self.leader.view(), self.view());
        let find = |name: &JobName| view.jobs.get(name).ok_or_else(|| RequestError::NoSuchJob(name.clone()));
        match request {
            Request::Put(name, definition) => {
                self.require_edit(name, &definition.spec)?;
                let stored = view.jobs.get(name);
                match stored {
                    Some(job) => self.require_edit(name, &job.spec)?,
                    None if unfiltered.jobs.contains(name) => {
                        let why =
                            format!("the name {name} is taken by a job of another group; choose another one");
                        return Err(Refusal::new(403, why));
                    }
                    None => {}
                }

                // Only parents that the request adds must be visible to the client.
                let is_new =
                    |parent: &&JobName| stored.is_none_or(|job| job.spec.parents().all(|old| old != *parent));
                Ok(definition.spec.parents().filter(is_new).try_for_each(|parent| find(parent).map(drop))?)
            }
            Request::Delete(name, _)
            | Request::Run(name, _)
            | Request::MarkSuccess(name)
            | Request::KillTasks(name, _) => self.require_edit(name, &find(name)?.spec),
        }
    }
}

/// The variables of a job, and the texts that may repeat a password.
pub(super) fn private_texts(task: &mut TaskSpec) -> PrivateTexts<'_> {
    let mut texts = PrivateTexts::default();
    for (name, value) in &mut task.env {
        texts.add_variable(name, value);
    }
    texts.add_commands([&mut task.command].into_iter().chain(&mut task.arguments));
    texts.add_commands(task.fetch.iter_mut().map(|file| &mut file.uri));
    for parameter in task.container.iter_mut().flat_map(|container| &mut container.parameters) {
        texts.add_parameter(&parameter.key, &mut parameter.value);
    }
    texts
}

/// The part of the state that a client may see, with masks in the jobs that it may not edit.
pub(super) fn visible(unfiltered: Arc<View>, rights: &Rights) -> Arc<View> {
    if rights.may_all(&[ViewApp, EditApp]) {
        return unfiltered;
    }
    let mut view = View::clone(&unfiltered);
    view.jobs = filtered(&unfiltered.jobs, |name, job| rights.may(ViewApp, &object(name, &job.spec)));
    view.waiting = filtered(&unfiltered.waiting, |name, _| view.jobs.contains(name));

    for (name, job) in view.jobs.clone().iter() {
        if !rights.may(EditApp, &object(name, &job.spec)) {
            let mut job = JobState::clone(job);
            private_texts(&mut Arc::make_mut(&mut job.spec).task).mask();
            view.jobs.insert(name.clone(), job);
        }
    }
    Arc::new(view)
}
