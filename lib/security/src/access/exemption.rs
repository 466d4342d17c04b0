//! Tells the workloads that get along with a policy's defaults from those that only an admin can let start again.

use wire::v1;

use super::{Path, Restrictions, Rule, WorkloadPolicy};

/// The host paths that Compose services get by default, and lose under a policy.
pub const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// The rules that no default satisfies. It isn't enough to allow them, since agents apply their `--host_access` only to
/// workloads that may be root on the host.
const HOST_ACCESS_RULES: [Rule; 4] = [Rule::NoImage, Rule::HostPaths, Rule::Capabilities, Rule::Privileged];

/// How to lift the policy at `path`, and what that grants.
pub fn advise_exemption(path: &Path) -> String {
    format!(
        "have an admin run `tepui policy set {path} --unrestricted`, which makes whoever may edit {path} root on the agents"
    )
}

impl Restrictions<'_> {
    /// The remedy for a task that the policy would refuse with its defaults too. A Compose service has the host's network
    /// only if its file asks for it, while other workloads have it by default.
    pub fn advise_beyond_defaults(
        &self,
        task: &v1::TaskInfo,
        executor: Option<&v1::ExecutorInfo>,
        is_compose: bool,
    ) -> Option<String> {
        // Without its published ports and time zone files, as `apply` may leave it.
        let mut task = v1::TaskInfo { discovery: None, executor: executor.cloned(), ..task.clone() };
        if let Some(container) = &mut task.container {
            container.volumes.retain(|volume| !TIME_ZONE_FILES.contains(&volume.host_path()));
        }
        let violation = |enforced: &[Rule]| {
            let allow = Rule::ALL.into_iter().filter(|rule| self.allows(*rule) || !enforced.contains(rule));
            let policy = WorkloadPolicy { allow: allow.collect(), ..self.policy.clone() };
            Restrictions { path: self.path, policy: &policy }.check_task(&task).err()
        };

        let path = self.path;
        let (rule, advice) = match violation(&HOST_ACCESS_RULES) {
            Some(violation) => (violation.rule, advise_exemption(path)),
            None if is_compose => {
                let rule = violation(&[Rule::HostNetwork])?.rule;
                let advice = format!(
                    "have an admin run `tepui policy set {path} --allow={rule}`, which gives whoever may edit {path} the \
                     network of the agents, and run `tepui apply`"
                );
                (rule, advice)
            }
            None => return None,
        };
        Some(format!(
            "deploying it again isn't enough: change it so that it obeys the rule {rule}, or {advice}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn advice(fields: &Value, is_compose: bool) -> String {
        let mut container =
            json!({"type": "MESOS", "mesos": {"image": {"type": "DOCKER", "docker": {"name": "db"}}}});
        container.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let task = json!({"name": "t", "task_id": {"value": "t"}, "agent_id": {"value": "a"}, "container": container});
        let task = wire::json::from_slice(task.to_string().as_bytes()).unwrap();
        let restrictions = Restrictions { path: &Path::of("/shop"), policy: &WorkloadPolicy::default() };
        restrictions.advise_beyond_defaults(&task, None, is_compose).unwrap_or_default()
    }

    #[test]
    fn only_what_no_default_removes_needs_an_admin() {
        let mounting = |path: &str| {
            let volume = json!({"container_path": "/x", "host_path": path, "mode": "RO"});
            json!({"network_infos": [{"name": "older"}], "volumes": [volume]})
        };
        assert_eq!(advice(&mounting("/etc/localtime"), true), "");
        let lifting = advice(&mounting("/srv/shop/data"), true);
        assert!(
            lifting.contains("/shop --unrestricted`") && lifting.ends_with("root on the agents"),
            "{lifting}"
        );

        assert_eq!(advice(&json!({}), false), "");
        assert!(advice(&json!({}), true).contains("--allow=host-network"));
    }
}
