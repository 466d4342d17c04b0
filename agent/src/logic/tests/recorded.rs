//! Cases that a real Mesos 1.11 has answered: the logic has to send the same events to schedulers and executors.

use super::replay::Replay;

/// A case, its steps, and the events about each task and executor in their order. Updates have the executor as their
/// source unless they name the agent. The end of an executor has its status as from wait(2).
type Case = (&'static str, &'static str, &'static [&'static str]);

/// Executors whose names begin with x are custom ones, the others default ones.
const CASES: [Case; 26] = [
    (
        "without an acknowledgement an update is repeated after 10 s, and later ones wait",
        "hold; launch x1 t1; subscribe x1; update x1 t1 RUNNING; update x1 t1 FINISHED; wait 10; acknowledge",
        &["t1: RUNNING; RUNNING; FINISHED", "x1: SUBSCRIBED; LAUNCH t1; ACKNOWLEDGED t1; ACKNOWLEDGED t1"],
    ),
    (
        "an executor dies while the agent is down",
        "launch x1 t1; subscribe x1; update x1 t1 RUNNING; dies x1 3; restart",
        &[
            "t1: RUNNING; FAILED SOURCE_AGENT EXECUTOR_TERMINATED 'Executor terminated'",
            "x1: SUBSCRIBED; LAUNCH t1; ACKNOWLEDGED t1",
        ],
    ),
    (
        "an executor does not subscribe again",
        "launch x1 t1; subscribe x1; update x1 t1 RUNNING; restart; wait 2",
        &[
            "t1: RUNNING; GONE SOURCE_AGENT EXECUTOR_REREGISTRATION_TIMEOUT \
             'Executor did not reregister within 2secs'",
            "x1: SUBSCRIBED; LAUNCH t1; ACKNOWLEDGED t1; end 9",
        ],
    ),
    (
        "an executor is ended by a signal",
        "launch x1 t1; subscribe x1; signal x1 15",
        &[
            "t1: FAILED SOURCE_AGENT EXECUTOR_TERMINATED 'Executor terminated'",
            "x1: SUBSCRIBED; LAUNCH t1; end 15",
        ],
    ),
    (
        "an executor exits while tasks run",
        "launch x1 t1 t2; subscribe x1; update x1 t1 RUNNING; exit x1 3",
        &[
            "t1: RUNNING; FAILED SOURCE_AGENT EXECUTOR_TERMINATED 'Executor terminated'",
            "t2: FAILED SOURCE_AGENT EXECUTOR_TERMINATED 'Executor terminated'",
            "x1: SUBSCRIBED; LAUNCH t1; LAUNCH t2; ACKNOWLEDGED t1; end 768",
        ],
    ),
    (
        "KILL reaches the executor each time, with the grace period of the call",
        "launch x1 t1 t2; subscribe x1; update x1 t1 RUNNING; update x1 t2 RUNNING; kill t1; \
         update x1 t1 KILLING; update x1 t1 KILLED; kill t2 1; kill t2",
        &[
            "t1: RUNNING; KILLING; KILLED",
            "t2: RUNNING",
            "x1: SUBSCRIBED; LAUNCH t1; LAUNCH t2; ACKNOWLEDGED t1; ACKNOWLEDGED t2; KILL t1; ACKNOWLEDGED t1; \
             ACKNOWLEDGED t1; KILL t2 within 1000 ms; KILL t2",
        ],
    ),
    (
        "a task for an executor that is shutting down",
        "launch x1 t1; subscribe x1; shutdown x1; launch x1 t2",
        &[
            "t2: DROPPED SOURCE_AGENT EXECUTOR_TERMINATED 'Executor terminating'",
            "x1: SUBSCRIBED; LAUNCH t1; SHUTDOWN",
        ],
    ),
    (
        "messages both ways",
        "launch x1 t1; subscribe x1; message x1; answer x1; message x2",
        &["x1: SUBSCRIBED; LAUNCH t1; MESSAGE; answer"],
    ),
    (
        "an executor never subscribes",
        "launch x1 t1 t2; wait 2",
        &[
            "t1: FAILED SOURCE_AGENT EXECUTOR_REGISTRATION_TIMEOUT \
             'Executor did not register within 2secs'",
            "t2: FAILED SOURCE_AGENT EXECUTOR_REGISTRATION_TIMEOUT \
             'Executor did not register within 2secs'",
            "x1: end 9",
        ],
    ),
    (
        "one task",
        "launch x1 t1; subscribe x1; update x1 t1 RUNNING; update x1 t1 FINISHED; exit x1 0",
        &["t1: RUNNING; FINISHED", "x1: SUBSCRIBED; LAUNCH t1; ACKNOWLEDGED t1; ACKNOWLEDGED t1; end 0"],
    ),
    (
        "an executor subscribes again and does not name its tasks",
        "launch x1 t1 t2; subscribe x1; drop x1; subscribe x1 t2; drop x1; subscribe x1",
        &[
            "t1: DROPPED SOURCE_AGENT AGENT_RESTARTED 'Task launched during agent restart'",
            "t2: DROPPED SOURCE_AGENT AGENT_RESTARTED 'Task launched during agent restart'",
            "x1: SUBSCRIBED; LAUNCH t1; LAUNCH t2; SUBSCRIBED; SHUTDOWN",
        ],
    ),
    (
        "an executor whose tasks have ended subscribes again",
        "launch x1 t1; subscribe x1; update x1 t1 FINISHED; drop x1; subscribe x1; wait 1",
        &["t1: FINISHED", "x1: SUBSCRIBED; LAUNCH t1; ACKNOWLEDGED t1; SUBSCRIBED"],
    ),
    (
        "an executor stays when no task is left, and gets the next ones",
        "launch x1 t1; subscribe x1; update x1 t1 FINISHED; wait 1; launch x1 t2; update x1 t2 RUNNING; \
         launch x1 t3",
        &[
            "t1: FINISHED",
            "t2: RUNNING",
            "x1: SUBSCRIBED; LAUNCH t1; ACKNOWLEDGED t1; LAUNCH t2; ACKNOWLEDGED t2; LAUNCH t3",
        ],
    ),
    (
        "a custom executor is shut down",
        "launch x1 t1 t2; subscribe x1; update x1 t1 RUNNING; update x1 t2 RUNNING; shutdown x1; \
         update x1 t1 KILLED; exit x1 0",
        &[
            "t1: RUNNING; KILLED",
            "t2: RUNNING; FAILED SOURCE_AGENT EXECUTOR_TERMINATED 'Executor terminated'",
            "x1: SUBSCRIBED; LAUNCH t1; LAUNCH t2; ACKNOWLEDGED t1; ACKNOWLEDGED t2; SHUTDOWN; ACKNOWLEDGED t1; \
             end 0",
        ],
    ),
    (
        "the framework is removed",
        "launch x1 t1; subscribe x1; teardown; wait 5",
        &["x1: SUBSCRIBED; LAUNCH t1; SHUTDOWN"],
    ),
    (
        "two executors",
        "launch x1 t1; launch x2 t2; subscribe x1; subscribe x2; exit x1 1",
        &[
            "t1: FAILED SOURCE_AGENT EXECUTOR_TERMINATED 'Executor terminated'",
            "x1: SUBSCRIBED; LAUNCH t1; end 256",
            "x2: SUBSCRIBED; LAUNCH t2",
        ],
    ),
    (
        // Mesos also sends the second end to the scheduler.
        "an update is repeated, and another one follows the end of its task",
        "launch x1 t1 t2; subscribe x1; update x1 t2 RUNNING; update x1 t1 RUNNING; repeat x1; \
         update x1 t1 FINISHED; update x1 t1 FAILED",
        &[
            "t1: RUNNING; FINISHED",
            "t2: RUNNING",
            "x1: SUBSCRIBED; LAUNCH t1; LAUNCH t2; ACKNOWLEDGED t2; ACKNOWLEDGED t1; ACKNOWLEDGED t1; \
             ACKNOWLEDGED t1; ACKNOWLEDGED t1",
        ],
    ),
    (
        "an update of a task that the executor never got",
        "launch x1 t1; subscribe x1; update x1 t9 RUNNING",
        &["t9: RUNNING", "x1: SUBSCRIBED; LAUNCH t1"],
    ),
    (
        "the container of a default executor dies",
        "group e1 t1; signal e1 9",
        &[
            "e1: end 9",
            "t1: STARTING; RUNNING; FAILED SOURCE_AGENT EXECUTOR_TERMINATED \
             'Executor terminated'",
        ],
    ),
    (
        "one of a group is killed before the executor subscribes, which has nothing to do then",
        "group x1 t1 t2; kill t1; subscribe x1",
        &[
            "t1: KILLED SOURCE_AGENT TASK_KILLED_DURING_LAUNCH \
             'A task within the task group was killed before delivery to the executor'",
            "t2: KILLED SOURCE_AGENT TASK_KILLED_DURING_LAUNCH \
             'A task within the task group was killed before delivery to the executor'",
            "x1: SHUTDOWN",
        ],
    ),
    (
        "one of a group is killed",
        "group e1 t1 t2; kill t1",
        &[
            "e1: end 0",
            "t1: STARTING; RUNNING; KILLING; KILLED 'Command terminated with signal Terminated'",
            "t2: STARTING; RUNNING; KILLING; KILLED 'Command terminated with signal Terminated'",
        ],
    ),
    (
        "tasks that ignore SIGTERM, in two runs of their executor",
        "group e1 deaf1; kill deaf1; group e1 deaf2; kill deaf2 0.5",
        &[
            "deaf1: STARTING; RUNNING; KILLING; KILLED 'Command terminated with signal Killed'",
            "deaf2: STARTING; RUNNING; KILLING; KILLED 'Command terminated with signal Killed'",
            "e1: end 0; end 0",
        ],
    ),
    (
        "one of a group fails",
        "group e1 t1 t2; exit t1 3",
        &[
            "e1: end 0",
            "t1: STARTING; RUNNING; FAILED 'Command exited with status 3'",
            "t2: STARTING; RUNNING; KILLING; KILLED 'Command terminated with signal Terminated'",
        ],
    ),
    (
        "a second group in the same executor is apart from the first",
        "group e1 t1; group e1 t2 t3; exit t2 1; exit t1 0; group e1 t4; exit t4 0",
        &[
            "e1: end 0; end 0",
            "t1: STARTING; RUNNING; FINISHED 'Command exited with status 0'",
            "t2: STARTING; RUNNING; FAILED 'Command exited with status 1'",
            "t3: STARTING; RUNNING; KILLING; KILLED 'Command terminated with signal Terminated'",
            "t4: STARTING; RUNNING; FINISHED 'Command exited with status 0'",
        ],
    ),
    (
        "one of a group finishes",
        "group e1 t1 t2; exit t1 0; exit t2 0",
        &[
            "e1: end 0",
            "t1: STARTING; RUNNING; FINISHED 'Command exited with status 0'",
            "t2: STARTING; RUNNING; FINISHED 'Command exited with status 0'",
        ],
    ),
    (
        "a default executor is shut down",
        "group e1 t1 t2; shutdown e1",
        &[
            "e1: end 0",
            "t1: STARTING; RUNNING; KILLING; KILLED 'Command terminated with signal Terminated'",
            "t2: STARTING; RUNNING; KILLING; KILLED 'Command terminated with signal Terminated'",
        ],
    ),
];

#[test]
fn events_match_those_recorded_from_mesos() {
    for (name, steps, expected) in CASES {
        let mut replay = Replay::new();
        steps.split("; ").for_each(|step| replay.step(step));
        assert_eq!(replay.received(), expected, "{name}");
    }
}
