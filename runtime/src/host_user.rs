//! Users of this host, from `/etc/passwd` and `/etc/group`, and their access to files.

use std::fs::File;
use std::os::fd::AsFd;

use rustix::fs::Stat;

use crate::setup::user;

/// A user of this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostUser {
    pub uid: u32,
    /// All groups, the primary one included.
    pub groups: Vec<u32>,
}

impl HostUser {
    /// Looks up `name`, `uid`, `name:group` or `uid:gid`; `None` if the host has no such user.
    #[must_use]
    pub fn find(user_spec: &str) -> Option<Self> {
        let root = File::open("/").ok()?;
        let resolved = user::resolve(root.as_fd(), None, Some(user_spec)).ok()?;
        Some(Self { uid: resolved.uid, groups: resolved.groups })
    }

    /// A user that owns no file and is in no file's group.
    #[must_use]
    pub fn nobody() -> Self {
        Self { uid: u32::MAX, groups: Vec::new() }
    }

    /// Whether a file's or directory's mode allows this access: 4 to read, 1 to enter.
    #[must_use]
    pub fn may(&self, bits: u32, stat: &Stat) -> bool {
        // Select the permission bits of the owner, the group or others. Root may do anything.
        let shift = if stat.st_uid == self.uid {
            6
        } else if self.groups.contains(&stat.st_gid) {
            3
        } else {
            0
        };
        self.uid == 0 || stat.st_mode >> shift & bits == bits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_modes_are_enforced_for_owner_group_and_others() {
        let dir = tempfile::tempdir().unwrap();
        let mut stat = rustix::fs::stat(dir.path()).unwrap();
        (stat.st_uid, stat.st_gid) = (5, 6);
        let user = |uid, groups: &[u32]| HostUser { uid, groups: groups.to_vec() };
        for (mode, who, expected) in [
            (0o400, user(5, &[]), true),
            (0o044, user(5, &[6]), false),
            (0o040, user(7, &[1, 6]), true),
            (0o404, user(7, &[6]), false),
            (0o004, user(7, &[1]), true),
            (0o440, HostUser::nobody(), false),
            (0o000, user(0, &[]), true),
        ] {
            stat.st_mode = mode;
            assert_eq!(who.may(4, &stat), expected, "{mode:o} {who:?}");
        }
        assert_eq!(HostUser::find("0").unwrap().uid, 0);
        assert_eq!(HostUser::find("nobody-there"), None);
    }
}
