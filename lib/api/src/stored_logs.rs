//! The request and response of an agent's `/files/logs`: the instances of apps and the runs of jobs whose output it
//! stores. Also the rule for which of them belong to an app, a job or a stack.
//!
//! All times are in milliseconds since 1970.

use serde::{Deserialize, Serialize};
use wire::InvalidInput;
use wire::query::{Query, encode};

use crate::InstanceId;

/// Maximum number of tasks in the response of an agent.
pub const MAX_TASKS: usize = 10_000;
/// Output may have a time this far outside of its task's life, because the times of output are imprecise.
pub const TIME_MARGIN: i64 = 2000;

/// A task of an app or a job that has run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredTask {
    pub id: String,
    pub framework_id: String,
    pub executor_id: String,
    /// Empty outside of stacks.
    pub stack: String,
    /// 0 if it is unknown.
    pub started: i64,
    /// None while it runs.
    pub ended: Option<i64>,
    /// Whether its sandbox was deleted early, as a team's disk limit does.
    pub is_removed: bool,
}

/// The response of an agent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredTasks {
    /// Newest first.
    pub tasks: Vec<StoredTask>,
    /// Number of older tasks beyond [`MAX_TASKS`].
    pub omitted: usize,
    /// The agent doesn't keep the output of tasks that ended before this time.
    pub kept_since: i64,
}

/// Selects the tasks that belong to any of the given workloads, and ran in a period.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogQuery {
    pub stack: Option<String>,
    /// An absolute path.
    pub app: Option<String>,
    pub job: Option<String>,
    pub since: Option<i64>,
    pub until: Option<i64>,
}

/// A run of a job. Chronos: its task has the id `ct:DUE:ATTEMPT:JOB:SUFFIX`.
struct JobRun<'a> {
    job: &'a str,
    /// Distinguishes it from the job's other runs.
    number: &'a str,
}

impl JobRun<'_> {
    fn parse(task_id: &str) -> Option<JobRun<'_>> {
        let (due, rest) = task_id.strip_prefix("ct:")?.split_once(':')?;
        let (job, suffix) = rest.split_once(':')?.1.rsplit_once(':')?;
        Some(JobRun { job, number: if suffix.is_empty() { due } else { suffix } })
    }
}

/// The path of the app or the name of the job that a task belongs to.
pub fn service_of(task_id: &str) -> Option<String> {
    match JobRun::parse(task_id) {
        Some(run) => Some(run.job.to_owned()),
        None => InstanceId::of_task(task_id).map(|instance| instance.app.to_string()),
    }
}

/// The stack of a task with these labels for its stack and its path; empty if it has none.
pub fn stack_of(task_id: &str, stack_label: Option<&str>, path_label: Option<&str>) -> String {
    // A stored task of a job may lack the stack's label. The job `STACK-SERVICE` has the path `/STACK/STACK-SERVICE`.
    let stack_of_job = || {
        let job = JobRun::parse(task_id)?.job;
        let stack = path_label?.strip_prefix('/')?.strip_suffix(job)?.strip_suffix('/')?;
        job.starts_with(&format!("{}-", stack.replace('/', "-"))).then_some(stack)
    };
    stack_label.or_else(stack_of_job).unwrap_or_default().to_owned()
}

impl StoredTask {
    /// The path of its app, or the name of its job.
    pub fn service(&self) -> String {
        service_of(&self.id).unwrap_or_default()
    }

    /// Distinguishes it from the other tasks of its service: the beginning of an instance's UUID, with the container in
    /// a pod, or the number of a run.
    pub fn short_id(&self) -> String {
        if let Some(run) = JobRun::parse(&self.id) {
            return run.number.to_owned();
        }
        let Some((instance, container)) = InstanceId::read_task_id(&self.id) else { return self.id.clone() };
        let container = container.map_or_else(String::new, |name| format!(".{name}"));
        format!("{:.8}{container}", instance.uuid.to_string())
    }

    /// The task has no output that is newer than this.
    pub fn latest_output(&self) -> i64 {
        self.ended.unwrap_or(i64::MAX)
    }
}

impl LogQuery {
    pub fn parse(query: &Query) -> Result<LogQuery, InvalidInput> {
        let name = |key: &str| query.get(key).filter(|name| !name.is_empty()).map(str::to_owned);
        let time = |key: &str| -> Result<Option<i64>, InvalidInput> {
            let parsed = query.get(key).map(str::parse).transpose();
            parsed.map_err(|_| format!("'{key}' must be a time in milliseconds since 1970").into())
        };
        let parsed = LogQuery {
            stack: name("stack"),
            app: name("app"),
            job: name("job"),
            since: time("since")?,
            until: time("until")?,
        };
        if parsed.stack.is_none() && parsed.app.is_none() && parsed.job.is_none() {
            return Err("Expecting 'stack', 'app' or 'job' in the query".to_owned().into());
        }
        Ok(parsed)
    }

    /// The parameters of the request.
    pub fn query(&self) -> String {
        let parameters = [
            ("stack", self.stack.as_deref().map(encode)),
            ("app", self.app.as_deref().map(encode)),
            ("job", self.job.as_deref().map(encode)),
            ("since", self.since.map(|millis| millis.to_string())),
            ("until", self.until.map(|millis| millis.to_string())),
        ];
        let given = parameters.into_iter().filter_map(|(key, value)| Some(format!("{key}={}", value?)));
        given.collect::<Vec<_>>().join("&")
    }

    pub fn matches(&self, task: &StoredTask) -> bool {
        let is_too_early =
            self.since.is_some_and(|since| task.latest_output() < since.saturating_sub(TIME_MARGIN));
        let is_too_late = self.until.is_some_and(|until| task.started > until.saturating_add(TIME_MARGIN));
        if is_too_early || is_too_late {
            return false;
        }
        if !task.stack.is_empty() && self.stack.as_ref() == Some(&task.stack) {
            return true;
        }
        match JobRun::parse(&task.id) {
            Some(run) => self.job.as_deref() == Some(run.job),
            None => self.app.is_some() && self.app == service_of(&task.id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a58";

    fn task(id: &str) -> StoredTask {
        let id = id.replace("UUID", UUID);
        StoredTask {
            id,
            stack: "shop".to_owned(),
            started: 10_000,
            ended: Some(20_000),
            ..StoredTask::default()
        }
    }

    #[test]
    fn tasks_are_selected_by_workload_and_period() {
        let tasks = ["shop_web.UUID", "shop_web.instance-UUID.proxy", "ct:1:0:shop-seed:3-7"].map(task);
        for (text, expected) in [
            ("stack=shop", [true; 3]),
            ("stack=sho&app=/shop&job=shop", [false; 3]),
            ("app=/shop/web", [true, true, false]),
            ("job=shop-seed", [false, false, true]),
            ("stack=shop&since=20000&until=10000", [true; 3]),
            ("stack=shop&since=30000", [false; 3]),
            ("stack=shop&until=5000", [false; 3]),
        ] {
            let query = LogQuery::parse(&Query::parse(text)).unwrap();
            assert_eq!(tasks.each_ref().map(|task| query.matches(task)), expected, "{text}");
            assert_eq!(LogQuery::parse(&Query::parse(&query.query())).unwrap(), query);
        }
        assert_eq!(tasks.each_ref().map(StoredTask::short_id), ["2c2ab1f6", "2c2ab1f6.proxy", "3-7"]);
        for invalid in ["", "stack=", "app=/a&since=x"] {
            assert!(LogQuery::parse(&Query::parse(invalid)).is_err(), "{invalid}");
        }
    }

    #[test]
    fn unlabelled_runs_belong_to_the_stack_in_their_name_and_path() {
        assert_eq!(stack_of("ct:1:0:a-b-seed:", None, Some("/a/b/a-b-seed")), "a/b");
        assert_eq!(stack_of("ct:1:0:backup:", None, Some("/shop/backup")), "");
        assert_eq!(stack_of("ct:1:0:backup:", Some("shop"), None), "shop");
    }
}
