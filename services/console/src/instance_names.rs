//! The names that `tepui compose ps` gives the current instances of a stack's services, such as `web-2`.

use std::collections::BTreeMap;

use client::stack_apps::{StackApps, replica_name, replicas, service_name};
use client::{App, SingleApp, WithJson};
use model::overview::STACK_LABEL;

use crate::pages::app::api_path;
use crate::pages::app_of;
use crate::pages::task::STATISTICS_TIMEOUT;
use crate::session::PageRequest;

/// By the id of an instance, or of a task in a pod.
#[derive(Default)]
pub struct InstanceNames(BTreeMap<String, String>);

impl InstanceNames {
    pub fn new<'a>(apps: impl IntoIterator<Item = &'a App>) -> InstanceNames {
        let mut names = BTreeMap::new();
        for app in apps {
            let Some(stack) = app.labels.get(STACK_LABEL).and_then(|stack| stack.as_str()) else { continue };
            for (number, instance) in (1..).zip(replicas(app)) {
                let name = replica_name(service_name(stack, &app.id), number);
                for container in &instance.containers {
                    names.insert(container.id.clone(), format!("{name} {}", container.name));
                }
                names.insert(instance.id.clone(), name);
            }
        }
        InstanceNames(names)
    }

    /// The names in all stacks; none if Marathon doesn't answer soon.
    pub async fn fetch_all(request: &PageRequest) -> Option<InstanceNames> {
        let list: WithJson<StackApps> =
            request.marathon().ok()?.get_within(StackApps::PATH, STATISTICS_TIMEOUT).await.ok()?;
        Some(InstanceNames::new(list.apps.iter().map(|app| &app.typed)))
    }

    /// The name of one task; none if it has none, or Marathon doesn't answer soon.
    pub async fn fetch_name(request: &PageRequest, task: &str) -> Option<String> {
        let path = api_path(&app_of(task)?);
        let found: SingleApp = request.marathon().ok()?.get_within(&path, STATISTICS_TIMEOUT).await.ok()?;
        InstanceNames::new([&found.app?.typed]).get(task)
    }

    pub fn get(&self, id: &str) -> Option<String> {
        self.0.get(id).cloned()
    }
}
