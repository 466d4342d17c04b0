//! Refuses requests that would add records while the disk of this process's stores is full. The room that the stores
//! have reserved is left to deletions, and to keeping workloads running.

use std::sync::OnceLock;

use http::StatusCode;

use crate::ErrorResponse;

/// Returns the refusal's message while the disk is full.
type Check = Box<dyn Fn() -> Option<String> + Send + Sync>;

static CHECK: OnceLock<Check> = OnceLock::new();

/// Sets the check for the life of this process. Without one, nothing is refused.
pub fn set_check(check: impl Fn() -> Option<String> + Send + Sync + 'static) {
    CHECK.get_or_init(|| Box::new(check));
}

/// The message for refused requests, while the disk is full.
pub fn refusal() -> Option<String> {
    CHECK.get().and_then(|check| check())
}

pub fn is_full() -> bool {
    refusal().is_some()
}

pub fn require_room() -> Result<(), ErrorResponse> {
    match refusal() {
        Some(why) => Err(ErrorResponse::new(StatusCode::INSUFFICIENT_STORAGE, &why)),
        None => Ok(()),
    }
}
