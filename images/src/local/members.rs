//! Lists the files of an archive and their offsets, reading only the headers.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Seek as _};

use crate::unpack::{EntryPath, Kind, TarStream, UnpackError, check_limit};

/// Maximum number of files; enough for the layers of hundreds of images, with up to four entries each.
const MAX_MEMBERS: u64 = 100_000;
/// Maximum length of a chain of links. In older archives, layers that several images share are links.
const MAX_LINKS: usize = 8;
/// Small, because most of the file is skipped.
const BUFFER_SIZE: usize = 16 << 10;

/// A section of the archive, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) at: u64,
    pub(super) size: u64,
}

enum Member {
    File(Span),
    /// The target, as a path from the archive's root.
    Link(Vec<u8>),
}

/// Files and links of an archive by their names.
pub(super) struct Members(BTreeMap<Vec<u8>, Member>);

impl Members {
    /// Reads every header. As in layers, names with `..` that leave the root and ambiguous sizes are refused.
    pub(super) fn read(file: &File, length: u64) -> Result<Self, UnpackError> {
        let mut reader = BufReader::with_capacity(BUFFER_SIZE, file);
        reader.rewind().map_err(UnpackError::Read)?;
        let mut tar = TarStream::new(reader);

        let (mut members, mut count) = (BTreeMap::new(), 0);
        while let Some(entry) = tar.next()? {
            count += 1;
            check_limit(count, MAX_MEMBERS, "entries")?;

            let name = EntryPath::parse(&entry.path)?;
            let member = match entry.kind {
                Kind::Regular if entry.parts.is_some() => {
                    return Err(UnpackError::refuse(
                        &entry.path,
                        "sparse files are not allowed in an image archive",
                    ));
                }
                Kind::Regular => Member::File(Span { at: tar.skip_content(length)?, size: entry.size }),
                Kind::Symlink => Member::Link(resolve_link(name.parent(), &entry.link)?),
                Kind::Hardlink => Member::Link(EntryPath::parse(&entry.link)?.path().to_vec()),
                _ => continue,
            };

            // Tar readers disagree about which of two members with the same name counts.
            if members.insert(name.path().to_vec(), member).is_some() {
                return Err(UnpackError::refuse(&entry.path, "it occurs twice"));
            }
        }
        Ok(Self(members))
    }

    /// The file with this name, following links.
    pub(super) fn find(&self, name: &str) -> Option<Span> {
        let mut name = EntryPath::parse(name.as_bytes()).ok()?.path().to_vec();
        for _ in 0..=MAX_LINKS {
            match self.0.get(&name)? {
                Member::File(span) => return Some(*span),
                Member::Link(target) => name.clone_from(target),
            }
        }
        None
    }

    /// Names and sections of the files below a directory such as `blobs/sha256/`.
    pub(super) fn below<'a>(&'a self, dir: &'a str) -> impl Iterator<Item = (&'a str, Span)> {
        let from = dir.as_bytes().to_vec();
        let inside = self.0.range(from..).take_while(move |(name, _)| name.starts_with(dir.as_bytes()));
        inside.filter_map(move |(name, member)| match member {
            Member::File(span) => Some((std::str::from_utf8(&name[dir.len()..]).ok()?, *span)),
            Member::Link(_) => None,
        })
    }
}

/// The target of a link in `parent`, resolved by names alone.
fn resolve_link(parent: &[u8], target: &[u8]) -> Result<Vec<u8>, UnpackError> {
    let refuse = || UnpackError::refuse(target, "the link points outside the archive");
    let start: &[u8] = if target.starts_with(b"/") { b"" } else { parent };
    let mut parts: Vec<&[u8]> = start.split(|b| *b == b'/').filter(|part| !part.is_empty()).collect();
    for part in target.split(|b| *b == b'/') {
        match part {
            b"" | b"." => {}
            b".." => {
                parts.pop().ok_or_else(refuse)?;
            }
            _ => parts.push(part),
        }
    }
    Ok(parts.join(&b'/'))
}
