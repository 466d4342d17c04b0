//! Reads the policy file and its keys.
//!
//! Each pull reads the file and the keys of its own rule. That takes microseconds and, unlike timestamps, misses no
//! change. An invalid policy leaves the previous rules in force, but an unusable key file is never replaced by its
//! previous content: deleting it must revoke the key.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use locking::lock;

use super::key::PublicKey;
use super::rules::{Rule, Rules};
use super::verifier::{Refusal, TrustedKeys};
use crate::printable;
use crate::reference::ImageName;

/// Limit of the size of a policy or key file, in bytes.
const MAX_FILE_SIZE: u64 = 1 << 20;

/// Decides which images may be used, and who must have signed them. Follows changes of its files. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ImagePolicy {
    path: PathBuf,
    loaded: Arc<Mutex<Loaded>>,
}

#[derive(Debug)]
struct Loaded {
    /// The file's content when it was last read, valid or not; none if it was unreadable.
    text: Option<String>,
    /// The last valid rules.
    rules: Arc<Rules>,
}

/// Why a policy can't be used.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// The policy or a key file is unreadable.
    #[error("cannot read {path}: {cause}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The reason.
        cause: io::Error,
    },
    /// The content of the policy or of a key file is invalid.
    #[error("{path} is invalid: {why}")]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The reason.
        why: String,
    },
}

impl ImagePolicy {
    /// Reads a policy, and checks all its keys. Blocks on the disk.
    ///
    /// # Errors
    /// The file, or a key file that it names, is unreadable or invalid.
    pub fn load(path: &Path) -> Result<ImagePolicy, PolicyError> {
        let text = read_text(path)?;
        let rules = Arc::new(parse_rules(path, &text)?);
        let loaded = Arc::new(Mutex::new(Loaded { text: Some(text), rules: rules.clone() }));
        let policy = ImagePolicy { path: path.to_owned(), loaded };
        rules.key_files().try_for_each(|file| policy.read_keys(file).map(drop))?;
        Ok(policy)
    }

    /// The keys of which one must have signed the image; none if it needs no signature. Blocks on the disk.
    pub(crate) fn required_keys(&self, name: &ImageName) -> Result<Option<TrustedKeys>, Refusal> {
        let rules = self.current_rules();
        let files = match rules.find(name) {
            (_, Rule::Accept) => return Ok(None),
            (None, Rule::Reject) => return Err(Refusal::Unlisted),
            (Some(prefix), Rule::Reject) => return Err(Refusal::Rejected { prefix: prefix.to_owned() }),
            (_, Rule::Keys(_)) if !matches!(name, ImageName::Registry(_)) => return Err(Refusal::Local),
            (_, Rule::Keys(files)) => files,
        };
        let mut trusted = TrustedKeys { files: files.join(" or "), keys: Vec::new(), problem: None };
        for file in files {
            match self.read_keys(file) {
                Ok(keys) => trusted.keys.extend(keys),
                Err(error) => trusted.problem = Some(error.to_string()),
            }
        }
        Ok(Some(trusted))
    }

    /// Reads the file again and returns the last valid rules. Each change is parsed and logged only once.
    fn current_rules(&self) -> Arc<Rules> {
        // The file is read under the lock, so that an older content can't replace a newer one.
        let mut loaded = lock(&self.loaded);
        let text = read_text(&self.path);
        if text.as_ref().ok() != loaded.text.as_ref() {
            loaded.text = text.as_ref().ok().cloned();
            match text.and_then(|text| parse_rules(&self.path, &text)) {
                Ok(rules) => {
                    tracing::info!(path = %self.path.display(), "reloaded the image policy");
                    loaded.rules = Arc::new(rules);
                }
                Err(error) => tracing::warn!("the previous image policy stays in force: {error}"),
            }
        }
        loaded.rules.clone()
    }

    /// Reads a key file. A relative path begins in the policy's directory.
    fn read_keys(&self, file: &str) -> Result<Vec<PublicKey>, PolicyError> {
        let path = self.path.parent().unwrap_or(&self.path).join(file);
        let text = read_text(&path)?;
        PublicKey::parse_all(&text).map_err(|why| PolicyError::Invalid { path, why: why.to_owned() })
    }
}

fn parse_rules(path: &Path, text: &str) -> Result<Rules, PolicyError> {
    Rules::parse(text).map_err(|error| PolicyError::Invalid {
        path: path.to_owned(),
        why: printable(&error.to_string(), 500),
    })
}

fn read_text(path: &Path) -> Result<String, PolicyError> {
    let read = || -> io::Result<String> {
        // Opening a FIFO would block every pull.
        if !std::fs::metadata(path)?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut bytes = Vec::with_capacity(4 << 10);
        if File::open(path)?.take(MAX_FILE_SIZE + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_SIZE {
            return Err(io::Error::other("it is larger than 1 MiB"));
        }
        Ok(plain_text::decode(&bytes)?)
    };
    read().map_err(|cause| PolicyError::Read { path: path.to_owned(), cause })
}
