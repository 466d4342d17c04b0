//! Certificates for mTLS between the members of an ensemble, and between members and their clients.
//!
//! ZooKeeper lets every holder of a trusted certificate replicate its data, so it must not trust the cluster's CA, which
//! also certifies agents. The ensemble's CA has the same key under another name: only holders of that key can issue
//! certificates, each for itself, and no certificate is valid under both names. They never expire, because their
//! holders could issue new ones.

use std::fs::DirBuilder;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use security::tls::{CA_FILE, CERT_FILE, KEY_FILE};
use security::{ClientTls, ServerTls, TlsError, TlsSettings};

/// The key and the certificate in one file, as ZooKeeper reads them.
const KEY_STORE: &str = "keystore.pem";

/// This host's identity in an ensemble.
#[derive(Clone, Debug)]
pub struct EnsembleTls {
    directory: PathBuf,
    pub(crate) client: ClientTls,
    pub(crate) server: ServerTls,
}

/// Why the certificate for ZooKeeper is not available.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("failed to issue a certificate for ZooKeeper; check the key of the cluster's CA")]
    Issue(#[from] rcgen::Error),
    #[error("failed to write the certificate for ZooKeeper to {}; check the disk", .path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Load(#[from] TlsError),
}

impl EnsembleTls {
    /// Issues a certificate for `address` with `ca_key` (PEM), and writes it to `directory`. Blocks.
    pub fn issue(directory: &Path, ca_key: &str, address: IpAddr) -> Result<EnsembleTls, CertificateError> {
        let ca_key = KeyPair::from_pem(ca_key)?;
        let mut ca = CertificateParams::default();
        ca.distinguished_name.push(DnType::CommonName, "tepui zookeeper ca");
        ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        ca.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let ca_pem = ca.self_signed(&ca_key)?.pem();

        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new([address.to_string()])?;
        params.distinguished_name.push(DnType::CommonName, address.to_string());
        let certificate = params.signed_by(&key, &Issuer::new(ca, &ca_key))?.pem();
        let key = key.serialize_pem();

        let failed = |source| CertificateError::Write { path: directory.to_owned(), source };
        DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(failed)?;
        let directory = directory.canonicalize().map_err(failed)?;
        let key_store = format!("{key}{certificate}");
        for (name, text) in
            [(CA_FILE, ca_pem), (CERT_FILE, certificate), (KEY_FILE, key), (KEY_STORE, key_store)]
        {
            atomic_file::write(&directory.join(name), text).map_err(failed)?;
        }

        let settings = TlsSettings {
            cert: Some(directory.join(CERT_FILE)),
            key: Some(directory.join(KEY_FILE)),
            ca_file: Some(directory.join(CA_FILE)),
            require_client_cert: true,
            ..TlsSettings::default()
        };
        Ok(EnsembleTls {
            client: ClientTls::load(settings.clone())?,
            server: ServerTls::load(settings)?,
            directory,
        })
    }

    /// The entries of `zoo.cfg` that require mTLS on all ports.
    pub(crate) fn settings(&self) -> Vec<(String, String)> {
        let file = |name| self.directory.join(name).to_string_lossy().into_owned();
        let mut entries = vec![
            ("sslQuorum".to_owned(), "true".to_owned()),
            ("serverCnxnFactory".to_owned(), "org.apache.zookeeper.server.NettyServerCnxnFactory".to_owned()),
        ];
        for prefix in ["ssl", "ssl.quorum"] {
            entries.push((format!("{prefix}.keyStore.location"), file(KEY_STORE)));
            entries.push((format!("{prefix}.trustStore.location"), file(CA_FILE)));
            entries.push((format!("{prefix}.clientAuth"), "need".to_owned()));
            // The check would need reverse DNS lookups, and each member can certify any address anyway.
            entries.push((format!("{prefix}.hostnameVerification"), "false".to_owned()));
        }
        entries
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::net::Ipv4Addr;

    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    pub(crate) fn issue(directory: &Path, ca_key: &KeyPair) -> EnsembleTls {
        EnsembleTls::issue(directory, &ca_key.serialize_pem(), Ipv4Addr::LOCALHOST.into()).unwrap()
    }

    async fn is_accepted(server: &EnsembleTls, client: &ClientTls) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, peer) = listener.accept().await.unwrap();
        let (accepted, _) =
            tokio::join!(server.server.accept(accepted, peer), client.connect("127.0.0.1", stream));
        accepted.is_some()
    }

    #[tokio::test]
    async fn certificates_of_the_clusters_ca_are_not_trusted() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let ca_key = KeyPair::generate().unwrap();
        let member = issue(&path("a"), &ca_key);
        assert!(is_accepted(&member, &issue(&path("b"), &ca_key).client).await);

        let key = KeyPair::generate().unwrap();
        let cluster_ca = Issuer::new(CertificateParams::default(), &ca_key);
        let agent = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &cluster_ca);
        std::fs::write(path("agent.pem"), agent.unwrap().pem()).unwrap();
        atomic_file::write(&path("agent.key"), key.serialize_pem()).unwrap();
        let anonymous = TlsSettings { ca_file: Some(path("a").join(CA_FILE)), ..TlsSettings::default() };
        let agent =
            TlsSettings { cert: Some(path("agent.pem")), key: Some(path("agent.key")), ..anonymous.clone() };
        for settings in [anonymous, agent] {
            assert!(!is_accepted(&member, &ClientTls::load(settings).unwrap()).await);
        }
    }
}
