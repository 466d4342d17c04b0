//! `/ui/job/{name}`: a job with its definition and its last runs.

use api::definition::JobDefinition;
use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use bytes::Bytes;
use client::SchedulerInfo;
use client::delegated::RequestError;
use client::masking::Passwords;
use http::{Method, StatusCode};
use model::overview::{JobHistory, JobRun, STACK_LABEL};
use serde_json::Value;
use wire::query::{Query, encode};

use super::jobs::starts;
use super::service_names::ServiceNames;
use super::{job_link, stack_link, task_link};
use crate::amounts::count;
use crate::frame::{Frame, NavItem, change_error, error_page, go_to, page};
use crate::parts::{Look, Status, Time};
use crate::session::PageRequest;
use crate::time;

/// Maximum number of listed runs.
const MAX_RUNS: usize = 100;

#[derive(Template)]
#[template(path = "job.html")]
pub struct JobPage {
    frame: Frame,
    name: String,
    /// Its stack and its name in the Compose file, if it has them.
    service: Option<(String, String)>,
    edit: String,
    history: JobHistory,
    /// Chronos' framework id.
    framework: String,
    now: f64,
    facts: Vec<(&'static str, String)>,
    is_off: bool,
    /// Whether only a deploy of its stack starts it, as for a migration.
    is_one_shot: bool,
    may_edit: bool,
}

/// Path of Chronos' API for saving a definition.
pub fn save_path(job: &Value) -> &'static str {
    if job.get("parents").is_some() { "/v1/scheduler/dependency" } else { "/v1/scheduler/iso8601" }
}

/// Path of a job in Chronos' API.
pub fn api_path(name: &str) -> String {
    format!("/v1/scheduler/job/{}", encode(name))
}

/// The path at which roles for a job are granted.
pub fn access_path(job: &Value) -> String {
    ["group", "name"].map(|field| job[field].as_str().unwrap_or_default()).join("/")
}

pub async fn show(request: PageRequest, Path(name): Path<String>) -> Response {
    let read = async {
        let chronos = request.chronos()?;
        let path = api_path(&name);
        let history = format!("/v1/scheduler/job/history/{}", encode(&name));
        let (job, history, info) = tokio::join!(
            chronos.get::<Value>(&path),
            chronos.get::<JobHistory>(&history),
            chronos.get::<SchedulerInfo>("/v1/scheduler/info"),
        );
        Ok::<_, RequestError>((job?, history?, info?.framework_id))
    };
    match read.await {
        Ok((job, history, framework)) => {
            let data = format!("GET /v1/scheduler/job/history/{}", encode(&name));
            let stack = job["labels"][STACK_LABEL].as_str().unwrap_or_default();
            let (frame, names) = tokio::join!(
                Frame::load(&request, NavItem::Jobs, &name, data),
                Box::pin(ServiceNames::read(&request, stack))
            );
            let service = (!stack.is_empty()).then(|| (stack.to_owned(), names.of(&name).to_owned()));
            page(
                StatusCode::OK,
                &JobPage { service, ..JobPage::new(frame, &job, history, &framework, time::now()) },
            )
        }
        Err(why) => error_page(&request, NavItem::Jobs, "job", &why),
    }
}

/// Handles a button of the page. Chronos checks the user's permission.
pub async fn act(request: PageRequest, Path(name): Path<String>, body: Bytes) -> Response {
    let form = Query::parse(&String::from_utf8_lossy(&body));
    let action = form.get("action").unwrap_or_default();

    let done = async {
        let chronos = request.chronos()?;
        let path = api_path(&name);
        match action {
            "run" => chronos.change(Method::PUT, &path, None).await,
            "stop" => {
                let path = format!("/v1/scheduler/task/kill/{}", encode(&name));
                chronos.change(Method::DELETE, &path, None).await
            }
            "delete" => chronos.change(Method::DELETE, &path, None).await,
            "off" | "on" => {
                let job = JobDefinition { disabled: (action == "off").into(), ..chronos.get(&path).await? }
                    .to_json();
                chronos.change(Method::POST, save_path(&job), Some(&job)).await
            }
            _ => Err(super::unknown_action()),
        }
    };

    match done.await {
        Ok(_) if action == "delete" => go_to("/ui/jobs"),
        Ok(_) => go_to(&job_link(&name)),
        Err(why) => change_error(&request, NavItem::Jobs, &why),
    }
}

impl JobPage {
    pub fn new(frame: Frame, job: &Value, history: JobHistory, framework: &str, now: f64) -> JobPage {
        let path = access_path(job);
        let passwords = Passwords::of(job);
        let has_stack = job["labels"].get(STACK_LABEL).is_some();
        let job = &JobDefinition::from_json(job);
        let mut facts = facts(job);
        if !frame.roles.may_see_passwords(&path) {
            let texts = facts.iter_mut().filter(|(name, _)| ["Command", "Description"].contains(name));
            texts.for_each(|(_, text)| passwords.mask_text(text));
        }
        JobPage {
            may_edit: frame.roles.may_edit(&path),
            frame,
            service: None,
            edit: job_link(&job.name.text()).replacen("/ui/job/", "/ui/edit-job/", 1),
            name: job.name.text(),
            history,
            framework: framework.to_owned(),
            now,
            facts,
            is_one_shot: has_stack && job.schedule.as_str().starts_with("R0/"),
            is_off: job.disabled.get() == Some(&true),
        }
    }
}

/// The job's properties as labels and values. Empty ones are left out.
fn facts(job: &JobDefinition) -> Vec<(&'static str, String)> {
    let rows = [
        ("Starts", starts(&job.schedule.text(), &job.time_zone.text(), job.parents.items())),
        ("Command", job.command.text()),
        ("Image", job.image().to_owned()),
        ("CPU request", job.cpus.text()),
        ("Memory request, MiB", job.mem.text()),
        ("Retries", job.retries.text()),
        ("Group", job.group.text()),
        ("Owner", job.owner.text()),
        ("Description", job.description.text()),
    ];
    rows.into_iter().filter(|(_, value)| !value.is_empty()).collect()
}

fn run_status(run: &JobRun) -> Status {
    let (look, word) = match run.outcome.as_str() {
        "succeeded" => (Look::Ok, "Succeeded"),
        "failed" => (Look::Bad, "Failed"),
        "running" => (Look::Run, "Running"),
        "waiting" if run.attempts > 0 => (Look::Wait, "Waiting to retry"),
        "waiting" => (Look::Wait, "Waiting"),
        "missed" => (Look::Warn, "Missed"),
        "killed" => (Look::Off, "Stopped"),
        _ => (Look::Unknown, "Lost"),
    };
    let word = if run.runs > 1 { format!("{word}, {} runs", count(run.runs)) } else { word.to_owned() };
    Status::new(look, word)
}

fn run_duration(run: &JobRun) -> Option<String> {
    let launched = time::parse(&run.task.as_ref()?.launched)?;
    Some(time::words(time::parse(run.ended.as_ref()?)? - launched))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn runs_link_to_their_logs_and_user_input_is_escaped() {
        let evil = "<script>alert(1)</script>";
        let job =
            json!({"name": "night", "command": evil, "schedule": "30 2 * * *", "mem": 128, "disabled": true});
        let task = json!({"id": "ct:1", "host": evil, "launched": "1970-01-01T00:00:10.000Z"});
        let history = json!({"next": null, "waiting": null, "runs": [
            {"due": "1970-01-01T00:00:00.000Z", "ended": "1970-01-01T00:00:40.000Z", "outcome": "failed", "runs": 1,
                "reason": null, "message": evil, "task": task},
            {"due": "1970-01-01T00:00:00.000Z", "outcome": "missed", "runs": 3, "reason": "no agent had enough resources", "task": null},
        ]});
        let history = serde_json::from_value(history).unwrap();
        let html = JobPage::new(frame(), &job, history, "F", 60.0).render().unwrap();
        for text in [
            "/ui/task/F/ct%3A1",
            "30 seconds",
            "Missed, 3 runs",
            "no agent had enough resources",
            "Switch on",
        ] {
            assert!(html.contains(text), "{text}: {html}");
        }
        assert!(!html.contains(evil), "{html}");
    }
}
