//! Applies changes to one file with the data, and to a tree in memory. That is all that an archive needs, and it spares
//! creating and deleting each file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use super::receiver::{PAGE, out_of_order, write};
use super::sender::is_zero;
use super::{BLOCK, Block, Change, Metadata, SpecialFile};

const _: () = assert!(BLOCK / PAGE <= u32::BITS as usize);

pub(super) type Entries = BTreeMap<Vec<u8>, Node>;

pub(super) enum Node {
    Directory(Metadata, Entries),
    /// With its blocks that have data, by ascending offset.
    File(Metadata, Vec<Slot>),
    /// With the path of the file's first name.
    Link(Vec<Vec<u8>>),
    Special(Box<SpecialFile>),
}

/// Where the spool has a block of a file.
pub(super) struct Slot {
    /// In the file.
    pub(super) offset: u64,
    /// In the spool.
    pub(super) start: u64,
    room: usize,
    /// A bit for each page that isn't zero.
    pub(super) pages: u32,
}

pub(in super::super) struct Spool {
    pub(super) file: File,
    length: u64,
    pub(super) root: Entries,
    /// The directories from below the root to the current one. They return to their parents when they are left.
    directories: Vec<(Vec<u8>, Entries)>,
    open: Option<(Vec<u8>, Vec<Slot>)>,
}

impl Spool {
    pub(in super::super) fn new(staging: &Path) -> io::Result<Spool> {
        let file = File::create_new(staging.join("spool"))?;
        Ok(Spool { file, length: 0, root: Entries::new(), directories: Vec::new(), open: None })
    }

    fn entries(&mut self) -> &mut Entries {
        self.directories.last_mut().map_or(&mut self.root, |(_, entries)| entries)
    }

    pub(in super::super) fn apply(&mut self, change: Change) -> io::Result<()> {
        let (name, node) = match change {
            Change::Enter(name) => {
                let known = self.entries().remove(&name);
                let entries =
                    if let Some(Node::Directory(_, entries)) = known { entries } else { Entries::new() };
                self.directories.push((name, entries));
                return Ok(());
            }
            Change::Open(name) => {
                let known = self.entries().remove(&name);
                let slots = if let Some(Node::File(_, slots)) = known { slots } else { Vec::new() };
                self.open = Some((name, slots));
                return Ok(());
            }
            Change::Remove(name) => {
                self.entries().remove(&name);
                return Ok(());
            }
            Change::Write(block) => return self.store(block),
            Change::Clear(offset) => {
                let (_, slots) = self.open.as_mut().ok_or_else(out_of_order)?;
                if let Ok(index) = slots.binary_search_by_key(&offset, |slot| slot.offset) {
                    slots[index].pages = 0;
                }
                return Ok(());
            }
            Change::Ahead(_) | Change::End(_) => return Ok(()),

            Change::Leave(metadata) => {
                let (name, entries) = self.directories.pop().ok_or_else(out_of_order)?;
                (name, Node::Directory(metadata, entries))
            }
            Change::Close(metadata) => {
                let (name, mut slots) = self.open.take().ok_or_else(out_of_order)?;
                slots.retain(|slot| slot.offset < metadata.size);
                slots.shrink_to_fit();
                (name, Node::File(metadata, slots))
            }
            Change::Link(link) => (link.name, Node::Link(link.first)),
            Change::Special(special) => (special.name.clone(), Node::Special(Box::new(special))),
        };

        self.entries().insert(name, node);
        Ok(())
    }

    /// Writes a block of the current file over its earlier version, or else appends it.
    fn store(&mut self, Block { offset, data, .. }: Block) -> io::Result<()> {
        let (_, slots) = self.open.as_mut().ok_or_else(out_of_order)?;
        let index = slots.binary_search_by_key(&offset, |slot| slot.offset).unwrap_or_else(|index| {
            slots.insert(index, Slot { offset, start: 0, room: 0, pages: 0 });
            index
        });
        let slot = &mut slots[index];

        let is_new = slot.room < data.len();
        if is_new {
            // Only aligned pages of zeros become holes.
            slot.start =
                if data.len() > PAGE { self.length.next_multiple_of(PAGE as u64) } else { self.length };
            slot.room = data.len();
            self.length = slot.start + data.len() as u64;
        }

        slot.pages = data.chunks(PAGE).rev().fold(0, |pages, page| (pages << 1) | u32::from(!is_zero(page)));
        write(&self.file, &Block { offset: slot.start, data, is_new }).map(drop)
    }
}
