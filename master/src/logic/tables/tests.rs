//! Tests that the indexes of the tables follow their rows.

use model::{AgentId, Resources, TaskState, Timestamp};

use super::*;
use crate::logic::StreamId;

fn task(id: &str, agent: &str) -> Task {
    let launch = LaunchKey { task: TaskKey::new(&"f".into(), id), id: None };
    Task::new(launch, agent.into(), Default::default(), Resources::none())
}

#[test]
fn agent_index_tracks_task_changes() {
    let mut tasks = Tasks::default();
    for row in [task("t2", "a"), task("t1", "a"), task("t3", "b")] {
        tasks.insert_at(tasks.look_up(&row.key()).unwrap_err(), row);
    }
    let on = |tasks: &Tasks, agent| {
        tasks.on(&AgentId::from(agent)).map(|task| task.id.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(on(&tasks, "a"), ["t1", "t2"]);
    let snapshot = tasks.clone();
    tasks.update(&task("t1", "a").key(), |task| task.agent = "b".into());
    tasks.remove(&task("t2", "a").key());
    assert!(tasks.keys_on(&"a".into()).is_empty());
    assert_eq!(on(&tasks, "b"), ["t1", "t3"]);
    assert_eq!(snapshot.len(), 3);
}

#[test]
fn state_counts_track_task_changes() {
    let mut tasks = Tasks::default();
    for row in [task("t1", "a"), task("t2", "a"), task("t3", "b")] {
        tasks.insert_at(tasks.look_up(&row.key()).unwrap_err(), row);
    }
    let snapshot = tasks.reachable_counts().clone();
    tasks.update(&task("t1", "a").key(), |task| task.latest_state = TaskState::Running);
    tasks.remove(&task("t2", "a").key());
    // The second replaces the first, which is evicted later.
    for id in ["u1", "u1", "u2", "u3"] {
        tasks.insert_unreachable(Task { latest_state: TaskState::Unreachable, ..task(id, "c") }, 2);
    }
    let states = [TaskState::Staging, TaskState::Running, TaskState::Unreachable];
    assert_eq!(states.map(|state| tasks.reachable_counts().of(&"f".into(), state)), [1, 1, 0]);
    assert_eq!(states.map(|state| tasks.unreachable_counts().total(state)), [0, 0, 2]);
    assert_eq!(states.map(|state| snapshot.total(state)), [3, 0, 0]);
    assert_eq!(tasks.check(), Ok(()));
}

#[test]
fn the_oldest_unreachable_task_is_evicted() {
    let mut tasks = Tasks::default();
    let evicted = ["t2", "t1", "t3"].map(|id| tasks.insert_unreachable(task(id, "a"), 2));
    assert_eq!(evicted, [None, None, Some(task("t2", "a").key())]);
    assert_eq!(tasks.unreachable_keys_on(&"a".into()).len(), 2);
}

#[test]
fn stream_index_tracks_framework_changes() {
    let mut frameworks = Frameworks::default();
    let id = "f".into();
    frameworks.insert(&id, FrameworkSpec::default(), false, Timestamp::ZERO);
    frameworks.connect(&id, StreamId(1), "a".into());
    frameworks.connect(&id, StreamId(2), "b".into());
    assert!(frameworks.by_stream().keys().eq([&StreamId(2)]));
    frameworks.remove(&id, Timestamp::ZERO, 1);
    assert!(frameworks.by_stream().is_empty() && frameworks.is_completed(&id));
}
