//! The credentials that let `tepui ensemble replace` reconfigure the ensemble.
//!
//! ZooKeeper allows reconfiguration only for the user `super`. Each server keeps its own random password for
//! that user in its data directory. ZooKeeper is given only a hash, because process arguments are visible to
//! other users of the host.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

/// Name of the file in the data directory.
const FILE: &str = "administrator";

/// Reads the credentials, `super:password`.
pub(crate) fn read(data_dir: &Path) -> io::Result<String> {
    fs::read_to_string(data_dir.join(FILE)).map(|text| text.trim().to_owned())
}

/// Reads the credentials, generating them on first use.
pub(crate) fn read_or_create(data_dir: &Path) -> io::Result<String> {
    match read(data_dir) {
        Ok(credentials) if !credentials.is_empty() => return Ok(credentials),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut random = [0; 24];
    getrandom::fill(&mut random).map_err(io::Error::other)?;
    let credentials = format!("super:{}", STANDARD.encode(random));
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(data_dir.join(FILE))?;
    writeln!(file, "{credentials}")?;
    Ok(credentials)
}

/// Hashes credentials in the format of ZooKeeper's `superDigest` property.
pub(crate) fn hash(credentials: &str) -> String {
    let user = credentials.split(':').next().unwrap_or_default();
    format!("{user}:{}", STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, credentials.as_bytes())))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn admin_credentials_are_created_once_and_private() {
        let directory = tempfile::tempdir().unwrap();
        assert!(read(directory.path()).is_err());
        let login = read_or_create(directory.path()).unwrap();
        assert!(login.starts_with("super:") && login.len() > 30, "{login}");
        assert_eq!(read_or_create(directory.path()).unwrap(), login);
        let mode = fs::metadata(directory.path().join(FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn hashes_match_zookeeper() {
        assert_eq!(hash("super:secretpw"), "super:kdkHZPry8XrtME7WGJ+d+Md0E1w=");
    }
}
