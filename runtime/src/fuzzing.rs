//! Entry points for fuzz targets that parse files of containers. Not part of the public API.

use crate::setup::user;

/// Looks up the user `wanted` in an image's `passwd` and `group`. True if it exists; the result must never hold the id
/// that means "leave unchanged" to the kernel, and never be without a group.
pub fn identity(wanted: &str, passwd: &str, group: &str) -> bool {
    let Ok(found) = user::look_up(wanted, passwd, group) else { return false };
    assert!(found.uid != u32::MAX && found.gid != u32::MAX, "{found:?}");
    assert!(found.groups.first() == Some(&found.gid) && !found.groups.contains(&u32::MAX), "{found:?}");
    assert!(found.home.starts_with('/'), "{found:?}");
    true
}
