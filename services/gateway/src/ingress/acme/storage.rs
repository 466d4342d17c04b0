//! Stores the account and certificates on disk, readable only by their owner. Each ACME server has its own
//! directory, so that certificates from a staging server are never used in production.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use authority::acme::AcmeVersion;
use ring::digest::{SHA256, digest};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use security::tls::Validity;

use super::hook::TxtRecord;
use super::names::validated_name;

const ACCOUNT: &str = "account.json";
/// The directory with a lock file for each validated name.
const LOCKS: &str = "locks";
/// The directory with a file for each published TXT record: named by its value, and containing its domain.
const RECORDS: &str = "records";
/// Longest file name, less the extension `.pem`.
const MAX_STEM: usize = 251;

#[derive(Clone, Debug)]
pub(super) struct Storage(PathBuf);

impl Storage {
    /// Creates the directory for the server with this directory URL.
    pub(super) fn open(root: &Path, directory: &str) -> io::Result<Storage> {
        let server = directory.split_once("://").map_or(directory, |(_, server)| server).trim_matches('/');
        let to_file_name =
            |c: char| if c.is_ascii_alphanumeric() || matches!(c, '-' | '.') { c } else { '_' };
        let dir = root.join(server.chars().map(to_file_name).collect::<String>());
        let storage = Storage(dir);
        for dir in [&storage.0, &storage.certificates(), &storage.0.join(LOCKS), &storage.0.join(RECORDS)] {
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
            fs::set_permissions(dir, Permissions::from_mode(0o700))?;
        }
        Ok(storage)
    }

    /// The directory with the certificates. Each file has a certificate with its key.
    pub(super) fn certificates(&self) -> PathBuf {
        self.0.join("certificates")
    }

    /// The account at the server; none before it was created.
    pub(super) fn account(&self) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.0.join(ACCOUNT)) {
            Ok(account) => Ok(Some(account)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Takes the lock for creating the account.
    pub(super) fn try_lock_account(&self) -> io::Result<Option<File>> {
        try_lock(&self.0.join(".lock"))
    }

    /// Takes the lock for ordering a name's certificate. A wildcard and its domain share one.
    pub(super) fn try_lock_name(&self, name: &str) -> io::Result<Option<File>> {
        try_lock(&self.0.join(LOCKS).join(file_stem(validated_name(name))))
    }

    /// Whether the certificate for a host name was written after this time.
    pub(super) fn is_newer(&self, name: &str, time: SystemTime) -> bool {
        let written = fs::metadata(self.certificate_file(name)).and_then(|file| file.modified());
        written.is_ok_and(|written| written > time)
    }

    pub(super) fn put_account(&self, account: &[u8]) -> io::Result<()> {
        atomic_file::write(&self.0.join(ACCOUNT), account)
    }

    /// The name of the ACME server.
    pub(super) fn issuer(&self) -> String {
        self.0.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    pub(super) async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Storage) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let storage = self.clone();
        background::spawn_blocking(move || work(&storage)).await.map_err(io::Error::other)?
    }

    fn path_of(&self, file: &str) -> PathBuf {
        if file == ACCOUNT { self.0.join(file) } else { self.certificates().join(file) }
    }

    /// The versions of the account and all certificates, by the names of their files.
    pub(super) fn versions(&self) -> io::Result<BTreeMap<String, AcmeVersion>> {
        let files =
            fs::read_dir(self.certificates())?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let files = files.filter(|file| !file.starts_with('.')).chain([ACCOUNT.to_owned()]);
        Ok(files.filter_map(|file| self.read(&file).map(|(version, _)| (file, version))).collect())
    }

    /// A file's version and content; `None` if it is missing or damaged. The account's version is its modification time.
    pub(super) fn read(&self, file: &str) -> Option<(AcmeVersion, Vec<u8>)> {
        let path = self.path_of(file);
        let content = fs::read(&path).ok()?;
        let validity = if file == ACCOUNT {
            serde_json::from_slice::<serde_json::Value>(&content).ok()?;
            let created =
                fs::metadata(&path).ok()?.modified().ok()?.duration_since(SystemTime::UNIX_EPOCH).ok()?;
            Validity { from: created.as_secs(), until: u64::MAX }
        } else {
            PrivateKeyDer::from_pem_slice(&content).ok()?;
            let chain: Vec<_> = CertificateDer::pem_slice_iter(&content).collect::<Result<_, _>>().ok()?;
            Validity::of(chain.first()?)?
        };
        let digest = hex::encode(&digest(&SHA256, &content).as_ref()[..8]);
        Some((AcmeVersion { issued: validity.from, expires: validity.until, digest }, content))
    }

    /// Writes a file of another gateway. The time of the account's file is its version.
    pub(super) fn adopt(&self, file: &str, content: &[u8], issued: u64) -> io::Result<()> {
        let path = self.path_of(file);
        atomic_file::write(&path, content)?;
        match SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(issued)) {
            Some(created) if file == ACCOUNT => File::open(path)?.set_modified(created),
            _ => Ok(()),
        }
    }

    pub(super) fn put_certificate(&self, name: &str, pem: &[u8]) -> io::Result<()> {
        // The temporary file is hidden, so it isn't read as a certificate.
        atomic_file::write(&self.certificate_file(name), pem)
    }

    fn certificate_file(&self, name: &str) -> PathBuf {
        self.certificates().join(format!("{}.pem", file_stem(name)))
    }

    /// Notes a TXT record before it is published, so that it is removed even after a restart.
    pub(super) fn note_record(&self, record: &TxtRecord) {
        if let Err(error) = fs::write(self.0.join(RECORDS).join(&record.value), &record.domain) {
            tracing::warn!(%error, "failed to note a TXT record in --acme_dir");
        }
    }

    pub(super) fn forget_record(&self, record: &TxtRecord) {
        // At worst the record is removed a second time.
        let _ = fs::remove_file(self.0.join(RECORDS).join(&record.value));
    }

    pub(super) fn noted_records(&self) -> Vec<TxtRecord> {
        let entries = fs::read_dir(self.0.join(RECORDS)).into_iter().flatten().flatten();
        let records = entries.filter_map(|entry| {
            let domain = fs::read_to_string(entry.path()).ok()?;
            Some(TxtRecord { domain, value: entry.file_name().into_string().ok()? })
        });
        records.collect()
    }
}

/// A file name for a host name. It has no `*`, which shells expand and some shared file systems refuse.
fn file_stem(name: &str) -> String {
    let stem = name.replace("*.", "wildcard@");
    if stem.len() <= MAX_STEM { stem } else { hex::encode(digest(&SHA256, name.as_bytes())) }
}

/// Locks a file until it is dropped. Returns `None` while the lock is held elsewhere.
fn try_lock(path: &Path) -> io::Result<Option<File>> {
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Ok(None),
        // On a file system without locks, each gateway may order a certificate.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(Some(file)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_readable_by_their_owner_only() {
        let root = tempfile::tempdir().unwrap();
        let storage = Storage::open(root.path(), "https://127.0.0.1:14000/dir").unwrap();
        assert_eq!(storage.account().unwrap(), None);
        storage.put_account(b"one").unwrap();
        storage.put_account(b"two").unwrap();
        storage.put_certificate("shop.example", b"pem").unwrap();
        let dir = root.path().join("127.0.0.1_14000_dir");
        let mode = |path: &str| fs::metadata(dir.join(path)).unwrap().permissions().mode() & 0o777;
        assert_eq!([mode(""), mode("certificates")], [0o700, 0o700]);
        assert_eq!([mode("account.json"), mode("certificates/shop.example.pem")], [0o600, 0o600]);
        assert_eq!(fs::read_dir(storage.certificates()).unwrap().count(), 1);
        let again = Storage::open(root.path(), "https://127.0.0.1:14000/dir").unwrap();
        assert_eq!(again.account().unwrap().as_deref(), Some(&b"two"[..]));
        let lock = storage.try_lock_name("shop.example").unwrap();
        assert!(lock.is_some() && again.try_lock_name("*.shop.example").unwrap().is_none());
        assert!(again.try_lock_name("a.b").unwrap().is_some() && again.try_lock_account().unwrap().is_some());
        assert!(
            again.is_newer("shop.example", SystemTime::UNIX_EPOCH)
                && !again.is_newer("a.b", SystemTime::UNIX_EPOCH)
        );
        assert!(again.versions().unwrap().is_empty(), "damaged files are not shared");
        again.adopt(ACCOUNT, b"{}", 1000).unwrap();
        assert_eq!(again.versions().unwrap()[ACCOUNT].issued, 1000);
        assert_eq!(Storage::open(root.path(), "https://other/dir").unwrap().account().unwrap(), None);
    }

    #[test]
    fn wildcards_and_the_longest_names_get_their_own_files() {
        let root = tempfile::tempdir().unwrap();
        let storage = Storage::open(root.path(), "https://ca/dir").unwrap();
        for name in ["*.shop.example", "_.shop.example", "shop.example", &format!("{}b", "a.".repeat(126))] {
            assert!(!storage.is_newer(name, SystemTime::UNIX_EPOCH), "{name}");
            storage.put_certificate(name, b"pem").unwrap();
            assert!(storage.is_newer(name, SystemTime::UNIX_EPOCH), "{name}");
        }
    }
}
