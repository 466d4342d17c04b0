//! How the kernel's OOM killer treats the container of a task: as in Docker, or as in Mesos.
//!
//! | task | `oom_score_adj` | an OOM kill takes |
//! |---|---|---|
//! | Compose service, `compose run` | 0, or -800 if it is protected | one process |
//! | one-shot or scheduled Compose service | the same | the container |
//! | Marathon's DOCKER task | Mesos' | one process |
//! | any other | Mesos' | the container |

use model::services::{STACK_LABEL, label};
use wire::v1;
use wire::v1::container_info::Type;

/// Below every unprotected process, and above the -900 of server, agent and keepers.
const PROTECTED_SCORE: i16 = -800;
const MAX_SCORE: i16 = 1000;

/// A container's memory, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Memory {
    pub(crate) request: u64,
    pub(crate) limit: Option<u64>,
    /// The host's. Without it, no task has Mesos' score.
    pub(crate) capacity: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct OomPolicy {
    /// The score while the containers have enough memory.
    pub(crate) score: i16,
    /// The user has chosen the score.
    is_explicit: bool,
    /// It is never picked as the victim.
    pub(crate) is_protected: bool,
    pub(crate) request: u64,
    pub(crate) survives_kills: bool,
}

impl OomPolicy {
    /// `explicit` is the parameter `oom-score-adj`.
    pub(crate) fn new(task: &v1::TaskInfo, explicit: Option<u16>, memory: Memory) -> OomPolicy {
        let explicit = explicit.map(u16::cast_signed);
        let is_bounded = memory.limit.is_some_and(|limit| limit <= memory.request);
        let is_protected = explicit.map_or(is_bounded, |score| score == 0);
        let score = match (is_protected, is_of_compose(task)) {
            (true, true) => PROTECTED_SCORE,
            (true, false) => 0,
            (false, true) => explicit.unwrap_or(0),
            (false, false) => explicit.unwrap_or_else(|| mesos_score(memory)),
        };

        OomPolicy {
            score,
            is_explicit: explicit.is_some(),
            is_protected,
            request: memory.request,
            survives_kills: survives_kills(task),
        }
    }

    /// The score while a victim is picked. Mesos' scores are nearly the highest, so they would outweigh the pick.
    pub(crate) fn score_in_shortage(self, is_victim: bool) -> i16 {
        if is_victim {
            MAX_SCORE
        } else if self.is_explicit {
            self.score
        } else {
            self.score.min(0)
        }
    }
}

/// Whether an OOM kill takes only one process. A job must not succeed after `pg_dump` of `pg_dump | gzip` was killed.
///
/// The variables identify the tasks of all versions of the schedulers, including the originals.
pub(crate) fn survives_kills(task: &v1::TaskInfo) -> bool {
    let is_service = has_variable(task, "MARATHON_APP_ID") || is_of_compose(task);
    is_docker(task) && is_service && !has_variable(task, "CHRONOS_JOB_NAME")
}

pub(crate) fn is_docker(task: &v1::TaskInfo) -> bool {
    task.container.as_ref().is_some_and(|container| container.r#type() == Type::Docker)
}

fn is_of_compose(task: &v1::TaskInfo) -> bool {
    is_docker(task) && label(task.labels.as_ref(), STACK_LABEL).is_some()
}

fn has_variable(task: &v1::TaskInfo, name: &str) -> bool {
    let environment = task.command.as_ref().and_then(|command| command.environment.as_ref());
    environment.is_some_and(|environment| environment.variables.iter().any(|variable| variable.name == name))
}

/// Mesos: a task that may exceed its request gets 1000, less its request in thousandths of the host's memory.
fn mesos_score(memory: Memory) -> i16 {
    let Some(capacity) = memory.capacity else { return 0 };
    let permille = memory.request.saturating_mul(1000) / capacity.max(1);
    i16::try_from(permille).map_or(0, |permille| (MAX_SCORE - permille).max(0))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn task(kind: Type, stack: Option<&str>, variable: &str) -> v1::TaskInfo {
        let labels =
            stack.map(|stack| v1::Label { key: STACK_LABEL.to_owned(), value: Some(stack.to_owned()) });
        let variables = vec![v1::environment::Variable { name: variable.to_owned(), ..Default::default() }];
        let mut container = v1::ContainerInfo::default();
        container.set_type(kind);

        v1::TaskInfo {
            container: Some(container),
            labels: Some(v1::Labels { labels: labels.into_iter().collect() }),
            command: Some(v1::CommandInfo {
                environment: Some(v1::Environment { variables }),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    pub(in crate::logic) fn service() -> v1::TaskInfo {
        task(Type::Docker, Some("shop"), "MARATHON_APP_ID")
    }

    fn app() -> v1::TaskInfo {
        task(Type::Docker, None, "MARATHON_APP_ID")
    }

    fn policy(task: &v1::TaskInfo, explicit: Option<u16>, request: u64, limit: Option<u64>) -> OomPolicy {
        OomPolicy::new(task, explicit, Memory { request, limit, capacity: Some(1024) })
    }

    #[test]
    fn oom_score_matches_mesos() {
        let score = |request, limit| policy(&app(), None, request, limit).score;

        assert_eq!(score(128, None), 875);
        assert_eq!(score(560, Some(561)), 454);
        assert_eq!(score(560, Some(560)), 0);
        assert_eq!([0, 2048, u64::MAX].map(|request| score(request, None)), [1000, 0, 0]);
        assert_eq!(policy(&app(), Some(0), 128, None).score, 0);
    }

    #[test]
    fn a_service_has_dockers_score_unless_it_is_protected() {
        let settings = |explicit, limit| {
            let policy = policy(&service(), explicit, 128, limit);
            (policy.score, policy.is_protected)
        };

        assert_eq!([None, Some(129)].map(|limit| settings(None, limit)), [(0, false); 2]);
        assert_eq!([settings(None, Some(128)), settings(Some(0), None)], [(-800, true); 2]);
        assert_eq!(settings(Some(300), Some(128)), (300, false));
    }

    #[test]
    fn only_an_explicit_score_competes_with_the_victims() {
        let policies = [
            policy(&app(), None, 128, None),
            policy(&app(), Some(900), 128, None),
            policy(&service(), None, 128, Some(128)),
        ];

        assert_eq!(policies.map(|policy| policy.score_in_shortage(false)), [0, 900, -800]);
        assert_eq!(policies[0].score_in_shortage(true), 1000);
    }

    #[test]
    fn jobs_and_mesos_tasks_keep_the_group_kill() {
        let compose_run = task(Type::Docker, Some("shop"), "TERM");
        assert!([service(), app(), compose_run].iter().all(survives_kills));

        let scheduled_service = task(Type::Docker, Some("shop"), "CHRONOS_JOB_NAME");
        let job = task(Type::Docker, None, "CHRONOS_JOB_NAME");
        let mesos_app = task(Type::Mesos, None, "MARATHON_APP_ID");
        let other_framework = task(Type::Docker, None, "TERM");
        assert!(![scheduled_service, job, mesos_app, other_framework].iter().any(survives_kills));
    }
}
