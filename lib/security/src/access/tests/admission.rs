//! Mesos' messages against workload policies, and changes of the policies.

use serde_json::{Value, json};
use wire::v1;

use crate::access::Rule::{
    AgentLoopback, Capabilities, HostNetwork, HostPaths, HostUsers, NoImage, OtherNetworks, Privileged,
};
use crate::access::{AccessChange, AccessRecord, Path, PathPolicy, Rule, Subject, WorkloadPolicy};

fn merged(mut base: Value, more: &Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    base
}

/// A container that the policy allows, with further fields.
fn container(more: &Value) -> Value {
    let image = json!({"image": {"type": "DOCKER", "docker": {"name": "alpine"}}});
    merged(json!({"type": "MESOS", "mesos": image, "network_infos": [{"name": "shop"}]}), more)
}

fn docker(more: &Value) -> Value {
    json!({"type": "DOCKER", "mesos": null, "docker": merged(json!({"image": "alpine"}), more)})
}

/// The rules that must be relaxed for a task with these fields, in the order in which they are reported.
fn needed_rules(fields: &Value) -> Vec<Rule> {
    let task = merged(json!({"name": "t", "task_id": {"value": "t"}, "agent_id": {"value": "a"}}), fields);
    let task: v1::TaskInfo = wire::json::from_slice(task.to_string().as_bytes()).unwrap();
    let policy = WorkloadPolicy { networks: vec!["shop".to_owned()], ..WorkloadPolicy::default() };
    let mut applied = PathPolicy { path: Path::of("shop"), policy };
    let mut rules = Vec::new();
    while let Err(violation) = applied.restrictions().check_task(&task) {
        assert!(violation.to_string().ends_with(&format!("policy set /shop --allow={}", violation.rule)));
        assert!(applied.policy.allow.insert(violation.rule));
        rules.push(violation.rule);
    }
    rules
}

#[track_caller]
fn assert_needs(fields: &Value, rules: &[Rule]) {
    assert_eq!(needed_rules(&json!({"container": container(fields)})), rules, "{fields}");
}

#[test]
fn volumes_at_system_paths_need_root_on_the_host() {
    let secret = |target: &str| json!({"volumes": [{"mode": "RO", "container_path": target, "source": {"type": "SECRET"}}]});
    assert_needs(&secret("/proc//meminfo"), &[NoImage, HostUsers]);
    assert_needs(&secret("/dev/key"), &[]);

    let parameter = |key: &str, value: &str| docker(&json!({"parameters": [{"key": key, "value": value}]}));
    assert_needs(&parameter("tmpfs", "/./dev/"), &[NoImage, HostUsers]);
    assert_needs(&parameter("volume", "/sys:/sys:ro"), &[HostPaths, NoImage, HostUsers]);
    assert_needs(&parameter("volume", "/sys:/host/sys:ro"), &[HostPaths]);
}

#[test]
fn containers_need_an_image_and_a_listed_network() {
    assert_eq!(needed_rules(&json!({})), [NoImage, HostUsers, HostNetwork]);
    assert_needs(&json!({}), &[]);
    assert_needs(&json!({"mesos": null, "docker": {"image": "ignored"}}), &[NoImage, HostUsers]);
    let mapping = json!([{"host_port": 1, "container_port": 1}]);
    for (networks, rules) in [
        (json!([]), &[HostNetwork][..]),
        (json!([{}]), &[HostNetwork]),
        (json!([{"name": "bank"}]), &[OtherNetworks]),
        (json!([{"name": "shop"}, {"name": "calico"}]), &[OtherNetworks]),
        (json!([{"name": "mesos-bridge"}]), &[OtherNetworks]),
        (json!([{"name": "shop"}, {"name": "mesos-bridge"}]), &[OtherNetworks]),
        (json!([{"port_mappings": mapping}]), &[OtherNetworks]),
        (json!([{"name": "shop", "port_mappings": mapping}]), &[]),
    ] {
        assert_needs(&json!({"network_infos": networks}), rules);
    }
    for (fields, with_name, without_name) in [
        (json!({}), &[][..], &[HostNetwork][..]),
        (json!({"network": "HOST"}), &[HostNetwork], &[HostNetwork]),
        (json!({"network": "BRIDGE"}), &[OtherNetworks], &[OtherNetworks]),
        (json!({"network": "USER"}), &[], &[OtherNetworks]),
        (json!({"network": "NONE"}), &[], &[]),
        (json!({"network": "NONE", "port_mappings": mapping}), &[], &[OtherNetworks]),
    ] {
        assert_needs(&docker(&fields), with_name);
        assert_needs(&merged(docker(&fields), &json!({"network_infos": []})), without_name);
    }
}

#[test]
fn only_volumes_and_files_of_the_sandbox_are_allowed() {
    let sandbox =
        |path| json!({"source": {"type": "SANDBOX_PATH", "sandbox_path": {"type": "SELF", "path": path}}});
    for (volume, rules) in [
        (json!({"host_path": "data"}), &[][..]),
        (sandbox("data"), &[]),
        (json!({"source": {"type": "SECRET", "secret": {}}}), &[]),
        (json!({"host_path": "/etc"}), &[HostPaths]),
        (json!({"host_path": "a/../../b"}), &[HostPaths]),
        (sandbox("/etc"), &[HostPaths]),
        (json!({"source": {"type": "HOST_PATH", "host_path": {"path": "etc"}}}), &[HostPaths]),
        (json!({"source": {"type": "DOCKER_VOLUME", "docker_volume": {"name": "v"}}}), &[]),
        (json!({"source": {"type": "DOCKER_VOLUME", "docker_volume": {"name": "/etc"}}}), &[HostPaths]),
        (
            json!({"source": {"type": "DOCKER_VOLUME", "docker_volume": {"driver": "nfs", "name": "v"}}}),
            &[HostPaths],
        ),
        (json!({"source": {"type": "CSI_VOLUME"}}), &[HostPaths]),
        (json!({"source": {}}), &[HostPaths]),
    ] {
        assert_needs(
            &json!({"volumes": [merged(json!({"mode": "RO", "container_path": "/v"}), &volume)]}),
            rules,
        );
    }
    for (uri, rules) in [
        (" HTTPS://example.com/a", &[][..]),
        ("/etc/shadow", &[HostPaths]),
        ("file:///etc/shadow", &[HostPaths]),
        ("file:/a/http://b/c", &[HostPaths]),
        ("relative", &[HostPaths]),
        ("http://user@127.0.0.2:5051/state", &[AgentLoopback]),
        ("http://[::1]/a", &[AgentLoopback]),
        ("http://LocalHost/a", &[AgentLoopback]),
    ] {
        let task = json!({"container": container(&json!({})), "command": {"uris": [{"value": uri}]}});
        assert_eq!(needed_rules(&task), rules, "{uri}");
    }
}

#[test]
fn each_privilege_requires_its_policy_rule() {
    assert_needs(&docker(&json!({"privileged": true})), &[Privileged, HostUsers]);
    for (key, value, rules) in [
        ("env", "A=1", &[][..]),
        ("tmpfs", "/run", &[]),
        ("label", "a=b", &[]),
        ("ulimit", "memlock=-1", &[]),
        ("cap-add", "chown", &[]),
        ("--Cap-Add", "SYS_ADMIN", &[Capabilities]),
        ("volume", "/etc:/etc", &[HostPaths]),
        ("ulimit", "rtprio=1", &[Privileged]),
        ("ulimit", "nice=-1", &[Privileged]),
        ("device", "/dev/sda", &[Privileged]),
        ("pid", "host", &[Privileged, HostUsers]),
        ("ipc", "host", &[Privileged, HostUsers]),
        ("privileged", "true", &[Privileged, HostUsers]),
        ("post-start", r#"{"command": ["true"], "user": "root"}"#, &[]),
        ("post-start", r#"{"command": ["true"], "privileged": true}"#, &[Privileged, HostUsers]),
        ("pre-stop", r#"{"command": ["true"], "privileged": true}"#, &[Privileged, HostUsers]),
        ("security-opt", "seccomp=unconfined", &[Privileged]),
        ("security-opt", "seccomp=socketcall", &[Privileged]),
        ("mount", "type=bind,source=/etc,target=/etc", &[HostPaths]),
        ("sysctl", "net.core.somaxconn=1024", &[]),
        ("sysctl", "kernel.msgmax=65536", &[Privileged]),
        ("sysctl", "kernel/msgmax=65536", &[Privileged]),
        ("sysctl", "net/core/somaxconn=1024", &[]),
        ("group-add", "998", &[]),
        ("link", "db", &[Privileged]),
    ] {
        let parameters = json!({"parameters": [{"key": key, "value": value}]});
        assert_needs(&docker(&parameters), rules);
        // The agent reads them for containers of the type MESOS, too.
        assert_needs(&json!({"docker": merged(json!({"image": ""}), &parameters)}), rules);
    }
    let net_raw = json!({"capabilities": ["KILL", "NET_RAW"]});
    for (linux, rules) in [
        (json!({"effective_capabilities": {"capabilities": ["KILL"]}, "ipc_mode": "PRIVATE"}), &[][..]),
        (json!({"effective_capabilities": net_raw}), &[Capabilities]),
        (json!({"bounding_capabilities": net_raw}), &[Capabilities]),
        (json!({"capability_info": net_raw}), &[Capabilities]),
        (json!({"seccomp": {"unconfined": true}}), &[Privileged]),
        (json!({"share_pid_namespace": true}), &[Privileged, HostUsers]),
        (json!({"ipc_mode": "SHARE_PARENT"}), &[Privileged, HostUsers]),
    ] {
        assert_needs(&json!({"linux_info": linux}), rules);
    }
    assert_needs(&json!({"rlimit_info": {"rlimits": [{"type": "RLMT_RTPRIO"}]}}), &[Privileged]);
}

#[test]
fn executors_are_checked_with_their_tasks() {
    let executor = |fields: Value| merged(json!({"executor_id": {"value": "e"}}), &fields);
    let holder = container(&json!({"mesos": null}));
    let nested = container(&json!({"network_infos": [], "linux_info": {"ipc_mode": "SHARE_PARENT"}}));
    let mounting = container(&json!({"volumes": [{"mode": "RO", "container_path": "v", "host_path": "/"}]}));
    for (executor_fields, task_container, rules) in [
        (json!({"type": "DEFAULT", "container": holder}), &nested, &[][..]),
        (json!({"type": "DEFAULT"}), &nested, &[HostNetwork]),
        (json!({"type": "DEFAULT", "container": holder}), &Value::Null, &[NoImage, HostUsers]),
        (json!({"type": "DEFAULT", "container": holder}), &mounting, &[HostPaths]),
        (json!({"type": "DEFAULT", "container": mounting}), &nested, &[HostPaths]),
        (json!({"command": {}, "container": container(&json!({}))}), &Value::Null, &[]),
        (json!({"command": {}, "container": holder}), &nested, &[NoImage, HostUsers]),
    ] {
        let task = json!({"executor": executor(executor_fields), "container": task_container});
        assert_eq!(needed_rules(&task), rules, "{task}");
    }
}

fn set(grants: &AccessRecord, change: &Value) -> Result<AccessRecord, String> {
    let change: AccessChange =
        serde_json::from_value(json!({"policy": change})).map_err(|error| error.to_string())?;
    assert!(change.path().is_root());
    grants.change(&change, &Subject::default(), &[])
}

#[test]
fn invalid_policies_are_refused() {
    let many: Vec<String> = (0..17).map(|number| format!("n{number}")).collect();
    for (change, why) in [
        (json!({"path": "/shop"}), "missing field `policy`"),
        (json!({"path": "/shop", "policy": null}), "No workload policy"),
        (json!({"path": "/shop", "policy": {"allow": ["root"]}}), "not a rule"),
        (json!({"path": "/shop", "policy": {"networks": ["mesos-bridge"]}}), "is reserved"),
        (json!({"path": "/shop", "policy": {"networks": ["a", "a"]}}), "twice"),
        (json!({"path": "/shop", "policy": {"networks": many}}), "at most 16"),
        (json!({"path": "/shop", "policy": {"role": "*"}}), "quota"),
        (json!({"path": "/shop", "policy": {"role": "a b"}}), "whitespace"),
    ] {
        let error = set(&AccessRecord::default(), &change).unwrap_err();
        assert!(error.contains(why), "{change}: {error}");
    }
}

#[test]
fn networks_and_roles_are_restricted_to_their_paths() {
    let policy = json!({"networks": ["shop"], "role": "shop"});
    let grants = set(&AccessRecord::default(), &json!({"path": "/shop/web", "policy": policy})).unwrap();
    let may_join = |path, network| grants.check_network(&Path::of(path), network).is_ok();
    assert!(may_join("/shop/db", "shop") && may_join("/bank", "other"));
    assert!(!may_join("/shopping", "shop") && !may_join("/", "shop"));
    let restrictions = grants.restrictions_at(&Path::of("/shop/web/a")).unwrap();
    let allowed = ["shop", "shop/a", "shopping", "*"].map(|role| restrictions.check_role(role).is_ok());
    assert_eq!(allowed, [true, true, false, false]);
}

#[test]
fn advice_that_can_complete_a_takeover_says_so() {
    let restricted = PathPolicy { path: Path::of("shop"), policy: WorkloadPolicy::default() };
    for rule in Rule::ALL {
        let refusal = restricted.restrictions().require(rule, "it needs more").unwrap_err().to_string();
        let is_risky = [NoImage, HostUsers, HostPaths, Capabilities, Privileged].contains(&rule);
        assert_eq!(refusal.contains("root on the agents"), is_risky, "{refusal}");

        let policy = WorkloadPolicy { allow: [rule, HostUsers].into(), ..WorkloadPolicy::default() };
        assert_eq!(policy.takeover_rules().is_some(), is_risky && rule != HostUsers, "{rule}");
    }
}
