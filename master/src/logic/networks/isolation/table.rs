//! Blocked addresses and open ports. An entry lasts as long as any of its sources has it.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use wire::link;

use super::Source;

/// The team of entries that concern all teams.
pub(super) const ALL_TEAMS: &str = "";
/// Maximum number of unblocked addresses that snapshots repeat, for agents that have missed the change.
const MAX_UNBLOCKED: usize = 10_000;

/// Sorted by team, beginning with the entries for all teams.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Entry {
    Blocked(Ipv4Addr),
    Open(OpenPort),
}

/// As [`link::OpenPort`], but ordered.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OpenPort {
    pub(super) team: String,
    pub(super) address: u32,
    pub(super) port: u16,
    pub(super) is_udp: bool,
    pub(super) gateway: u32,
}

impl Entry {
    fn team(&self) -> &str {
        match self {
            Entry::Blocked(_) => ALL_TEAMS,
            Entry::Open(port) => &port.team,
        }
    }

    /// Adds the entry to a message, or its removal.
    fn write(&self, is_present: bool, message: &mut link::Isolation) {
        match self {
            Entry::Blocked(address) if is_present => message.blocked.push(address.to_bits()),
            Entry::Blocked(address) => message.unblocked.push(address.to_bits()),
            Entry::Open(open) => {
                let list = if is_present { &mut message.opened } else { &mut message.closed };
                list.push(link::OpenPort {
                    address: open.address,
                    port: open.port.into(),
                    udp: open.is_udp,
                    team: open.team.clone(),
                    gateway: open.gateway,
                });
            }
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Table {
    sources: BTreeMap<Source, BTreeSet<Entry>>,
    /// The number of sources of each entry.
    counts: BTreeMap<Entry, usize>,
    /// Entries that have appeared or disappeared since the changes were last taken.
    changed: BTreeSet<Entry>,
    unblocked: BTreeSet<Ipv4Addr>,
}

impl Table {
    pub(super) fn entries_of(&self, source: &Source) -> Option<&BTreeSet<Entry>> {
        self.sources.get(source)
    }

    /// Replaces the entries of a source. An entry counts as changed when it gets its first source or loses its last.
    pub(super) fn set(&mut self, source: Source, entries: BTreeSet<Entry>) {
        let old_entries = self.sources.remove(&source).unwrap_or_default();
        for old in old_entries.difference(&entries) {
            match self.counts.get_mut(old) {
                Some(count) if *count > 1 => *count -= 1,
                _ => {
                    self.counts.remove(old);
                    self.changed.insert(old.clone());
                }
            }
        }
        for new in entries.difference(&old_entries) {
            let count = self.counts.entry(new.clone()).or_default();
            *count += 1;
            if *count == 1 {
                self.changed.insert(new.clone());
            }
        }
        if !entries.is_empty() {
            self.sources.insert(source, entries);
        }
    }

    /// The changes since the last call, by team.
    pub(super) fn take_changes(&mut self) -> BTreeMap<String, link::Isolation> {
        let mut changes: BTreeMap<String, link::Isolation> = BTreeMap::new();
        for entry in take(&mut self.changed) {
            let is_present = self.counts.contains_key(&entry);
            entry.write(is_present, changes.entry(entry.team().to_owned()).or_default());
            match entry {
                Entry::Blocked(address) if is_present => _ = self.unblocked.remove(&address),
                Entry::Blocked(address) => _ = self.unblocked.insert(address),
                Entry::Open(_) => {}
            }
        }
        while self.unblocked.len() > MAX_UNBLOCKED {
            self.unblocked.pop_first();
        }
        changes
    }

    /// Everything that concerns these teams.
    pub(super) fn snapshot(&self, teams: &BTreeSet<String>) -> link::Isolation {
        let mut message = link::Isolation {
            teams: teams.iter().cloned().collect(),
            unblocked: self.unblocked.iter().map(|address| address.to_bits()).collect(),
            opened: self.open_ports(teams),
            ..link::Isolation::default()
        };
        // `Blocked` sorts before `Open`.
        let hosts = self.counts.keys().take_while(|entry| matches!(entry, Entry::Blocked(_)));
        hosts.for_each(|entry| entry.write(true, &mut message));
        message
    }

    /// The ports that are open to these teams.
    pub(super) fn open_ports(&self, teams: &BTreeSet<String>) -> Vec<link::OpenPort> {
        let mut message = link::Isolation::default();
        for team in [ALL_TEAMS].into_iter().chain(teams.iter().map(String::as_str)) {
            // Open ports sort by team first, so this is the smallest entry of the team.
            let first = Entry::Open(OpenPort { team: team.to_owned(), ..OpenPort::default() });
            let entries = self.counts.range(first..).map(|(entry, _)| entry);
            entries
                .take_while(|entry| entry.team() == team)
                .for_each(|entry| entry.write(true, &mut message));
        }
        message.opened
    }
}
