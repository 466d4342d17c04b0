//! Reads the files that a command is given.

use std::fs::File;
use std::io::{self, Read as _};

/// Reads a file, or standard input if the path is `-`. Reads up to `limit + 1` bytes, so callers can detect excess.
pub fn read_up_to(path: &str, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match path {
        "-" => io::stdin().take(limit + 1).read_to_end(&mut bytes)?,
        path => File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?,
    };
    Ok(bytes)
}
