//! Requests about jobs. Chronos: accepted changes get status 204 without a body, and unknown jobs 400.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::secret_users::{Definition, Definitions, Workload, WorkloadKind};
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use model::masking::MASK_REFUSAL;
use model::overview::{Jobs, ListQuery, STOP_TIMEOUT_PARAMETER, parse_stop_timeout};
use model::text::shell_word;
use scheduling::{ChangedItem, DryRunResponse, stack_volumes, with_warnings};
use security::access::Path;
use serde_json::{Value, json};

use super::Refusal;
use super::admission::Admission;
use super::json::Figure;
use super::permissions::private_texts;
use super::routes::Route;
use super::schema::{ignored, read_body, read_job, read_name};
use super::server::{Api, ApiRequest, ok, text};
use crate::logic::spec::JobSecret;
use crate::logic::{JobName, JobState, Request, RequestError, Trigger, View};

/// Default number of jobs that a search returns.
const SEARCH_LIMIT: usize = 10;
const MASTER_TIMEOUT: Duration = Duration::from_secs(3);

fn no_method() -> Refusal {
    Refusal::new(405, "this method is not allowed here")
}

/// The response to `GET /overview/secrets`.
fn secret_users(view: &View) -> Definitions {
    let mut workloads = Vec::new();
    for (name, job) in view.jobs.iter().filter(|(_, job)| !job.spec.task.secrets.is_empty()) {
        let path = Path::of(&job.spec.path(name)).to_string();
        workloads.push(Definition {
            workload: Workload { kind: WorkloadKind::Job, name: name.as_str().to_owned(), path },
            sources: job.spec.task.secrets.iter().map(JobSecret::to_use).collect(),
        });
    }
    let framework = view.framework.as_ref().map_or("", |id| id.as_str()).to_owned();
    Definitions { framework, runs_apps: false, workloads }
}

impl Api {
    /// Handles the requests that create, run, kill or delete jobs. Only creation has a dry run.
    pub(super) async fn change(&self, request: &ApiRequest, route: Route) -> Result<Response, Refusal> {
        // `are_all_values` is also true without the parameter, so that means no dry run. Mixed values are refused below.
        let are_all_values =
            |word: &str| request.parameters.all("dryRun").all(|value| value.eq_ignore_ascii_case(word));
        let is_dry_run = !are_all_values("false");
        if is_dry_run && !are_all_values("true") {
            return Err(Refusal::bad("dryRun must be true or false; nothing was changed"));
        }

        let stop_timeout = request.parameters.get(STOP_TIMEOUT_PARAMETER).and_then(parse_stop_timeout);
        match (request.method.as_str(), &route) {
            ("POST" | "PUT", Route::Create) => {
                let response = self.put_job(request, is_dry_run).await;
                return if is_dry_run { response.map_err(Refusal::with_details) } else { response };
            }
            _ if is_dry_run => return Err(Refusal::bad("this request has no dry run; nothing was changed")),
            ("DELETE", Route::Job(name)) => {
                request.submit(Request::Delete(request.job_name(name)?, stop_timeout)).await?;
            }
            ("PUT" | "POST", Route::Job(name)) => {
                let name = request.job_name(name)?;
                let has_shell_command = request.view().jobs.get(&name).is_some_and(|job| job.spec.task.shell);
                let arguments = request.arguments(has_shell_command);
                let run = Request::Run(name.clone(), arguments.clone());
                request.check_request(&run)?;
                let view = request.leader.view();
                if let Some(job) = view.jobs.get(&name) {
                    request.admission(&view).check_run(&name, job, &arguments.unwrap_or_default())?;
                }
                request.submit(run).await?;
            }
            ("PUT" | "POST", Route::Success(name)) => return request.mark_success(name).await,
            ("DELETE", Route::KillTasks(name)) => {
                request.submit(Request::KillTasks(request.job_name(name)?, stop_timeout)).await?;
            }
            // Only job types that this scheduler refuses report progress.
            (_, Route::Progress) => return Err(Refusal::bad("task progress is not supported")),
            (_, Route::TaskStatus) => return Err(Refusal::bad("asynchronous tasks are not supported")),
            _ => return Err(no_method()),
        }
        Ok(StatusCode::NO_CONTENT.into_response())
    }

    /// Creates or replaces a job, or only reports what that would change.
    async fn put_job(&self, request: &ApiRequest, is_dry_run: bool) -> Result<Response, Refusal> {
        let mut body = read_body(&request.body)?;
        super::schema::extensions::remove_empty(&mut body);
        let view = request.leader.view();
        let admission = request.admission(&view);

        let has_group = body.get("group").is_some();
        // Clients of the original Chronos don't send the group back. The secrets of a job depend on it, so it is added
        // before the job is read.
        if let (Some(name), None) = (read_name(&body), body.get("group"))
            && let Some(group) = admission.default_group(&name)
        {
            body["group"] = group.into();
        }

        let (requested_name, mut definition) = read_job(&body, &self.config.defaults, request.now)?;
        definition.resumes = request.parameters.get("resume") == Some("true");
        let name = admission.assign_names(&requested_name, &mut definition.spec);
        if let Some(old) = view.jobs.get(&name) {
            definition.spec.keep_deployed_command(&old.spec);
            scheduling::migrated::keep_labels(&mut definition.spec.about.labels, &old.spec.about.labels);
        }

        // Permissions are checked before admission, so that an unauthorized client learns nothing about the policy.
        let mut checked = definition.clone();
        if is_dry_run {
            // The client may be about to create the parents.
            checked.spec.trigger = Trigger::Parents(BTreeSet::new());
        }
        request.check_request(&Request::Put(name.clone(), Box::new(checked)))?;
        let had_mask = |job: &Arc<JobState>| private_texts(&mut job.spec.task.clone()).has_mask();
        if private_texts(&mut definition.spec.task).has_mask() && !view.jobs.get(&name).is_some_and(had_mask)
        {
            return Err(Refusal::bad(MASK_REFUSAL));
        }

        if let Some(role) = admission.team_role(&name, &definition.spec) {
            let is_in_use = || view.jobs.values().any(|job| job.spec.role.as_ref() == Some(&role));
            // If the master doesn't answer, a role that a job uses already counts as having a quota.
            let has_quota = self.has_quota(&role).await.unwrap_or_else(is_in_use);
            definition.spec.role = has_quota.then_some(role);
        }
        if request.parameters.get("sameGroup") == Some("true") {
            let group = has_group.then_some(definition.spec.group.as_str());
            admission.require_same_group(&requested_name, &name, group)?;
        }
        admission.admit(&name, &mut definition, &body)?;
        scheduling::check_disk(|| admission.needs_room(&name, &definition))?;

        if let Some(container) = &definition.spec.task.container {
            stack_volumes::require_network_owner(&request.rights, &container.parameters)?;
        }
        let may_edit = |path: &str| stack_volumes::may_edit(&request.rights, path);
        let requested_volumes = view.volumes_beyond_reach(&name, &definition.spec, &may_edit);
        let deployed = view.jobs.get(&name).map(|job| view.volumes_beyond_reach(&name, &job.spec, &may_edit));
        stack_volumes::require_unowned(
            &self.context.master,
            requested_volumes,
            &deployed.unwrap_or_default(),
        )
        .await?;

        let mut warnings = ignored(&body, &self.config.defaults, request.now);
        if name != requested_name && !is_dry_run && !view.jobs.contains(&name) {
            warnings.push(format!(
                "the name {requested_name} belongs to another team, so the job is listed as {name}; both names work"
            ));
        }

        if is_dry_run {
            let mut response = ok(&json!({
                "name": name.as_str(),
                "isNew": !view.jobs.contains(&name),
                "changes": view.job_changes(&name, definition),
                "warnings": warnings,
            }));
            response.extensions_mut().insert(DryRunResponse);
            return Ok(response);
        }

        let item = ChangedItem(name.to_string());
        request.submit(Request::Put(name, Box::new(definition))).await?;
        let mut response = with_warnings(StatusCode::NO_CONTENT.into_response(), warnings);
        response.extensions_mut().insert(item);
        Ok(response)
    }

    /// Whether a role has a quota limit; `None` if the master doesn't say.
    async fn has_quota(&self, role: &str) -> Option<bool> {
        let answer: Value = self.context.master.get("/roles", MASTER_TIMEOUT).await?;
        let role_entry = answer["roles"].as_array()?.iter().find(|entry| entry["name"] == role);
        Some(
            role_entry
                .and_then(|entry| entry["quota"]["limit"].as_object())
                .is_some_and(|limits| !limits.is_empty()),
        )
    }
}

impl ApiRequest {
    fn admission<'a>(&'a self, view: &'a View) -> Admission<'a> {
        Admission { view, grants: &self.grants, rights: &self.rights }
    }

    /// The name under which a requested job is stored. An invalid name is refused like an unknown job.
    fn job_name(&self, name: &str) -> Result<JobName, Refusal> {
        let requested_name = JobName::new(name).map_err(|_| Refusal::unknown_job(name))?;
        Ok(self.admission(&self.leader.view()).resolve(&requested_name))
    }

    /// The arguments of a requested run; `None` if there are none.
    /// `?arguments=a b`, or each by itself: `?argument=a&argument=b`. Chronos has only the first form, in which a
    /// semicolon would end the command. For a shell command they are appended to it.
    fn arguments(&self, has_shell_command: bool) -> Option<Vec<String>> {
        let separate = self.parameters.all("argument");
        let separate: Vec<String> = separate
            .map(|argument| if has_shell_command { shell_word(argument) } else { argument.to_owned() })
            .collect();
        if !separate.is_empty() {
            return Some(separate);
        }
        let joined =
            self.parameters.get("arguments").filter(|text| !text.trim().is_empty())?.replace(';', "");
        Some(if has_shell_command {
            vec![joined]
        } else {
            joined.split_whitespace().map(str::to_owned).collect()
        })
    }

    /// `PUT /job/success/{name}`. Chronos: the response says whether the job exists.
    async fn mark_success(&self, name: &str) -> Result<Response, Refusal> {
        let is_done = match self.job_name(name) {
            Ok(job) if self.view().jobs.contains(&job) => {
                let unknown = Refusal::from(RequestError::NoSuchJob(job.clone()));
                match self.submit(Request::MarkSuccess(job)).await {
                    Err(refusal) if refusal == unknown => false,
                    done => done.map(|()| true)?,
                }
            }
            _ => false,
        };
        Ok(text(format!("marked job {name} as successful: {is_done}")))
    }

    /// Handles the read-only routes.
    pub(super) fn show(&self, route: &Route) -> Result<Response, Refusal> {
        let view = self.view();
        let show_job = |name: &str, show: fn(&View, &JobName, &JobState) -> Value| {
            let job_name = self.job_name(name)?;
            let job = view.jobs.get(&job_name).ok_or_else(|| Refusal::unknown_job(name))?;
            Ok(ok(&show(&view, &job_name, job)))
        };

        match route {
            Route::Jobs => Ok(ok(&list(&view, |_, _| true, 0, usize::MAX))),
            Route::Summary => Ok(ok(&view.summary_json())),
            Route::Secrets => Ok(ok(&json!(secret_users(&view)))),
            Route::Search => self.search(&view),
            Route::Problems => {
                let admission = self.admission(&view);
                let problems = [
                    view.problems(self.now),
                    admission.limit_problems(),
                    admission.policy_problems(),
                    serving::problems::ended_loops().collect(),
                ]
                .concat();
                Ok(ok(&json!(self.leader.problem_list("chronos", problems, &self.rights))))
            }
            Route::Overview => {
                let overview = view.overview(self.now, &ListQuery::new(|name| self.parameters.get(name)));
                Ok(ok(&json!(Jobs { problem: self.leader.problem(), ..overview })))
            }
            Route::Job(name) => show_job(name, View::job_json),
            Route::Stat(name) => show_job(name, |_, name, job| job.stat_json(name)),
            Route::History(name) => show_job(name, View::history_json),
            Route::GraphDot => Ok(text(view.graph_dot())),
            Route::GraphCsv => Ok(text(view.graph_csv())),
            Route::Stats(figure) => match Figure::named(figure) {
                Some(figure) => Ok(ok(&view.stats_json(figure))),
                None => Err(Refusal::bad(format!(
                    "'{figure}' is not a valid statistic, such as 99thPercentile or mean"
                ))),
            },
            _ => Err(no_method()),
        }
    }

    /// A trimmed parameter of the query; `None` if it is empty.
    fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(str::trim).filter(|text| !text.is_empty())
    }

    /// `GET /jobs/search`. Chronos: letter case doesn't matter. A job also matches if its name or command contains
    /// `any`.
    fn search(&self, view: &View) -> Result<Response, Refusal> {
        let wanted = |name: &str| self.parameter(name).map(str::to_lowercase);
        let number = |name: &str, default: usize| match self.parameter(name) {
            None => Ok(default),
            Some(text) => text.parse().map_err(|_| Refusal::bad(format!("{name}: '{text}' is not a number"))),
        };
        let name = wanted("name");
        let command = wanted("command");
        let any = wanted("any");
        let has_only_any = any.is_some() && name.is_none() && command.is_none();
        let contains = |text: &str, part: &str| text.to_lowercase().contains(part);
        let matches = |job: &JobName, state: &JobState| {
            let line = state.spec.task.command.as_str();
            let matches_fields = !has_only_any
                && name.as_deref().is_none_or(|part| contains(job.as_str(), part))
                && command.as_deref().is_none_or(|part| contains(line, part));
            matches_fields
                || any.as_deref().is_some_and(|part| contains(job.as_str(), part) || contains(line, part))
        };
        Ok(ok(&list(view, matches, number("offset", 0)?, number("limit", SEARCH_LIMIT)?)))
    }
}

fn list(view: &View, matches: impl Fn(&JobName, &JobState) -> bool, offset: usize, limit: usize) -> Value {
    let page = view.jobs.iter().filter(|(name, job)| matches(name, job)).skip(offset).take(limit);
    page.map(|(name, job)| view.job_json(name, job)).collect::<Vec<_>>().into()
}
