//! `POST /api/admission` of an agent: whether it would refuse to start a workload. The agent answers with the checks of a
//! real launch, so clients need no copy of its rules.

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
    pub host_paths: Vec<String>,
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
        Needs {
            path: definition.path().to_string(),
            image: definition.image().to_owned(),
            is_docker: definition.is_docker(),
            privileged: docker.is_some_and(|docker| docker.privileged.get() == Some(&true)),
            parameters: parameters.map(|parameter| (parameter.key.text(), parameter.value.text())).collect(),
            ..Needs::default()
        }
    }
}
