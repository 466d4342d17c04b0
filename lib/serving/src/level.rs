//! Refuses the requests of a command whose protocol level doesn't mix with that of this server.

use http::{HeaderMap, Response, StatusCode};
use serde_json::json;
use wire::link::{self, LEVEL, LEVEL_HEADER};
use wire::media;

use crate::body::Body;
use crate::responses::with_type;

/// The response that says which side to upgrade; none if the request may go on. A request without a level always may:
/// it is from a daemon, a command of level 1, or a client of Mesos, Marathon or Chronos.
pub fn refusal(headers: &HeaderMap) -> Option<Response<Body>> {
    let level: u32 = headers.get(LEVEL_HEADER)?.to_str().ok()?.parse().ok()?;
    if link::mixes_with(level) {
        return None;
    }

    let (age, remedy) = if level < LEVEL {
        ("old", "upgrade tepui on your machine")
    } else {
        ("new", "upgrade the cluster one release at a time, or use the cluster's release on your machine")
    };
    let message = format!(
        "this tepui command is too {age} for the cluster (protocol level {level}, but the cluster has {LEVEL}); {remedy}"
    );
    // Commands read this form of an error from every kind of server.
    let body = json!({ "message": message }).to_string();
    Some(with_type(StatusCode::PRECONDITION_FAILED, media::JSON, body.into()))
}
