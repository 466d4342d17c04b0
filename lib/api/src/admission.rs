//! `POST /api/admission` of an agent: whether it would refuse to start a workload. The agent answers with the checks of a
//! real launch, so clients need no copy of its rules.

use std::path::PathBuf;

use model::mount_targets::{Mount, is_system_path};
use serde::{Deserialize, Serialize};

use crate::definition::Definition;

pub const ROUTE: &str = "/api/admission";
/// The most workloads in one request.
pub const MAX_WORKLOADS: usize = 200;

/// What a workload needs from its agent. A request is a list of these, and the response has a list of [`Refusal`]s
/// for each.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Needs {
    /// The path whose workload policy applies.
    pub path: String,
    pub image: String,
    /// Whether the container has the type DOCKER.
    pub is_docker: bool,
    pub privileged: bool,
    /// Options of `docker run`.
    pub parameters: Vec<(String, String)>,
    /// The seccomp profile of its `linuxInfo`, or whether that asks for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seccomp_profile: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unconfined: bool,
    pub host_paths: Vec<String>,
    /// The targets of its mounts at `/dev`, and in `/sys` or `/proc`.
    pub system_mounts: Vec<PathBuf>,
    /// The files to fetch.
    pub uris: Vec<String>,
    pub user: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Refusal {
    /// The message with which a task would fail.
    pub text: String,
    /// The agent's flag that would allow it, without dashes; empty if none does.
    pub flag: String,
}

impl Needs {
    /// Only the privileges that a definition requests.
    pub fn of_privileges(definition: &Definition) -> Needs {
        let docker = definition.app().and_then(|app| app.docker());
        let parameters = definition.parameters().iter();
        let seccomp = definition.container().and_then(|container| container.linux_info.get()?.seccomp.get());
        Needs {
            seccomp_profile: seccomp.and_then(|seccomp| seccomp.profile_name.get().cloned()),
            is_unconfined: seccomp.is_some_and(|seccomp| seccomp.unconfined.get() == Some(&true)),
            path: definition.path().to_string(),
            image: definition.image().to_owned(),
            is_docker: definition.is_docker(),
            privileged: docker.is_some_and(|docker| docker.privileged.get() == Some(&true)),
            parameters: parameters.map(|parameter| (parameter.key.text(), parameter.value.text())).collect(),
            system_mounts: system_mounts(definition),
            ..Needs::default()
        }
    }
}

fn system_mounts(definition: &Definition) -> Vec<PathBuf> {
    let pairs =
        definition.parameters().iter().map(|parameter| (parameter.key.as_str(), parameter.value.as_str()));
    let mut targets: Vec<PathBuf> =
        Mount::from_parameters(pairs).into_iter().map(|mount| mount.target).collect();
    targets.extend(definition.volumes().iter().map(|volume| PathBuf::from(volume.container_path.as_str())));
    targets.extend(definition.secret_files().into_keys().map(PathBuf::from));

    targets.retain(|target| is_system_path(target));
    targets
}
