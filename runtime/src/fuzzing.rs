//! Entry points for fuzz targets that parse files of containers and operators. Not part of the public API.

use crate::isolators::seccomp::Profile;
use crate::setup::user;
use crate::spec::Capability;

/// Looks up the user `wanted` in an image's `passwd` and `group`. True if it exists; the result must never hold the id
/// that means "leave unchanged" to the kernel, and never be without a group.
pub fn identity(wanted: &str, passwd: &str, group: &str) -> bool {
    let Ok(found) = user::look_up(wanted, passwd, group) else { return false };
    assert!(found.uid != u32::MAX && found.gid != u32::MAX, "{found:?}");
    assert!(found.groups.first() == Some(&found.gid) && !found.groups.contains(&u32::MAX), "{found:?}");
    assert!(found.home.starts_with('/'), "{found:?}");
    true
}

/// Compiles a seccomp profile. True if it is usable; every path through its program must end in a verdict.
pub fn seccomp_profile(json: serde_json::Value) -> bool {
    let filter = Profile::parse(json).and_then(|profile| profile.compile(&Capability::defaults()));
    filter.inspect(|filter| assert!(filter.has_valid_jumps(), "{filter:?}")).is_ok()
}
