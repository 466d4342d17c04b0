//! JSON Web Tokens (RFC 7515, 7519). HMAC-SHA-256 is the only accepted algorithm.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde_json::{Map, Value};

use crate::access::{SERVER_PRINCIPAL, TokenScope};
use crate::authenticator::Principal;
use crate::credentials::SecretError;
use crate::file::{BadFile, read_secret};
use crate::login_token::create_missing_key;

/// Maximum length of a token in bytes.
const MAX_LENGTH: usize = 8 << 10;
/// Minimum length of a key in bytes. RFC 7518: a key must have at least as many bits as the hash.
const MIN_KEY_LENGTH: usize = 32;
/// Tolerance in seconds for clocks that differ.
const LEEWAY: f64 = 5.0;
/// Header of the tokens that are created here.
const HEADER: &str = r#"{"alg":"HS256","typ":"JWT"}"#;

/// Key with which tokens are signed. During a rotation it also accepts those of other keys.
#[derive(Clone, Debug)]
pub struct Key {
    signing: hmac::Key,
    others: Arc<[hmac::Key]>,
}

/// Error: a token is invalid. The text is sent as `error_description` (RFC 6750), so it quotes nothing from the token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("Invalid JWT: {0}")]
pub struct BadToken(&'static str);

impl BadToken {
    pub(crate) const REVOKED: BadToken = BadToken("it was revoked");
    pub(crate) const SUSPENDED: BadToken = BadToken("it is suspended, because its maker has lost access");

    /// The error for a token that was made for another purpose.
    pub(crate) fn foreign() -> BadToken {
        BadToken("it was issued for another purpose")
    }
}

impl Key {
    /// Reads a key file. Mesos: every byte counts, also a line end.
    pub fn read(flag: &'static str, path: &Path) -> Result<Key, BadFile> {
        let bytes = read_secret(flag, path, "a file with a key")?;
        let mut key = Key::new(&bytes).ok_or_else(|| {
            let why =
                format!("a key must have at least {MIN_KEY_LENGTH} bytes, but this one has {}", bytes.len());
            BadFile::content(flag, path, why)
        })?;
        let accepted = Key::accepted_file(path);
        if accepted.exists() {
            let lines = read_secret(flag, &accepted, "a file with keys")?;
            let keys =
                lines.split(|byte| *byte == b'\n').filter_map(|line| hex::decode(line.trim_ascii()).ok());
            key.others = keys.filter_map(|bytes| Some(Key::new(&bytes)?.signing)).collect();
        }
        Ok(key)
    }

    /// The file beside a key file that lists other accepted keys, one per line in hexadecimal.
    pub fn accepted_file(path: &Path) -> PathBuf {
        path.with_added_extension("accepted")
    }

    /// A public name of the signing key.
    pub fn id(&self) -> String {
        key_id(&self.signing)
    }

    /// The ids of all accepted keys, starting with that of the signing key.
    pub fn accepted_ids(&self) -> Vec<String> {
        self.accepted().map(key_id).collect()
    }

    fn accepted(&self) -> impl Iterator<Item = &hmac::Key> {
        std::iter::once(&self.signing).chain(self.others.iter())
    }

    /// Whether any accepted key has made this signature of `text`.
    fn has_signed(&self, text: &str, signature: &[u8]) -> bool {
        self.accepted().any(|key| hmac::verify(key, text.as_bytes(), signature).is_ok())
    }

    /// Writes a random key to a file, unless the file exists.
    pub fn create_if_missing(flag: &'static str, path: &Path) -> Result<(), SecretError> {
        create_missing_key(flag, path)
    }

    /// Creates a key; none if it is too short.
    pub fn new(bytes: &[u8]) -> Option<Key> {
        (bytes.len() >= MIN_KEY_LENGTH)
            .then(|| Key { signing: hmac::Key::new(hmac::HMAC_SHA256, bytes), others: Arc::default() })
    }

    /// Verifies a token at a time given in seconds since the epoch, and returns its principal with its groups and limits.
    /// Mesos: a token may have claims and no principal.
    ///
    /// # Errors
    /// The token is invalid.
    pub fn principal(&self, token: &str, now: f64) -> Result<Principal, BadToken> {
        Key::principal_of(&self.current_claims(token, now)?)
    }

    /// The principal in verified claims.
    pub(crate) fn principal_of(claims: &Map<String, Value>) -> Result<Principal, BadToken> {
        let value = match claims.get("sub") {
            None => None,
            Some(Value::String(name)) if !name.is_empty() && name != SERVER_PRINCIPAL => Some(name.clone()),
            Some(_) => return Err(BadToken("'sub' is not a valid principal")),
        };
        let scope = TokenScope::of_claims(claims)
            .map_err(|_| BadToken("'access' is not a list of roles and paths"))?;
        Ok(Principal { value, scope })
    }

    /// Creates a token for a principal that is valid until `end`, in seconds since the epoch.
    pub fn issue(&self, name: &str, scope: &TokenScope, end: u64) -> String {
        let mut claims = match serde_json::to_value(scope) {
            Ok(Value::Object(claims)) => claims,
            _ => unreachable!("a scope is a JSON object"),
        };
        claims.extend([("sub".to_owned(), name.into()), ("exp".to_owned(), end.into())]);
        claims.insert("iat".to_owned(), std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().into());
        self.sign(&claims)
    }

    /// Verifies a token as [`Key::principal`] does, and returns its claims.
    ///
    /// # Errors
    /// The token is invalid.
    pub fn current_claims(&self, token: &str, now: f64) -> Result<Map<String, Value>, BadToken> {
        let claims = self.claims(token)?;
        check_period(&claims, now)?;
        Ok(claims)
    }

    /// Verifies the signature of a token, and returns its claims. Unlike [`Key::principal`] it accepts tokens that never
    /// expire, so the claims themselves must limit what the token is good for.
    ///
    /// # Errors
    /// The token is invalid.
    pub fn claims(&self, token: &str) -> Result<Map<String, Value>, BadToken> {
        if token.len() > MAX_LENGTH {
            return Err(BadToken("it is too long"));
        }
        let (signed, signature) = token.rsplit_once('.').ok_or(BadToken("expected three parts"))?;
        let (header, claims) = signed.split_once('.').ok_or(BadToken("expected three parts"))?;
        check_header(&object(header)?)?;
        let signature =
            URL_SAFE_NO_PAD.decode(signature).map_err(|_| BadToken("a part is not valid base64url"))?;
        if !self.has_signed(signed, &signature) {
            return Err(BadToken("the signature is wrong"));
        }
        // The claims are parsed only after the signature was verified.
        object(claims)
    }

    /// Creates a token with these claims.
    pub fn sign(&self, claims: &Map<String, Value>) -> String {
        let claims = serde_json::to_vec(claims).expect("a map of JSON values is JSON");
        let [header, claims] = [HEADER.as_bytes(), &claims].map(|part| URL_SAFE_NO_PAD.encode(part));
        let signed = format!("{header}.{claims}");
        format!("{signed}.{}", self.mac(&signed))
    }

    /// The HMAC of a text, in base64url.
    pub(crate) fn mac(&self, text: &str) -> String {
        URL_SAFE_NO_PAD.encode(hmac::sign(&self.signing, text.as_bytes()))
    }

    /// Whether `mac` is the HMAC of `text` by any accepted key, in base64url. Compares in constant time.
    pub(crate) fn is_mac_of(&self, text: &str, mac: &str) -> bool {
        URL_SAFE_NO_PAD.decode(mac).is_ok_and(|mac| self.has_signed(text, &mac))
    }
}

fn key_id(key: &hmac::Key) -> String {
    hex::encode(&hmac::sign(key, b"tepui key id").as_ref()[..4])
}

/// The claims of a token without any verification, for the client that holds it.
pub fn unverified_claims(token: &str) -> Option<Map<String, Value>> {
    let parts: Vec<&str> = token.split('.').collect();
    let [_, claims, _] = parts[..] else { return None };
    object(claims).ok()
}

/// Decodes the header or the claims of a token: a JSON object in base64url.
fn object(part: &str) -> Result<Map<String, Value>, BadToken> {
    let bytes = URL_SAFE_NO_PAD.decode(part).map_err(|_| BadToken("a part is not valid base64url"))?;
    serde_json::from_slice(&bytes).map_err(|_| BadToken("a part is not a JSON object"))
}

/// Checks a token's header: the algorithm must be HS256, the type JWT if it is given, and there are no critical extensions.
fn check_header(header: &Map<String, Value>) -> Result<(), BadToken> {
    if header.get("alg").and_then(Value::as_str) != Some("HS256") {
        return Err(BadToken("the algorithm is not HS256"));
    }
    let kind = header.get("typ").map(|kind| kind.as_str().unwrap_or_default());
    if kind.is_some_and(|kind| !kind.eq_ignore_ascii_case("JWT")) {
        return Err(BadToken("the type is not JWT"));
    }
    // RFC 7515: tokens with unknown critical extensions must be refused.
    if header.contains_key("crit") {
        return Err(BadToken("it has unsupported extensions"));
    }
    Ok(())
}

/// Checks the validity period. Mesos accepts tokens without an expiry time; here each must have one.
fn check_period(claims: &Map<String, Value>, now: f64) -> Result<(), BadToken> {
    let expiry = claims.get("exp").and_then(Value::as_f64).ok_or(BadToken("'exp' is missing"))?;
    if now >= expiry {
        return Err(BadToken("it has expired"));
    }
    match claims.get("nbf").map(Value::as_f64) {
        None => Ok(()),
        Some(Some(not_before)) if not_before <= now + LEEWAY => Ok(()),
        Some(_) => Err(BadToken("it is not valid yet")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"a key of thirty-two bytes, no less";

    fn token(header: &str, claims: &str) -> String {
        let [header, claims] = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part));
        let signed = format!("{header}.{claims}");
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, KEY), signed.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(tag))
    }

    fn verified(token: &str) -> Result<Option<String>, &'static str> {
        Key::new(KEY)
            .unwrap()
            .principal(token, 1000.0)
            .map(|principal| principal.value)
            .map_err(|BadToken(why)| why)
    }

    #[test]
    fn created_tokens_have_their_claims() {
        let key = Key::new(KEY).unwrap();
        let claims = serde_json::json!({"eid": "é", "fid": "F"}).as_object().unwrap().clone();
        let created = key.sign(&claims);
        assert_eq!(created, token(HEADER, r#"{"eid":"é","fid":"F"}"#));
        assert_eq!(key.claims(&created), Ok(claims));
        // It can't authenticate a client, because it never expires.
        assert_eq!(verified(&created), Err("'exp' is missing"));
        let other = Key::new(&[7; 32]).unwrap();
        assert_eq!(other.claims(&created), Err(BadToken("the signature is wrong")));
    }

    #[test]
    fn valid_tokens_yield_their_principal() {
        assert_eq!(verified(&token(HEADER, r#"{"sub":"me","exp":1001}"#)), Ok(Some("me".to_owned())));
        assert_eq!(verified(&token(r#"{"alg":"HS256"}"#, r#"{"exp":1e9,"nbf":1004,"fid":"x"}"#)), Ok(None));
    }

    #[test]
    fn the_example_of_the_rfc_is_accepted() {
        // Example from RFC 7515, A.1.
        let key = URL_SAFE_NO_PAD
            .decode("AyM1SysPpbyDfgZld3umj1qzKObwVMkoqQ-EstJQLr_T-1qS0gZH75aKtMN3Yj0iPS4hcgUuTwjAzZr1Z9CAow");
        let token = "eyJ0eXAiOiJKV1QiLA0KICJhbGciOiJIUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6\
                     Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
        let key = Key::new(&key.unwrap()).unwrap();
        let name_at = |now| key.principal(token, now).map(|principal| principal.value);
        assert_eq!(name_at(1_300_819_379.0), Ok(None));
        assert_eq!(name_at(1_300_819_380.0), Err(BadToken("it has expired")));
    }

    #[test]
    fn tokens_with_bad_signatures_or_claims_are_rejected() {
        let claims = r#"{"sub":"me","exp":2000}"#;
        let good = token(HEADER, claims);
        let (signed, _) = good.rsplit_once('.').unwrap();
        let [none, other, rs] = [r#"{"alg":"none"}"#, r#"{"alg":"hs256"}"#, r#"{"alg":"RS256","typ":"JWT"}"#];
        for (bad, why) in [
            (token(none, claims), "the algorithm is not HS256"),
            (token(other, claims), "the algorithm is not HS256"),
            (token(rs, claims), "the algorithm is not HS256"),
            (token(r#"{"typ":"JWT"}"#, claims), "the algorithm is not HS256"),
            (token(r#"{"alg":"HS256","typ":"at+jwt"}"#, claims), "the type is not JWT"),
            (token(r#"{"alg":"HS256","crit":["b64"],"b64":false}"#, claims), "it has unsupported extensions"),
            (format!("{signed}."), "the signature is wrong"),
            (format!("{signed}.AAAA"), "the signature is wrong"),
            (format!("{signed}.="), "a part is not valid base64url"),
            (signed.to_owned(), "expected three parts"),
            (format!("{good}.x"), "a part is not valid base64url"),
            (String::new(), "expected three parts"),
            ("..".to_owned(), "a part is not a JSON object"),
            ("x".repeat(9000), "it is too long"),
            (token(HEADER, "[]"), "a part is not a JSON object"),
            (token(HEADER, r#"{"sub":"me"}"#), "'exp' is missing"),
            (token(HEADER, r#"{"sub":"me","exp":"2000"}"#), "'exp' is missing"),
            (token(HEADER, r#"{"sub":"me","exp":1000}"#), "it has expired"),
            (token(HEADER, r#"{"sub":"me","exp":2000,"nbf":1500}"#), "it is not valid yet"),
            (token(HEADER, r#"{"sub":"me","exp":2000,"nbf":"x"}"#), "it is not valid yet"),
            (token(HEADER, r#"{"sub":"","exp":2000}"#), "'sub' is not a valid principal"),
            (token(HEADER, r#"{"sub":7,"exp":2000}"#), "'sub' is not a valid principal"),
        ] {
            assert_eq!(verified(&bad), Err(why), "{bad}");
        }
        assert!(Key::new(&KEY[..31]).is_none());
    }
}
