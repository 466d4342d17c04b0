//! Flags about TLS. Mesos has only environment variables for it, `LIBPROCESS_SSL_…`. The flags have the names after
//! `LIBPROCESS_`, and the variables work as well.

use std::path::PathBuf;

use model::flags::BadFlag;

use super::names::parse_names;
use super::{CA_FILE, CERT_FILE, KEY_FILE, TlsSettings};

/// Prefix of Mesos' environment variables.
pub const PREFIX: &str = "LIBPROCESS_";

model::flags! {
    /// TLS flags of clients and servers.
    pub struct TlsFlags {
        /// Use TLS 1.2 or 1.3 for all connections. [default: false]
        ssl_enabled: Option<bool>,
        /// Directory that `tepui ca` has filled, such as /etc/tepui/tls. It enables TLS, replaces the flags for the
        /// three files, and is renewed automatically.
        ssl_dir: Option<PathBuf>,
        /// This process's certificate in PEM, followed by any intermediate certificates.
        ssl_cert_file: Option<PathBuf>,
        /// The key of the certificate in PEM.
        ssl_key_file: Option<PathBuf>,
        /// CA certificates in PEM, used to verify the certificates of others.
        ssl_ca_file: Option<PathBuf>,
        /// Directory with CA certificates in PEM.
        ssl_ca_dir: Option<PathBuf>,
        /// Always true: server certificates and their host name or address are verified. Default in Mesos: false.
        ssl_verify_server_cert | ssl_verify_cert: Option<bool>,
    }

    /// TLS flags of servers.
    pub struct ServerTlsFlags {
        client: TlsFlags,
        /// Require mTLS: every client, browsers included, needs a certificate signed by the CA. [default: false]
        ssl_require_client_cert | ssl_require_cert: Option<bool>,
        /// Also accept unencrypted connections on the same port. [default: false]
        ssl_support_downgrade: Option<bool>,
    }

    /// TLS flags of the master.
    pub struct MasterTlsFlags {
        server: ServerTlsFlags,
        /// With TLS: no agent may connect without a certificate signed by the CA. [default: true with a CA]
        ssl_require_agent_cert: Option<bool>,
    }

    /// TLS flags of the agent.
    pub struct AgentTlsFlags {
        server: ServerTlsFlags,
        /// Comma-separated host names or addresses. The agent accepts only masters whose certificate has one of them.
        ssl_master_names: Option<String>,
    }
}

/// Flags that add protection must not be ignored silently while TLS is off.
const NEEDS_TLS: &str = "needs --ssl_enabled, too";

impl TlsFlags {
    /// The settings; none when TLS is off.
    pub fn settings(&self) -> Result<Option<TlsSettings>, BadFlag> {
        let dir = self.ssl_dir.path();
        if !self.ssl_enabled.get()?.unwrap_or(dir.is_some()) {
            return Ok(None);
        }
        if self.ssl_verify_server_cert.get()? == Some(false) {
            let why = "server certificates are always verified; leave the flag out and give --ssl_ca_file";
            return Err(self.ssl_verify_server_cert.invalid_value("false", why));
        }

        let ca_file = self.ssl_ca_file.path().or_else(|| Some(dir.as_ref()?.join(CA_FILE)));
        let (cert, key) = match (self.ssl_cert_file.path(), self.ssl_key_file.path(), dir) {
            (Some(_), None, _) => return Err(self.ssl_cert_file.invalid("needs --ssl_key_file, too")),
            (None, Some(_), _) => return Err(self.ssl_key_file.invalid("needs --ssl_cert_file, too")),
            (None, None, Some(dir)) => {
                if dir.join(CERT_FILE).try_exists().is_ok_and(|exists| !exists) {
                    let why = "there is no certificate in it; get one with `tepui ca join`, or start `tepui ca` here";
                    return Err(self.ssl_dir.invalid(why));
                }
                (Some(dir.join(CERT_FILE)), Some(dir.join(KEY_FILE)))
            }
            (cert, key, _) => (cert, key),
        };

        let settings =
            TlsSettings { cert, key, ca_file, ca_dir: self.ssl_ca_dir.path(), ..TlsSettings::default() };
        Ok(Some(TlsSettings { require_agent_cert: settings.has_ca(), ..settings }))
    }
}

impl ServerTlsFlags {
    /// The settings; none when TLS is off.
    pub fn settings(&self) -> Result<Option<TlsSettings>, BadFlag> {
        let require_client_cert = self.ssl_require_client_cert.get()? == Some(true);
        match self.client.settings()? {
            None if require_client_cert => Err(self.ssl_require_client_cert.invalid_value("true", NEEDS_TLS)),
            None => Ok(None),
            Some(settings) => {
                let downgrade = self.ssl_support_downgrade.get()? == Some(true);
                Ok(Some(TlsSettings { require_client_cert, downgrade, ..settings }))
            }
        }
    }
}

impl MasterTlsFlags {
    /// The settings; none when TLS is off.
    pub fn settings(&self) -> Result<Option<TlsSettings>, BadFlag> {
        match (self.server.settings()?, self.ssl_require_agent_cert.get()?) {
            (None, Some(true)) => Err(self.ssl_require_agent_cert.invalid_value("true", NEEDS_TLS)),
            (Some(settings), Some(require_agent_cert)) => {
                Ok(Some(TlsSettings { require_agent_cert, ..settings }))
            }
            (settings, _) => Ok(settings),
        }
    }
}

impl AgentTlsFlags {
    /// The settings; none when TLS is off.
    pub fn settings(&self) -> Result<Option<TlsSettings>, BadFlag> {
        let Some(settings) = self.server.settings()? else {
            return self.ssl_master_names.refuse(NEEDS_TLS).map(|()| None);
        };
        let master_names = self.ssl_master_names.parse(parse_names)?.unwrap_or_default();
        Ok(Some(TlsSettings { master_names, ..settings }))
    }
}

/// Flags without effect: addresses are always verified, old versions are never used, and rustls selects secure
/// algorithms.
pub const IGNORED: &[&str] = &[
    "ssl_ciphers",
    "ssl_ecdh_curves",
    "ssl_enable_ssl_v3",
    "ssl_enable_tls_v1_0",
    "ssl_enable_tls_v1_1",
    "ssl_enable_tls_v1_2",
    "ssl_enable_tls_v1_3",
    "ssl_hostname_validation_scheme",
    "ssl_verification_depth",
    "ssl_verify_ipadd",
];
