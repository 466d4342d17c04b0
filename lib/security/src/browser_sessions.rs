//! Browser sessions: a cookie represents the credentials that a user has entered.
//!
//! The cookie has the id of a session and a key, and the server stores the credentials encrypted with that key, so
//! neither of them alone reveals them. Browsers send the cookie with links from pages of other sites, but with no other
//! requests of them. Requests that change something are checked by [`RequestGuard`](crate::RequestGuard) as well.
//!
//! Browsers send cookies to every port of a host, so a task with a web page on this host may see them. Therefore a
//! session is valid only for the client address that has started it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{HeaderMap, HeaderValue};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};

/// Maximum number of sessions. Beyond it, the least recently used one is evicted.
const MAX_SESSIONS: usize = 10_000;
/// A session expires after this time without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(12 * 3600);
/// Bytes of a session's id and of its key.
const ID_LENGTH: usize = 16;
const KEY_LENGTH: usize = 32;

type SessionId = [u8; ID_LENGTH];

/// The sessions of a server.
#[derive(Debug)]
pub struct BrowserSessions {
    name: String,
    attributes: String,
    sessions: Mutex<BTreeMap<SessionId, Session>>,
}

struct Session {
    encrypted_login: Vec<u8>,
    address: IpAddr,
    used: Instant,
}

/// Hides the credentials, though they are encrypted.
impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Session({})", self.address)
    }
}

impl BrowserSessions {
    /// Sessions for pages below `path` of a server at this port. Ports of a host share their cookies, so the name of
    /// the cookie has the port.
    pub fn new(port: u16, path: &str, is_encrypted: bool) -> BrowserSessions {
        let secure = if is_encrypted { "; Secure" } else { "" };
        BrowserSessions {
            name: format!("{}{port}", crate::cookies::CONSOLE_PREFIX),
            attributes: format!("; Path={path}; HttpOnly; SameSite=Lax{secure}"),
            sessions: Mutex::default(),
        }
    }

    /// Locks the sessions. Poisoning is ignored, since no code panics while it holds the lock.
    fn sessions(&self) -> MutexGuard<'_, BTreeMap<SessionId, Session>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a session that stores `login` for a client at this address, and returns its `Set-Cookie`. None if the
    /// operating system provides no random bytes.
    pub fn begin(&self, login: &[u8], address: IpAddr) -> Option<HeaderValue> {
        let mut secret = [0; ID_LENGTH + KEY_LENGTH];
        getrandom::fill(&mut secret).ok()?;
        let (id, key) = secret.split_at(ID_LENGTH);
        let mut encrypted_login = login.to_vec();
        cipher(key)?.seal_in_place_append_tag(nonce(), Aad::empty(), &mut encrypted_login).ok()?;
        let mut sessions = self.sessions();
        let now = Instant::now();
        sessions.retain(|_, session| now.duration_since(session.used) < IDLE_TIMEOUT);
        if sessions.len() >= MAX_SESSIONS
            && let Some(oldest) = sessions.iter().min_by_key(|(_, session)| session.used).map(|(id, _)| *id)
        {
            sessions.remove(&oldest);
        }
        sessions.insert(id.try_into().ok()?, Session { encrypted_login, address, used: now });
        self.cookie(&URL_SAFE_NO_PAD.encode(secret))
    }

    fn cookie(&self, value: &str) -> Option<HeaderValue> {
        let mut cookie = HeaderValue::try_from(format!("{}={value}{}", self.name, self.attributes)).ok()?;
        cookie.set_sensitive(true);
        Some(cookie)
    }

    /// The credentials of the session to which a request's cookie belongs.
    pub fn login(&self, headers: &HeaderMap, address: IpAddr) -> Option<Vec<u8>> {
        self.cookie_values(headers).into_iter().find_map(|secret| {
            let (id, key) = secret.split_at(ID_LENGTH);
            let mut sessions = self.sessions();
            let session = sessions.get_mut(id)?;
            let now = Instant::now();
            if session.address != address || now.duration_since(session.used) >= IDLE_TIMEOUT {
                return None;
            }
            let mut login = session.encrypted_login.clone();
            let plain_length = cipher(key)?.open_in_place(nonce(), Aad::empty(), &mut login).ok()?.len();
            session.used = now;
            login.truncate(plain_length);
            Some(login)
        })
    }

    /// Ends the session of a request, and returns the `Set-Cookie` that removes its cookie.
    pub fn end(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        for secret in self.cookie_values(headers) {
            self.sessions().remove(&secret[..ID_LENGTH]);
        }
        let mut cookie = self.cookie("")?.as_bytes().to_vec();
        cookie.extend_from_slice(b"; Max-Age=0");
        HeaderValue::from_bytes(&cookie).ok()
    }

    /// The values of all cookies with this name. Another site of the same domain may have set some.
    fn cookie_values(&self, headers: &HeaderMap) -> Vec<[u8; ID_LENGTH + KEY_LENGTH]> {
        let cookies = crate::cookies::values(headers, &self.name);
        cookies.filter_map(|value| URL_SAFE_NO_PAD.decode(value).ok()?.try_into().ok()).collect()
    }
}

fn cipher(key: &[u8]) -> Option<LessSafeKey> {
    UnboundKey::new(&CHACHA20_POLY1305, key).ok().map(LessSafeKey::new)
}

/// A fixed nonce is safe, since each key encrypts only one message.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

#[cfg(test)]
mod tests {
    use http::header::COOKIE;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn sent(cookie: &HeaderValue) -> HeaderMap {
        let pair = cookie.to_str().unwrap().split(';').next().unwrap().to_owned();
        HeaderMap::from_iter([(COOKIE, HeaderValue::try_from(format!("theme=dark; {pair}")).unwrap())])
    }

    #[test]
    fn session_cookie_authenticates_until_the_session_ends() {
        let sessions = BrowserSessions::new(5050, "/ui", true);
        let cookie = sessions.begin(b"Basic bWU6eA==", HERE).unwrap();
        let text = cookie.to_str().unwrap();
        assert!(text.starts_with("tepui-5050=") && !text.contains("bWU6"), "{text}");
        assert!(text.ends_with("; Path=/ui; HttpOnly; SameSite=Lax; Secure"), "{text}");
        assert!(!format!("{sessions:?} {cookie:?}").contains(&text[11..40]));
        let headers = sent(&cookie);
        assert_eq!(sessions.login(&headers, HERE).unwrap(), b"Basic bWU6eA==");
        assert_eq!(sessions.login(&HeaderMap::new(), HERE), None);
        let removed = sessions.end(&headers).unwrap();
        assert!(removed.to_str().unwrap().ends_with("; Max-Age=0"));
        assert_eq!(sessions.login(&headers, HERE), None);
    }

    #[test]
    fn a_stolen_cookie_is_useless() {
        let sessions = BrowserSessions::new(5050, "/ui", false);
        let cookie = sessions.begin(b"login", HERE).unwrap();
        assert_eq!(sessions.login(&sent(&cookie), [10, 0, 0, 2].into()), None, "another address");
        let other = BrowserSessions::new(5050, "/ui", false);
        assert_eq!(other.login(&sent(&cookie), HERE), None, "another server");
        // The id without the key is not enough.
        let value = cookie.to_str().unwrap()["tepui-5050=".len()..].split(';').next().unwrap().to_owned();
        let mut secret = URL_SAFE_NO_PAD.decode(value).unwrap();
        secret[ID_LENGTH + 1] ^= 1;
        let forged = sessions.cookie(&URL_SAFE_NO_PAD.encode(secret)).unwrap();
        assert_eq!(sessions.login(&sent(&forged), HERE), None);
        assert!(sessions.login(&sent(&cookie), HERE).is_some());
    }

    #[test]
    fn unrelated_cookies_do_not_hide_the_session_cookie() {
        let sessions = BrowserSessions::new(8080, "/ui", false);
        let cookie = sessions.begin(b"login", HERE).unwrap();
        let mut headers = HeaderMap::new();
        for other in ["tepui-8080=", "tepui-8080=!", "tepui-8080=AAAA", "tepui-5050=x", ";;=;"] {
            headers.append(COOKIE, other.parse().unwrap());
        }
        headers.append(COOKIE, sent(&cookie)[COOKIE].clone());
        assert!(sessions.login(&headers, HERE).is_some());
    }
}
