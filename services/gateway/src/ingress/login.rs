//! HTTP basic authentication for routes whose labels require it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use locking::lock;
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use sha_crypt::{PasswordVerifier as _, ShaCrypt};

use super::fair_queue::{FairQueue, Origin};
use super::labels::{BasicAuth, HashKind};

/// Maximum password length in bytes. Longer passwords take longer to check.
const MAX_PASSWORD: usize = 256;
/// Size of the cache of accepted passwords.
const MAX_ACCEPTED: usize = 50_000;

/// A SHA-256 digest.
type Digest = [u8; 32];

/// Verifies passwords, and caches the correct ones.
#[derive(Debug, Default)]
pub(super) struct BasicAuthChecker {
    /// For the digest of a hash, that of the hash with its password. A user has one entry, so clients can't fill it.
    accepted: Arc<Mutex<BTreeMap<Digest, Digest>>>,
}

/// The content of an `Authorization` header.
struct Credentials {
    user: String,
    password: Vec<u8>,
}

impl BasicAuthChecker {
    /// The user whose credentials a request has, if they are correct.
    pub(super) async fn authenticate(
        &self,
        login: &BasicAuth,
        headers: &HeaderMap,
        queue: &FairQueue,
        origin: Origin<'_>,
    ) -> Option<String> {
        let Credentials { user, password } = credentials(headers)?;
        let Some(hash) = login.users.get(&user).cloned() else {
            // An unknown user takes as long as a known one, so that clients can't find out the names.
            let decoy = decoy_hash(login, &user)?.clone();
            queue.run(origin, move || verify(&password, &decoy)).await;
            return None;
        };

        let key = digest(&hash, &[]);
        let proof = digest(&hash, &password);
        if lock(&self.accepted).get(&key) == Some(&proof) {
            return Some(user);
        }

        let accepted = self.accepted.clone();
        let check = move || {
            // A browser's parallel requests wait behind the first, and find its result.
            if lock(&accepted).get(&key) == Some(&proof) {
                return true;
            }

            let is_right = verify(&password, &hash);
            if is_right {
                let mut accepted = lock(&accepted);
                if accepted.len() >= MAX_ACCEPTED {
                    accepted.clear();
                }
                accepted.insert(key, proof);
            }
            is_right
        };
        queue.run(origin, check).await?.then_some(user)
    }
}

fn credentials(headers: &HeaderMap) -> Option<Credentials> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = STANDARD.decode(encoded.trim()).ok()?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    let password = decoded[colon + 1..].to_vec();
    if password.len() > MAX_PASSWORD {
        return None;
    }
    Some(Credentials { user: str::from_utf8(&decoded[..colon]).ok()?.to_owned(), password })
}

/// The hash against which an unknown user is checked. Hashes may differ in cost, so a name always gets the same.
fn decoy_hash<'a>(login: &'a BasicAuth, user: &str) -> Option<&'a String> {
    let [high, low, ..] = digest(login.users.values().next()?, user.as_bytes());
    login.users.values().nth(usize::from(u16::from_be_bytes([high, low])) % login.users.len())
}

fn digest(hash: &str, text: &[u8]) -> Digest {
    let mut context = Context::new(&SHA256);
    for part in [hash.as_bytes(), b"\0".as_slice(), text] {
        context.update(part);
    }
    let mut bytes = Digest::default();
    bytes.copy_from_slice(context.finish().as_ref());
    bytes
}

/// Whether a password matches a hash. This may take a quarter of a second.
fn verify(password: &[u8], hash: &str) -> bool {
    let Some((kind, rest)) = HashKind::split(hash) else { return false };
    match kind {
        HashKind::Apr1 => crypt3_rs::crypt::apr1::verify(password, hash),
        HashKind::Md5Crypt => crypt3_rs::crypt::md5::verify(password, hash),
        HashKind::Bcrypt => bcrypt::verify(password, hash).unwrap_or(false),
        HashKind::Sha1 => {
            let actual = STANDARD.encode(ring::digest::digest(&SHA1_FOR_LEGACY_USE_ONLY, password));
            // The hash has no salt, so the time of a direct comparison would reveal its beginning.
            digest(hash, actual.as_bytes()) == digest(hash, rest.as_bytes())
        }
        HashKind::Sha256Crypt | HashKind::Sha512Crypt => {
            ShaCrypt::default().verify_password(password, hash).is_ok()
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use http::HeaderValue;

    use super::*;

    /// Hashes of `Hello world!`, from OpenSSL and libxcrypt.
    const HASHES: [&str; 7] = [
        "$apr1$saltsalt$6BwcdpRros16.J9J/tHRr/",
        "$1$saltsalt$le8lFSqqnPaRFOlmAZpvH1",
        "$5$saltstring$5B8vYYiY.CVt1RlTTf8KbXBH3hsxY/GNooZaBBGWEc5",
        "$6$saltstring$svn8UoSVapNtMuq1ukKS4tPQd8iKwSMHWjl/O817G3uBnIFNjnQJuesI68u4OTLiBFdcbYEdFCoEOfaS35inz1",
        "{SHA}00hq6RNueFa8QiEjhep5cJRHWAI=",
        "$2y$04$abcdefghijklmnopqrstuuyeG8laUfZvsCmc.AE6qIDYSPGM2efmK",
        "$2a$04$abcdefghijklmnopqrstuuyeG8laUfZvsCmc.AE6qIDYSPGM2efmK",
    ];

    fn login(hash: &str) -> BasicAuth {
        BasicAuth { users: [("ann".to_owned(), hash.to_owned())].into(), ..BasicAuth::default() }
    }

    fn headers(credentials: &str) -> HeaderMap {
        let value = HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(credentials))).unwrap();
        HeaderMap::from_iter([(AUTHORIZATION, value)])
    }

    fn origin() -> Origin<'static> {
        Origin { app: "shop", route: 1, client: [192, 0, 2, 1].into() }
    }

    #[test]
    fn usual_hashes_are_verified() {
        for hash in HASHES {
            assert!(verify(b"Hello world!", hash) && !verify(b"hello world!", hash), "{hash}");
        }
    }

    #[tokio::test]
    async fn only_the_right_password_is_accepted() {
        let checker = BasicAuthChecker::default();
        let queue = FairQueue::new();
        let user = async |hash: &str, text: &str| {
            checker.authenticate(&login(hash), &headers(text), &queue, origin()).await
        };
        assert_eq!(user(HASHES[0], "ann:Hello world!").await.as_deref(), Some("ann"));
        for wrong in ["ann:hello world!", "ann:", "ann", "bob:Hello world!", ":", "anna:Hello world!"] {
            assert_eq!(user(HASHES[0], wrong).await, None, "{wrong}");
        }
        assert_eq!(user(&HASHES[0].replace("salt", "Salt"), "ann:Hello world!").await, None);
    }

    #[tokio::test]
    async fn only_cached_users_skip_the_queue() {
        let checker = BasicAuthChecker::default();
        let queue = FairQueue::new();
        let login = login(HASHES[0]);
        let user = async |text: &str| checker.authenticate(&login, &headers(text), &queue, origin()).await;
        assert!(user("ann:Hello world!").await.is_some());
        let (_release, released) = std::sync::mpsc::channel::<()>();
        assert!(queue.run(origin(), move || released.recv()).now_or_never().is_none());
        assert_eq!(user("ann:Hello world!").now_or_never(), Some(Some("ann".to_owned())));
        assert_eq!(user("ann:wrong").now_or_never(), None);
        assert_eq!(user("unknown:wrong").now_or_never(), None);
    }
}
