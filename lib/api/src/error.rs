//! Error responses. Their bodies are those of Mesos, Marathon and Chronos, so the code is in a header.

use serde_json::Value;

use crate::responses::{IdOnly, view};

/// The cause of an error that clients must tell from others with the same HTTP status.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ErrorCode {
    JobNotFound,
    /// A change adds, removes or renames persistent volumes.
    VolumesChanged,
    SubroleQuotaDisabled,
    /// Agents still have addresses in the network of a team that is to be deleted.
    NetworkInUse,
}

/// Each code with its name in the header, and a part of the message of servers that send no codes: Mesos, Marathon
/// and Chronos. Unlike current messages, those can't change.
const CODES: [(ErrorCode, &str, Option<&str>); 4] = [
    (ErrorCode::NetworkInUse, "network_in_use", None),
    (ErrorCode::JobNotFound, "job_not_found", Some("' not found\"")),
    (ErrorCode::VolumesChanged, "volumes_changed", Some("Persistent volumes can not be changed!")),
    (ErrorCode::SubroleQuotaDisabled, "subrole_quota_disabled", Some(" quota on nested role '")),
];

impl ErrorCode {
    /// The response header with the [name](Self::name) of a code.
    pub const HEADER: &str = "tepui-error";

    pub fn name(self) -> &'static str {
        CODES.iter().find(|(code, ..)| *code == self).expect("the table has every code").1
    }

    /// The code of an error response with this [header](Self::HEADER) and body, if it has a known one.
    pub fn read(header: Option<&[u8]>, body: &[u8]) -> Option<ErrorCode> {
        let body = String::from_utf8_lossy(body);
        // The body is searched only if there is no header, as from servers that send no codes.
        let entry = CODES.iter().find(|(_, name, text)| {
            header.map_or_else(
                || text.is_some_and(|text| body.contains(text)),
                |header| header == name.as_bytes(),
            )
        });
        entry.map(|(code, ..)| *code)
    }
}

crate::responses! {
    /// An error of Marathon, Chronos or the gateway. `details` is a text or a list of [`ErrorDetail`].
    /// `id` is the app or pod that the dry run of a stack refuses.
    struct ErrorBody { message: String, id: String, deployments: Vec<IdOnly>, details: Value }
    struct ErrorDetail { path: String, errors: Vec<String> }
}

impl ErrorBody {
    /// The errors for each field; empty if `details` is a plain text.
    pub fn by_field(&self) -> Vec<ErrorDetail> {
        view(&self.details)
    }
}

impl ErrorDetail {
    /// The errors for users. Marathon's codes, such as `error.expected.jsstring`, are omitted if a text explains them.
    pub fn texts(&self) -> Vec<&str> {
        let (codes, texts): (Vec<_>, Vec<_>) =
            self.errors.iter().map(String::as_str).partition(|error| error.starts_with("error."));
        if texts.is_empty() { codes } else { texts }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_code_falls_back_to_the_message_without_a_header() {
        for (code, _, text) in CODES {
            assert_eq!(ErrorCode::read(Some(code.name().as_bytes()), b"reworded"), Some(code));
            let Some(text) = text else { continue };
            assert_eq!(ErrorCode::read(None, text.as_bytes()), Some(code));
            assert_eq!(ErrorCode::read(Some(b"a_newer_code"), text.as_bytes()), None);
        }
        assert_eq!(ErrorCode::read(None, b"Agent 'a' not found"), None);
    }
}
