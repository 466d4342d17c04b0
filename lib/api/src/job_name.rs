//! Names of jobs.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The longest name. Task ids add up to 50 characters, and are limited to 255.
const MAX_NAME: usize = 200;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobName(Arc<str>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadJobName {
    #[error("a job needs a name")]
    Empty,
    #[error("a job's name must not be longer than {MAX_NAME} characters")]
    TooLong,
    #[error("a job's name must not contain {0:?}: use letters, digits, '_', '.' and '-'")]
    Character(char),
}

impl JobName {
    /// Parses a name. Chronos: letters, digits, underscores, dots and dashes; older versions allowed blanks and `#`,
    /// too.
    pub fn new(text: &str) -> Result<JobName, BadJobName> {
        let name = text.trim();
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-' | ' ' | '#');
        if name.is_empty() {
            Err(BadJobName::Empty)
        } else if name.len() > MAX_NAME {
            Err(BadJobName::TooLong)
        } else if let Some(bad) = name.chars().find(|c| !is_allowed(*c)) {
            Err(BadJobName::Character(bad))
        } else {
            Ok(JobName(name.into()))
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for JobName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for JobName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for JobName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for JobName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for JobName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<JobName, D::Error> {
        Ok(JobName(String::deserialize(deserializer)?.into()))
    }
}

/// Begins the name of each task that Chronos starts.
pub const JOB_PREFIX: &str = "ChronosTask:";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_names_follow_chronos_rules() {
        for good in ["a", "Nightly_backup-2.0", "old job #2", "..."] {
            assert_eq!(JobName::new(good).unwrap().as_str(), good);
        }
        assert_eq!(JobName::new(" a\n").unwrap().as_str(), "a");
        for (bad, why) in [("", "needs a name"), ("a/b", "'/'"), ("a:b", "':'"), ("é", "'é'")] {
            assert!(JobName::new(bad).unwrap_err().to_string().contains(why), "{bad}");
        }
        assert!(JobName::new(&"x".repeat(201)).is_err());
    }
}
