//! Marathon's error responses: a status and a JSON body that clients parse.

use api::ErrorCode;
use scheduling::json::Invalid;
use scheduling::{ApiError, NoLongerLeading};
use serde_json::{Value, json};

use crate::logic::{PathId, RequestError, Version, View};

/// Message for values of the wrong type or out of range.
const INVALID_JSON: &str = "Invalid JSON";
/// Message for a body that breaks a rule.
pub(crate) const INVALID_OBJECT: &str = "Object is not valid";

#[derive(Clone, PartialEq, Debug)]
pub struct Refusal {
    pub status: u16,
    pub body: Value,
    pub code: Option<ErrorCode>,
    /// The app or pod that is refused. Only the dry run of a stack sends it, since other bodies are Marathon's.
    pub(super) object: Option<PathId>,
    /// Whether the details are about types and ranges, and not about rules.
    has_type_errors: bool,
}

impl Refusal {
    pub(super) fn with_body(status: u16, body: Value) -> Refusal {
        Refusal { status, body, code: None, object: None, has_type_errors: false }
    }

    pub fn new(status: u16, message: impl Into<String>) -> Refusal {
        Refusal::with_body(status, json!({"message": message.into()}))
    }

    /// Records which app or pod is refused.
    pub(super) fn about(self, id: &PathId) -> Refusal {
        Refusal { object: Some(id.clone()), ..self }
    }

    pub fn no_json(why: &str) -> Refusal {
        Refusal::with_body(400, json!({"message": INVALID_JSON, "details": why}))
    }

    /// Parts of the body have the wrong type, or break a rule: their paths, each with its errors.
    pub fn invalid(message: &str, details: &[(String, Vec<String>)]) -> Refusal {
        let details = details.iter().map(|(path, errors)| json!({"path": path, "errors": errors}));
        let details: Vec<Value> = details.collect();
        Refusal::with_body(422, json!({"message": message, "details": details}))
    }

    /// One part of the body breaks a rule.
    pub fn rule(path: &str, error: impl Into<String>) -> Refusal {
        Refusal::invalid(INVALID_OBJECT, &[(path.to_owned(), vec![error.into()])])
    }

    /// The body as a whole breaks a rule; `why` explains it.
    fn rule_because(rule: &str, why: String) -> Refusal {
        Refusal::invalid(INVALID_OBJECT, &[("/".to_owned(), vec![rule.to_owned(), why])])
    }

    /// Adds the item's index to the paths of type errors, for a body that is a list.
    pub(super) fn in_item(mut self, item: usize) -> Refusal {
        if self.has_type_errors
            && let Some(details) = self.body["details"].as_array_mut()
        {
            for detail in details {
                let path = detail["path"].as_str().filter(|path| *path != "/").unwrap_or_default();
                let path = format!("({item}){path}");
                detail["path"] = path.into();
            }
        }
        self
    }

    fn not_found(kind: &str, id: &PathId, version: Option<Version>) -> Refusal {
        let version = version.map(|version| format!(" in version {version}")).unwrap_or_default();
        Refusal::new(404, format!("{kind} '{id}' does not exist{version}"))
    }

    pub fn no_app(id: &PathId, version: Option<Version>) -> Refusal {
        Refusal::not_found("App", id, version)
    }

    pub fn no_pod(id: &PathId, version: Option<Version>) -> Refusal {
        Refusal::not_found("Pod", id, version)
    }

    pub fn no_group(id: &PathId, version: Option<Version>) -> Refusal {
        Refusal::not_found("Group", id, version)
    }
}

impl View {
    pub(super) fn require_group(&self, id: &PathId) -> Result<(), Refusal> {
        if self.has_group(id) { Ok(()) } else { Err(Refusal::no_group(id, None)) }
    }
}

impl From<Invalid> for Refusal {
    fn from(invalid: Invalid) -> Refusal {
        match invalid {
            Invalid::Types(types) => {
                Refusal { has_type_errors: true, ..Refusal::invalid(INVALID_JSON, &types) }
            }
            Invalid::Rules(rules) => Refusal::invalid(INVALID_OBJECT, &rules),
        }
    }
}

impl From<NoLongerLeading> for Refusal {
    fn from(end: NoLongerLeading) -> Refusal {
        Refusal::new(503, format!("This process is no longer the leader; {}", end.advice()))
    }
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Refusal {
        Refusal::new(error.status.as_u16(), error.message)
    }
}

impl From<RequestError> for Refusal {
    fn from(error: RequestError) -> Refusal {
        match error {
            RequestError::Locked(deployments) => {
                let ids: Vec<Value> = deployments.iter().map(|id| json!({"id": id})).collect();
                // Marathon sends the placeholder literally.
                let message = "App is locked by one or more deployments. Override with the option '?force=true'. View \
                               details at '/v2/deployments/<DEPLOYMENT_ID>'.";
                Refusal::with_body(409, json!({"message": message, "deployments": ids}))
            }
            RequestError::NoSuchDeployment(id) => {
                Refusal::new(404, format!("DeploymentPlan {id} does not exist"))
            }
            RequestError::NotQueued(id) => {
                Refusal::new(404, format!("Application {id} not found in tasks queue."))
            }
            RequestError::Changed(id) => {
                Refusal::new(409, format!("{id} was changed concurrently; try again")).about(&id)
            }
            RequestError::PathTaken(id) => {
                let why = format!(
                    "{id} is already the path of an app, a pod or a group, or is below an app or a pod. \
                     A group stays when it is empty, until `tepui app delete --group {id}`"
                );
                Refusal::rule_because("Groups and Applications may not have the same identifier.", why)
                    .about(&id)
            }
            RequestError::DependencyCycle(apps) => {
                let object = apps.first().cloned();
                let apps: Vec<&str> = apps.iter().map(PathId::as_str).collect();
                let why = format!("dependency cycle: {}", apps.join(" -> "));
                Refusal { object, ..Refusal::rule_because("Dependency graph has cyclic dependencies.", why) }
            }
            RequestError::WrongRole { role, group } => {
                Refusal::rule("/role", format!("'{role}' is not the role of all apps in the group {group}"))
            }
            RequestError::OtherPlace(id) => Refusal::rule(
                "/",
                format!("{id} runs --in_place, and a rollback never switches to a copy or another directory"),
            ),
            RequestError::Held(why) => Refusal::rule("/", why),
            RequestError::Resident { path, rule } => Refusal::rule(&path, rule),
            RequestError::VolumesChanged { is_pod } => {
                // Marathon's messages.
                let rule = if is_pod {
                    "persistent volumes cannot be updated"
                } else {
                    "Persistent volumes can not be changed!"
                };
                Refusal { code: Some(ErrorCode::VolumesChanged), ..Refusal::rule("/", rule) }
            }
            RequestError::NoServicePort => Refusal::rule("/", "all service ports are already in use"),
        }
    }
}
