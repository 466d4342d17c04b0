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

pub fn is_full() -> bool {
    require_room().is_err()
}

pub fn require_room() -> Result<(), ErrorResponse> {
    match CHECK.get().and_then(|check| check()) {
        Some(why) => Err(ErrorResponse::new(StatusCode::INSUFFICIENT_STORAGE, &why)),
        None => Ok(()),
    }
}
