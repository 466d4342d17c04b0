//! `/logging`: the log level. Marathon has a level for each of its classes, this process has one.

use std::time::Duration;

use axum::response::Response;
use serde_json::{Value, json};
use serving::logging;

use super::Refusal;
use super::server::{ApiRequest, ok};

/// How long a level lasts at most, and if it was set without a duration.
const MAX_DURATION: Duration = Duration::from_secs(365 * 86_400);

/// `GET /logging`
pub(super) fn log_level() -> Response {
    let level = match logging::level() {
        logging::START => "INFO",
        1 => "DEBUG",
        _ => "TRACE",
    };
    ok(&json!({"ROOT": level}))
}

impl ApiRequest {
    /// `POST /logging`
    pub(super) fn set_log_level(&self) -> Result<Response, Refusal> {
        let change = self.json()?;
        let level_name = change.get("level").and_then(Value::as_str).unwrap_or_default();
        let level = match level_name.to_ascii_lowercase().as_str() {
            "info" | "warn" | "error" | "off" => logging::START,
            "debug" => 1,
            "trace" | "all" => 2,
            _ => return Err(Refusal::rule("/level", "expected info, debug or trace")),
        };
        let duration =
            change.get("durationSeconds").and_then(Value::as_u64).map_or(MAX_DURATION, Duration::from_secs);
        let failed = |error: logging::LevelError| Refusal::new(error.status().as_u16(), error.to_string());
        logging::set(level, duration.min(MAX_DURATION)).map_err(failed)?;
        Ok(ok(&change))
    }
}
