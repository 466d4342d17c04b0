//! The work directory of a host, and the keys that all servers share.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::rotation::Phase;
use crate::{ClusterError, Signer, files};

/// The file with the cluster's first CA key, once the CA was rotated. It keeps certifying the members of ZooKeeper.
const ENSEMBLE_KEY: &str = "zookeeper.key";
/// The files that rotations add.
const OPTIONAL_FILES: [&str; 2] = [ENSEMBLE_KEY, "jwt.key.accepted"];

/// Paths below the work directory of a server. An agent has only [`Layout::tls`] and `cluster.json`.
#[derive(Clone, Debug)]
pub struct Layout(PathBuf);

impl Layout {
    pub fn new(work_dir: impl Into<PathBuf>) -> Layout {
        Layout(work_dir.into())
    }

    pub fn root(&self) -> &Path {
        &self.0
    }

    /// The `--ssl_dir` with this host's certificate.
    pub fn tls(&self) -> PathBuf {
        self.0.join("tls")
    }

    pub fn key(&self, file: KeyFile) -> PathBuf {
        self.keys().join(file.name())
    }

    /// The directory of a component's embedded store.
    pub fn store(&self, component: &str) -> PathBuf {
        self.0.join("stores").join(component)
    }

    /// The file of the cluster service's embedded store.
    pub fn cluster_store(&self) -> PathBuf {
        self.store("cluster").join("cluster.redb")
    }

    pub fn ensemble(&self) -> PathBuf {
        self.0.join("ensemble")
    }

    /// The pushed images. They outlast a restore, and must not pass to another cluster that this host joins.
    pub fn image_registry(&self, cluster_id: &str) -> PathBuf {
        self.root().join("pushed-images").join(cluster_id)
    }

    pub fn gateway(&self) -> PathBuf {
        self.0.join("gateway")
    }

    pub fn agent(&self) -> PathBuf {
        self.0.join("agent")
    }

    /// The host's WireGuard key and peers, while it has tunnels. No backup or restore touches it.
    pub fn tunnel(&self) -> PathBuf {
        self.0.join("wireguard")
    }

    fn keys(&self) -> PathBuf {
        self.0.join("keys")
    }

    pub fn membership(&self) -> PathBuf {
        self.0.join("cluster.json")
    }
}

/// A file in `keys/`. Those of the CA are in PEM, the others are 256 random bits as text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyFile {
    CaKey,
    CaCertificate,
    /// Encrypts stored secrets.
    Secrets,
    /// Signs the JWTs of people and programs.
    Jwt,
    /// Signs the gateway's session tokens.
    Gateway,
    /// The password for the cluster's nodes in ZooKeeper.
    ZooKeeper,
}

impl KeyFile {
    const ALL: [KeyFile; 6] = [
        KeyFile::CaKey,
        KeyFile::CaCertificate,
        KeyFile::Secrets,
        KeyFile::Jwt,
        KeyFile::Gateway,
        KeyFile::ZooKeeper,
    ];

    fn name(self) -> &'static str {
        match self {
            KeyFile::CaKey => "ca.key",
            KeyFile::CaCertificate => "ca.pem",
            KeyFile::Secrets => "secrets.key",
            KeyFile::Jwt => "jwt.key",
            KeyFile::Gateway => "gateway.key",
            KeyFile::ZooKeeper => "zookeeper.password",
        }
    }
}

/// The content of each [`KeyFile`], by its name.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct Keys(BTreeMap<String, String>);

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys(…)")
    }
}

impl TryFrom<BTreeMap<String, String>> for Keys {
    type Error = ClusterError;

    fn try_from(keys: BTreeMap<String, String>) -> Result<Keys, ClusterError> {
        match KeyFile::ALL.iter().find(|file| !keys.contains_key(file.name())) {
            Some(missing) => Err(ClusterError::MissingKey(missing.name())),
            None => Ok(Keys(keys)),
        }
    }
}

impl Keys {
    /// Builds the set from the content of each required file.
    fn collect(content: impl Fn(KeyFile) -> Result<String, ClusterError>) -> Result<Keys, ClusterError> {
        let entries = KeyFile::ALL.into_iter().map(|file| Ok((file.name().to_owned(), content(file)?)));
        entries.collect::<Result<_, _>>().map(Keys)
    }

    pub fn generate(now: u64) -> Result<Keys, ClusterError> {
        let ca = Signer::generate(now)?;
        Keys::collect(|file| match file {
            KeyFile::CaKey => Ok(ca.key.clone()),
            KeyFile::CaCertificate => Ok(ca.certificate.clone()),
            _ => Ok(hex::encode(crate::random::<32>()?)),
        })
    }

    /// New keys for a rehearsal, so that neither cluster accepts the other's hosts and logins. Only the key of the stored
    /// secrets stays.
    pub fn for_rehearsal(&self, now: u64) -> Result<Keys, ClusterError> {
        let mut keys = Keys::generate(now)?;
        keys.0.insert(KeyFile::Secrets.name().to_owned(), self.get(KeyFile::Secrets).to_owned());
        Ok(keys)
    }

    pub fn read(layout: &Layout) -> Result<Keys, ClusterError> {
        let mut keys = Keys::collect(|file| Ok(files::read(&layout.key(file))?))?;
        for name in OPTIONAL_FILES {
            keys.0
                .extend(files::read_optional(&layout.keys().join(name))?.map(|text| (name.to_owned(), text)));
        }
        Ok(keys)
    }

    /// The key of the CA for ZooKeeper, in PEM.
    pub fn ensemble_key(&self) -> &str {
        self.0.get(ENSEMBLE_KEY).map_or(self.get(KeyFile::CaKey), String::as_str)
    }

    /// Replaces the CA's key, after saving the key that certifies the members of ZooKeeper in its own file.
    pub fn replace_ca_key(layout: &Layout, key: &str) -> Result<(), ClusterError> {
        files::replace(
            &layout.keys().join(ENSEMBLE_KEY),
            Keys::read(layout)?.ensemble_key(),
            files::PRIVATE,
        )?;
        Ok(files::replace(&layout.key(KeyFile::CaKey), key, files::PRIVATE)?)
    }

    /// Writes a phase of the rotation to the token key `new_key`. It can be repeated after a crash.
    pub fn rotate_token_key(layout: &Layout, new_key: &str, phase: Phase) -> Result<(), ClusterError> {
        let path = layout.key(KeyFile::Jwt);
        let accepted_file = security::jwt::Key::accepted_file(&path);
        let current_key = files::read(&path)?;
        // Both keys become accepted before the new one signs. While it is only distributed, the old key keeps signing.
        if current_key != new_key {
            let both = format!("{}\n{}\n", hex::encode(&current_key), hex::encode(new_key));
            files::replace(&accepted_file, &both, files::PRIVATE)?;
            if phase != Phase::Distributing {
                files::replace(&path, new_key, files::PRIVATE)?;
            }
        }
        if phase == Phase::Retiring && accepted_file.exists() {
            files::remove(&accepted_file)?;
        }
        Ok(())
    }

    /// Writes all key files. The caller holds the lock of the work directory.
    pub fn write(&self, layout: &Layout) -> Result<(), ClusterError> {
        let dir = layout.keys();
        files::create_dir(&dir)?;
        fs::set_permissions(&dir, Permissions::from_mode(0o700)).map_err(files::failed("protect", &dir))?;
        for (name, text) in OPTIONAL_FILES.iter().filter_map(|name| self.0.get_key_value(*name)) {
            files::replace(&dir.join(name), text, files::PRIVATE)?;
        }
        for file in KeyFile::ALL {
            files::replace(&layout.key(file), self.get(file), files::PRIVATE)?;
        }
        Ok(())
    }

    pub fn get(&self, file: KeyFile) -> &str {
        &self.0[file.name()]
    }

    pub fn signer(&self) -> Result<Signer, ClusterError> {
        Ok(Signer::from_pem(self.get(KeyFile::CaKey))?)
    }
}
