//! `/frameworks`: the frameworks with their tasks and offers.

use std::sync::Arc;

use model::Role;
use serving::legacy_json::Object;
use wire::v1;

use super::tasks;
use crate::api::index::Index;
use crate::logic::{Executor, ExecutorKey, Framework, Offer, Task, executors_of, tasks_of};
use crate::view::{ClientView, View};

/// Writes the page for all frameworks or one.
pub fn write(o: &mut Object<'_>, view: &ClientView<'_>, id: Option<&str>) {
    write_lists(o, view, &Index::of(view), id);
    o.texts::<&str>("unregistered_frameworks", []);
}

/// Writes the lists of current and completed frameworks.
pub fn write_lists(o: &mut Object<'_>, view: &ClientView<'_>, index: &Index<'_>, id: Option<&str>) {
    let is_requested = |framework: &&Arc<Framework>| id.is_none_or(|id| framework.id.as_str() == id);
    let write = |o: &mut Object<'_>, framework: &Arc<Framework>| full(o, framework, view, index);
    o.objects("frameworks", view.frameworks.values().filter(is_requested), write);
    o.objects("completed_frameworks", view.completed_frameworks.iter().filter(is_requested), write);
}

/// Writes `/allocator/offer_constraints_debug`: the agents that each framework's constraints exclude, by role.
pub fn offer_constraints(o: &mut Object<'_>, view: &ClientView<'_>) {
    let write = |o: &mut Object<'_>, framework: &Framework| {
        o.texts("suppressed_roles", framework.suppressed.iter().map(Role::as_str));
        o.object("excluded_by_attribute_constraints", |o| {
            for role in &framework.roles {
                let excluded =
                    view.agents.values().filter(|agent| framework.excludes(role, &agent.facts.info));
                o.texts(role.as_str(), excluded.map(|agent| agent.facts.id.as_str()));
            }
        });
    };
    o.object("frameworks", |o| {
        for framework in view.frameworks.values() {
            o.object(framework.id.as_str(), |o| write(o, framework));
        }
    });
}

/// Writes all fields of a framework: its summary, tasks, offers and executors.
fn full(o: &mut Object<'_>, framework: &Framework, view: &View, index: &Index<'_>) {
    summary(o, framework, index);
    let info = &framework.info;
    o.text("user", &info.user);
    o.number("failover_timeout", info.failover_timeout());
    o.value("checkpoint", info.checkpoint());
    o.number("registered_time", framework.registered.as_secs_f64());
    o.number("unregistered_time", framework.unregistered.map_or(0.0, |at| at.as_secs_f64()));
    o.text_if("principal", info.principal.as_deref());

    let mut resources = index.used(&framework.id);
    resources.add(&index.offered(&framework.id));
    o.resources("resources", &resources);
    if let Some(at) = framework.reregistered.filter(|at| *at != framework.registered) {
        o.number("reregistered_time", at.as_secs_f64());
    }
    o.framework_roles(info);

    let task = |o: &mut Object<'_>, task: &Arc<Task>| tasks::task(o, task);
    o.objects("tasks", tasks_of(&view.tasks, &framework.id), task);
    o.objects("unreachable_tasks", tasks_of(&view.unreachable_tasks, &framework.id), task);
    o.objects("completed_tasks", &framework.completed, task);
    o.objects("offers", index.offers(&framework.id), |o, offered| offer(o, offered));
    // Mesos' master doesn't list the executors of command tasks.
    o.objects("executors", executors_of(&view.executors, &framework.id), |o, (key, row)| {
        executor(o, key, row);
    });

    o.labels(info.labels.as_ref());
    // Mesos: the field is always present, even for a framework without constraints.
    let constraints = framework.constraints.as_ref().map(|constraints| &constraints.message);
    o.message_if("offer_constraints", constraints.or(Some(&Default::default())));
}

/// Writes the fields that `/state-summary` has as well.
pub fn summary(o: &mut Object<'_>, framework: &Framework, index: &Index<'_>) {
    let info = &framework.info;
    o.text("id", framework.id.as_str());
    o.text("name", &info.name);
    o.resources("used_resources", &index.used(&framework.id));
    o.resources("offered_resources", &index.offered(&framework.id));
    let capabilities = info.capabilities.iter();
    o.texts("capabilities", capabilities.map(|capability| capability.r#type().as_str_name()));
    o.text("hostname", info.hostname());
    o.text("webui_url", info.webui_url());
    o.value("active", framework.active);
    o.value("connected", framework.stream.is_some());
    o.value("recovered", framework.recovered);
}

fn offer(o: &mut Object<'_>, offer: &Offer) {
    o.text("id", offer.id.as_str());
    o.text("framework_id", offer.framework.as_str());
    o.object("allocation_info", |o| o.text("role", offer.role.as_str()));
    o.text("slave_id", offer.agent.as_str());
    o.resources("resources", &offer.resources);
}

fn executor(o: &mut Object<'_>, key: &ExecutorKey, executor: &Executor) {
    let info = &executor.info;
    o.text("executor_id", key.id.as_str());
    o.text("name", info.name());
    o.text("framework_id", key.framework.as_str());
    // Mesos: a default executor has an empty command.
    o.object("command", |o| command(o, info.command.as_ref().unwrap_or(&v1::CommandInfo::default())));
    o.resources("resources", &executor.resources);
    o.text_if("role", executor.resources.allocated_role().map(Role::as_str));
    o.labels(info.labels.as_ref());
    // The field tells whether a type is set; the accessor of the same name decodes it.
    o.text_if("type", info.r#type.map(|_| info.r#type().as_str_name()));
    o.text("slave_id", key.agent.as_str());
}

fn command(o: &mut Object<'_>, command: &v1::CommandInfo) {
    if let Some(shell) = command.shell {
        o.value("shell", shell);
    }
    o.text_if("value", command.value.as_deref());
    o.texts("argv", &command.arguments);
    o.message_if("environment", command.environment.as_ref());
    o.objects("uris", &command.uris, |o, uri| {
        o.text("value", &uri.value);
        o.value("executable", uri.executable());
    });
}
