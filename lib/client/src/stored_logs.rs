//! Finds all instances of an app, a job or a stack that have logs, for the commands and the console.
//!
//! Agents store the logs, so each one is asked: the master forgets finished tasks. Its list only stands in for agents of
//! Mesos, and reveals logs that are gone.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use api::stored_logs::{LogQuery, MAX_TASKS, StoredTask, StoredTasks, stack_of};
use background::JoinSet;
use http::StatusCode;
use model::Timestamp;
use model::services::STACK_LABEL;
use model::volumes::VolumeList;
use security::access::PATH_LABEL;
use wire::query::encode;

use crate::delegated::{RequestError, Server};
use crate::reads::decoration;
use crate::text::visible;
use crate::{Agent, AgentList, Task, TaskList, WithJson};

/// Maximum number of agents that are asked at the same time.
const MAX_PARALLEL: usize = 32;
/// Timeout for one agent. The master waits 10 s for an agent that doesn't respond.
const TIMEOUT: Duration = Duration::from_secs(15);

/// A task, and the agent that stores its output.
#[derive(Clone, Debug)]
pub struct TaskOnAgent {
    pub task: StoredTask,
    pub agent: Arc<Agent>,
}

/// A reason why logs may be missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gap {
    SilentAgent {
        host: String,
        why: String,
    },
    /// The agent can't list its logs, as under Mesos.
    Unlisted {
        host: String,
    },
    /// The agent has this many more tasks than it lists.
    TooMany {
        host: String,
        omitted: usize,
    },
    /// This many tasks ran in the period, but no agent serves their output.
    Removed(usize),
    /// The period begins before this time, in milliseconds since 1970, and an agent keeps no logs that are older.
    Retention(i64),
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Gap::SilentAgent { host, why } => {
                write!(
                    f,
                    "any logs on the agent {} are missing, because it can't be asked. {}",
                    visible(host),
                    visible(why)
                )
            }
            Gap::Unlisted { host } => write!(
                f,
                "the agent {} doesn't list its logs, so instances that the master has forgotten are missing",
                visible(host)
            ),
            Gap::TooMany { host, omitted } => write!(
                f,
                "only the newest {MAX_TASKS} instances on the agent {} are included; select an earlier period for the \
                 other {omitted}",
                visible(host)
            ),
            Gap::Removed(1) => f.write_str("the log of 1 earlier instance is no longer available"),
            Gap::Removed(count) => write!(f, "the logs of {count} earlier instances are no longer available"),
            Gap::Retention(millis) => write!(
                f,
                "the logs of instances that ended before {:.19}Z may have been deleted",
                model::time::format_millis(*millis)
            ),
        }
    }
}

/// The logs that a query selects.
#[derive(Debug, Default)]
pub struct StoredLogs {
    /// Running tasks first, and then the others from the last that ended.
    pub tasks: Vec<TaskOnAgent>,
    pub gaps: Vec<Gap>,
    /// Number of running tasks on agents that don't respond.
    pub unreachable_count: usize,
}

/// An agent and its response; `None` if it doesn't respond to the master.
struct Listing {
    agent: Agent,
    response: Option<Result<StoredTasks, RequestError>>,
}

/// Selects among the tasks of a query, such as some services of a stack.
pub type TaskFilter<'a> = &'a (dyn Fn(&StoredTask) -> bool + Sync);

/// Asks all agents, through `master`, for the logs that its user may read.
pub async fn find(
    master: &Server,
    query: &LogQuery,
    is_wanted: TaskFilter<'_>,
) -> Result<StoredLogs, RequestError> {
    // Read first, so that a task which starts meanwhile doesn't count as removed.
    let known = master.get::<WithJson<TaskList>>(TaskList::PATH).await?.typed.tasks;
    let AgentList { slaves, recovered_slaves, lost_slaves } =
        master.get::<WithJson<AgentList>>("/slaves").await?.typed;

    // Each search would wait for the timeout of a host that has lost power, until the master gives it up.
    let down = decoration(master.get::<VolumeList>("/volumes").await).unwrap_or_default().down;
    let (silent, responsive): (Vec<Agent>, Vec<Agent>) =
        slaves.into_iter().partition(|agent| down.contains(&agent.id));
    let absent = silent.into_iter().chain(recovered_slaves).chain(lost_slaves);
    let mut listings: Vec<Listing> = absent.map(|agent| Listing { agent, response: None }).collect();

    let mut unasked = responsive.into_iter();
    let mut requests = JoinSet::new();
    loop {
        for agent in unasked.by_ref().take(MAX_PARALLEL - requests.len()) {
            let master = master.clone();
            let path = format!("/agent/{}/files/logs?{}", encode(&agent.id), query.query());
            requests.spawn(async move {
                let response = master.get_within::<StoredTasks>(&path, TIMEOUT).await;
                Listing { agent, response: Some(response) }
            });
        }

        let Some(listing) = requests.join_next().await else { break };
        listings.push(listing.map_err(|why| RequestError::InvalidResponse(why.to_string()))?);
    }

    Ok(combine(listings, &known, query, is_wanted))
}

/// Describes a task of the master's list as an agent would. `None` if it has never run.
fn as_stored(task: &Task) -> Option<StoredTask> {
    if !task.statuses.iter().any(|status| status.state == "TASK_RUNNING") {
        return None;
    }
    let millis = |seconds: f64| Timestamp::from_secs_f64(seconds).micros() / 1000;
    let times = || task.statuses.iter().filter_map(|status| status.timestamp).map(millis);
    let label =
        |key: &str| task.labels.iter().find(|label| label.key == key).map(|label| label.value.as_str());
    Some(StoredTask {
        id: task.id.clone(),
        framework_id: task.framework_id.clone(),
        // Mesos: a command task's executor has the task's id.
        executor_id: if task.executor_id.is_empty() { task.id.clone() } else { task.executor_id.clone() },
        stack: stack_of(&task.id, label(STACK_LABEL), label(PATH_LABEL)),
        started: times().min().unwrap_or(0),
        ended: if task.is_terminal() { times().max() } else { None },
        is_removed: false,
    })
}

/// Merges the agents' responses, and compares them with the tasks that the master knows.
fn combine(
    mut listings: Vec<Listing>,
    known: &[Task],
    query: &LogQuery,
    is_wanted: TaskFilter<'_>,
) -> StoredLogs {
    let mut known_by_agent = BTreeMap::<&str, Vec<StoredTask>>::new();
    for task in known {
        if let Some(stored) = as_stored(task).filter(|stored| query.matches(stored) && is_wanted(stored)) {
            known_by_agent.entry(&task.slave_id).or_default().push(stored);
        }
    }

    listings.sort_by(|a, b| a.agent.hostname.cmp(&b.agent.hostname));
    let mut logs = StoredLogs::default();
    // The ids of the tasks that have run. Those that no agent serves are gone.
    let mut expected = BTreeSet::new();
    let mut kept_since = i64::MIN;
    for Listing { agent, response } in listings {
        let host = agent.hostname.clone();
        let known_here = known_by_agent.remove(agent.id.as_str()).unwrap_or_default();
        let tasks = match response {
            Some(Ok(list)) => {
                kept_since = kept_since.max(list.kept_since);
                if list.omitted > 0 {
                    logs.gaps.push(Gap::TooMany { host, omitted: list.omitted });
                } else {
                    expected.extend(known_here.into_iter().map(|task| task.id));
                }
                list.tasks
            }
            Some(Err(RequestError::Refused(StatusCode::NOT_FOUND, why))) if why.is_empty() => {
                logs.gaps.push(Gap::Unlisted { host });
                known_here
            }
            failure => {
                let why = failure.and_then(Result::err).map(|error| error.text());
                let why = why.unwrap_or_else(|| "It doesn't respond to the master.".to_owned());
                logs.gaps.push(Gap::SilentAgent { host, why });
                logs.unreachable_count += known_here.iter().filter(|task| task.ended.is_none()).count();
                continue;
            }
        };

        let agent = Arc::new(agent);
        for task in tasks.into_iter().filter(is_wanted) {
            if task.is_removed {
                expected.insert(task.id);
            } else {
                logs.tasks.push(TaskOnAgent { task, agent: agent.clone() });
            }
        }
    }

    // The agents of the remaining tasks have left. A host that has joined again serves them under its new id.
    expected.extend(known_by_agent.into_values().flatten().map(|task| task.id));
    for found in &logs.tasks {
        expected.remove(&found.task.id);
    }

    if !expected.is_empty() {
        logs.gaps.push(Gap::Removed(expected.len()));
    }
    if query.since.or(query.until).is_some_and(|time| time < kept_since) {
        logs.gaps.push(Gap::Retention(kept_since));
    }

    logs.tasks.sort_by_cached_key(|found| (Reverse(found.task.latest_output()), found.task.id.clone()));
    logs
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::view;

    fn id(number: u8) -> String {
        format!("web.2c2ab1f{number}-5d4e-4f6b-9a3c-0d9f1e6b7a58")
    }

    /// A task that the master lists, which has reached these states.
    fn known(number: u8, agent: &str, states: &[&str]) -> Task {
        let statuses: Vec<_> =
            states.iter().map(|state| json!({"state": state, "timestamp": 100.0})).collect();
        view(&json!({"id": id(number), "slave_id": agent, "state": states.last(), "statuses": statuses}))
    }

    fn listing(name: &str, response: Option<Result<StoredTasks, RequestError>>) -> Listing {
        Listing { agent: view(&json!({"id": name, "hostname": name})), response }
    }

    fn query(since: Option<i64>) -> LogQuery {
        LogQuery { app: Some("/web".to_owned()), since, ..LogQuery::default() }
    }

    #[test]
    fn each_task_is_found_or_explained() {
        let ended = ["TASK_RUNNING", "TASK_FAILED"];
        let known = [
            known(1, "left", &ended),
            known(2, "mesos", &ended),
            known(3, "lost", &["TASK_RUNNING"]),
            known(4, "new", &ended),
            known(5, "new", &["TASK_STARTING", "TASK_FAILED"]),
        ];
        let stored = |number, ended, is_removed| StoredTask {
            id: id(number),
            ended,
            is_removed,
            ..StoredTask::default()
        };
        let tasks = vec![stored(1, Some(1), false), stored(6, None, false), stored(7, Some(1), true)];
        let listings = vec![
            listing("mesos", Some(Err(RequestError::Refused(StatusCode::NOT_FOUND, String::new())))),
            listing("new", Some(Ok(StoredTasks { tasks, ..StoredTasks::default() }))),
            listing("lost", None),
        ];
        let logs = combine(listings, &known, &query(None), &|_| true);
        let found: Vec<_> =
            logs.tasks.iter().map(|found| (found.task.id.clone(), found.agent.id.as_str())).collect();
        assert_eq!(found, [(id(6), "new"), (id(2), "mesos"), (id(1), "new")]);
        assert!(
            matches!(&logs.gaps[..], [Gap::SilentAgent { .. }, Gap::Unlisted { .. }, Gap::Removed(2)]),
            "{:?}",
            logs.gaps
        );
        assert_eq!(logs.unreachable_count, 1);
    }

    #[test]
    fn limits_are_reported_only_if_they_affect_the_period() {
        let gaps = |since, omitted| {
            let list = StoredTasks { tasks: Vec::new(), omitted, kept_since: 500_000 };
            let known = [known(1, "a", &["TASK_RUNNING", "TASK_KILLED"])];
            combine(vec![listing("a", Some(Ok(list)))], &known, &query(Some(since)), &|_| true).gaps
        };
        assert_eq!(gaps(600_000, 0), []);
        assert_eq!(gaps(0, 0), [Gap::Removed(1), Gap::Retention(500_000)]);
        assert_eq!(gaps(600_000, 3), [Gap::TooMany { host: "a".to_owned(), omitted: 3 }]);
    }
}
