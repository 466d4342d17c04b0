//! The contexts on disk, readable only by their user.
//!
//! ```text
//! ~/.config/tepui/current-context
//! ~/.config/tepui/contexts/NAME/{context.json, ca.pem, token}
//! ```

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::{fmt, io};

use wire::InvalidInput;

use super::{ClusterContext, LOCAL, Profile};

const PROFILE_FILE: &str = "context.json";
const MAX_NAME_LENGTH: usize = 64;

#[derive(Debug, thiserror::Error)]
pub enum ContextError {
    #[error("contexts are stored in the home directory, which is unknown; set HOME")]
    NoHome,
    #[error("failed to {action} {}", .path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error("there is no context '{0}'; see `tepui context list`, and select one with `tepui context use`")]
    Unknown(ContextName),
    #[error("the context '{0}' is damaged; run `tepui context delete {0}`, and log in with a new token")]
    Damaged(ContextName),
    #[error("{} is damaged; select a context with `tepui context use`", .0.display())]
    DamagedSelection(PathBuf),
    /// The token or the CA certificate is unusable.
    #[error("{}", ContextError::Damaged(name.clone()))]
    Credentials { name: ContextName, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("context '{name}'{}", if *has_other_credentials { " with --credential or --token_file" } else { "" })]
    Refresh { name: ContextName, has_other_credentials: bool, source: Box<authority::ClusterError> },
    #[error(transparent)]
    Cluster(#[from] authority::ClusterError),
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ContextError + use<> {
    let path = path.to_owned();
    move |source| ContextError::File { action, path, source }
}

/// The file's text, trimmed; `None` if it doesn't exist.
fn read_optional(path: &Path) -> Result<Option<String>, ContextError> {
    match plain_text::read(path) {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        // A service account's HOME may be /dev/null or /nonexistent.
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(error) => Err(failed("read", path)(error)),
    }
}

/// Replaces a file atomically, since running commands read it.
pub(super) fn write(path: &Path, text: &str) -> Result<(), ContextError> {
    atomic_file::write(path, format!("{}\n", text.trim_end())).map_err(failed("write", path))
}

fn create_dir(path: &Path) -> Result<(), ContextError> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed("create", path))
}

/// A name that is safe as a directory name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ContextName(String);

impl FromStr for ContextName {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<ContextName, InvalidInput> {
        let text = text.trim();
        if text == LOCAL {
            return Err(format!("'{LOCAL}' is built in, and stands for a cluster on this host").into());
        }
        let is_valid = text.len() <= MAX_NAME_LENGTH
            && text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-:@".contains(c));
        is_valid.then(|| ContextName(text.to_owned())).ok_or_else(|| {
            format!(
                "a context name starts with a letter or digit, and has up to {MAX_NAME_LENGTH} letters, digits and ._-:@"
            )
            .into()
        })
    }
}

impl fmt::Display for ContextName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl ClusterContext {
    pub fn ca_file(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    pub fn token_file(&self) -> PathBuf {
        self.dir.join("token")
    }

    pub fn jwt(&self) -> Result<String, ContextError> {
        self.session
            .as_ref()
            .map_or_else(|| self.read(&self.token_file()), |session| Ok(session.login.jwt.clone()))
    }

    /// The trusted CA certificates in PEM.
    pub(super) fn ca(&self) -> Result<String, ContextError> {
        self.session.as_ref().map_or_else(|| self.read(&self.ca_file()), |session| Ok(session.ca.clone()))
    }

    fn read(&self, path: &Path) -> Result<String, ContextError> {
        read_optional(path)?.ok_or_else(|| ContextError::Damaged(self.name.clone()))
    }

    pub(super) fn write_profile(&self) -> Result<(), ContextError> {
        write(&self.dir.join(PROFILE_FILE), &format!("{:#}", serde_json::json!(self.profile)))
    }
}

#[derive(Debug)]
pub struct ContextStore {
    root: PathBuf,
}

impl ContextStore {
    pub fn open() -> Result<ContextStore, ContextError> {
        let home = std::env::home_dir().ok_or(ContextError::NoHome)?;
        Ok(ContextStore { root: home.join(".config/tepui") })
    }

    fn contexts(&self) -> PathBuf {
        self.root.join("contexts")
    }

    fn selection(&self) -> PathBuf {
        self.root.join("current-context")
    }

    /// The selected context; `None` for the local cluster, or if none is selected.
    pub fn current(&self) -> Result<Option<ContextName>, ContextError> {
        let path = self.selection();
        // After `su`, HOME may still be that of another user, whose contexts are not this user's.
        if path.try_exists().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
            return Ok(None);
        }
        let name = read_optional(&path)?.filter(|name| name != LOCAL);
        name.map(|name| name.parse().map_err(|_| ContextError::DamagedSelection(path))).transpose()
    }

    /// `None` selects the local cluster.
    pub fn set_current(&self, name: Option<&ContextName>) -> Result<(), ContextError> {
        create_dir(&self.root)?;
        write(&self.selection(), name.map_or(LOCAL, |name| &name.0))
    }

    /// The names in use, sorted.
    pub fn names(&self) -> Result<Vec<ContextName>, ContextError> {
        let entries = match fs::read_dir(self.contexts()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(failed("read", &self.contexts()))?,
        };
        let mut names: Vec<_> =
            entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        names.sort();
        Ok(names)
    }

    pub fn read(&self, name: &ContextName) -> Result<ClusterContext, ContextError> {
        let dir = self.contexts().join(&name.0);
        if !dir.exists() {
            return Err(ContextError::Unknown(name.clone()));
        }
        let profile =
            read_optional(&dir.join(PROFILE_FILE))?.and_then(|json| serde_json::from_str(&json).ok());
        let profile = profile.filter(|profile: &Profile| !profile.view.servers.is_empty());
        let profile = profile.ok_or_else(|| ContextError::Damaged(name.clone()))?;
        Ok(ClusterContext { name: name.clone(), profile, dir, session: None })
    }

    /// A path for the CA certificate of a login in progress. Creating its directory shows that the store is writable,
    /// before a token is used up.
    pub fn staged_ca_file(&self) -> Result<PathBuf, ContextError> {
        create_dir(&self.contexts())?;
        Ok(self.contexts().join(format!(".ca-{}.pem", std::process::id())))
    }

    /// Creates or replaces a context, and moves the CA certificate into it.
    pub fn insert(
        &self,
        name: ContextName,
        profile: Profile,
        jwt: &str,
        ca_file: &Path,
    ) -> Result<ClusterContext, ContextError> {
        let context = ClusterContext { dir: self.contexts().join(&name.0), name, profile, session: None };
        create_dir(&context.dir)?;
        write(&context.token_file(), jwt)?;
        fs::rename(ca_file, context.ca_file()).map_err(failed("write", &context.ca_file()))?;
        context.write_profile()?;
        Ok(context)
    }

    /// Deletes a context. The selection stays unchanged, so that commands don't silently switch to another cluster.
    pub fn remove(&self, name: &ContextName) -> Result<(), ContextError> {
        let dir = self.contexts().join(&name.0);
        fs::remove_dir_all(&dir).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => ContextError::Unknown(name.clone()),
            _ => failed("remove", &dir)(error),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use authority::{ClusterView, Server, Storage};

    use super::*;

    fn profile() -> Profile {
        let server = |number: u8| Server {
            address: [10, 0, 0, number].into(),
            name: String::new(),
            number: number.into(),
            has_started: true,
        };
        let view = ClusterView {
            id: "c".to_owned(),
            generation: 1,
            version: 2,
            servers: vec![server(1), server(2)],
            storage: Storage::Embedded { server: server(1).address },
            last_backup: None,
            former_servers: Vec::new(),
            keys: Default::default(),
            rehearsal: None,
            encryption: Default::default(),
            settings: authority::Settings::default(),
        };
        let preferred = Some(server(2).address);
        Profile {
            user: "anna".to_owned(),
            until: 9,
            token_id: "ab".to_owned(),
            view,
            preferred,
            external: Vec::new(),
        }
    }

    #[test]
    fn unsafe_context_names_are_rejected() {
        for name in ["", ".", "..", "../x", "a/b", ".ca-1.pem", "-x", "a b", "local", &"x".repeat(65)] {
            assert!(name.parse::<ContextName>().is_err(), "{name}");
        }
        for name in ["prod", "10.0.0.1-2", "fd00::1", "anna@prod"] {
            assert_eq!(name.parse::<ContextName>().unwrap().to_string(), name);
        }
    }

    #[test]
    fn removing_the_current_context_selects_no_other_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let store = ContextStore { root: dir.path().join("tepui") };
        assert_eq!((store.current().unwrap(), store.names().unwrap()), (None, Vec::new()));
        let name: ContextName = "prod".parse().unwrap();
        let ca_file = store.staged_ca_file().unwrap();
        fs::write(&ca_file, "ca").unwrap();
        store.insert(name.clone(), profile(), "jwt", &ca_file).unwrap();
        fs::write(store.selection(), "\u{feff}prod\r\n").unwrap();

        let context = store.read(&store.current().unwrap().unwrap()).unwrap();
        assert_eq!(context.gateway().to_string(), "10.0.0.2:8000");
        assert_eq!(fs::metadata(context.token_file()).unwrap().permissions().mode() & 0o077, 0);
        fs::write(context.dir.join(PROFILE_FILE), "{").unwrap();
        assert!(matches!(store.read(&name), Err(ContextError::Damaged(_))));

        store.remove(&name).unwrap();
        assert!(matches!(store.read(&store.current().unwrap().unwrap()), Err(ContextError::Unknown(_))));
        store.set_current(None).unwrap();
        assert_eq!(store.current().unwrap(), None);
    }
}
