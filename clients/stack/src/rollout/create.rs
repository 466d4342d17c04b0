//! Carries out a plan without starting anything, as `compose create` does. New and changed services are left stopped.

use api::definition::Definition;
use compose::stack::{Kind, Object};

use super::{
    Outcome, Step, delete_former_kinds, deploy, jobs, prepare, selected, send_scheduled, stop_predecessors,
    watch,
};
use crate::Clients;
use crate::logic::health::broken::needs_dependencies;
use crate::logic::planner::plan::{Action, Plan};
use crate::logic::release::mark_stopped;

/// Marks a one-shot job that `compose start` has yet to run. Any other that hasn't succeeded may belong to a failed deploy.
pub const CREATED_LABEL: &str = "tepui.stack.created";

pub async fn run(clients: &Clients, plan: &Plan) -> anyhow::Result<Outcome> {
    let is_due = |(object, action): &Step<'_>| {
        object.kind != Kind::Network && needs_dependencies(object, action, false)
    };
    let created: Vec<(Object, Action)> = selected(plan).filter(is_due).map(at_rest).collect();
    let (jobs, apps): (Vec<Step<'_>>, Vec<Step<'_>>) = created
        .iter()
        .map(|(object, action)| (object, action))
        .partition(|(object, _)| object.kind == Kind::Job);
    let (marathon, stack) = (&clients.marathon, &plan.stack.name);

    Box::pin(prepare(clients, plan)).await?;
    let is_replaced = |id: &String| apps.iter().any(|(app, _)| app.id == *id);
    let predecessors: Vec<_> =
        plan.predecessors.iter().filter(|old| old.users.iter().any(is_replaced)).collect();
    Box::pin(stop_predecessors(marathon, stack, &predecessors)).await?;

    // The jobs come first, so that no start finds a new version without its migration.
    let (scheduled, unscheduled): (Vec<Step<'_>>, Vec<Step<'_>>) =
        jobs.into_iter().partition(|(job, _)| job.definition.is_scheduled_service());
    for (job, action) in unscheduled {
        Box::pin(jobs::send(clients, plan, job, action)).await?;
    }
    Box::pin(send_scheduled(clients, plan, &scheduled)).await?;

    Box::pin(delete_former_kinds(clients, plan, &apps)).await?;
    Box::pin(deploy(marathon, plan, &apps)).await?;
    watch::stopped(marathon, stack, apps.iter().map(|(app, _)| app.id.as_str()).collect()).await?;
    Ok(Outcome::default())
}

/// The step that gives a service its definition, but leaves it stopped.
fn at_rest((object, action): Step<'_>) -> (Object, Action) {
    let mut object = object.clone();
    let is_scheduled = object.definition.is_scheduled_service();
    match &mut object.definition {
        Definition::Job(job) if is_scheduled => job.disabled = true.into(),
        job if object.one_shot => job.set_label(CREATED_LABEL, "true"),
        Definition::Job(_) => {}
        app if app.count() == 0.into() => {}
        app => mark_stopped(app),
    }
    (object, if action.is_change() { action.clone() } else { Action::Update(Vec::new()) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::stack;

    #[test]
    fn created_services_are_stopped_with_their_counts_and_jobs_are_marked() {
        let labels = json!({api::labels::SCHEDULED_LABEL: "true"});
        let mut objects = stack(json!([
            {"id": "/web", "instances": 2}, {"id": "/off", "instances": 0}, {"name": "report", "labels": labels}, {"name": "migrate"},
        ]))
        .objects;
        objects[3].one_shot = true;
        let [web, off, report, migrate] =
            [0, 1, 2, 3].map(|index| at_rest((&objects[index], &Action::Rerun)));

        assert_eq!(web.0.definition.label(api::labels::STOPPED_LABEL), Some("2"));
        assert_eq!(
            [&web, &off, &report].map(|(object, _)| object.definition.is_stopped()),
            [true, false, true]
        );
        assert!(migrate.0.definition.label(CREATED_LABEL).is_some() && migrate.1.is_change());
    }
}
