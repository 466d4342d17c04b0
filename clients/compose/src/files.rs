//! Finds, reads and decodes files.

use std::io::Read;
use std::path::{Component, Path, PathBuf};

use plain_text::NotText;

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

/// Decodes a file, and turns all line endings into LF, since a value may have several lines.
pub(crate) fn decode(file: &Location, bytes: &[u8]) -> Result<String, Problem> {
    let text =
        plain_text::decode(bytes).map_err(|error| file.with_line(error.line).problem(NotText::MESSAGE))?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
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
