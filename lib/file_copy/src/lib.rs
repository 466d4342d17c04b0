//! Copies files and directories into a container or out of it, as a stream of bytes.
//!
//! Both ends are tepui code: the one in the container runs with the rights of its command, and needs no program of the
//! image. The receiver doesn't trust the stream: names must be single path components, and links are created but never
//! followed.
//!
//! ```text
//! stream := entry end
//! entry  := 'o' uid:4 gid:4 entry                   with its owner, which only a container accepts
//!         | 'd' head entry* 'u'                     a directory, and up again
//!         | 'f' head (length:4 bytes)* 0:4          a file, in parts
//!         | 'l' head length:2 target                a symbolic link
//! head   := length:2 name mode:4 modified:8         numbers are big endian, times are seconds since 1970
//! end    := 'e'
//! ```

#![forbid(unsafe_code)]

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

pub mod processes;
mod receive;
mod send;

pub use receive::{receive, receive_content};
pub use send::{send, send_content, send_with_owners};

/// Name of the program that a request to join a container gives for a copy: the keeper then runs its own code
/// instead of a program. The arguments are [`GET`], [`PUT`] or [`FILL`] and a path in the container.
pub const PROGRAM: &str = "tepui-copy";
/// Sends the file or directory at the path to the standard output.
pub const GET: &str = "get";
/// Creates the file or directory at the path from the standard input.
pub const PUT: &str = "put";
/// Like [`PUT`] for the content of a directory, which goes into the directory at the path.
pub const FILL: &str = "fill";

const DIRECTORY: u8 = b'd';
const FILE: u8 = b'f';
const LINK: u8 = b'l';
const OWNER: u8 = b'o';
const UP: u8 = b'u';
const END: u8 = b'e';

/// Deepest nesting of directories: each level has a descriptor open.
const MAX_DEPTH: usize = 200;
/// Longest chunk of a file in bytes.
const MAX_PART: usize = 64 << 10;

/// The part of a copy that is created at its destination.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyScope<'a> {
    /// The file or directory, under its own name if the destination is a directory. Contains the requested name, if known:
    /// the sender must not choose another one in a directory that has other files (CVE-2019-6111).
    Whole(Option<&'a OsStr>),
    /// Only the content of the directory.
    Content,
}

/// Whether a path names the content of a directory and not the directory itself. As for `cp -r`, that is so if the path has
/// no name at its end: `site/.`, `.`, `..` and `/`.
pub fn is_content(path: &Path) -> bool {
    let path = path.as_os_str().as_bytes();
    // The last component is taken from the bytes, because `Path` would drop a trailing `.`.
    let end = path.iter().rposition(|byte| *byte != b'/').map_or(0, |last_part| last_part + 1);
    let last_part = path[..end].rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    !path.is_empty() && matches!(last_part, b"" | b"." | b"..")
}

/// Runs the container's side of a copy; returns the exit code.
pub fn run(argv: &[String]) -> i32 {
    let mut note = |text: &str| eprintln!("{text}");
    let copied = match argv {
        [_, verb, path] if verb == GET => standard(io::stdout()).and_then(|output| {
            let mut output = BufWriter::with_capacity(MAX_PART, output);
            send(Path::new(path), &mut output, &mut note).and_then(|()| output.flush())
        }),
        [_, verb, path] if verb == PUT || verb == FILL => standard(io::stdin()).and_then(|input| {
            let mut input = BufReader::with_capacity(MAX_PART, input);
            let scope = if verb == FILL { CopyScope::Content } else { CopyScope::Whole(None) };
            receive::receive_with_owners(&mut input, Path::new(path), scope, &mut note)
        }),
        _ => Err(io::Error::other(format!("usage: {PROGRAM} {GET}|{PUT}|{FILL} PATH"))),
    };
    if let Err(error) = copied {
        note(&error.to_string());
        return 1;
    }
    0
}

/// A standard stream without the buffer of the standard library.
fn standard(stream: impl AsFd) -> io::Result<File> {
    stream.as_fd().try_clone_to_owned().map(File::from)
}

/// Adds the operation and the path to an error.
fn on(operation: &str, path: &Path, error: &dyn std::fmt::Display) -> io::Error {
    io::Error::other(format!("can't {operation} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests;
