//! On a full disk, a scheduler refuses only the changes that add definitions or instances.

use http::StatusCode;

use crate::ApiError;

/// Refuses a change that needs room while the disk is full. `needs_room` is called only then.
pub fn check_disk(needs_room: impl FnOnce() -> bool) -> Result<(), ApiError> {
    match serving::full_disk::refusal() {
        Some(why) if needs_room() => Err(ApiError::new(StatusCode::INSUFFICIENT_STORAGE, why)),
        _ => Ok(()),
    }
}
