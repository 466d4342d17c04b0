//! The passphrase of a backup, from a file or the terminal.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _};
use std::path::{Path, PathBuf};

use command_line::flags::{clean, unquoted};
use command_line::invocation::{CommandError, usage};
use command_line::prompt::read_hidden;

/// Minimum number of characters when a backup is written.
const MIN_LENGTH: usize = 12;
const MAX_BYTES: u16 = 1024;

model::flags! {
    pub struct PassphraseFlag {
        /// File with the passphrase of the backup: one line of 12 characters to 1024 bytes. Default: prompt for it.
        passphrase_file: Option<PathBuf>,
    }
}

#[derive(Debug, thiserror::Error)]
pub enum PassphraseError {
    #[error("failed to read the passphrase: {0}")]
    Read(#[from] io::Error),
    #[error("the passphrase must be one line of at most {MAX_BYTES} bytes")]
    Invalid,
    #[error(transparent)]
    Encoding(#[from] plain_text::NotText),
    #[error(
        "the passphrase needs at least {MIN_LENGTH} characters, since it protects all keys of the cluster"
    )]
    TooShort,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Encrypt,
    Decrypt,
}

/// Has no `Debug`, so that it can't reach a log.
#[derive(Clone, PartialEq, Eq)]
pub struct Passphrase(String);

impl Passphrase {
    /// Removes a BOM, blanks and quotes, so that a passphrase is the same however it was typed or copied.
    pub fn parse(bytes: &[u8], purpose: Purpose) -> Result<Passphrase, PassphraseError> {
        if bytes.len() > MAX_BYTES.into() {
            return Err(PassphraseError::Invalid);
        }

        let text = plain_text::decode(bytes)?;
        let text = unquoted(clean(&text));
        if text.is_empty() || text.contains('\n') {
            return Err(PassphraseError::Invalid);
        }
        if purpose == Purpose::Encrypt && text.chars().count() < MIN_LENGTH {
            return Err(PassphraseError::TooShort);
        }
        Ok(Passphrase(text.to_owned()))
    }

    pub fn read(path: &Path, purpose: Purpose) -> Result<Passphrase, PassphraseError> {
        let mut bytes = Vec::new();
        // One byte more than the limit lets `parse` reject a file that is too long.
        File::open(path)?.take(u64::from(MAX_BYTES) + 1).read_to_end(&mut bytes)?;
        Passphrase::parse(&bytes, purpose)
    }

    /// Reads the file in the flag, or else prompts.
    pub fn obtain(flag: &PassphraseFlag, purpose: Purpose) -> Result<Passphrase, CommandError> {
        if let Some(path) = flag.passphrase_file.path() {
            return Ok(Passphrase::read(&path, purpose).map_err(|why| flag.passphrase_file.invalid(why))?);
        }
        if !io::stdin().is_terminal() {
            return Err(usage("backups are encrypted with a passphrase; give --passphrase_file=FILE"));
        }
        let prompt = |text| {
            let line = read_hidden(text, "--passphrase_file")?;
            Passphrase::parse(&line, purpose).map_err(|why| usage(why.to_string()))
        };
        let passphrase = prompt("Passphrase of the backup (not shown):")?;
        if purpose == Purpose::Encrypt
            && prompt("Repeat it. A restore is impossible without it:")? != passphrase
        {
            return Err(usage("the two passphrases differ; try again"));
        }
        Ok(passphrase)
    }

    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}
