//! The format of a backup file. Numbers are big-endian.
//!
//! | bytes | content |
//! |---|---|
//! | 13 | `tepui-backup\n` |
//! | 1 | the format: 1 |
//! | 8 | the length of the file |
//! | 32 | a random salt for PBKDF2-HMAC-SHA256, which derives the key from the passphrase in 600,000 iterations |
//! | any | the content and its tag: AES-256-GCM, with all of the above as associated data |
//! | 32 | SHA-256 of all of the above |
//!
//! The tag alone protects the content. Length and checksum tell a truncated or damaged file from a wrong passphrase.

use std::fs::File;
use std::io::{self, Read};
use std::num::NonZeroU32;
use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};

use super::passphrase::Passphrase;

const MAGIC: &[u8] = b"tepui-backup\n";
const FORMAT: u8 = 1;
const SALT_LEN: usize = 32;
const HEADER_LEN: usize = MAGIC.len() + 1 + 8 + SALT_LEN;
/// Size of a file without content.
const OVERHEAD: usize = HEADER_LEN + MAX_TAG_LEN + SHA256_OUTPUT_LEN;
const ITERATIONS: NonZeroU32 = NonZeroU32::new(600_000).expect("it is not zero");
/// Maximum size of the content in bytes.
pub const MAX_CONTENT: usize = 1 << 30;

#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("failed to read the file")]
    Read(#[from] io::Error),
    #[error("not a backup; give a file that `tepui backup` or --backup_dir has written")]
    Foreign,
    #[error("the backup has format {0}, but this version reads only format {FORMAT}; use a newer tepui")]
    NewerFormat(u8),
    #[error("the backup is truncated after {0} bytes; copy it again, or use another backup")]
    Truncated(usize),
    #[error("the backup is damaged; copy it again, or use another backup")]
    Damaged,
    #[error("wrong passphrase; the file is intact, so give the passphrase with which it was written")]
    WrongPassphrase,
}

/// Encrypts the content and writes it atomically, readable only by the owner. Blocks.
pub fn write(path: &Path, content: &[u8], passphrase: &Passphrase) -> anyhow::Result<()> {
    ensure!(content.len() <= MAX_CONTENT, "the cluster's state exceeds the 1 GiB that a backup can hold");
    let salt: [u8; SALT_LEN] = authority::random()?;
    let length = content.len() + OVERHEAD;
    let mut file = [MAGIC, &[FORMAT], &(length as u64).to_be_bytes(), &salt, content].concat();
    let (header, body) = file.split_at_mut(HEADER_LEN);
    let tag = derive_key(passphrase, &salt).seal_in_place_separate_tag(nonce(), Aad::from(header), body);
    file.extend(tag.map_err(|_| anyhow!("failed to encrypt the backup"))?.as_ref());
    file.extend(digest(&SHA256, &file).as_ref());
    atomic_file::write(path, file).with_context(|| format!("failed to write {}", path.display()))
}

fn derive_key(passphrase: &Passphrase, salt: &[u8]) -> LessSafeKey {
    let mut key = [0; 32];
    pbkdf2::derive(PBKDF2_HMAC_SHA256, ITERATIONS, salt, passphrase.as_bytes(), &mut key);
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).expect("the key has 256 bits"))
}

/// Each file has its own salt and thus its own key, so the nonce can be constant.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// An intact file without its checksum, still encrypted.
pub struct Archive(Vec<u8>);

impl Archive {
    pub fn open(path: &Path) -> Result<Archive, ArchiveError> {
        Archive::read(File::open(path)?)
    }

    /// Reads a backup and verifies its header, length and checksum. Needs no passphrase.
    pub fn read(mut source: impl Read) -> Result<Archive, ArchiveError> {
        let mut file = Vec::new();
        source.by_ref().take(HEADER_LEN as u64).read_to_end(&mut file)?;
        let header = file.strip_prefix(MAGIC).ok_or(ArchiveError::Foreign)?;
        // After the magic come one byte for the format and eight for the length.
        let Some(([format, length @ ..], _)) = header.split_first_chunk::<9>() else {
            return Err(ArchiveError::Truncated(file.len()));
        };

        let format = *format;
        let length = usize::try_from(u64::from_be_bytes(*length)).ok();
        let length = length.filter(|length| (OVERHEAD..=OVERHEAD + MAX_CONTENT).contains(length));
        if format > FORMAT {
            return Err(ArchiveError::NewerFormat(format));
        }
        let length = length.ok_or(ArchiveError::Damaged)?;

        source.take((length - file.len()) as u64).read_to_end(&mut file)?;
        if file.len() < length {
            return Err(ArchiveError::Truncated(file.len()));
        }

        let checksum = file.split_off(length - SHA256_OUTPUT_LEN);
        if digest(&SHA256, &file).as_ref() == checksum {
            Ok(Archive(file))
        } else {
            Err(ArchiveError::Damaged)
        }
    }

    pub fn decrypt(mut self, passphrase: &Passphrase) -> Result<Vec<u8>, ArchiveError> {
        let (header, body) = self.0.split_at_mut(HEADER_LEN);
        // The salt is the last field of the header.
        let key = derive_key(passphrase, &header[HEADER_LEN - SALT_LEN..]);
        let content = key.open_in_place(nonce(), Aad::from(header), body);
        Ok(content.map_err(|_| ArchiveError::WrongPassphrase)?.to_vec())
    }
}
