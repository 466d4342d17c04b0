//! Finds, reads and decodes files.

use std::io::Read;
use std::path::{Component, Path, PathBuf};

use crate::{Location, Problem};

/// Limit of the size of a definition or env file, in bytes.
pub const MAX_FILE_SIZE: usize = 16 << 20;

/// The path that stands for standard input.
pub(crate) const STDIN: &str = "-";
const DEFAULT_NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// The default Compose file of a directory, followed by its override file. Empty if there is none.
pub fn default_files(directory: &Path) -> Vec<PathBuf> {
    let first_existing =
        |names: [&str; 4]| names.iter().map(|name| directory.join(name)).find(|path| path.is_file());
    first_existing(DEFAULT_NAMES)
        .map_or_else(Vec::new, |main| [main].into_iter().chain(first_existing(OVERRIDE_NAMES)).collect())
}

/// Reads a file, or standard input for `-`.
///
/// # Errors
/// The file can't be read, or is larger than [`MAX_FILE_SIZE`].
pub fn read(path: &Path) -> Result<Vec<u8>, Problem> {
    let mut bytes = Vec::new();
    let mut read_all = |source: &mut dyn Read| source.take(MAX_FILE_SIZE as u64 + 1).read_to_end(&mut bytes);
    let result = if path == Path::new(STDIN) {
        read_all(&mut std::io::stdin())
    } else {
        std::fs::File::open(path).and_then(|mut file| read_all(&mut file))
    };
    let cause = match result {
        Ok(size) if size <= MAX_FILE_SIZE => return Ok(bytes),
        Ok(_) => format!("it is larger than {} MB", MAX_FILE_SIZE >> 20),
        Err(error) => error.to_string(),
    };
    Err(Location::default().problem(format!("failed to read {}: {cause}", path.display())))
}

/// Decodes UTF-8 or UTF-16, drops a byte order mark, and turns all line endings into LF.
pub(crate) fn decode(file: &Location, bytes: &[u8]) -> Result<String, Problem> {
    // UTF-16 is recognized by its byte order mark, or by the zero byte in an initial ASCII character.
    let text = match bytes {
        [0xFF, 0xFE, ..] | [1..=0xFF, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0xFE, 0xFF, ..] | [0, 1..=0xFF, ..] => utf16(bytes, u16::from_be_bytes),
        _ => utf8(bytes),
    };
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    match text.find('\0') {
        Some(nul_offset) => {
            let line = 1 + text[..nul_offset].matches('\n').count();
            Err(file.with_line(line).problem("the text is not valid UTF-8 or UTF-16; save the file as UTF-8"))
        }
        None => Ok(text),
    }
}

/// Invalid input becomes NUL, which [`decode`] refuses.
fn utf16(bytes: &[u8], to_code_unit: fn([u8; 2]) -> u16) -> String {
    let units = bytes.chunks(2).map(|pair| pair.try_into().map_or(0, to_code_unit));
    char::decode_utf16(units).map(|decoded| decoded.unwrap_or('\0')).collect()
}

/// An invalid line becomes NUL, unless it is a comment: those are often in a legacy encoding.
fn utf8(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        match str::from_utf8(line) {
            Ok(line) => text.push_str(line),
            Err(_) if line.trim_ascii_start().starts_with(b"#") => {
                text.push_str(&String::from_utf8_lossy(line));
            }
            Err(_) => text.push('\0'),
        }
    }
    text
}

/// Resolves `.` and `..` without looking at the file system, as Compose does.
pub(crate) fn clean(path: &Path) -> PathBuf {
    let mut cleaned = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir if cleaned.file_name().is_some() || cleaned.has_root() => {
                cleaned.pop();
            }
            other => cleaned.push(other),
        }
    }
    cleaned
}
