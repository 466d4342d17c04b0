//! Writes a spool as the archive that GNU tar would make of its directory, with `--format=pax --sparse --xattrs`.

use std::fmt::Write as _;
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;

use rustix::fs::FileType;
use tar::{EntryType, Header};

use super::super::Result;
use super::super::archive::RECORD_PREFIX;
use super::receiver::{PAGE, out_of_order};
use super::spool::{Node, Slot, Spool};
use super::{BLOCK, Metadata};

const TAR_BLOCK: usize = 512;
/// The longest name in a header.
const MAX_NAME: usize = 100;

/// Consecutive pages of a file that have data.
struct Part {
    offset: u64,
    /// In the spool.
    start: u64,
    length: usize,
}

fn parts_of(slots: &[Slot], size: u64) -> Vec<Part> {
    let mut parts = Vec::new();
    for slot in slots {
        let mut page = slot.pages.trailing_zeros();
        while page < u32::BITS {
            let count = (slot.pages >> page).trailing_ones();
            let skipped = u64::from(page) * PAGE as u64;
            let rest = usize::try_from(size.saturating_sub(slot.offset + skipped)).unwrap_or(usize::MAX);
            let length = rest.min(count as usize * PAGE);
            parts.push(Part { offset: slot.offset + skipped, start: slot.start + skipped, length });

            page += count;
            page += slot.pages.unbounded_shr(page).trailing_zeros();
        }
    }
    parts
}

/// The map that precedes a sparse file's data in GNU's format 1.0. A last, empty part gives the file its size.
fn sparse_map(parts: &[Part], size: u64) -> Vec<u8> {
    let runs = Vec::from_iter(parts.chunk_by(|part, next| part.offset + part.length as u64 == next.offset));
    let mut map = format!("{}\n", runs.len() + 1);
    for run in runs {
        let _ =
            write!(map, "{}\n{}\n", run[0].offset, run.iter().map(|part| part.length as u64).sum::<u64>());
    }

    let mut map = format!("{map}{size}\n0\n").into_bytes();
    map.resize(map.len().next_multiple_of(TAR_BLOCK), 0);
    map
}

/// The records of an extended header.
#[derive(Default)]
struct Records(Vec<u8>);

impl Records {
    /// A record begins with its length, which counts its own digits.
    fn add(&mut self, key: &[u8], value: &[u8]) {
        let digits = |number: usize| number.ilog10() as usize + 1;
        let rest = key.len() + value.len() + 3;
        let length = (rest + digits(rest + digits(rest))).to_string();
        for piece in [length.as_bytes(), b" ", key, b"=", value, b"\n"] {
            self.0.extend_from_slice(piece);
        }
    }

    /// Fills a field of the header, and adds a record if that is too short.
    fn add_name(&mut self, key: &[u8], name: &[u8], field: &mut [u8; MAX_NAME]) {
        let length = name.len().min(MAX_NAME);
        field[..length].copy_from_slice(&name[..length]);
        if length < name.len() {
            self.add(key, name);
        }
    }

    fn add_metadata(&mut self, metadata: &Metadata) {
        let time = match (metadata.modified_secs, metadata.modified_nanos) {
            (0.., 0) => None,
            (secs @ ..0, nanos @ 1..) => Some(format!("-{}.{:09}", -(secs + 1), 1_000_000_000 - nanos)),
            (secs, nanos) => Some(format!("{secs}.{nanos:09}")),
        };
        if let Some(time) = time {
            self.add(b"mtime", time.as_bytes());
        }

        for attribute in &metadata.attributes {
            let mut key = b"SCHILY.xattr.".to_vec();
            for byte in &attribute.name {
                match byte {
                    b'%' => key.extend(b"%25"),
                    b'=' => key.extend(b"%3D"),
                    _ => key.push(*byte),
                }
            }
            self.add(&key, &attribute.value);
        }
    }
}

fn header_of(kind: EntryType, metadata: &Metadata) -> Header {
    let mut header = Header::new_ustar();
    header.set_entry_type(kind);
    header.set_mode(metadata.mode & 0o7777);
    header.set_uid(metadata.user.into());
    header.set_gid(metadata.group.into());
    header.set_mtime(metadata.modified_secs.try_into().unwrap_or(0));
    header.set_size(0);
    header
}

struct Packer<'a> {
    spool: &'a Spool,
    output: &'a mut dyn Write,
    check: &'a dyn Fn() -> Result<()>,
    buffer: Vec<u8>,
}

impl Spool {
    /// Writes `data` as the archive's root, and the files beside it as a project's records.
    pub(in super::super) fn pack(
        &self,
        output: &mut dyn Write,
        check: &dyn Fn() -> Result<()>,
    ) -> Result<()> {
        let mut packer = Packer { spool: self, output, check, buffer: vec![0; BLOCK] };
        let (data, records): (Vec<_>, Vec<_>) = self.root.iter().partition(|(name, _)| *name == b"data");
        for (_, node) in data {
            packer.add(b".", node)?;
        }
        for (name, node) in records {
            packer.add(&[RECORD_PREFIX.as_bytes(), name].concat(), node)?;
        }

        output.write_all(&[0; 2 * TAR_BLOCK])?;
        Ok(output.flush()?)
    }

    fn find_metadata(&self, path: &[Vec<u8>]) -> Option<&Metadata> {
        let (name, parents) = path.split_last()?;
        let entries =
            parents.iter().try_fold(&self.root, |entries, parent| match entries.get(parent)? {
                Node::Directory(_, entries) => Some(entries),
                _ => None,
            })?;
        match entries.get(name)? {
            Node::File(metadata, _) => Some(metadata),
            Node::Special(special) => Some(&special.metadata),
            Node::Directory(..) | Node::Link(_) => None,
        }
    }
}

impl Packer<'_> {
    fn add(&mut self, path: &[u8], node: &Node) -> Result<()> {
        (self.check)()?;
        match node {
            Node::Directory(metadata, entries) => {
                let path = [path, b"/"].concat();
                self.begin(header_of(EntryType::Directory, metadata), &path, metadata, Records::default())?;
                entries.iter().try_for_each(|(name, node)| self.add(&[path.as_slice(), name].concat(), node))
            }
            Node::File(metadata, slots) => self.add_file(path, metadata, slots),
            Node::Link(first) => {
                let metadata = self.spool.find_metadata(first).ok_or_else(out_of_order)?;
                let target = [b"./".to_vec(), first[1..].join(&b'/')].concat();
                self.add_without_data(path, metadata, Some(EntryType::Link), &target, 0)
            }
            Node::Special(file) => {
                self.add_without_data(path, &file.metadata, None, &file.target, file.device)
            }
        }
    }

    fn add_without_data(
        &mut self,
        path: &[u8],
        metadata: &Metadata,
        kind: Option<EntryType>,
        target: &[u8],
        device: u64,
    ) -> Result<()> {
        let file_kind = match FileType::from_raw_mode(metadata.mode) {
            // An archive can't have one.
            FileType::Socket => return Ok(()),
            FileType::Symlink => EntryType::Symlink,
            FileType::CharacterDevice => EntryType::Char,
            FileType::BlockDevice => EntryType::Block,
            _ => EntryType::Fifo,
        };
        let mut header = header_of(kind.unwrap_or(file_kind), metadata);
        header.set_device_major(rustix::fs::major(device))?;
        header.set_device_minor(rustix::fs::minor(device))?;

        let mut records = Records::default();
        records.add_name(b"linkpath", target, &mut header.as_old_mut().linkname);
        Ok(self.begin(header, path, metadata, records)?)
    }

    fn add_file(&mut self, path: &[u8], metadata: &Metadata, slots: &[Slot]) -> Result<()> {
        let parts = parts_of(slots, metadata.size);
        let bytes: u64 = parts.iter().map(|part| part.length as u64).sum();

        let mut records = Records::default();
        let mut map = Vec::new();
        if bytes < metadata.size {
            map = sparse_map(&parts, metadata.size);
            records.add(b"GNU.sparse.major", b"1");
            records.add(b"GNU.sparse.minor", b"0");
            records.add(b"GNU.sparse.name", path);
            records.add(b"GNU.sparse.realsize", metadata.size.to_string().as_bytes());
        }

        // A reader that doesn't know the format must not take the map and the parts for the file.
        let stand_in = format!("./GNUSparseFile.0/{}", parts.first().map_or(0, |part| part.start));
        let path = if map.is_empty() { path } else { stand_in.as_bytes() };
        let mut header = header_of(EntryType::Regular, metadata);
        header.set_size(map.len() as u64 + bytes);
        self.begin(header, path, metadata, records)?;
        self.output.write_all(&map)?;

        for part in parts {
            (self.check)()?;
            let data = &mut self.buffer[..part.length];
            self.spool.file.read_exact_at(data, part.start)?;
            self.output.write_all(data)?;
        }
        Ok(self.pad(bytes)?)
    }

    /// Writes the headers of an entry.
    fn begin(
        &mut self,
        mut header: Header,
        path: &[u8],
        metadata: &Metadata,
        mut records: Records,
    ) -> io::Result<()> {
        records.add_name(b"path", path, &mut header.as_old_mut().name);
        records.add_metadata(metadata);
        if !records.0.is_empty() {
            let mut extended = header_of(EntryType::XHeader, &Metadata::default());
            // BusyBox takes a header without a name for the end.
            extended.set_path("PaxHeader")?;
            extended.set_size(records.0.len() as u64);
            extended.set_cksum();
            self.output.write_all(extended.as_bytes())?;
            self.output.write_all(&records.0)?;
            self.pad(records.0.len() as u64)?;
        }

        header.set_cksum();
        self.output.write_all(header.as_bytes())
    }

    fn pad(&mut self, bytes: u64) -> io::Result<()> {
        let excess = usize::try_from(bytes % TAR_BLOCK as u64).unwrap_or_default();
        self.output.write_all(&[0; TAR_BLOCK][..(TAR_BLOCK - excess) % TAR_BLOCK])
    }
}
