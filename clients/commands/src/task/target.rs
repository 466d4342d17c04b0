//! What a user's name for tasks stands for. In a project's directory, the name of a service stands for its app or job,
//! unless a task has that very name or id.

use client::{Master, Task};

use super::find::{find_all, is_known};
use crate::compose::project::{LocalService, Scope, local_service};

pub(super) struct Target<'a> {
    pub name: &'a str,
    pub service: Option<LocalService>,
}

impl<'a> Target<'a> {
    pub async fn resolve(master: &Master, tasks: &[Task], name: &'a str) -> anyhow::Result<Target<'a>> {
        let service = if is_known(tasks, name) { None } else { local_service(name) };
        if let Some(service) = &service {
            service.scope.check_origin(master).await?;
        }
        Ok(Target { name, service })
    }

    /// The text by which [`find_all`] finds its tasks. A service that has changed its kind has that of its newest task.
    pub fn text(&self, tasks: &[Task]) -> &str {
        let Some(service) = &self.service else { return self.name };
        let newest = tasks.iter().rfind(|task| self.includes(task));
        let is_job = newest.is_some_and(|task| is_known(std::slice::from_ref(task), &service.job));
        if is_job { &service.job } else { service.app.as_str() }
    }

    /// Whether a task is of this service or stack, or has this name or prefix.
    pub fn includes(&self, task: &Task) -> bool {
        let task = std::slice::from_ref(task);
        match &self.service {
            Some(service) => is_known(task, service.app.as_str()) || is_known(task, &service.job),
            None => {
                find_all(task, self.name).is_ok()
                    || !Scope::of_stack(self.name.trim_matches('/')).tasks(task).is_empty()
            }
        }
    }

    /// Whether it is a service without an active task.
    pub fn is_idle_service(&self, tasks: &[Task]) -> bool {
        self.service.is_some() && !tasks.iter().any(|task| !task.is_terminal() && self.includes(task))
    }
}
