//! Chronos' error responses: a status and a JSON body that clients parse.

use scheduling::json::Invalid;
use scheduling::{ApiError, NoLongerLeading};
use serde_json::{Value, json};

use crate::logic::RequestError;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    pub status: u16,
    pub message: String,
}

impl Refusal {
    pub fn new(status: u16, message: impl Into<String>) -> Refusal {
        Refusal { status, message: message.into() }
    }

    /// An invalid request. Chronos: requests about unknown jobs get this status, too.
    pub fn bad(message: impl Into<String>) -> Refusal {
        Refusal::new(400, message)
    }

    pub fn body(&self) -> Value {
        let status = http::StatusCode::from_u16(self.status).ok();
        let name = status.and_then(|status| status.canonical_reason()).unwrap_or("Internal Server Error");
        json!({"message": self.message, "status": name})
    }
}

impl From<Invalid> for Refusal {
    fn from(invalid: Invalid) -> Refusal {
        let (Invalid::Types(places) | Invalid::Rules(places)) = invalid;
        let place = |(path, errors): &(String, Vec<String>)| {
            // Codes such as `error.expected.jsstring` come before the same error in words.
            let words: Vec<&str> =
                errors.iter().map(String::as_str).filter(|error| !error.starts_with("error.")).collect();
            let path = path.trim_start_matches('/').replace('/', ".");
            if path.is_empty() { words.join("; ") } else { format!("{path}: {}", words.join("; ")) }
        };
        Refusal::bad(places.iter().map(place).collect::<Vec<_>>().join("; "))
    }
}

impl From<RequestError> for Refusal {
    fn from(error: RequestError) -> Refusal {
        Refusal::bad(error.to_string())
    }
}

impl From<NoLongerLeading> for Refusal {
    fn from(end: NoLongerLeading) -> Refusal {
        Refusal::new(503, format!("this process no longer leads; {}", end.advice()))
    }
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Refusal {
        Refusal::new(error.status.as_u16(), error.message)
    }
}
