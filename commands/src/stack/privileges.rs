//! Refuses services whose privileges no agent grants, before their running instances are stopped.

use api::definition::{AppDefinition, Definition};
use client::Master;
use futures_util::future::join_all;
use serde_json::Value;

use super::agents::AgentState;
use super::plan::Plan;
use super::{Findings, MAX_PARALLEL};

/// What an agent without capability flags allows.
const DEFAULT_CAPABILITIES: &str = "CHOWN,DAC_OVERRIDE,FSETID,FOWNER,SETGID,SETUID,SETFCAP,SETPCAP,NET_BIND_SERVICE,SYS_CHROOT,KILL,AUDIT_WRITE";

/// The container options that need an agent's consent, with their values.
fn requests(definition: &Definition) -> Vec<(&str, &str)> {
    let pairs = definition.parameters().iter().map(|one| (one.key.as_str(), one.value.as_str()));
    let mut all: Vec<_> = pairs
        .filter(|pair| {
            matches!(
                pair,
                ("cap-add" | "device", _)
                    | ("pid" | "ipc", "host")
                    | ("privileged", "true")
                    | ("security-opt", "seccomp=unconfined" | "seccomp:unconfined")
            )
        })
        .collect();
    let docker = definition.app().and_then(AppDefinition::docker);
    all.extend(
        docker.is_some_and(|docker| docker.privileged.get() == Some(&true)).then_some(("privileged", "true")),
    );
    if all.contains(&("privileged", "true")) {
        all.retain(|(key, _)| !matches!(*key, "cap-add" | "device"));
    }
    all
}

/// The flag that an agent lacks for an option.
fn missing_flag(flags: &Value, key: &str, value: &str) -> Option<String> {
    let flag = |name: &str| flags[name].as_str().unwrap_or_default();
    let (access, is_allowed, remedy) = match key {
        "cap-add" => {
            let is_limited = flag("isolation")
                .split(',')
                .any(|name| matches!(name.trim(), "cgroups" | "namespaces" | "linux/capabilities"));
            let given = ["bounding_capabilities", "effective_capabilities"]
                .map(flag)
                .into_iter()
                .find(|list| !list.is_empty());
            let list = given.unwrap_or(DEFAULT_CAPABILITIES).to_uppercase();
            let name = value.to_uppercase();
            let is_listed = list.contains(name.trim_start_matches("CAP_")) || list.starts_with("FILE:");
            ("capabilities", !is_limited || is_listed, "bounding_capabilities".to_owned())
        }
        "device" => {
            let is_listed = flag("task_devices")
                .split(',')
                .map(str::trim)
                .any(|own| !own.is_empty() && value.starts_with(own));
            ("devices", is_listed || !value.starts_with('/'), "task_devices".to_owned())
        }
        "pid" | "ipc" => {
            let name = format!("disallow_sharing_agent_{key}_namespace");
            ("namespaces", flag(&name) != "true", name)
        }
        _ => ("privileged", flag("allow_privileged") == "true", "allow_privileged".to_owned()),
    };
    (!is_allowed && !flag("host_access").to_lowercase().contains(access)).then_some(remedy)
}

async fn read_flags(master: &Master, state: &AgentState) -> Option<Value> {
    state.settings.as_ref()?;
    master.client_for(&state.agent).ok()?.get::<Value>("/flags").await.ok()?.get("flags").cloned()
}

pub(super) async fn check(master: &Master, plan: &Plan, agents: &[AgentState], findings: &mut Findings) {
    let objects: Vec<_> = plan
        .steps()
        .filter(|(object, action)| action.replaces() && !requests(&object.definition).is_empty())
        .collect();
    if objects.is_empty() {
        return;
    }
    let mut all = Vec::new();
    for agents in agents.chunks(MAX_PARALLEL) {
        all.extend(join_all(agents.iter().map(|state| read_flags(master, state))).await);
    }
    for (object, _) in objects {
        let mut volumes = object.definition.named_volumes();
        volumes.retain(|path| agents.iter().any(|state| state.has_volume(path)));
        let eligible = agents.iter().zip(&all).filter(|(state, _)| {
            state.agent.active
                && state.agent.meets_all(object.definition.constraints())
                && volumes.iter().all(|path| state.has_volume(path))
        });
        let requests = requests(&object.definition);
        // `None` as soon as one agent allows everything, or its flags are unknown.
        let refusals: Option<Vec<String>> = eligible
            .map(|(state, flags)| {
                requests.iter().find_map(|(key, value)| {
                    let flag = missing_flag(flags.as_ref()?, key, value)?;
                    Some(format!("{} forbids {key}={value}; see its --{flag}", state.agent.hostname))
                })
            })
            .collect();
        if let Some(why) = refusals.unwrap_or_default().first() {
            findings.errors.push(object.location.problem(format!("no agent may run {}: {why}", object.id)));
        }
    }
}
