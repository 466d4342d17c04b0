//! The cluster's list of problems, as rows of the overview page.

use std::time::Duration;

use client::delegated::{RequestError, Server};
use client::status::STATUS_PATH;
use model::problems::{PROBLEMS_PATH, Problem, ProblemKind, ProblemList, Severity, Subject};

use super::Row;
use crate::pages::{agent_link, app_link, job_link};
use crate::parts::{Look, Status};
use crate::prose::Prose;
use crate::roles::Roles;
use crate::session::PageRequest;

/// The list of `tepui status`. Separate daemons have no cluster service that would merge their lists.
pub(super) async fn load(request: &PageRequest, timeout: Duration) -> Vec<Problem> {
    if let Some(service) = request.cluster() {
        return fetch("the cluster service", Some(service), STATUS_PATH, super::REQUEST_TIMEOUT).await;
    }
    let (master, marathon, chronos) = tokio::join!(
        fetch("the master", Some(request.master()), PROBLEMS_PATH, timeout),
        fetch("Marathon", request.marathon().ok(), PROBLEMS_PATH, timeout),
        fetch("Chronos", request.chronos().ok(), PROBLEMS_PATH, timeout),
    );
    master.into_iter().chain(marathon).chain(chronos).collect::<ProblemList>().problems
}

/// A server's list of problems; empty without a server. A failed request becomes a warning that names it as `name`.
async fn fetch(name: &str, server: Option<Server>, path: &str, timeout: Duration) -> Vec<Problem> {
    let Some(server) = server else { return Vec::new() };
    let why = match Box::pin(server.get_within::<ProblemList>(path, timeout)).await {
        Ok(list) => return list.problems,
        // The page has a note about signing in.
        Err(RequestError::Unauthorized) if path == PROBLEMS_PATH => return Vec::new(),
        Err(why) => why.text(),
    };
    let cause = format!("{name} doesn't list its problems. {why}");
    let remedy = "check that it is running";
    vec![Problem::warning(ProblemKind::ListIncomplete, Subject::cluster(), cause, remedy)]
}

pub(super) fn row(problem: &Problem, roles: &Roles) -> Row {
    let Subject { noun, name } = &problem.subject;
    let (href, next) = match (noun.as_str(), &problem.agent_id) {
        ("app" | "pod", _) => (app_link(name), "View app"),
        ("job", _) => (job_link(name), "View job"),
        ("agent" | "host", Some(id)) => (agent_link(id), "View agent"),
        _ => (String::new(), ""),
    };
    let status = match problem.severity {
        Severity::Critical => Status::new(Look::Bad, "Critical"),
        Severity::Warning => Status::new(Look::Warn, "Warning"),
        Severity::Advice => Status::new(Look::Off, "Advice"),
    };
    let name = if href.is_empty() { problem.subject.to_string() } else { name.clone() };
    Row { status, name, href, text: Prose::of_problem(problem, roles), next }
}
