//! Appends lines to a log of bounded size: a file and its predecessor, whose name ends with `.1`. All functions block.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Smallest size limit of both files together. A line must be shorter than half of the limit.
pub const MIN_SIZE: u64 = 64 << 10;

/// Opens the file for appending. Only its owner may read a new one.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is not a regular file")) }
}

/// Opens the file for appending, and creates its directory if that is missing.
pub fn create(path: &Path) -> io::Result<File> {
    match (open(path), path.parent()) {
        (Err(why), Some(directory)) if why.kind() == io::ErrorKind::NotFound => {
            fs::create_dir_all(directory).and_then(|()| open(path))
        }
        (file, _) => file,
    }
}

pub(crate) fn predecessor(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".1");
    name.into()
}

/// Appends lines, which have no line ends yet, and removes those from the list that are written. The file becomes the
/// predecessor before it exceeds `max_file_size`. It is opened anew each time, so other programs may move it away.
pub fn append(path: &Path, max_file_size: u64, lines: &mut VecDeque<Vec<u8>>) -> io::Result<()> {
    while !lines.is_empty() {
        let mut file = create(path)?;
        let size = file.metadata()?.len();
        let mut last_byte = *b"\n";
        if size > 0 {
            file.read_exact_at(&mut last_byte, size - 1)?;
        }

        // A crash may have left a part of a line.
        let mut text = if last_byte == *b"\n" { Vec::new() } else { vec![b'\n'] };
        let mut count = 0;
        for line in &*lines {
            // An empty file takes any line, so that an overlong one can't rotate it for ever.
            let filled = size + text.len() as u64;
            if filled > 0 && filled + line.len() as u64 >= max_file_size {
                break;
            }
            text.extend_from_slice(line);
            text.push(b'\n');
            count += 1;
        }

        if let Err(why) = file.write_all(&text) {
            // If truncating fails too, the next write terminates the partial line.
            let _ = file.set_len(size);
            return Err(why);
        }
        lines.drain(..count);

        // The remaining lines don't fit, so the file is rotated.
        if !lines.is_empty() {
            fs::rename(path, predecessor(path))?;
        }
    }
    Ok(())
}
