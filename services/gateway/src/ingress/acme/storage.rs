//! Stores the account and certificates on disk, readable only by their owner. Each ACME server has its own
//! directory, so that certificates from a staging server are never used in production.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const ACCOUNT: &str = "account.json";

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
        for dir in [&storage.0, &storage.certificates()] {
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

    /// Locks the directory for an order until the file is dropped. Returns `None` while another gateway holds
    /// the lock.
    pub(super) fn try_lock(&self) -> io::Result<Option<File>> {
        let file = OpenOptions::new().append(true).create(true).mode(0o600).open(self.0.join(".lock"))?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => Ok(None),
            // On a file system without locks, each gateway may order a certificate.
            Ok(()) | Err(TryLockError::Error(_)) => Ok(Some(file)),
        }
    }

    /// Whether the certificate for a host name was written after this time.
    pub(super) fn is_newer(&self, name: &str, time: SystemTime) -> bool {
        let written =
            fs::metadata(self.certificates().join(format!("{name}.pem"))).and_then(|file| file.modified());
        written.is_ok_and(|written| written > time)
    }

    pub(super) fn put_account(&self, account: &[u8]) -> io::Result<()> {
        atomic_file::write(&self.0.join(ACCOUNT), account)
    }

    /// Removes an account that the server doesn't know.
    pub(super) fn remove_account(&self) -> io::Result<()> {
        fs::remove_file(self.0.join(ACCOUNT))
    }

    pub(super) fn put_certificate(&self, name: &str, pem: &[u8]) -> io::Result<()> {
        // The temporary file is hidden, so it isn't read as a certificate.
        atomic_file::write(&self.certificates().join(format!("{name}.pem")), pem)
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
        let lock = storage.try_lock().unwrap();
        assert!(lock.is_some() && again.try_lock().unwrap().is_none());
        assert!(
            again.is_newer("shop.example", SystemTime::UNIX_EPOCH)
                && !again.is_newer("a.b", SystemTime::UNIX_EPOCH)
        );
        again.remove_account().unwrap();
        assert_eq!(again.account().unwrap(), None);
        assert_eq!(Storage::open(root.path(), "https://other/dir").unwrap().account().unwrap(), None);
    }
}
