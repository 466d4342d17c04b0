//! Chronos' error responses: a status and a JSON body that clients parse.

use api::{ErrorCode, ErrorDetail};
use scheduling::json::Invalid;
use scheduling::{ApiError, NoLongerLeading};
use serde_json::{Value, json};

use crate::logic::RequestError;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    pub status: u16,
    pub message: String,
    pub code: Option<ErrorCode>,
    /// The invalid fields, each with its error.
    fields: Vec<(String, String)>,
    /// Whether the body lists them. That of the original Chronos doesn't.
    has_details: bool,
}

impl Refusal {
    pub fn new(status: u16, message: impl Into<String>) -> Refusal {
        Refusal { status, message: message.into(), code: None, fields: Vec::new(), has_details: false }
    }

    /// An invalid request. Chronos: requests about unknown jobs get this status, too.
    pub fn bad(message: impl Into<String>) -> Refusal {
        Refusal::new(400, message)
    }

    pub(super) fn unknown_job(name: &str) -> Refusal {
        Refusal { code: Some(ErrorCode::JobNotFound), ..Refusal::bad(format!("Job '{name}' not found")) }
    }

    /// An invalid definition: paths such as `container.image`, each with its error.
    pub(super) fn of_fields(fields: Vec<(String, String)>) -> Refusal {
        let texts = fields
            .iter()
            .map(|(path, why)| if path.is_empty() { why.clone() } else { format!("{path}: {why}") });
        let refusal = Refusal::bad(texts.collect::<Vec<_>>().join("; "));
        Refusal { fields, ..refusal }
    }

    /// Also lists the invalid fields in the body, in Marathon's format.
    pub(super) fn with_details(self) -> Refusal {
        Refusal { has_details: true, ..self }
    }

    pub fn body(&self) -> Value {
        let status = http::StatusCode::from_u16(self.status).ok();
        let name = status.and_then(|status| status.canonical_reason()).unwrap_or("Internal Server Error");
        let mut body = json!({"message": self.message, "status": name});
        if self.has_details && !self.fields.is_empty() {
            body["details"] =
                self.fields.iter().map(|(path, why)| json!({"path": path, "errors": [why]})).collect();
        }
        body
    }
}

impl From<Invalid> for Refusal {
    fn from(invalid: Invalid) -> Refusal {
        let (Invalid::Types(places) | Invalid::Rules(places)) = invalid;
        let details = places.into_iter().map(|(path, errors)| ErrorDetail { path, errors });
        let fields = details
            .map(|detail| (detail.path.trim_start_matches('/').replace('/', "."), detail.texts().join("; ")));
        Refusal::of_fields(fields.collect())
    }
}

impl From<RequestError> for Refusal {
    fn from(error: RequestError) -> Refusal {
        match error {
            RequestError::NoSuchJob(name) => Refusal::unknown_job(name.as_str()),
            other => Refusal::bad(other.to_string()),
        }
    }
}

impl From<NoLongerLeading> for Refusal {
    fn from(end: NoLongerLeading) -> Refusal {
        Refusal::new(503, format!("this process is no longer the leader; {}", end.advice()))
    }
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Refusal {
        Refusal::new(error.status.as_u16(), error.message)
    }
}
