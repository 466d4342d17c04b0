//! The path of a secret in the master's store, and the rule that decides which tasks may use it.

use std::fmt;
use std::str::FromStr;

use wire::InvalidInput;

/// Maximum length of a path in bytes.
const MAX_LENGTH: usize = 512;

/// A directory and a name, such as `/shop/db-password`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SecretPath(String);

impl FromStr for SecretPath {
    type Err = InvalidInput;

    /// DC/OS: a path begins at the root, with or without the first slash.
    fn from_str(text: &str) -> Result<SecretPath, InvalidInput> {
        if text.len() > MAX_LENGTH {
            return Err(format!("the path of a secret has at most {MAX_LENGTH} characters").into());
        }
        let segments: Vec<&str> = text.trim().split('/').filter(|segment| !segment.is_empty()).collect();
        let is_valid = |segment: &&str| {
            *segment != "."
                && !segment.starts_with("..")
                && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        // The text isn't quoted: it may be a value that was given in the wrong place.
        if segments.is_empty() || !segments.iter().all(is_valid) {
            return Err("a secret path must look like /shop/db-password: letters, digits, '-', '_' and '.' \
                        between slashes"
                .into());
        }
        Ok(SecretPath(format!("/{}", segments.join("/"))))
    }
}

impl SecretPath {
    /// The path, with its first slash.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The path without the name: `/shop` for `/shop/db-password`, `/` for `/license`.
    pub fn folder(&self) -> &str {
        self.0
            .rsplit_once('/')
            .map(|(directory, _)| directory)
            .filter(|directory| !directory.is_empty())
            .unwrap_or("/")
    }

    /// The fallback for a name without a directory, if no such secret exists: the same name in the directory of the
    /// workload's team.
    pub fn in_top_level_of(&self, workload: &str) -> Option<SecretPath> {
        if self.folder() != "/" {
            return None;
        }
        let team = workload.split('/').nth(1)?;
        format!("/{team}{self}").parse().ok()
    }

    /// Checks that an app, job or task with this path may use the secret. DC/OS: it must be the secret's directory, or
    /// below it.
    pub fn check_use(&self, workload: &str) -> Result<(), InvalidInput> {
        let rest = workload.strip_prefix(self.folder().trim_end_matches('/'));
        if rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
            return Ok(());
        }
        let (directory, workload) = (self.folder(), workload.escape_debug());
        Err(format!("the secret {self} is for {directory} and all below it, not for {workload}").into())
    }
}

impl fmt::Display for SecretPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_paths_are_canonical() {
        for text in ["/shop/DB_1.pem", "shop/DB_1.pem", " //shop//DB_1.pem/ "] {
            assert_eq!(text.parse::<SecretPath>().unwrap().as_str(), "/shop/DB_1.pem");
        }
        for text in ["", "/", "a/../b", "./a", "a b", "a=hush", "ü", "a%2Fb", &"a".repeat(513)] {
            assert!(!text.parse::<SecretPath>().unwrap_err().to_string().contains("hush"), "{text}");
        }
    }

    #[test]
    fn secret_is_scoped_to_its_directory_and_descendants() {
        for (secret, user, is_allowed) in [
            ("/license", "/", true),
            ("/license", "/shop/web", true),
            ("/shop/db", "/shop", true),
            ("/shop/db", "/shop/eu/web", true),
            ("/shop/web/key", "/shop/web", true),
            ("/shop/web/key", "/shop/worker", false),
            ("/shop/web/key", "/shop", false),
            ("/shop/db", "/shopping", false),
            ("/shop/db", "/", false),
        ] {
            let path: SecretPath = secret.parse().unwrap();
            assert_eq!(path.check_use(user).is_ok(), is_allowed, "{secret} {user}");
        }
    }
}
