//! Names of the host's users and groups.

use std::collections::BTreeMap;

/// Names by id, from `/etc/passwd` and `/etc/group`.
#[derive(Debug, Default)]
pub struct AccountNames {
    users: BTreeMap<u32, String>,
    groups: BTreeMap<u32, String>,
}

impl AccountNames {
    /// Reads the files; missing ones count as empty.
    pub fn read() -> AccountNames {
        AccountNames { users: names_in("/etc/passwd"), groups: names_in("/etc/group") }
    }

    /// Name of a user, or the id as text.
    pub fn user(&self, uid: u32) -> String {
        self.users.get(&uid).cloned().unwrap_or_else(|| uid.to_string())
    }

    /// Name of a group, or the id as text.
    pub fn group(&self, gid: u32) -> String {
        self.groups.get(&gid).cloned().unwrap_or_else(|| gid.to_string())
    }
}

/// Reads the names by id from a file with lines of the form `name:password:id:…`.
fn names_in(file: &str) -> BTreeMap<u32, String> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let entry = |line: &str| {
        let mut fields = line.split(':');
        let (name, id) = (fields.next()?, fields.nth(1)?);
        Some((id.parse().ok()?, name.to_owned()))
    };
    // Reversed, so that the first line of an id is used.
    text.lines().rev().filter_map(entry).collect()
}
