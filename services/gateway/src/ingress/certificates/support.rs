//! Whether a client can use a certificate's key. A name may have several certificates, such as an RSA and an ECDSA one.

use rustls::crypto::ring::ALL_CIPHER_SUITES;
use rustls::server::ClientHello;
use rustls::sign::SigningKey;
use rustls::{NamedGroup, SignatureScheme};

/// The TLS versions in which a client can use a key; greater is better. rustls doesn't tell which version it has chosen,
/// and some TLS 1.2 clients list the suites of TLS 1.3 too, so a key that suits both is the safest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Support {
    in_tls12: bool,
    in_tls13: bool,
}

impl Support {
    pub(super) const FULL: Support = Support { in_tls12: true, in_tls13: true };
    pub(super) const NONE: Support = Support { in_tls12: false, in_tls13: false };

    pub(super) fn new(client: &ClientHello<'_>, key: &dyn SigningKey) -> Support {
        let Some(signer) = key.choose_scheme(client.signature_schemes()) else { return Support::NONE };
        let scheme = signer.scheme();
        let has_suite = |is_tls13: bool| {
            ALL_CIPHER_SUITES.iter().any(|suite| {
                suite.tls13().is_some() == is_tls13
                    && suite.usable_for_signature_algorithm(key.algorithm())
                    && client.cipher_suites().contains(&suite.suite())
            })
        };
        // An RSA key chooses these only if the client lacks PSS, which TLS 1.3 requires.
        let is_pkcs1 = matches!(
            scheme,
            SignatureScheme::RSA_PKCS1_SHA256
                | SignatureScheme::RSA_PKCS1_SHA384
                | SignatureScheme::RSA_PKCS1_SHA512
        );
        Support {
            in_tls12: has_suite(false) && has_curve(client, scheme),
            in_tls13: has_suite(true) && !is_pkcs1,
        }
    }
}

/// In TLS 1.2 the client's groups also limit the curve of an ECDSA key (RFC 8422, 5.1).
fn has_curve(client: &ClientHello<'_>, scheme: SignatureScheme) -> bool {
    let curve = match scheme {
        SignatureScheme::ECDSA_NISTP256_SHA256 => NamedGroup::secp256r1,
        SignatureScheme::ECDSA_NISTP384_SHA384 => NamedGroup::secp384r1,
        _ => return true,
    };
    client.named_groups().is_none_or(|groups| groups.contains(&curve))
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::sync::Arc;

    use rcgen::{CertificateParams, KeyPair};
    use rustls::crypto::CryptoProvider;
    use rustls::crypto::ring::kx_group;
    use rustls::pki_types::CertificateDer;
    use rustls::version::{TLS12, TLS13};
    use rustls::{
        ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection,
        SignatureAlgorithm, SupportedProtocolVersion,
    };

    use super::*;
    use crate::ingress::acme::Challenges;
    use crate::ingress::certificates::{CertificateStore, ConsoleCertificates, server_config};

    const NAME: &str = "shop.example";

    /// A new key in PEM. ring can't generate RSA keys.
    fn generate_rsa_key() -> String {
        let arguments = ["genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048"];
        let output = Command::new("openssl").args(arguments).output().expect("this test needs openssl");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// A provider whose suites of TLS 1.2 are only those for this kind of key.
    fn with_suites(algorithm: SignatureAlgorithm) -> CryptoProvider {
        let mut provider = x509::crypto_provider();
        provider.cipher_suites.retain(|suite| suite.usable_for_signature_algorithm(algorithm));
        provider
    }

    fn with_scheme(scheme: SignatureScheme) -> CryptoProvider {
        let mut provider = x509::crypto_provider();
        let mut mapping = provider.signature_verification_algorithms.mapping.to_vec();
        mapping.retain(|(offered, _)| *offered == scheme);
        provider.signature_verification_algorithms.mapping = mapping.leak();
        provider
    }

    #[track_caller]
    fn transfer(from: &mut Connection, to: &mut Connection) {
        let mut bytes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut bytes).unwrap();
        }
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            to.read_tls(&mut rest).unwrap();
            to.process_new_packets().unwrap();
        }
    }

    /// Completes a handshake with a client that trusts only this certificate.
    #[track_caller]
    fn connect(
        server: &Arc<ServerConfig>,
        provider: CryptoProvider,
        version: &'static SupportedProtocolVersion,
        expected: &CertificateDer<'static>,
    ) {
        let mut roots = RootCertStore::empty();
        roots.add(expected.clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(Arc::new(provider));
        let builder = builder.with_protocol_versions(&[version]).unwrap();
        let mut config = builder.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let client = ClientConnection::new(Arc::new(config), NAME.try_into().unwrap()).unwrap();
        let mut client = Connection::from(client);
        let mut server = Connection::from(ServerConnection::new(server.clone()).unwrap());
        for _ in 0..3 {
            transfer(&mut client, &mut server);
            transfer(&mut server, &mut client);
        }
        assert!(!client.is_handshaking());
    }

    #[test]
    fn each_client_gets_a_certificate_that_it_supports() {
        let rsa_key = generate_rsa_key();
        // The first file wins among equals, so both orders are tried.
        for [rsa_file, ecdsa_file] in [["a.pem", "b.pem"], ["b.pem", "a.pem"]] {
            let dir = tempfile::tempdir().unwrap();
            let write = |file: &str, key: KeyPair| {
                let certificate =
                    CertificateParams::new([NAME.to_owned()]).unwrap().self_signed(&key).unwrap();
                std::fs::write(dir.path().join(file), [certificate.pem(), key.serialize_pem()].concat())
                    .unwrap();
                certificate.der().clone()
            };
            let rsa = write(rsa_file, KeyPair::from_pem(&rsa_key).unwrap());
            let ecdsa = write(ecdsa_file, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
            let store = CertificateStore::load(vec![("certificates", dir.path().to_owned())]).unwrap();
            let ingress = server_config(store.clone(), Challenges::default(), None).unwrap();
            let mut console = ServerConfig::clone(&ingress);
            console.cert_resolver = Arc::new(ConsoleCertificates { store, names: vec![NAME.to_owned()] });
            for server in [ingress, Arc::new(console)] {
                connect(&server, with_suites(SignatureAlgorithm::RSA), &TLS12, &rsa);
                connect(&server, with_suites(SignatureAlgorithm::ECDSA), &TLS12, &ecdsa);
                connect(&server, with_scheme(SignatureScheme::RSA_PSS_SHA256), &TLS13, &rsa);
                connect(&server, with_scheme(SignatureScheme::ECDSA_NISTP256_SHA256), &TLS13, &ecdsa);
                let other_curve =
                    CryptoProvider { kx_groups: vec![kx_group::SECP384R1], ..x509::crypto_provider() };
                connect(&server, other_curve, &TLS12, &rsa);
            }
        }
    }
}
