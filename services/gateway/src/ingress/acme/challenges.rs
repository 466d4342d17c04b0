//! Responses to the challenges with which an ACME server validates a host name.

use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};

use rcgen::{CertificateParams, CustomExtension, KeyPair};
use ring::digest::{SHA256, digest};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;
use security::acme::Challenge;

/// ALPN protocol of the TLS connections that ask for [`Challenges::certificate`]. RFC 8737.
pub(in crate::ingress) const ALPN_CHALLENGE: &[u8] = b"acme-tls/1";
/// Path prefix of [`Challenges::response`]. RFC 8555.
const PATH: &str = "/.well-known/acme-challenge/";

/// The challenges of all running orders. Clones share them.
#[derive(Clone, Debug, Default)]
pub(in crate::ingress) struct Challenges(Arc<RwLock<Answers>>);

#[derive(Debug, Default)]
struct Answers {
    local: Vec<Challenge>,
    /// The challenges of all gateways, oldest first.
    relayed: Vec<Challenge>,
}

/// Keeps a challenge response published until dropped.
#[derive(Debug)]
pub(super) struct PublishedAnswer {
    challenges: Challenges,
    challenge: Challenge,
}

impl Drop for PublishedAnswer {
    fn drop(&mut self) {
        self.challenges.write().local.retain(|other| *other != self.challenge);
    }
}

impl Challenges {
    /// Locks the answers. Poisoning is ignored, since no code can panic while holding the lock.
    fn write(&self) -> RwLockWriteGuard<'_, Answers> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// The response of the first matching challenge: this gateway's own, then the relayed ones, newest first.
    fn find(&self, is_wanted: impl Fn(&Challenge) -> bool) -> Option<String> {
        let answers = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let mut challenges = answers.local.iter().chain(answers.relayed.iter().rev());
        challenges.find(|challenge| is_wanted(challenge)).map(|challenge| challenge.response.clone())
    }

    /// The response to a request of the ACME server (http-01); none for other paths.
    pub(in crate::ingress) fn response(&self, path: &str) -> Option<String> {
        let token = path.strip_prefix(PATH)?;
        self.find(|challenge| !challenge.is_alpn && challenge.token() == token)
    }

    /// The certificate for a connection of the ACME server (tls-alpn-01).
    pub(in crate::ingress) fn certificate(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        let response = self.find(|challenge| challenge.is_alpn && challenge.name == name)?;
        let mut params = CertificateParams::new([name.to_owned()]).ok()?;
        params
            .custom_extensions
            .push(CustomExtension::new_acme_identifier(digest(&SHA256, response.as_bytes()).as_ref()));
        let key = KeyPair::generate().ok()?;
        let certificate = params.self_signed(&key).ok()?.der().clone();
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let key = x509::crypto_provider().key_provider.load_private_key(key).ok()?;
        Some(Arc::new(CertifiedKey::new(vec![certificate], key)))
    }

    pub(super) fn publish(&self, challenge: Challenge) -> PublishedAnswer {
        self.write().local.push(challenge.clone());
        PublishedAnswer { challenges: self.clone(), challenge }
    }

    pub(super) fn set_relayed(&self, challenges: Vec<Challenge>) {
        self.write().relayed = challenges;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenge_responses_live_as_long_as_their_order() {
        let challenges = Challenges::default();
        let both = [("token.thumbprint", false), ("other.thumbprint", true)].map(|(response, is_alpn)| {
            Challenge { name: "shop.example".to_owned(), response: response.to_owned(), is_alpn }
        });
        let published = both.clone().map(|challenge| challenges.publish(challenge));
        let path = "/.well-known/acme-challenge/token";
        assert_eq!(challenges.response(path).as_deref(), Some("token.thumbprint"));
        assert_eq!(challenges.response("/token"), None);
        assert_eq!(challenges.response("/.well-known/acme-challenge/other"), None);
        assert!(
            challenges.certificate("shop.example").is_some() && challenges.certificate("token").is_none()
        );
        drop(published);
        assert!(challenges.response(path).is_none() && challenges.certificate("shop.example").is_none());
        challenges.set_relayed(both.to_vec());
        assert!(challenges.response(path).is_some() && challenges.certificate("shop.example").is_some());
    }
}
