//! Translates the keys that correspond to options of `docker run`. The scheduler validates their values.

use api::definition::Parameter;

use super::keys::is_set;
use super::service::{Service, quoted, scalar, texts};
use crate::Node;
use crate::stack::Hazard;

/// Keys whose value, or each of whose items, is the value of a Docker parameter.
const COPIED: [(&str, &str); 16] = [
    ("user", "user"),
    ("group_add", "group-add"),
    ("working_dir", "workdir"),
    ("tty", "tty"),
    ("stop_signal", "stop-signal"),
    ("read_only", "read-only"),
    ("cap_add", "cap-add"),
    ("cap_drop", "cap-drop"),
    ("shm_size", "shm-size"),
    ("pids_limit", "pids-limit"),
    ("cpuset", "cpuset-cpus"),
    ("cpu_quota", "cpu-quota"),
    ("cpu_period", "cpu-period"),
    ("domainname", "domainname"),
    ("extra_hosts", "add-host"),
    ("dns_opt", "dns-option"),
];

/// The list `docker.parameters`.
#[derive(Default)]
pub(super) struct Parameters(pub Vec<Parameter>);

impl Parameters {
    pub fn add(&mut self, key: &str, value: &str) {
        self.0.push(Parameter { key: key.into(), value: value.into(), unknown: None });
    }
}

pub(super) fn read(service: &Service<'_>) -> Parameters {
    let node = service.node;
    let mut parameters = Parameters::default();
    // The parameter takes only the program; `arguments` has the other words.
    if node.get("entrypoint").is_some() {
        parameters.add("entrypoint", texts(node, "entrypoint").next().map_or("", |(program, _)| program));
    }

    for (key, parameter) in COPIED {
        let Some(value) = node.get(key).filter(|value| is_set(value)) else { continue };
        // Docker: a size of 0 means the default.
        if key == "shm_size" && value.bytes() == Some(0) {
            continue;
        }
        let items = if value.items().is_empty() { std::slice::from_ref(value) } else { value.items() };
        items.iter().for_each(|item| parameters.add(parameter, &scalar(item)));
    }

    for (name, limit) in node.map("ulimits") {
        // A single number is both the soft and the hard limit.
        let part = |key| scalar(limit.get(key).unwrap_or(limit));
        parameters.add("ulimit", &format!("{name}={}:{}", part("soft"), part("hard")));
    }
    for (name, value) in node.map("sysctls") {
        parameters.add("sysctl", &format!("{name}={}", scalar(value)));
    }

    if let Some(limit) = node.find(&["deploy", "resources", "limits", "pids"]) {
        parameters.add("pids-limit", &scalar(limit));
    }
    if let Some(score) = node.get("oom_score_adj") {
        if !score.as_i64().is_some_and(i64::is_negative) {
            parameters.add("oom-score-adj", &scalar(score));
        } else {
            // 0 protects the service with the lowest score that agents give.
            parameters.add("oom-score-adj", "0");
        }
    }

    if let Some(init) = node.get("init").and_then(Node::as_bool) {
        parameters.add("init", &init.to_string());
    }

    super::hooks::add_parameters(service, &mut parameters);
    add_devices(node, &mut parameters);
    add_isolation(service, &mut parameters);
    parameters
}

/// The arguments of the entrypoint's program.
pub(super) fn arguments(service: &Node) -> Vec<String> {
    texts(service, "entrypoint")
        .skip(1)
        .chain(texts(service, "command"))
        .map(|(word, _)| word.to_owned())
        .collect()
}

/// Adds `devices` and reserved CDI devices. A source that is not an absolute path is passed on by its name alone.
fn add_devices(service: &Node, parameters: &mut Parameters) {
    for device in service.list("devices") {
        let source = device.text("source").unwrap_or_default();
        if source.starts_with('/') {
            let part = |key, default| device.text(key).filter(|text| !text.is_empty()).unwrap_or(default);
            parameters.add(
                "device",
                &format!("{source}:{}:{}", part("target", source), part("permissions", "rwm")),
            );
        } else {
            parameters.add("device", source);
        }
    }
    let reserved = super::resources::reserved_devices(service).iter();
    for device in reserved.filter(|device| device.text("driver") == Some("cdi")) {
        texts(device, "device_ids").for_each(|(name, _)| parameters.add("device", name));
    }
}

/// Translates `pid`, `ipc` and `security_opt`, and refuses an unsupported `runtime`.
fn add_isolation(service: &Service<'_>, parameters: &mut Parameters) {
    let node = service.node;
    for (key, value) in ["pid", "ipc"].into_iter().filter_map(|key| Some((key, node.get(key)?))) {
        match value.as_str().unwrap_or_default() {
            "" | "private" | "shareable" => {}
            "host" => parameters.add(key, "host"),
            other => service.refuse(
                value,
                &format!(
                    "{key} {} is not supported: use host, or define the services as a pod",
                    quoted(other)
                ),
            ),
        }
    }

    for (option, item) in texts(node, "security_opt") {
        if option.starts_with("no-new-privileges")
            && option.ends_with("false")
            && service.context.options.is_host_forbidden
        {
            service.warn(item, "no-new-privileges:false has no effect under a workload policy");
        }

        match option.split_once(['=', ':']).unwrap_or((option, "")) {
            ("no-new-privileges", _)
            | ("seccomp", "unconfined" | "socketcall")
            | ("apparmor", "unconfined") => {
                parameters.add("security-opt", option);
            }
            // Containers have no SELinux labels.
            ("label", _) => {}
            // Docker's names for its default profiles.
            ("seccomp", "builtin") | ("apparmor", "docker-default") => {}
            (name, _) => {
                let message = format!("security_opt {} has no effect", quoted(option));
                service.warn(item, &message);
                if matches!(name, "seccomp" | "apparmor") {
                    let advice = "the service would run under the default profile instead; remove the entry";
                    service.mark(item, &message, Hazard::ignored(name, advice));
                }
            }
        }
    }

    if let Some(runtime) = node.get("runtime")
        && !matches!(runtime.as_str(), Some("" | "runc" | "crun" | "nvidia"))
    {
        service.refuse(
            runtime,
            "this runtime is not supported: containers run in tepui's own, so remove the key",
        );
    }
}
