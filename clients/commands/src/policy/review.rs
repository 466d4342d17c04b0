//! Asks before a change of policies after which workloads couldn't restart, or editors would be root on the agents.

use command_line::print::{self, visible};
use security::access::{AccessRecord, Path, Rule, WorkloadPolicy};

use super::definitions::{Definition, Schedulers, migration_warnings};
use super::workloads::{PlacedTask, Workloads, named};
use crate::volume::confirm;

/// A change of the workload policy at a path.
pub struct PolicyChange<'a> {
    pub old: &'a AccessRecord,
    pub new: &'a AccessRecord,
    pub path: &'a Path,
}

fn policy_at<'a>(grants: &'a AccessRecord, path: &Path) -> Option<&'a WorkloadPolicy> {
    grants.restrictions_at(path).map(|restrictions| restrictions.policy)
}

impl PolicyChange<'_> {
    /// Prints the harm that the change does, and fails unless that is confirmed. Without `schedulers`, only tasks count.
    pub async fn review(
        &self,
        workloads: &Workloads,
        schedulers: Option<&Schedulers<'_>>,
        is_confirmed: bool,
    ) -> anyhow::Result<()> {
        let mut warnings = self.task_warnings(workloads);
        if let Some(schedulers) = schedulers
            && self.is_stricter()
        {
            match schedulers.definitions(workloads, self.path).await {
                Ok(definitions) => warnings.extend(self.definition_warnings(workloads, definitions)),
                Err(why) => {
                    warnings.push(format!("failed to look for apps and jobs at {}: {why:#}", self.path));
                }
            }
        }

        for warning in &warnings {
            print::note(visible(&format!("warning: {warning}")));
        }
        if !warnings.is_empty() {
            confirm(
                "After a crash or a reboot, they stay down until you do as these warnings say.",
                is_confirmed,
            )?;
        }
        self.takeover().map_or(Ok(()), |consequence| confirm(&consequence, is_confirmed))
    }

    /// Says that two rules together newly let editors take over the agents. Who allows all rules has asked for that.
    fn takeover(&self) -> Option<String> {
        let path = self.path;
        let policy = policy_at(self.new, path)?;
        let (first, second) = policy.takeover_rules()?;
        let was_possible = policy_at(self.old, path).is_some_and(|old| old.takeover_rules().is_some());
        (!was_possible && policy.allow.len() < Rule::ALL.len()).then(|| {
            format!(
                "With {first} and {second}, any editor of {path} is root on the agents. Prefer a path that only admins \
                 edit for such workloads."
            )
        })
    }

    /// Whether the new policy may refuse something that the old one allows.
    fn is_stricter(&self) -> bool {
        match (policy_at(self.old, self.path), policy_at(self.new, self.path)) {
            (_, None) => false,
            (None, Some(_)) => true,
            (Some(old), Some(new)) => {
                let keeps_networks = old.networks.iter().all(|network| new.networks.contains(network));
                !(new.allow.is_superset(&old.allow) && keeps_networks && new.role == old.role)
            }
        }
    }

    /// Why a task couldn't start again, if it can today.
    fn new_refusal(&self, workloads: &Workloads, placed: &PlacedTask<'_>) -> Option<String> {
        let why = workloads.refusal(self.new, placed)?;
        workloads.refusal(self.old, placed).is_none().then_some(why)
    }

    fn task_warnings(&self, workloads: &Workloads) -> Vec<String> {
        let describe = |placed: PlacedTask<'_>| {
            Some(format!("{} ({})", placed.task.task_id.value, self.new_refusal(workloads, &placed)?))
        };
        let refused: Vec<String> = workloads.tasks().filter_map(describe).collect();
        if refused.is_empty() {
            return Vec::new();
        }

        let mut warnings = vec![format!(
            "these tasks keep running with their rights, but the policy of {} would refuse to start them again: {}",
            self.path,
            named(&refused)
        )];
        for (advice, paths) in workloads.beyond_defaults(self.new, self.path) {
            let paths = Vec::from_iter(paths.iter().map(ToString::to_string));
            warnings.push(format!("{}: {advice}", named(&paths)));
        }
        warnings
    }

    fn definition_warnings(&self, workloads: &Workloads, mut definitions: Vec<Definition>) -> Vec<String> {
        // These have got their own advice.
        let advised = workloads.beyond_defaults(self.new, self.path);
        definitions.retain(|definition| {
            definition.is_active
                && !advised.values().any(|paths| paths.contains(&definition.path))
                && self.stops(workloads, &definition.path)
        });
        let role = policy_at(self.new, self.path).and_then(|policy| policy.role.as_deref());
        migration_warnings(role, &definitions)
    }

    /// Whether an app or job could start no more tasks. One of its tasks shows that; for a job it may have finished.
    fn stops(&self, workloads: &Workloads, workload: &Path) -> bool {
        let is_its_task = |placed: &PlacedTask<'_>| placed.path == *workload;
        let sample = workloads
            .tasks()
            .find(is_its_task)
            .or_else(|| workloads.finished_tasks().filter(is_its_task).last());
        if let Some(placed) = sample {
            return self.new_refusal(workloads, &placed).is_some();
        }

        // A definition has the role and the first network of the policy under which it was submitted.
        let Some(new) = policy_at(self.new, workload) else { return false };
        let old = policy_at(self.old, workload);
        let keeps_network = match old.and_then(|old| old.networks.first()) {
            Some(network) => new.networks.contains(network) || new.allow.contains(&Rule::OtherNetworks),
            None => {
                old.is_some()
                    || [Rule::HostNetwork, Rule::OtherNetworks].iter().all(|rule| new.allow.contains(rule))
            }
        };
        !keeps_network || (new.role.is_some() && old.is_none_or(|old| old.role != new.role))
    }
}

#[cfg(test)]
mod tests {
    use security::access::PATH_LABEL;
    use serde_json::{Value, json};

    use super::*;

    /// `/shop/web` runs without an image, and so did the job `/shop/dump`.
    fn workloads() -> Workloads {
        let task = |name: &str, state: &str| {
            json!({
                "name": name, "task_id": {"value": format!("{name}.1")}, "framework_id": {"value": "f"},
                "agent_id": {"value": "a"}, "state": state,
                "labels": {"labels": [{"key": PATH_LABEL, "value": format!("/shop/{name}")}]},
            })
        };
        let tasks = json!({"tasks": [task("web", "TASK_RUNNING")], "completed_tasks": [task("dump", "TASK_FINISHED")]});
        Workloads(wire::json::from_slice(json!({"get_tasks": tasks}).to_string().as_bytes()).unwrap())
    }

    /// Judges a change from one set of policies to another.
    fn judge<T>(old: &Value, new: &Value, verdict: impl FnOnce(&PolicyChange<'_>) -> T) -> T {
        let [old, new]: [AccessRecord; 2] = [old, new].map(|policies| {
            serde_json::from_value(json!({"version": 1, "grants": [], "policies": policies})).unwrap()
        });
        verdict(&PolicyChange { old: &old, new: &new, path: &Path::of("/shop") })
    }

    fn allowing(rules: &[Rule]) -> Value {
        json!({"/shop": {"allow": rules}})
    }

    #[test]
    fn a_running_task_is_reported_only_by_the_change_that_forbids_it() {
        let warnings =
            |old: &Value, new: &Value| judge(old, new, |change| change.task_warnings(&workloads()));
        let [refused, advice] = warnings(&json!({}), &allowing(&[])).try_into().unwrap();
        assert!(refused.ends_with("web.1 (rule no-image)"), "{refused}");
        assert!(advice.starts_with("/shop/web: ") && advice.contains("--unrestricted"), "{advice}");

        assert!(warnings(&json!({}), &json!({"/bank": {}})).is_empty());
        assert!(warnings(&allowing(&[]), &allowing(&[Rule::HostPaths])).is_empty());
        let exception = json!({"/shop": {}, "/shop/web": {"allow": Rule::ALL}});
        assert!(!warnings(&exception, &allowing(&[])).is_empty());
    }

    #[test]
    fn a_job_is_judged_by_its_last_run_or_else_by_its_role_and_network() {
        let stops = |old: &Value, new: &Value, job: &str| {
            judge(old, new, |change| change.is_stricter() && change.stops(&workloads(), &Path::of(job)))
        };
        let all = allowing(&Rule::ALL);
        assert!(stops(&all, &allowing(&Rule::ALL[1..]), "/shop/dump"));
        assert!(!stops(&json!({}), &all, "/shop/dump") && !stops(&json!({}), &all, "/shop/new"));

        let team = json!({"/shop": {"role": "shop", "networks": ["shop"]}});
        assert!(stops(&json!({}), &team, "/shop/new") && !stops(&team, &team, "/shop/new"));
        assert!(stops(&team, &json!({"/shop": {"role": "shop", "networks": ["blue"]}}), "/shop/new"));
    }

    #[test]
    fn the_rule_that_completes_a_takeover_is_confirmed() {
        let is_takeover = |old: &[Rule], new: &[Rule]| {
            judge(&allowing(old), &allowing(new), |change| change.takeover().is_some())
        };
        let pair = [Rule::HostPaths, Rule::HostUsers];
        assert!(is_takeover(&pair[..1], &pair));
        assert!(!is_takeover(&[], &pair[..1]) && !is_takeover(&pair, &pair) && !is_takeover(&[], &Rule::ALL));
    }
}
