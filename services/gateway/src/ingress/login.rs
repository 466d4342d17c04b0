//! HTTP basic authentication for routes whose labels require it.

use std::collections::BTreeSet;
use std::sync::Mutex;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use locking::lock;
use sha_crypt::{PasswordVerifier as _, ShaCrypt};
use tokio::sync::Semaphore;

use super::labels::BasicAuth;

/// Maximum concurrent password checks. Each takes a few milliseconds of CPU.
const MAX_CHECKS: usize = 2;
/// Maximum password length in bytes. Longer passwords take longer to check, and block the checks of other
/// apps.
const MAX_PASSWORD: usize = 256;
/// Size of the cache of accepted credentials.
const MAX_ACCEPTED: usize = 10_000;

/// Verifies passwords, and caches the correct ones.
#[derive(Debug)]
pub(super) struct BasicAuthChecker {
    /// Hashes of a route's credentials together with an accepted header.
    accepted: Mutex<BTreeSet<[u8; 32]>>,
    permits: Semaphore,
}

impl BasicAuthChecker {
    pub(super) fn new() -> BasicAuthChecker {
        BasicAuthChecker { accepted: Mutex::default(), permits: Semaphore::new(MAX_CHECKS) }
    }

    /// Whether a request has the route's credentials.
    pub(super) async fn is_accepted(&self, login: &BasicAuth, headers: &HeaderMap) -> bool {
        let Some(header) = headers.get(AUTHORIZATION) else { return false };
        let mut cache_key = ring::digest::Context::new(&ring::digest::SHA256);
        for part in [login.user.as_bytes(), login.password_hash.as_bytes(), header.as_bytes()] {
            cache_key.update(part);
            cache_key.update(&[0]);
        }
        let Ok(cache_key) = <[u8; 32]>::try_from(cache_key.finish().as_ref()) else { return false };
        if lock(&self.accepted).contains(&cache_key) {
            return true;
        }
        let Some(password) = password(header.as_bytes(), &login.user) else { return false };
        let expected = login.password_hash.clone();
        // The semaphore is never closed.
        let _permit = self.permits.acquire().await;
        let check = move || ShaCrypt::default().verify_password(&password, expected.as_str()).is_ok();
        let is_right = background::spawn_blocking(check).await.unwrap_or(false);
        if is_right {
            let mut accepted = lock(&self.accepted);
            if accepted.len() >= MAX_ACCEPTED {
                accepted.clear();
            }
            accepted.insert(cache_key);
        }
        is_right
    }
}

/// The password in a header `Basic …`, if it is that of the user.
fn password(header: &[u8], user: &str) -> Option<Vec<u8>> {
    let (scheme, encoded) = std::str::from_utf8(header).ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = STANDARD.decode(encoded.trim()).ok()?;
    decoded
        .strip_prefix(user.as_bytes())?
        .strip_prefix(b":")
        .filter(|rest| rest.len() <= MAX_PASSWORD)
        .map(<[u8]>::to_vec)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    /// The first example in the specification of SHA-crypt.
    const HASH: &str = "$6$saltstring$svn8UoSVapNtMuq1ukKS4tPQd8iKwSMHWjl/O817G3uBnIFNjnQJuesI68u4OTLiBFdcbYEdFCoEOfaS35inz1";

    #[tokio::test]
    async fn only_the_right_password_is_accepted() {
        let checker = BasicAuthChecker::new();
        let login =
            BasicAuth { realm: "Shop".to_owned(), user: "ann".to_owned(), password_hash: HASH.to_owned() };
        let is_accepted = async |text: &str| {
            let value = HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(text))).unwrap();
            checker.is_accepted(&login, &HeaderMap::from_iter([(AUTHORIZATION, value)])).await
        };
        assert!(is_accepted("ann:Hello world!").await);
        assert_eq!(checker.accepted.lock().unwrap().len(), 1);
        assert!(is_accepted("ann:Hello world!").await);
        for wrong in ["ann:hello world!", "ann:", "ann", "bob:Hello world!", ":", "anna:Hello world!"] {
            assert!(!is_accepted(wrong).await, "{wrong}");
        }
        assert!(!checker.is_accepted(&login, &HeaderMap::new()).await);
        let other = BasicAuth { password_hash: HASH.replace("salt", "Salt"), ..login.clone() };
        let header =
            HeaderValue::from_str(&format!("Basic {}", STANDARD.encode("ann:Hello world!"))).unwrap();
        assert!(!checker.is_accepted(&other, &HeaderMap::from_iter([(AUTHORIZATION, header)])).await);
    }
}
