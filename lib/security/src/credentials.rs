//! Principals with their secrets, parsed from the two formats of Mesos' files.

use std::collections::HashMap;
use std::fmt;
use std::path::Path;

use ring::hmac;
use serde::Deserialize;

use crate::file::{BadFile, read_secret_text};

/// A principal and its secret.
#[derive(Clone, PartialEq, Eq, Deserialize)]
pub struct Credential {
    principal: String,
    #[serde(default)]
    secret: String,
}

#[derive(Deserialize)]
struct Credentials {
    credentials: Vec<Credential>,
}

/// Error: credentials can't be loaded.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The file can't be used.
    #[error(transparent)]
    File(#[from] BadFile),
    /// The operating system provided no random bytes.
    #[error("can't get random bytes from the operating system")]
    Random,
}

impl Credential {
    /// Creates a credential.
    ///
    /// # Errors
    /// The reason why it is invalid, without the secret.
    pub fn new(principal: &str, secret: &str) -> Result<Credential, String> {
        let credential = Credential { principal: principal.to_owned(), secret: secret.to_owned() };
        check(&credential)?;
        Ok(credential)
    }

    pub fn principal(&self) -> &str {
        &self.principal
    }

    /// The value of the header `Authorization`.
    pub fn basic(&self) -> String {
        use base64::Engine as _;
        let plain = format!("{}:{}", self.principal, self.secret);
        format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(plain))
    }
}

/// Hides the secret.
impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credential({}, …)", self.principal)
    }
}

/// Parses a list: `{"credentials": [{"principal": …, "secret": …}]}`, or lines of a principal and a secret.
///
/// # Errors
/// A description of the problem, without any secret.
pub fn parse_list(text: &str) -> Result<Vec<Credential>, String> {
    let credentials = if text.trim_start().starts_with('{') {
        from_json::<Credentials>(text, r#"{"credentials": [{"principal": …, "secret": …}]}"#)?.credentials
    } else {
        lines(text)?
    };
    credentials.iter().try_for_each(check)?;
    Ok(credentials)
}

/// Parses one credential: `{"principal": …, "secret": …}`, or a line of both.
pub fn parse_one(text: &str) -> Result<Credential, String> {
    let credential = if text.trim_start().starts_with('{') {
        from_json::<Credential>(text, r#"{"principal": …, "secret": …}"#)?
    } else {
        let mut credentials = lines(text)?;
        match (credentials.pop(), credentials.is_empty()) {
            (Some(credential), true) => credential,
            _ => return Err("expected one principal with its secret".into()),
        }
    };
    check(&credential)?;
    Ok(credential)
}

fn from_json<T: serde::de::DeserializeOwned>(text: &str, expected: &str) -> Result<T, String> {
    // The parser's own message may quote a secret, so only the position is reported.
    serde_json::from_str(text)
        .map_err(|error| format!("expected {expected}; line {}, column {}", error.line(), error.column()))
}

/// Parses `user:password`.
pub fn parse_login(text: &str) -> Result<Credential, String> {
    let (principal, secret) = text.split_once(':').ok_or("expected user:password, or the path of a file")?;
    Credential::new(principal, secret)
}

/// Parses Mesos' text format: a principal and a secret on each line, separated by blanks.
fn lines(text: &str) -> Result<Vec<Credential>, String> {
    let numbered_lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
    numbered_lines
        .map(|(number, line)| {
            let mut words = line.split_whitespace();
            match (words.next(), words.next(), words.next()) {
                (Some(principal), Some(secret), None) => {
                    Ok(Credential { principal: principal.to_owned(), secret: secret.to_owned() })
                }
                _ => Err(format!(
                    "line {number}: expected a principal and a secret, with a blank between them"
                )),
            }
        })
        .collect()
}

fn check(credential: &Credential) -> Result<(), String> {
    if credential.principal.is_empty()
        || credential.principal.contains(':')
        || credential.principal.chars().any(char::is_control)
    {
        return Err("a principal is empty, or has a colon or a control character in it".to_owned());
    }
    if credential.secret.is_empty() {
        return Err(format!("the principal '{}' has no secret", credential.principal.escape_debug()));
    }
    Ok(())
}

fn read_text<T>(
    flag: &'static str,
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<T, SecretError> {
    let text = read_secret_text(flag, path, "a file of principals and secrets")?;
    Ok(parse(&text).map_err(|why| BadFile::content(flag, path, why))?)
}

/// Reads a file with a list of credentials.
pub fn read_list(flag: &'static str, path: &Path) -> Result<Vec<Credential>, SecretError> {
    read_text(flag, path, parse_list)
}

/// Reads a file with one credential.
pub fn read_one(flag: &'static str, path: &Path) -> Result<Credential, SecretError> {
    read_text(flag, path, parse_one)
}

/// Known principals with their secrets, which are hashed with a random key.
pub struct CredentialStore {
    key: hmac::Key,
    tags: HashMap<String, Vec<hmac::Tag>>,
    /// Compared with the secret of an unknown principal, so that this takes the same time.
    unknown: hmac::Tag,
}

impl CredentialStore {
    /// Stores a list of credentials. Several secrets of one principal are all valid, so that a secret can be changed
    /// without an interruption. In Mesos only the last one counts.
    ///
    /// # Errors
    /// The operating system provided no random bytes.
    pub fn new(credentials: Vec<Credential>) -> Result<CredentialStore, SecretError> {
        let mut random = [0; 32];
        getrandom::fill(&mut random).map_err(|_| SecretError::Random)?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, &random);
        let mut tags: HashMap<String, Vec<hmac::Tag>> = HashMap::new();
        for credential in credentials {
            tags.entry(credential.principal)
                .or_default()
                .push(hmac::sign(&key, credential.secret.as_bytes()));
        }
        let unknown = hmac::sign(&key, &random);
        Ok(CredentialStore { key, tags, unknown })
    }

    /// Whether the secret belongs to the principal. The time that this takes reveals nothing about either.
    pub fn verify_secret(&self, principal: &str, secret: &str) -> bool {
        let principal_tags = self.tags.get(principal);
        let tags = principal_tags.map_or(std::slice::from_ref(&self.unknown), Vec::as_slice);
        let is_right = |tag: &hmac::Tag| hmac::verify(&self.key, secret.as_bytes(), tag.as_ref()).is_ok();
        // Unlike `any`, this checks every secret, so the timing doesn't reveal which one matched.
        let has_match = tags.iter().fold(false, |has_match, tag| has_match | is_right(tag));
        has_match && principal_tags.is_some()
    }

    /// The principals, in any order.
    pub fn principals(&self) -> Vec<String> {
        self.tags.keys().cloned().collect()
    }
}

impl fmt::Debug for CredentialStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CredentialStore({})", self.tags.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_mesos_credential_formats_are_parsed() {
        let json =
            r#"{"credentials": [{"principal": "a", "secret": "b c"}, {"principal": "d", "secret": "e"}]}"#;
        let all = parse_list(json).unwrap();
        assert_eq!(all.iter().map(Credential::principal).collect::<Vec<_>>(), ["a", "d"]);
        let lines = parse_list("a b\n\n  d\te  \n").unwrap();
        assert_eq!(lines[1], all[1]);
        assert_eq!(parse_one(r#"{"principal": "d", "secret": "e"}"#).unwrap(), all[1]);
        assert_eq!(parse_one("d e\n").unwrap(), all[1]);
        assert_eq!(parse_list("").unwrap(), []);
        assert_eq!(all[0].basic(), "Basic YTpiIGM=");
        assert_eq!(format!("{:?}", all[0]), "Credential(a, …)");
    }

    #[test]
    fn errors_contain_no_secret() {
        for bad in [
            "a hush hush",
            "hush",
            r#"{"credentials": [{"principal": "a:b", "secret": "hush"}]}"#,
            r#"{"credentials": [{"principal": "a", "secret": hush}]}"#,
            r#"{"credentials": [{"principal": "a"}]}"#,
            r#"{"credentials": [{"secret": "hush"}]}"#,
            r#"{"credentials": {"principal": "a", "secret": "hush"}}"#,
            r#"{"credentials": "hush"}"#,
            r#"{"principal": "a", "secret": "hush"}"#,
            "{",
        ] {
            let why = parse_list(bad).unwrap_err();
            assert!(!why.contains("hush") && !why.is_empty(), "{bad}: {why}");
        }
        for bad in ["", "a b\nc d", r#"{"credentials": []}"#, r#"{"principal": "", "secret": "hush"}"#] {
            assert!(!parse_one(bad).unwrap_err().contains("hush"), "{bad}");
        }
    }

    #[test]
    fn credentials_are_verified() {
        let logins = CredentialStore::new(parse_list("a one\na two\nb three").unwrap()).unwrap();
        for (principal, secret) in [("a", "one"), ("a", "two"), ("b", "three")] {
            assert!(logins.verify_secret(principal, secret), "{principal}:{secret}");
        }
        for (principal, secret) in [("a", "three"), ("a", ""), ("b", "two"), ("c", "three"), ("", "")] {
            assert!(!logins.verify_secret(principal, secret), "{principal}:{secret}");
        }
        assert_eq!(format!("{logins:?}"), "CredentialStore(2)");
    }
}
