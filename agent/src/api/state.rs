//! The agent's `/state`, in Mesos' format.

use std::sync::Arc;

use model::Role;
use model::secrets::redact_command;
use security::access::{self, Action};
use serving::legacy_json::{Object, object};

use super::ServerInfo;
use super::client::ClientView;
use crate::logic::{Executor, Framework, Stage, Task, View};
use crate::service::Paths;

/// Encodes `/state` as JSON. `master` is the hostname of the leading master, if known.
pub(super) fn json(about: &ServerInfo, view: &ClientView, paths: &Paths, master: Option<&str>) -> Vec<u8> {
    let settings = &view.settings;
    object(|o| {
        o.version();
        o.number("start_time", about.started);
        o.text("id", view.agent.as_ref().map_or("", |id| id.as_str()));
        o.text("pid", &about.pid);
        o.text("hostname", &settings.info.hostname);
        o.texts("capabilities", &settings.capabilities);

        o.resources("resources", &*view.total);
        o.resources_by_role("", &view.total, |o, name, resources| o.resources(name, resources));
        o.resources_by_role("_full", &view.total, |o, name, resources| o.full_resources(name, resources));
        if let Some((config, since)) = &view.drain {
            o.message_if("drain_config", Some(config));
            o.value("estimated_drain_start_time_seconds", since.micros() / 1_000_000);
        }
        o.resources_by_role("_allocated", &view.used_resources(), |o, name, resources| {
            o.resources(name, resources);
        });

        o.texts::<&str>("resource_providers", []);
        o.attributes(&settings.info.attributes);
        o.message_if("domain", settings.info.domain.as_ref());

        if view.rights.may(Action::ViewFlags, &access::Object::cluster()) {
            o.flags(&about.config.flags);
            // Mesos: this flag is repeated at the top level. There is no `log_dir`, since the agent logs only to standard error.
            let log = about.config.external_log_file.as_ref().map(|file| file.to_string_lossy());
            o.text_if("external_log_file", log.as_deref());
        }

        if view.registered {
            o.text_if("master_hostname", master);
        }
        o.text_if("problem", view.problem.as_deref());

        o.objects("frameworks", view.frameworks.values(), |o, row| framework(o, row, view, paths));
        o.objects("completed_frameworks", &view.completed_frameworks, |o, row| {
            framework(o, row, view, paths);
        });
    })
}

fn framework(o: &mut Object<'_>, framework: &Framework, view: &View, paths: &Paths) {
    let info = &framework.info;
    o.text("id", framework.id.as_str());
    o.text("name", &info.name);
    o.text("user", &info.user);
    o.number("failover_timeout", info.failover_timeout());
    o.value("checkpoint", info.checkpoint());
    o.text("hostname", info.hostname());
    o.text_if("principal", info.principal.as_deref());
    o.framework_roles(info);
    let write = |o: &mut Object<'_>, row: &Arc<Executor>| executor(o, row, view, paths);
    o.objects("executors", framework.executors.values(), write);
    o.objects("completed_executors", &framework.completed, write);
}

/// Writes an executor with its tasks. Mesos: a command task runs in an executor that has the task's id.
fn executor(o: &mut Object<'_>, executor: &Executor, view: &View, paths: &Paths) {
    let run = &executor.run;
    let resources = view.resources_of(executor);
    o.text("id", run.executor.as_str());
    o.text("name", &executor.name());
    o.text("source", executor.source());
    o.text("container", run.container.as_str());
    o.text("directory", &paths.sandbox(run).to_string_lossy());
    o.resources("resources", &resources);
    o.text_if("role", resources.allocated_role().map(Role::as_str));
    let info = executor.kind.info();
    // Mesos: the type is shown only if the framework has set it.
    o.text_if("type", info.and_then(|info| info.r#type.map(|_| info.r#type().as_str_name())));
    o.labels(executor.labels());
    let (ended, live): (Vec<_>, Vec<_>) =
        view.tasks_of(executor).partition(|task| task.stage == Stage::Ended);
    let (waiting, launched): (Vec<_>, Vec<_>) =
        live.into_iter().partition(|task| task.stage != Stage::Running && task.statuses.is_empty());
    o.objects("tasks", launched, |o, task| started(o, task));
    o.objects("queued_tasks", waiting, |o, task| queued(o, task, info.map(|_| run.executor.as_str())));
    o.objects("completed_tasks", executor.completed.iter().chain(ended), |o, task| started(o, task));
}

/// Writes a queued task. `executor` is none for a command task, as in Mesos.
fn queued(o: &mut Object<'_>, task: &Task, executor: Option<&str>) {
    let info = &task.info;
    o.text("id", task.run.task.as_str());
    o.text("name", &info.name);
    o.text("slave_id", task.run.agent.as_str());
    o.resources("resources", &task.resources);
    o.text("role", task.resources.allocated_role().map_or("*", Role::as_str));
    o.text_if("executor_id", executor);
    let mut command = info.command.clone();
    command.iter_mut().for_each(redact_command);
    o.message_if("command", command.as_ref());
    o.message_if("discovery", info.discovery.as_ref());
}

/// Writes a launched or completed task, with its status history.
fn started(o: &mut Object<'_>, task: &Task) {
    let run = &task.run;
    let ids = (&run.task, &run.framework, &run.agent);
    o.task(ids, task.state, &task.resources, &task.statuses, &task.to_wire());
}
