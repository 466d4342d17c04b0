//! The credentials of `--credentials` as keys of HMAC-MD5, which CRAM-MD5 needs. The secrets themselves are not kept.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use hmac::{Hmac, KeyInit as _, Mac as _};
use md5::Md5;
use security::HotReload;
use security::authenticator::split_login;
use security::credentials::{Credential, SecretError, read_list};

type Key = Hmac<Md5>;

/// Known principals with their keys.
#[derive(Clone, Default)]
pub struct CramMd5Credentials(Arc<BTreeMap<String, Vec<Key>>>);

/// A successful authentication.
#[derive(Clone)]
pub struct AuthenticatedPrincipal {
    pub principal: String,
    /// The driver's response and its challenge, with which it is verified again after the credentials have changed.
    proof: (String, Vec<u8>),
}

impl CramMd5Credentials {
    pub fn new(credentials: &[Credential]) -> CramMd5Credentials {
        let mut keys_by_principal: BTreeMap<String, Vec<Key>> = BTreeMap::new();
        let with_secret = |credential: &Credential| split_login(credential.basic().strip_prefix("Basic ")?);
        for (principal, secret) in credentials.iter().filter_map(with_secret) {
            // HMAC takes keys of any length.
            keys_by_principal.entry(principal).or_default().extend(Key::new_from_slice(secret.as_bytes()));
        }
        CramMd5Credentials(keys_by_principal.into())
    }

    /// Reads the file of `--credentials`.
    pub fn load(path: PathBuf) -> Result<HotReload<CramMd5Credentials>, SecretError> {
        let files = vec![path.clone()];
        let read = move || read_list("credentials", &path).map(|list| CramMd5Credentials::new(&list));
        HotReload::load("credentials for libmesos", move || files.clone(), read)
    }

    /// Checks the response to a challenge. RFC 2195: the principal, a blank, and the digest in hexadecimal.
    pub fn verify(&self, challenge: &str, response: &str) -> Option<AuthenticatedPrincipal> {
        let (principal, digest) = response.rsplit_once(' ')?;
        let digest = hex::decode(digest).ok()?;
        let login =
            AuthenticatedPrincipal { principal: principal.to_owned(), proof: (challenge.to_owned(), digest) };
        self.accepts(&login).then_some(login)
    }

    /// Whether an authentication is valid with these credentials. An unknown principal takes as long as a wrong secret.
    pub fn accepts(&self, login: &AuthenticatedPrincipal) -> bool {
        let (challenge, digest) = &login.proof;
        let principal_keys = self.0.get(&login.principal);
        // For constant timing, an unknown principal is checked against the keys of another principal.
        let keys = principal_keys.or_else(|| self.0.values().next()).into_iter().flatten();
        let is_right = |key: &Key| key.clone().chain_update(challenge).verify_slice(digest).is_ok();
        // Unlike `any`, this checks every key, so the timing doesn't reveal which one matched.
        keys.fold(false, |found, key| found | is_right(key)) && principal_keys.is_some()
    }
}

impl fmt::Debug for CramMd5Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CramMd5Credentials({})", self.0.len())
    }
}

/// Hides the proof, from which a weak secret could be guessed.
impl fmt::Debug for AuthenticatedPrincipal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AuthenticatedPrincipal({})", self.principal)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use security::credentials::parse_list;

    use super::*;

    /// The example of RFC 2195.
    const CHALLENGE: &str = "<1896.697170952@postoffice.reston.mci.net>";
    const RESPONSE: &str = "tim b913a602c7eda7a495b4e6e7334d3890";

    pub(crate) fn logins(list: &str) -> CramMd5Credentials {
        CramMd5Credentials::new(&parse_list(list).unwrap())
    }

    pub(crate) fn response(principal: &str, secret: &str, challenge: &str) -> String {
        let digest = Key::new_from_slice(secret.as_bytes()).unwrap().chain_update(challenge).finalize();
        format!("{principal} {}", hex::encode(digest.into_bytes()))
    }

    #[test]
    fn only_a_complete_digest_with_the_right_secret_is_accepted() {
        let logins = logins("tim old\ntim tanstaaftanstaaf\na secret");
        assert_eq!(logins.verify(CHALLENGE, RESPONSE).unwrap().principal, "tim");
        assert!(logins.verify("<1.2@other>", RESPONSE).is_none());
        let unknown = response("nobody", "secret", CHALLENGE);
        for bad in
            ["", "tim", "tim ", "tim b9", "tim é9", &RESPONSE[..35], &RESPONSE.replace("tim", "a"), &unknown]
        {
            assert!(logins.verify(CHALLENGE, bad).is_none(), "{bad}");
        }
    }

    #[test]
    fn authentication_is_revoked_with_its_secret() {
        let login = logins("tim tanstaaftanstaaf").verify(CHALLENGE, RESPONSE).unwrap();
        assert!(logins("tim new\ntim tanstaaftanstaaf").accepts(&login));
        assert!(!logins("tim new").accepts(&login) && !logins("").accepts(&login));
    }
}
