//! Numbers of tasks by framework and state, which let metrics do without a scan of the tasks.

use std::collections::BTreeMap;

use model::{CowMap, FrameworkId, TaskState};

/// Number of tasks of a table in each latest state. Cloning takes constant time.
#[derive(Clone, Debug, Default)]
pub struct TaskCounts {
    /// No count is 0, and no framework is without counts.
    by_framework: CowMap<FrameworkId, BTreeMap<TaskState, usize>>,
}

impl TaskCounts {
    /// Number of a framework's tasks in a state.
    pub fn of(&self, framework: &FrameworkId, state: TaskState) -> usize {
        self.by_framework.get(framework).and_then(|counts| counts.get(&state)).copied().unwrap_or(0)
    }

    /// Number of all tasks in a state.
    pub fn total(&self, state: TaskState) -> usize {
        self.by_framework.values().filter_map(|counts| counts.get(&state)).sum()
    }

    pub(super) fn add(&mut self, framework: &FrameworkId, state: TaskState) {
        match self.by_framework.get_mut(framework) {
            Some(counts) => *counts.entry(state).or_default() += 1,
            None => drop(self.by_framework.insert(framework.clone(), BTreeMap::from([(state, 1)]))),
        }
    }

    pub(super) fn remove(&mut self, framework: &FrameworkId, state: TaskState) {
        let Some(counts) = self.by_framework.get_mut(framework) else { return };
        match counts.get_mut(&state) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = counts.remove(&state),
        }
        if counts.is_empty() {
            self.by_framework.remove(framework);
        }
    }

    /// Whether these are the counts of exactly these tasks.
    pub(super) fn is_count_of<'a>(&self, tasks: impl Iterator<Item = (&'a FrameworkId, TaskState)>) -> bool {
        let mut expected = TaskCounts::default();
        tasks.for_each(|(framework, state)| expected.add(framework, state));
        self.by_framework.iter().eq(expected.by_framework.iter())
    }
}
