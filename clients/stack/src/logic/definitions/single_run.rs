//! Gives the services whose exit ends an attached `up` Docker's default restart policy. With tepui's, Marathon would
//! start a failed one again before the command can stop it. The next `up` without those flags restores the policy.

use std::collections::BTreeSet;

use api::labels::RESTART_LABEL;
use compose::Project;
use compose::stack::Stack;
use compose::translate::ids;

use crate::logic::planner::facts::{Facts, Step};

const DEFAULT_POLICY: &str = "on-failure";
const NO_RESTART: &str = "no";

/// The services whose exit stops all the others.
#[derive(Clone, Debug, Default)]
pub enum Decisive {
    #[default]
    None,
    Service(String),
    All,
}

impl Decisive {
    fn has(&self, service: &str) -> bool {
        match self {
            Decisive::None => false,
            Decisive::Service(name) => name == service,
            Decisive::All => true,
        }
    }

    /// Changes those without a policy in the files. One that runs keeps its policy, since a change would restart it.
    pub fn forbid_restarts(&self, facts: &Facts, project: &Project, stack: &mut Stack) -> Step<()> {
        let mut selected = BTreeSet::new();
        for (name, node) in &project.services {
            if self.has(name) && node.get("restart").or(node.find(&["deploy", "restart_policy"])).is_none() {
                selected.extend(ids(&stack.name, name));
            }
        }

        for object in stack.objects.iter_mut().filter(|object| selected.contains(&object.id)) {
            let deployed =
                facts.snapshot.find(object).and_then(|deployed| deployed.definition.label(RESTART_LABEL));
            let keeps_policy = deployed == Some(DEFAULT_POLICY)
                && facts.live_apps()?.iter().any(|app| app.id == object.id && !app.tasks.is_empty());
            if !keeps_policy && object.definition.label(RESTART_LABEL) == Some(DEFAULT_POLICY) {
                object.definition.set_label(RESTART_LABEL, NO_RESTART);
            }
        }
        Ok(())
    }
}
