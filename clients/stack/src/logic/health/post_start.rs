//! What the `post_start` hooks of a service mean for a command that waits for it.
//!
//! Docker Compose: a service has started once its hooks have ended. If one fails, so does the command that has started the
//! container, but the container runs on, and the next `up -d` accepts it. A command that asks whether it works doesn't.

use api::definition::Definition;
use client::{App, Instance};
use model::docker::{HookKind, PostStart};

use super::target::WaitState;

/// Whether a service has any hook of this kind.
pub fn has_hook(service: &Definition, kind: HookKind) -> bool {
    service.parameters().iter().any(|parameter| parameter.key.as_str() == kind.parameter())
}

fn states(app: &App) -> impl Iterator<Item = (&Instance, &PostStart)> {
    app.new_instances().filter_map(|task| Some((task, app.progress.post_start.get(&task.id)?)))
}

pub(super) fn is_running(app: &App) -> bool {
    states(app).any(|(_, state)| *state == PostStart::Running)
}

/// Why a hook of a current instance has failed.
pub(super) fn failure(app: &App) -> Option<String> {
    states(app).find_map(|(_, state)| describe_failure(state))
}

fn describe_failure(state: &PostStart) -> Option<String> {
    let PostStart::Failed(why) = state else { return None };
    Some(format!("it runs, but its {why}"))
}

/// `None` if the hooks have no bearing on the wait. `sent` is the version of the command's change, if any.
pub(super) fn wait_state(app: &App, sent: Option<&str>) -> Option<WaitState> {
    for (task, state) in states(app) {
        if let Some(why) = describe_failure(state)
            && sent.is_some_and(|sent| task.staged_at.as_str() >= sent)
        {
            return Some(WaitState::Failed(why));
        }
    }
    is_running(app).then_some(WaitState::Pending)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::logic::health::verdict::{Demand, Evidence, Verdict, judge};

    #[test]
    fn a_failed_hook_fails_only_the_command_that_started_it() {
        let mut app: App = client::view(&json!({"id": "/shop/db", "tasks": [{"id": "a", "stagedAt": "2"}]}));
        assert_eq!(wait_state(&app, Some("1")), None);

        app.progress.post_start.insert("a".into(), PostStart::Running);
        assert_eq!(wait_state(&app, None), Some(WaitState::Pending));

        app.progress.post_start.insert("a".into(), PostStart::Failed("hook has failed".into()));
        let why = "it runs, but its hook has failed";
        assert_eq!(wait_state(&app, Some("1")), Some(WaitState::Failed(why.into())));
        assert_eq!([wait_state(&app, Some("3")), wait_state(&app, None)], [None, None]);
    }

    #[test]
    fn a_service_whose_hook_has_failed_has_started_but_does_not_work() {
        let task = json!({"id": "a", "state": "TASK_RUNNING"});
        let mut app: App = client::view(&json!({"id": "/shop/db", "instances": 1, "tasks": [task]}));
        let verdict = |app: &App, demand| judge(app, demand, &Evidence::new(app));
        assert_eq!(verdict(&app, Demand::Settled), Verdict::Working);

        app.progress.post_start.insert("a".into(), PostStart::Failed("hook has failed".into()));
        assert_eq!(verdict(&app, Demand::Healthy), Verdict::Working);
        assert_eq!(
            verdict(&app, Demand::Settled),
            Verdict::Failed("it runs, but its hook has failed".into())
        );
    }
}
