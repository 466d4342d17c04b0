//! The keys with which masters encrypt stored secrets: ChaCha20-Poly1305 with a random nonce. The secret's path is
//! authenticated, so a value can't be moved to another path in the store.

use std::fmt;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{CHACHA20_POLY1305, LessSafeKey, UnboundKey};
use ring::hmac;
use wire::InvalidInput;

use crate::credentials::SecretError;
use crate::file::{BadFile, read_secret};
use crate::login_token::{create, decrypt, encrypt, random_bytes};

/// The flag that names the file with the keys.
const FLAG: &str = "secrets_key_file";
/// Random bytes of a new key, and fewest characters of a key in a file.
const KEY_LENGTH: usize = 32;
/// Bytes of a digest.
const DIGEST_LENGTH: usize = 10;

/// An encrypted value.
#[derive(Clone, PartialEq, Eq)]
pub struct Sealed {
    /// Id of the key, which reveals nothing about it.
    pub key_id: String,
    /// Nonce, ciphertext and tag.
    pub bytes: Vec<u8>,
}

impl fmt::Debug for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sealed({}, …)", self.key_id)
    }
}

/// One or more keys with their ids. The first one encrypts, and all decrypt.
pub struct SecretsKeys(Vec<Key>);

struct Key {
    id: String,
    encryption: LessSafeKey,
    digests: hmac::Key,
}

impl fmt::Debug for SecretsKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretsKeys({})", self.ids())
    }
}

/// Derives the id, the encryption key and the key for digests from one line of the key file.
fn derive(text: &[u8]) -> Key {
    let secret = hmac::Key::new(hmac::HMAC_SHA256, text);
    let id = hex::encode(&hmac::sign(&secret, b"id of secrets").as_ref()[..6]);
    let key = UnboundKey::new(&CHACHA20_POLY1305, hmac::sign(&secret, b"encrypt secrets").as_ref());
    Key {
        id,
        encryption: LessSafeKey::new(key.expect("a hash has the length of a key")),
        digests: hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&secret, b"digests of secrets").as_ref()),
    }
}

impl SecretsKeys {
    /// A key that only this process has.
    pub fn random() -> Result<SecretsKeys, SecretError> {
        Ok(SecretsKeys(vec![derive(&random_bytes::<KEY_LENGTH>()?)]))
    }

    /// Parses one key per line. The error never quotes a key.
    pub fn parse(text: &str) -> Result<SecretsKeys, InvalidInput> {
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let keys: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
        if keys.is_empty() || keys.iter().any(|key| key.len() < KEY_LENGTH) {
            return Err(
                format!("expected a key of at least {KEY_LENGTH} random characters on each line").into()
            );
        }
        Ok(SecretsKeys(keys.iter().map(|key| derive(key.as_bytes())).collect()))
    }

    /// Reads a key file. Not with `plain_text`, which refuses a NUL: it may be part of the key of stored secrets.
    pub fn read(path: &Path) -> Result<SecretsKeys, SecretError> {
        let text = String::from_utf8(read_secret(FLAG, path, "a file with a key")?);
        let text = text.map_err(|_| "expected text in UTF-8, as `openssl rand -hex 32` prints it".to_owned());
        Ok(text
            .and_then(|text| Ok(SecretsKeys::parse(&text)?))
            .map_err(|why| BadFile::content(FLAG, path, why))?)
    }

    /// Writes a new key, unless the file exists, and reads the file.
    pub fn create(path: &Path) -> Result<SecretsKeys, SecretError> {
        let key = URL_SAFE_NO_PAD.encode(random_bytes::<KEY_LENGTH>()?);
        // Sync the file's directory too: the key must be on disk before any secret that needs it.
        let sync = |()| std::fs::File::open(path.with_file_name("."))?.sync_all();
        let created = create(path, &key).and_then(sync);
        created.map_err(|source| BadFile::Write { flag: FLAG, path: path.to_owned(), source })?;
        SecretsKeys::read(path)
    }

    /// The ids of all keys, for messages.
    pub fn ids(&self) -> String {
        self.0.iter().map(|key| key.id.as_str()).collect::<Vec<_>>().join(", ")
    }

    pub fn has(&self, key_id: &str) -> bool {
        self.0.iter().any(|key| key.id == key_id)
    }

    /// Encrypts a value with the first key, and binds it to the secret's `path`.
    pub fn seal(&self, path: &str, value: &[u8]) -> Result<Sealed, SecretError> {
        let key = &self.0[0];
        Ok(Sealed { key_id: key.id.clone(), bytes: encrypt(&key.encryption, path, value)? })
    }

    /// A short name for the value with this hash, which may be shown: without the key, guesses can't be tested against
    /// it. It differs between directories, so that one team can't test guesses for another.
    pub fn digest(&self, directory: &str, hash: &str) -> String {
        let tag = hmac::sign(&self.0[0].digests, format!("{directory}\0{hash}").as_bytes());
        hex::encode(&tag.as_ref()[..DIGEST_LENGTH])
    }

    /// A short name for a secret's value, which may be shown. Clients can ask for a digest, but never for this.
    pub fn revision(&self, path: &str, value: &[u8]) -> String {
        // The input of a digest begins with a directory, and that of a derived key has no NUL.
        let tag = hmac::sign(&self.0[0].digests, &[&b"\0"[..], path.as_bytes(), &b"\0"[..], value].concat());
        hex::encode(&tag.as_ref()[..DIGEST_LENGTH])
    }

    /// A key for another purpose, which reveals nothing about the secrets. All masters derive the same.
    pub fn derive_key(&self, purpose: &str) -> Vec<u8> {
        // This can't collide with `digest`, whose input always contains a NUL.
        hmac::sign(&self.0[0].digests, purpose.as_bytes()).as_ref().to_vec()
    }

    /// The value; none if its key is missing, or it was changed or moved.
    pub fn open(&self, path: &str, sealed: &Sealed) -> Option<Vec<u8>> {
        let key = self.0.iter().find(|key| key.id == sealed.key_id)?;
        decrypt(&key.encryption, path, &sealed.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "0123456789abcdef0123456789abcdef";
    const NEW: &str = "fedcba9876543210fedcba9876543210";

    #[test]
    fn secret_decrypts_only_with_its_key_and_path() {
        let old = SecretsKeys::parse(OLD).unwrap();
        let sealed = old.seal("/a", b"hush").unwrap();
        assert_ne!(sealed, old.seal("/a", b"hush").unwrap());
        assert!(!sealed.bytes.windows(4).any(|part| part == b"hush"));
        assert_eq!(old.open("/b", &sealed), None);
        assert_eq!(old.open("/a", &Sealed { bytes: sealed.bytes[..20].to_vec(), ..sealed.clone() }), None);
        assert_eq!(SecretsKeys::parse(NEW).unwrap().open("/a", &sealed), None);
        let both = SecretsKeys::parse(&format!("\u{feff}{NEW}\r\n\r\n {OLD} \r\n")).unwrap();
        assert_eq!(both.open("/a", &sealed).unwrap(), b"hush");
        assert!(!old.has(&both.seal("/a", b"").unwrap().key_id));
    }

    #[test]
    fn digests_depend_on_key_directory_and_value() {
        let digest = |key, directory, hash| SecretsKeys::parse(key).unwrap().digest(directory, hash);
        let original = digest(OLD, "/a", "1");
        assert_eq!(original, digest(OLD, "/a", "1"));
        assert!(
            ![digest(NEW, "/a", "1"), digest(OLD, "/b", "1"), digest(OLD, "/a", "2")].contains(&original)
        );
    }

    #[test]
    fn a_nul_in_a_key_file_is_part_of_the_key() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let key = "k\0".repeat(KEY_LENGTH);
        std::fs::write(&file, format!("\u{feff}{key}\n")).unwrap();
        assert_eq!(SecretsKeys::read(file.path()).unwrap().ids(), derive(key.as_bytes()).id);
    }

    #[test]
    fn a_key_file_is_never_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        assert_eq!(SecretsKeys::create(&path).unwrap().ids(), SecretsKeys::create(&path).unwrap().ids());
        for text in ["", "hush"] {
            std::fs::write(&path, text).unwrap();
            let why = SecretsKeys::create(&path).unwrap_err().to_string();
            assert!(why.contains("at least 32") && !why.contains("hush"), "{why}");
        }
    }
}
