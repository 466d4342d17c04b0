//! Tokens that carry credentials: a signed JWT with the user's name in plain text, and the credentials encrypted. A
//! server needs no memory of them, and several servers with the same key accept each other's.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde_json::{Map, Value, json};

use crate::credentials::SecretError;
use crate::file::{BadFile, read_secret};
use crate::jwt::{BadToken, Key};

/// Bytes of a new key.
const KEY_LENGTH: usize = 32;

/// The key of a server's tokens.
pub struct TokenKey {
    signing: Key,
    cipher: LessSafeKey,
    id: [u8; 16],
}

/// The credentials for which a token stands.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenLogin {
    /// Name of the principal.
    pub name: String,
    /// Value of the header `Authorization`.
    pub header: String,
    /// The only client address for which the token is valid, if it is limited. Browsers send cookies to every port of a host,
    /// so that tasks there may see them.
    pub client: Option<IpAddr>,
}

/// Hides the secret.
impl std::fmt::Debug for TokenLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TokenLogin({}, …)", self.name)
    }
}

impl std::fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TokenKey({})", self.id())
    }
}

impl TokenKey {
    /// A key that only this process has.
    pub fn random() -> Result<TokenKey, SecretError> {
        Ok(TokenKey::new(&random_bytes::<KEY_LENGTH>()?))
    }

    /// Reads the key in a file. If there is none, a new key is written there first.
    pub fn of_file(flag: &'static str, path: &Path) -> Result<TokenKey, SecretError> {
        create_missing_key(flag, path)?;
        let bytes = read_secret(flag, path, "a file with a key")?;
        let key = bytes.trim_ascii();
        if key.len() < KEY_LENGTH {
            let why =
                format!("a key must have at least {KEY_LENGTH} characters, but this one has {}", key.len());
            return Err(BadFile::content(flag, path, why).into());
        }
        Ok(TokenKey::new(key))
    }

    /// Derives a key for each purpose.
    fn new(secret: &[u8]) -> TokenKey {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let derived = |purpose: &str| hmac::sign(&secret, purpose.as_bytes());
        let cipher = UnboundKey::new(&CHACHA20_POLY1305, derived("encrypt logins").as_ref());
        let mut id = [0; 16];
        id.copy_from_slice(&derived("id").as_ref()[..16]);
        TokenKey {
            signing: Key::new(derived("sign tokens").as_ref()).expect("a hash is long enough"),
            cipher: LessSafeKey::new(cipher.expect("a hash has the length of a key")),
            id,
        }
    }

    /// A random UUID that all holders of the key have in common. It reveals nothing about the key.
    pub fn id(&self) -> String {
        model::random::uuid_text(&model::random::uuid_v4(self.id))
    }

    /// Creates a token that is valid until `end`, a time since 1970.
    pub fn issue(&self, login: &TokenLogin, end: Duration) -> Result<String, SecretError> {
        let sealed = self.seal("", &login.header)?;
        // DC/OS: `uid` is the name of the user.
        let mut claims = json!({ "uid": login.name, "exp": end.as_secs(), "login": sealed });
        if let Some(client) = login.client {
            claims["client"] = client.to_canonical().to_string().into();
        }
        Ok(self.signing.sign(claims.as_object().unwrap_or(&Map::new())))
    }

    /// The credentials for which a token of this client stands, at a time since 1970.
    pub fn open(&self, token: &str, client: IpAddr, now: Duration) -> Result<TokenLogin, BadToken> {
        let claims = self.signing.current_claims(token, now.as_secs_f64())?;
        let text = |name: &str| claims.get(name).and_then(Value::as_str);
        let credentials = text("uid").zip(text("login").and_then(|sealed| self.unseal("", sealed)));
        let (name, header) = credentials.ok_or(BadToken::foreign())?;
        let bound_address = text("client").map(str::to_owned);
        if bound_address
            .as_ref()
            .is_some_and(|bound_address| *bound_address != client.to_canonical().to_string())
        {
            return Err(BadToken::foreign());
        }
        Ok(TokenLogin { name: name.to_owned(), header, client: bound_address.map(|_| client) })
    }

    /// Encrypts a text into URL-safe characters. [`Self::unseal`] needs the same `context`; the empty one is for tokens.
    pub fn seal(&self, context: &str, text: &str) -> Result<String, SecretError> {
        Ok(URL_SAFE_NO_PAD.encode(encrypt(&self.cipher, context, text.as_bytes())?))
    }

    /// Decrypts a text that [`Self::seal`] has encrypted with this key and context.
    pub fn unseal(&self, context: &str, sealed: &str) -> Option<String> {
        String::from_utf8(decrypt(&self.cipher, context, &URL_SAFE_NO_PAD.decode(sealed).ok()?)?).ok()
    }
}

/// Returns a random nonce, followed by the ciphertext and its tag.
pub(crate) fn encrypt(key: &LessSafeKey, context: &str, plain: &[u8]) -> Result<Vec<u8>, SecretError> {
    let nonce = random_bytes::<NONCE_LEN>()?;
    let mut sealed = plain.to_vec();
    key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), &mut sealed)
        .map_err(|_| SecretError::Random)?;
    Ok([&nonce[..], &sealed].concat())
}

/// Reverses [`encrypt`]. `None` if the key or context differs, or if the data was changed.
pub(crate) fn decrypt(key: &LessSafeKey, context: &str, sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, rest) = sealed.split_first_chunk::<NONCE_LEN>()?;
    let nonce = Nonce::assume_unique_for_key(*nonce);
    Some(key.open_in_place(nonce, Aad::from(context), &mut rest.to_vec()).ok()?.to_vec())
}

pub(crate) fn random_bytes<const N: usize>() -> Result<[u8; N], SecretError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|_| SecretError::Random)?;
    Ok(bytes)
}

/// Writes a random key to `path`, unless the file exists.
pub(crate) fn create_missing_key(flag: &'static str, path: &Path) -> Result<(), SecretError> {
    if !path.exists() {
        let key = URL_SAFE_NO_PAD.encode(random_bytes::<KEY_LENGTH>()?);
        create(path, &key).map_err(|source| BadFile::Write { flag, path: path.to_owned(), source })?;
    }
    Ok(())
}

/// Writes a file for this user only, unless another process has just done so.
pub(crate) fn create(path: &Path, key: &str) -> io::Result<()> {
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push(format!(".{}", process::id()));
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temp_path)?;
    writeln!(file, "{key}")?;
    file.sync_all()?;
    // Linking the finished file publishes the key atomically, and unlike a rename never replaces another process's key.
    let linked = fs::hard_link(&temp_path, path);
    fs::remove_file(&temp_path)?;
    linked.or_else(|error| if error.kind() == io::ErrorKind::AlreadyExists { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn login() -> TokenLogin {
        TokenLogin { name: "me".to_owned(), header: "Basic bWU6aHVzaA==".to_owned(), client: None }
    }

    #[test]
    fn token_is_valid_on_all_servers_with_the_key() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let [first, second] = [(); 2].map(|()| TokenKey::of_file("token_key", &path).unwrap());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        let token = first.issue(&login(), Duration::from_secs(1000)).unwrap();
        assert_eq!(second.open(&token, HERE, Duration::from_secs(999)), Ok(login()));
        assert!(second.open(&token, HERE, Duration::from_secs(1000)).is_err(), "it has expired");
        let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap();
        let claims = String::from_utf8(claims).unwrap();
        assert!(claims.contains(r#""uid":"me""#) && !claims.contains("bWU6"), "{claims}");
        assert!(!format!("{:?} {first:?}", login()).contains("bWU6"));
        assert_ne!(token, first.issue(&login(), Duration::from_secs(1000)).unwrap());
        assert_eq!(first.id(), second.id());
        let other = TokenKey::random().unwrap();
        assert!(other.open(&token, HERE, Duration::ZERO).is_err() && other.id() != first.id());
    }

    #[test]
    fn token_can_be_bound_to_one_client() {
        let key = TokenKey::random().unwrap();
        let login = TokenLogin { client: Some(HERE), ..login() };
        let token = key.issue(&login, Duration::from_secs(1000)).unwrap();
        assert_eq!(key.open(&token, HERE, Duration::ZERO), Ok(login));
        assert!(key.open(&token, [10, 0, 0, 2].into(), Duration::ZERO).is_err());
    }

    #[test]
    fn the_id_is_a_random_uuid() {
        let id = TokenKey::random().unwrap().id();
        let lengths: Vec<usize> = id.split('-').map(str::len).collect();
        assert_eq!(lengths, [8, 4, 4, 4, 12], "{id}");
        assert!(id[14..].starts_with('4') && "89ab".contains(&id[19..20]), "{id}");
    }

    #[test]
    fn unusable_files_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        fs::write(&path, "short\n").unwrap();
        let error = TokenKey::of_file("token_key", &path).unwrap_err().to_string();
        assert!(error.starts_with("--token_key=") && error.ends_with("this one has 5"), "{error}");
        let error = TokenKey::of_file("token_key", &dir.path().join("a/b")).unwrap_err().to_string();
        assert!(error.ends_with("can't be written"), "{error}");
    }
}
