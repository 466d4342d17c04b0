//! Checks of the pages that masters and agents have in common, and their responses 401 and 403. These have Mesos' texts,
//! and the reason in a header.

use http::header::HeaderValue;
use http::{Response, StatusCode, Uri};
use security::access::{Action, Check, Denied, REASON_HEADER};
use security::{AccessError, RequestGuard};

use crate::body::Body;
use crate::process_api::ProcessPage;
use crate::responses::{ErrorResponse, text};

/// Name of both pages of metrics in `get_endpoints`.
pub const METRICS_ENDPOINT: &str = "/metrics/snapshot";

impl ProcessPage {
    /// The permission that a request for the page needs. `files` is that of the server's files.
    pub fn check(self, uri: &Uri, files: Check) -> Check {
        match self {
            ProcessPage::Version | ProcessPage::System => Check::Open,
            ProcessPage::Flags => Check::Gate(&[Action::ViewFlags]),
            ProcessPage::Processes => Check::Gate(&[Action::ViewServers]),
            ProcessPage::Logging if uri.query().is_some() => {
                Check::Gate(&[Action::GetEndpoint, Action::ManageServers])
            }
            ProcessPage::Metrics | ProcessPage::Logging | ProcessPage::Debug => {
                Check::Gate(&[Action::GetEndpoint])
            }
            ProcessPage::Browse | ProcessPage::Read | ProcessPage::Download => files,
        }
    }

    /// Name of the page in `get_endpoints`, if it has one.
    pub fn endpoint(self) -> Option<&'static str> {
        match self {
            ProcessPage::Metrics => Some(METRICS_ENDPOINT),
            ProcessPage::Logging => Some("/logging/toggle"),
            ProcessPage::Debug => Some("/files/debug"),
            _ => None,
        }
    }
}

/// The response to a request that lacks a permission: 401 if authenticating might help, else as [`forbidden`].
pub fn refusal(guard: &RequestGuard, denied: &Denied, realm: &str) -> ErrorResponse {
    match guard.refusal(denied, realm) {
        error @ AccessError::Unauthorized(_) => unauthenticated(error),
        AccessError::Forbidden(_) => forbidden(denied),
    }
}

/// 403 with the reason. Mesos: a refusal by the ACL file has a fixed text, and none for files.
pub fn forbidden(denied: &Denied) -> ErrorResponse {
    let reason = denied.to_string();
    let body = match denied.action {
        _ if !denied.is_by_acls() => &reason,
        Action::AccessSandbox | Action::AccessMesosLog => "",
        _ => "403 Forbidden.",
    };
    with_reason(text(StatusCode::FORBIDDEN, body), &reason)
}

/// The response to a request that the guard has refused. Mesos: 401 has a fixed text.
pub fn unauthenticated(error: AccessError) -> ErrorResponse {
    let AccessError::Unauthorized(why) = &error else { return error.into() };
    let reason = why.message;
    let response = Response::from(ErrorResponse::from(error));
    with_reason(response.map(|_| Body::Bytes("401 Unauthorized.".into())), reason)
}

fn with_reason(mut response: Response<Body>, reason: &str) -> ErrorResponse {
    response
        .headers_mut()
        .extend(HeaderValue::from_bytes(reason.as_bytes()).map(|text| (REASON_HEADER, text)));
    response.into()
}
