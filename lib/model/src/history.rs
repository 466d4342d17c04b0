//! Who deployed a version of an app, and from which commit. This is stored beside the definition, never in it.

use serde::{Deserialize, Serialize};

/// The suffix of a commit whose files had uncommitted changes.
pub const DIRTY_SUFFIX: &str = "-dirty";
/// The number of digits of a commit in tables.
const SHORT_COMMIT: usize = 7;

/// The author of a version. Empty fields are unknown.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Author {
    /// The authenticated user or token.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The git commit of the definition, as the client has stated it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// Whether the scheduler made the version itself, to undo a failed one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_automatic: bool,
}

impl Author {
    /// The author of a request. A `commit` that is not valid is dropped.
    pub fn new(user: Option<&str>, commit: &str) -> Author {
        let commit = if is_commit(commit) { commit } else { "" };
        Author { user: user.unwrap_or_default().to_owned(), commit: commit.to_owned(), is_automatic: false }
    }

    /// The author of an automatic rollback.
    pub fn automatic() -> Author {
        Author { is_automatic: true, ..Author::default() }
    }

    /// Whether nothing is known.
    pub fn is_empty(&self) -> bool {
        *self == Author::default()
    }

    /// The name to show.
    pub fn name(&self) -> &str {
        if self.is_automatic { "(rollback)" } else { &self.user }
    }
}

/// Whether a text is a git hash of 7 to 64 digits, with or without [`DIRTY_SUFFIX`].
pub fn is_commit(text: &str) -> bool {
    let hash = text.strip_suffix(DIRTY_SUFFIX).unwrap_or(text);
    (SHORT_COMMIT..=64).contains(&hash.len()) && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// A commit with the digits that git shows.
pub fn short_commit(commit: &str) -> String {
    let (hash, suffix) = commit.strip_suffix(DIRTY_SUFFIX).map_or((commit, ""), |hash| (hash, DIRTY_SUFFIX));
    hash.chars().take(SHORT_COMMIT).chain(suffix.chars()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hashes_are_kept_as_commits() {
        let shown = |commit: &str| short_commit(&Author::new(None, commit).commit);
        assert_eq!(shown("0123456789abcdef"), "0123456");
        assert_eq!(shown("0123456789abcdef-dirty"), "0123456-dirty");
        for invalid in ["", "main", "012345", "<b>0123456", "-dirty", &"a".repeat(65)] {
            assert_eq!(shown(invalid), "", "{invalid}");
        }
    }
}
