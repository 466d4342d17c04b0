//! The problems of apps that hosts report and Marathon doesn't know, such as failing requests at the ingress.

use std::collections::BTreeSet;
use std::time::Duration;

use client::delegated::RequestError;
use client::status::STATUS_PATH;
use futures_util::future::join_all;
use model::overview::AppRow;
use model::problems::{Problem, ProblemKind, ProblemList};

use super::app_state;
use crate::prose::Prose;
use crate::roles::Roles;
use crate::session::PageRequest;

/// The state that replaces Marathon's `running` and `healthy` while the ingress fails the app's requests.
pub const REQUESTS_FAILING: &str = "requests_failing";
/// The status takes longer only while a server is down.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of failing apps whose stacks are looked up.
const MAX_FAILING: usize = 50;

/// The problems that the user may see; none without a cluster of `tepui server`.
#[derive(Default)]
pub struct AppProblems(pub Vec<Problem>);

pub async fn read(request: &PageRequest) -> AppProblems {
    let Some(service) = request.cluster() else { return AppProblems::default() };
    match Box::pin(service.get_within::<ProblemList>(STATUS_PATH, TIMEOUT)).await {
        Ok(list) => AppProblems(list.problems),
        Err(_) => AppProblems::default(),
    }
}

fn fails_requests(problem: &Problem) -> bool {
    matches!(problem.kind, ProblemKind::RequestsFailing | ProblemKind::AppUnreachable)
}

impl AppProblems {
    /// The stacks with an app that looks fine to Marathon, although its requests fail.
    pub async fn failing_stacks(&self, request: &PageRequest) -> Result<BTreeSet<String>, RequestError> {
        let failing = self.0.iter().filter(|problem| fails_requests(problem));
        let ids: BTreeSet<&str> = failing.filter_map(|problem| problem.path.as_deref()).collect();
        let filters: Vec<_> = ids.into_iter().take(MAX_FAILING).map(|id| [("id", id)]).collect();
        let requests: Vec<_> = filters.iter().map(|filter| app_state::read(request, filter)).collect();

        let mut apps = Vec::new();
        for found in join_all(requests).await {
            match found {
                Ok(found) => apps.extend(found.apps),
                // The app was deleted, or is hidden from this user.
                Err(why) if why.is_unavailable() => {}
                Err(why) => return Err(why),
            }
        }
        self.mark(&mut apps);
        Ok(apps.into_iter().filter(|app| app.state == REQUESTS_FAILING).map(|app| app.stack).collect())
    }

    fn reported_for(&self, id: &str) -> impl Iterator<Item = &Problem> {
        self.0.iter().filter(move |problem| problem.path.as_deref() == Some(id) && !problem.hosts.is_empty())
    }

    /// The cause and remedy of each problem of an app.
    pub fn describe(&self, id: &str, roles: &Roles) -> Vec<Prose> {
        self.reported_for(id).map(|problem| Prose::of_problem(problem, roles)).collect()
    }

    /// Changes the state of the apps that look fine to Marathon, although their requests fail.
    pub fn mark(&self, apps: &mut [AppRow]) {
        for app in apps {
            if ["running", "healthy"].contains(&app.state.as_str())
                && self.reported_for(&app.id).any(fails_requests)
            {
                REQUESTS_FAILING.clone_into(&mut app.state);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use model::problems::Subject;

    use super::*;
    use crate::pages::app_state::status;

    #[test]
    fn app_with_failing_requests_gets_a_badge_and_the_remedy() {
        let problem = Problem::warning(
            ProblemKind::RequestsFailing,
            Subject::new("app", "/web"),
            "they fail",
            "fix it",
        );
        let problems = AppProblems(vec![problem.owned_by("/web").seen_on("m1")]);
        let mut apps = ["/web", "/db"].map(|id| AppRow {
            id: id.to_owned(),
            state: "running".to_owned(),
            ..AppRow::default()
        });
        problems.mark(&mut apps);
        assert_eq!(apps.map(|app| status(&app, 0.0).text), ["Requests failing", "Running"]);
        let describe =
            |id| Vec::from_iter(problems.describe(id, &Roles::default()).iter().map(Prose::to_string));
        assert_eq!(describe("/web"), ["they fail (on m1); fix it"]);
        assert!(describe("/db").is_empty());
    }
}
