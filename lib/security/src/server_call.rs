//! Authentication of the calls that a server of `tepui server` makes on its own behalf.
//!
//! The certificate alone is not enough, because a server also forwards the requests of clients over its connections.
//! Its own calls have `Authorization: Server PROOF` as well. The proof is derived from the cluster's token key, so
//! clients can't make one, and it is valid only on a connection with a server's certificate.

use http::Request;
use http::header::AUTHORIZATION;

use crate::jwt::Key;
use crate::{ForwardedClient, TlsPeer, last_forwarded_for};

pub(crate) const SCHEME: &str = "Server ";
/// The signed text. It has no dot, unlike the signed part of every JWT.
const PURPOSE: &str = "tepui server call";

/// In the extensions of a request: its connection has a server's certificate.
#[derive(Clone, Copy)]
struct FromServer;

impl TlsPeer {
    /// Records in a request what its authentication and the audit log need to know about this connection.
    pub fn annotate<B>(&self, request: &mut Request<B>) {
        if let TlsPeer::Certified(certificate) = self
            && proof(request).is_some()
            && certificate.is_server()
        {
            request.extensions_mut().insert(FromServer);
        }
        if let TlsPeer::Certified(certificate) = self
            && let Some(address) = last_forwarded_for(request.headers())
            && certificate.is_server()
        {
            request.extensions_mut().insert(ForwardedClient(address));
        }
    }
}

/// The value of `Authorization` in a server's own calls.
pub(crate) fn header(key: &Key) -> String {
    format!("{SCHEME}{}", key.mac(PURPOSE))
}

/// Whether a server has made this request on its own behalf.
pub(crate) fn is_valid<B>(request: &Request<B>, key: impl FnOnce() -> Option<Key>) -> bool {
    request.extensions().get::<FromServer>().is_some()
        && proof(request).zip(key()).is_some_and(|(proof, key)| key.is_mac_of(PURPOSE, proof))
}

fn proof<B>(request: &Request<B>) -> Option<&str> {
    request.headers().get(AUTHORIZATION)?.to_str().ok()?.strip_prefix(SCHEME)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{AccessPolicy, AccessRecord, Action, Object, SERVER_PRINCIPAL, Subject, TokenScope};

    fn key(byte: u8) -> Key {
        Key::new(&[byte; 32]).unwrap()
    }

    fn is_accepted(authorization: &str, is_from_server: bool) -> bool {
        let mut request = Request::get("/").header(AUTHORIZATION, authorization).body(()).unwrap();
        if is_from_server {
            request.extensions_mut().insert(FromServer);
        }
        is_valid(&request, || Some(key(1)))
    }

    #[test]
    fn server_to_server_call_requires_certificate_and_proof() {
        assert!(is_accepted(&header(&key(1)), true));
        assert!(!is_accepted(&header(&key(1)), false));
        let token = key(1).issue("anna", &TokenScope::default(), u64::MAX);
        for forwarded in ["", "Server ", &header(&key(2)), &format!("Server {token}")] {
            assert!(!is_accepted(forwarded, true), "{forwarded}");
        }
    }

    #[test]
    fn server_principal_cannot_be_impersonated() {
        let policy = AccessPolicy { acls: None, grants: AccessRecord::closed().into() };
        let may = |subject: &Subject| policy.may(subject, Action::ChangeGrants, &Object::cluster());
        assert!(may(&Subject::named(SERVER_PRINCIPAL)) && !may(&Subject::named("admin")));
        assert!(!may(&Subject { claimed: Some(SERVER_PRINCIPAL.to_owned()), ..Subject::default() }));
        assert!(key(1).principal(&key(1).issue(SERVER_PRINCIPAL, &TokenScope::default(), 10), 0.0).is_err());
        assert!(crate::credentials::Credential::new(SERVER_PRINCIPAL, "secret").is_err());
    }
}
