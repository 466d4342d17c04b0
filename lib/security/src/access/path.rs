//! Paths, at which roles are granted. Apps, groups, jobs, secrets, tasks and Mesos' roles each have one.

use std::fmt;

use serde::{Deserialize, Serialize};
use wire::v1;

/// Label of a task with the path of its app or job.
pub const PATH_LABEL: &str = "tepui.path";
/// Maximum length of a path in bytes.
const MAX_LENGTH: usize = 1024;

/// A path without empty segments: `/shop/web`, or `/` for the whole cluster.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Path(String);

impl Path {
    /// The whole cluster.
    pub fn root() -> Path {
        Path("/".to_owned())
    }

    /// Parses `/shop/web`, `shop/web/` and the like.
    pub fn parse(text: &str) -> Result<Path, String> {
        if text.len() > MAX_LENGTH {
            return Err(format!("a path has at most {MAX_LENGTH} bytes"));
        }
        let segments: Vec<&str> = text.split('/').filter(|segment| !segment.is_empty()).collect();
        let is_special = |segment: &&str| [".", "..", "*", "%"].contains(segment);
        if segments.iter().any(is_special) || text.chars().any(char::is_control) {
            return Err(format!(
                "'{}' is not a valid path; write one like /shop, which also covers all below it",
                text.escape_debug()
            ));
        }
        Ok(Path(format!("/{}", segments.join("/"))))
    }

    /// The path of an id or a name. An invalid one gives the root path, so that only roles for the whole cluster apply to it.
    pub fn of(name: &str) -> Path {
        Path::parse(name).unwrap_or_else(|_| Path::root())
    }

    /// The path of what a framework does in one of Mesos' roles: `eng/web` is `/eng/web`. In the role `*` it is the
    /// framework's principal.
    pub fn of_role(role: &str, principal: Option<&str>) -> Path {
        Path::of(if role == "*" { principal.unwrap_or_default() } else { role })
    }

    /// The path of a task: its label [`PATH_LABEL`], else that of its role. A launch needs the role `edit` at this
    /// path, so the label can be trusted afterwards.
    pub fn of_task(labels: Option<&v1::Labels>, role: &str, principal: Option<&str>) -> Path {
        let label = labels.into_iter().flat_map(|list| &list.labels).find(|label| label.key == PATH_LABEL);
        label.map_or_else(|| Path::of_role(role, principal), |label| Path::of(label.value()))
    }

    pub fn is_root(&self) -> bool {
        self.0 == "/"
    }

    /// The top-level path that covers this one: `/shop` for `/shop/web`. The root is its own.
    pub fn top_level(&self) -> Path {
        Path(format!("/{}", self.0.split('/').nth(1).unwrap_or_default()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether `other` is this path or below it: `/shop` covers `/shop/web`, not `/shopping`.
    pub fn covers(&self, other: &Path) -> bool {
        let is_below = |rest: &str| rest.is_empty() || rest.starts_with('/');
        self.is_root() || other.0.strip_prefix(&self.0).is_some_and(is_below)
    }
}

impl TryFrom<String> for Path {
    type Error = String;

    fn try_from(text: String) -> Result<Path, String> {
        Path::parse(&text)
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
