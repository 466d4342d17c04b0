//! Attributes the resources in use to workloads, so that a client can tell what replacing them frees.

use std::collections::{BTreeMap, BTreeSet};

use model::{AgentId, Resources};
use security::access::{Action, Object, Path};

use super::ClientView;
use crate::allocator::{Quantities, counted};
use crate::logic::ExecutorKey;

impl ClientView<'_> {
    /// What each visible workload at or below `scope` takes on each agent: its tasks, their executors, and the holds
    /// of its replicas.
    pub(crate) fn shares(&self, scope: &Path) -> BTreeMap<(Path, AgentId), Quantities> {
        let mut shares = BTreeMap::<(Path, AgentId), Quantities>::new();
        let mut add = |path: &Path, agent: &AgentId, resources: &Resources| {
            if scope.covers(path) {
                shares.entry((path.clone(), agent.clone())).or_default().add(&counted(resources));
            }
        };

        let mut executors = BTreeSet::new();
        for task in self.tasks.values().filter(|task| !task.latest_state.is_terminal()) {
            let path = Path::of_task(task.info.labels.as_ref(), "*", None);
            add(&path, &task.agent, &task.resources);

            // The containers of a pod share an executor.
            let Some(id) = &task.info.executor_id else { continue };
            let key = ExecutorKey::new(&task.framework, &task.agent, id);
            if let Some(executor) = self.executors.get(&key)
                && executors.insert(key.clone())
            {
                add(&path, &task.agent, &executor.resources);
            }
        }

        let present = self.agents.iter().map(|(id, agent)| (id, &agent.holds));
        let absent = self.absent_holds.iter().map(|(id, holds)| (id, &**holds));
        for (agent, holds) in present.chain(absent) {
            for (replica, held) in holds.iter().filter(|(_, held)| held.allocated_role().is_some()) {
                let path = Path::of(&replica.key.app);
                if self.rights.may(Action::ViewApp, &Object::at(path.clone())) {
                    add(&path, agent, held);
                }
            }
        }
        shares
    }
}
