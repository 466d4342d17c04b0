//! TLS of servers and clients: settings from flags, and errors.

mod any_server;
mod configs;
pub mod flags;
mod handshake;
mod names;
mod pem;
mod revoked;
mod stream;
mod validity;

use std::path::{Path, PathBuf};

use crate::file::BadFile;

pub use handshake::{ClientTls, ServerTls};
pub use names::Certificate;
pub use revoked::key_hash;
pub use stream::{Stream, TlsPeer};
pub use validity::{Validity, certificate_end};

/// The files in `--ssl_dir`: CA certificates, this host's certificate, and its key.
pub const CA_FILE: &str = "ca.pem";
pub const CERT_FILE: &str = "cert.pem";
pub const KEY_FILE: &str = "key.pem";
/// The file beside a server's certificate that lists the keys of removed hosts, one [`key_hash`] per line.
pub const REVOKED_FILE: &str = "revoked-keys";
/// The URI SAN that marks the certificate of a host that runs `tepui server`.
pub const SERVER_URI: &str = "urn:tepui:server";
/// The same marker as a DNS name, for curl. No other certificate of the cluster's CA may have it.
pub const SERVER_NAME: &str = "tepui.internal";
/// Prefix of the URI with a host's id, which stays the same when its address changes.
pub const HOST_URI: &str = "urn:tepui:host:";
/// Prefix of the URI with the address at which a host first joined.
pub const FIRST_ADDRESS_URI: &str = "urn:tepui:first-address:";

/// TLS settings from flags.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct TlsSettings {
    /// Certificate of this process, followed by intermediate certificates.
    pub cert: Option<PathBuf>,
    /// Private key of the certificate.
    pub key: Option<PathBuf>,
    /// File with CA certificates, which verify the certificates of others.
    pub ca_file: Option<PathBuf>,
    /// Directory with files of CA certificates.
    pub ca_dir: Option<PathBuf>,
    /// Whether all clients must have a certificate.
    pub require_client_cert: bool,
    /// Whether agents must have a certificate.
    pub require_agent_cert: bool,
    /// Whether unencrypted connections are accepted, too.
    pub downgrade: bool,
    /// Names of which a master's certificate must have one, besides its host name; empty for no such check.
    /// [`SERVER_URI`] alone replaces the check of the host name.
    pub master_names: Vec<String>,
}

/// Error: TLS can't be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file can't be used.
    #[error(transparent)]
    File(#[from] BadFile),
    /// Certificate or key is invalid, or they don't match.
    #[error("--ssl_cert_file={} with --ssl_key_file={}: {why}", .cert.display(), .key.display())]
    Pair { cert: PathBuf, key: PathBuf, why: String },
    /// A required flag is missing.
    #[error("{0}")]
    Missing(&'static str),
}

impl TlsSettings {
    /// Whether every connection requires a client certificate.
    pub fn is_client_cert_required(&self) -> bool {
        self.require_client_cert && !self.downgrade
    }

    /// Whether every connection is encrypted.
    pub fn is_encryption_required(&self) -> bool {
        !self.downgrade
    }

    /// Whether this process' certificate is valid for a host name or address.
    pub fn is_certified_for(&self, name: &str) -> bool {
        let leaf = self.cert.as_deref().and_then(|path| pem::own_chain(path).ok()?.into_iter().next());
        leaf.is_some_and(|leaf| Certificate(leaf.into()).has_one(&[name.to_owned()]))
    }

    fn pair(&self) -> Option<(&Path, &Path)> {
        self.cert.as_deref().zip(self.key.as_deref())
    }

    /// Whether there are CA certificates, so that certificates of clients are requested and verified.
    pub fn has_ca(&self) -> bool {
        self.ca_file.is_some() || self.ca_dir.is_some()
    }
}

#[cfg(test)]
mod tests {
    use model::flags::{BadFlag, FlagValues};

    use super::*;

    fn with(pairs: &[(&str, &str)]) -> Result<Option<TlsSettings>, BadFlag> {
        let mut values = FlagValues::default();
        pairs.iter().for_each(|(name, value)| values.set(name, *value));
        flags::MasterTlsFlags::from(&values).settings()
    }

    #[test]
    fn flags_are_read() {
        assert_eq!(with(&[("ssl_cert_file", "/c")]).unwrap(), None);
        assert!(with(&[("ssl_require_client_cert", "true")]).is_err());
        let plain = with(&[("ssl_enabled", "1")]).unwrap().unwrap();
        assert_eq!(plain, TlsSettings::default());
        let with_ca = with(&[("ssl_enabled", "true"), ("ssl_ca_dir", "/d")]).unwrap().unwrap();
        assert!(with_ca.require_agent_cert && !with_ca.require_client_cert);
        let all = [
            ("ssl_enabled", "true"),
            ("ssl_cert_file", "/c"),
            ("ssl_key_file", "/k"),
            ("ssl_ca_file", "/ca"),
            ("ssl_require_client_cert", "true"),
            ("ssl_require_agent_cert", "false"),
            ("ssl_support_downgrade", "true"),
        ];
        let settings = with(&all).unwrap().unwrap();
        assert_eq!(settings.pair(), Some((Path::new("/c"), Path::new("/k"))));
        assert!(settings.has_ca() && settings.downgrade && !settings.require_agent_cert);
        assert!(settings.require_client_cert && !settings.is_client_cert_required());
    }

    #[test]
    fn tls_directory_expands_to_its_files() {
        let dir = tempfile::tempdir().unwrap();
        let flag = ("ssl_dir", dir.path().to_str().unwrap());
        assert!(with(&[flag]).unwrap_err().why.contains("tepui ca join"));
        std::fs::write(dir.path().join(CERT_FILE), "").unwrap();
        let settings = with(&[flag]).unwrap().unwrap();
        assert_eq!(settings.key, Some(dir.path().join(KEY_FILE)));
        assert!(settings.has_ca() && settings.require_agent_cert);
        assert_eq!(with(&[flag, ("ssl_ca_file", "/ca")]).unwrap().unwrap().ca_file, Some("/ca".into()));
        assert_eq!(with(&[flag, ("ssl_enabled", "false")]).unwrap(), None);
    }

    #[test]
    fn errors_name_the_flag() {
        for (name, value) in [
            ("ssl_enabled", "perhaps"),
            ("ssl_verify_server_cert", "false"),
            ("ssl_cert_file", "/c"),
            ("ssl_key_file", "/k"),
            ("ssl_support_downgrade", "x"),
        ] {
            let bad = with(&[("ssl_enabled", "true"), (name, value)]).unwrap_err();
            assert_eq!(bad.flag, name);
        }
    }
}
