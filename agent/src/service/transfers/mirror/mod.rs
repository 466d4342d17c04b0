//! Copies a directory in several passes, each of which sends only what has changed since the last one. The earlier
//! passes run while containers write, so that they have to pause only for the last.
//!
//! A [`Sender`] turns the directory into [`Change`]s, and a [`Receiver`] applies them: in the same process for a backup,
//! and on another agent for a move. For an export a [`Spool`] does. The copy keeps owners, modes, times, hard links, holes
//! and extended attributes.

mod receiver;
mod relay;
mod sender;
mod spool;
mod spool_archive;
#[cfg(test)]
mod tests;

use std::io::{self, Read, Write};

use prost::Message;

pub(super) use receiver::Receiver;
pub(super) use relay::relay;
pub(super) use sender::{Sender, Writers};
pub(super) use spool::Spool;

/// The unit in which a changed file is compared. Each takes 24 bytes of the sender's memory.
const BLOCK: usize = 128 << 10;
/// A change has one block, or the extended attributes of one file.
const MAX_FRAME: usize = 16 << 20;
/// The label that a host gives to files by itself.
const SELINUX: &[u8] = b"security.selinux";

/// A step of a depth-first walk. Names are those of entries in the current directory. Agents of different versions
/// exchange these, so no tag may change its meaning.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum Change {
    /// Makes a directory the current one, and creates it if it is missing.
    #[prost(bytes = "vec", tag = "1")]
    Enter(Vec<u8>),
    #[prost(message, tag = "2")]
    Leave(Metadata),
    #[prost(bytes = "vec", tag = "3")]
    Remove(Vec<u8>),
    /// Makes a file the current one, and creates it if it is missing.
    #[prost(bytes = "vec", tag = "4")]
    Open(Vec<u8>),
    #[prost(message, tag = "5")]
    Write(Block),
    /// Makes the block at an offset a hole.
    #[prost(uint64, tag = "6")]
    Clear(u64),
    #[prost(message, tag = "7")]
    Close(Metadata),
    #[prost(message, tag = "8")]
    Link(HardLink),
    #[prost(message, tag = "9")]
    Special(SpecialFile),
    /// The passes before the last one are complete.
    #[prost(bool, tag = "10")]
    Ahead(bool),
    /// The last pass is complete, and was made under the seal with this token.
    #[prost(string, tag = "11")]
    End(String),
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Metadata {
    /// With the file type.
    #[prost(uint32, tag = "1")]
    mode: u32,
    #[prost(uint32, tag = "2")]
    user: u32,
    #[prost(uint32, tag = "3")]
    group: u32,
    #[prost(uint64, tag = "4")]
    size: u64,
    #[prost(int64, tag = "5")]
    modified_secs: i64,
    #[prost(int64, tag = "6")]
    modified_nanos: i64,
    #[prost(int64, tag = "7")]
    accessed_secs: i64,
    #[prost(message, repeated, tag = "8")]
    attributes: Vec<Attribute>,
}

/// An extended attribute. ACLs are among them.
#[derive(Clone, PartialEq, Message)]
struct Attribute {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Block {
    #[prost(uint64, tag = "1")]
    offset: u64,
    #[prost(bytes = "bytes", tag = "2")]
    data: bytes::Bytes,
    /// Whether the copy has a hole there, in which its zeros need not be written.
    #[prost(bool, tag = "3")]
    is_new: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct HardLink {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    /// The path of the file's first name.
    #[prost(bytes = "vec", repeated, tag = "2")]
    first: Vec<Vec<u8>>,
}

/// A symlink, FIFO, socket or device.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SpecialFile {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(message, required, tag = "2")]
    metadata: Metadata,
    #[prost(bytes = "vec", tag = "3")]
    target: Vec<u8>,
    #[prost(uint64, tag = "4")]
    device: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Frame {
    #[prost(oneof = "Change", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    change: Option<Change>,
}

impl Change {
    /// Writes one frame: the length in four big-endian bytes, and the message.
    pub(super) fn write_to(self, stream: &mut dyn Write) -> io::Result<()> {
        let frame = Frame { change: Some(self) }.encode_to_vec();
        stream.write_all(&u32::try_from(frame.len()).map_err(io::Error::other)?.to_be_bytes())?;
        stream.write_all(&frame)
    }

    pub(super) fn read_from(stream: &mut dyn Read) -> io::Result<Change> {
        let invalid =
            || io::Error::other("the other agent has sent a change that this one doesn't know; upgrade it");
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        let length = usize::try_from(u32::from_be_bytes(length)).ok().filter(|length| *length <= MAX_FRAME);
        let mut frame = vec![0; length.ok_or_else(invalid)?];
        stream.read_exact(&mut frame)?;
        Frame::decode(bytes::Bytes::from(frame)).ok().and_then(|frame| frame.change).ok_or_else(invalid)
    }
}

/// The names of a file's extended attributes, without the SELinux label. Empty if its file system has none.
fn attribute_names(file: &std::fs::File) -> io::Result<Vec<Vec<u8>>> {
    // Few files have attributes, so try a small buffer before one of the kernel's maximum size.
    let mut list = vec![0; 256];
    let mut listed = rustix::fs::flistxattr(file, &mut list[..]);
    if listed == Err(rustix::io::Errno::RANGE) {
        list.resize(64 << 10, 0);
        listed = rustix::fs::flistxattr(file, &mut list[..]);
    }
    let length = if listed == Err(rustix::io::Errno::OPNOTSUPP) { 0 } else { listed? };
    let names = list[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty() && *name != SELINUX);
    Ok(names.map(<[u8]>::to_vec).collect())
}
