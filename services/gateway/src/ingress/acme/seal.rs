//! Encrypts ACME files for the cluster's store, which may be a ZooKeeper that others operate.

use std::io;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SystemRandom, generate};

pub(super) struct SealingKey {
    /// Tells apart the files of different keys.
    pub(super) id: String,
    key: Box<LessSafeKey>,
}

impl SealingKey {
    /// Derives the key from a secret that all servers and backups have.
    pub(super) fn read(path: &Path) -> io::Result<SealingKey> {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, std::fs::read(path)?.trim_ascii());
        let key = UnboundKey::new(&CHACHA20_POLY1305, hmac::sign(&secret, b"tepui acme key").as_ref());
        let key = Box::new(LessSafeKey::new(key.expect("SHA-256 has the length of the key")));
        Ok(SealingKey { id: hex::encode(&hmac::sign(&secret, b"tepui acme id").as_ref()[..4]), key })
    }

    /// Encrypts a file, bound to its name. The result is the nonce and the ciphertext in base64.
    pub(super) fn seal(&self, name: &str, mut content: Vec<u8>) -> Option<String> {
        let nonce: [u8; NONCE_LEN] = generate(&SystemRandom::new()).ok()?.expose();
        self.key
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(name), &mut content)
            .ok()?;
        Some(BASE64_STANDARD.encode([&nonce[..], &content[..]].concat()))
    }

    /// Decrypts the result of `seal`; `None` if it is damaged, or was sealed with another name or key.
    pub(super) fn open(&self, name: &str, sealed: &str) -> Option<Vec<u8>> {
        let mut bytes = BASE64_STANDARD.decode(sealed).ok()?;
        let (nonce, content) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        Some(
            self.key
                .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(name), content)
                .ok()?
                .to_vec(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sealed_file_opens_only_with_its_key_and_name() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let key_of = |secret: &str| {
            std::fs::write(file.path(), secret).unwrap();
            SealingKey::read(file.path()).unwrap()
        };
        let sealed = key_of("one").seal("a.pem", b"private".to_vec()).unwrap();
        assert_eq!(key_of("one\n").open("a.pem", &sealed).unwrap(), b"private");
        assert_eq!(key_of("one").open("b.pem", &sealed), None);
        assert_eq!(key_of("two").open("a.pem", &sealed), None);
    }
}
