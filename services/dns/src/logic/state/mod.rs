//! Applies the master's events to the tables and keeps the DNS records up to date.

use core::net::IpAddr;
use std::collections::BTreeSet;

use discovery::Directory as Tables;
use discovery::logic::{Changes, Event};
use model::{Instant, Moment, Timestamp};

use super::directory::{Directory, Row};
use super::rules::Rules;
use super::zone::{Record, Zone};

/// The tables with their records.
#[derive(Clone, Debug)]
pub struct State {
    tables: discovery::logic::State,
    directory: Directory,
}

impl State {
    pub fn new(rules: Rules) -> State {
        State { tables: discovery::logic::State::default(), directory: Directory::new(rules) }
    }

    /// The tables and records for readers.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// When [`Event::Timer`] is due; none if no timer is needed.
    pub fn next_wakeup(&self) -> Option<Instant> {
        self.tables.next_wakeup()
    }

    /// Host names that have to be resolved.
    pub fn hosts(&self) -> BTreeSet<&str> {
        let hosts = self.directory.tables.frameworks().map(|(_, framework)| framework.host.as_str());
        let hosts = hosts.chain(self.directory.masters());
        hosts.filter(|host| !host.is_empty() && host.parse::<IpAddr>().is_err()).collect()
    }

    pub fn step(&mut self, now: Moment, event: Event) {
        self.apply(now, [event]);
    }

    /// Applies events, and then changes the records of all changed rows.
    pub fn apply(&mut self, now: Moment, events: impl IntoIterator<Item = Event>) {
        events.into_iter().for_each(|event| self.tables.step(now.instant, event));
        let changes = self.tables.take_changes();
        if changes.is_empty() {
            return;
        }
        let tables = self.tables.directory().clone();
        let has_new_names = changes.is_everything || changes.virtual_addresses;
        if changes.is_everything {
            self.directory.tables = tables;
            self.directory.zone = self.directory.whole_zone();
        } else {
            let rows = affected_rows(changes, &tables);
            self.change(&rows, |directory| directory.tables = tables);
        }
        if has_new_names {
            self.directory.virtual_zone = Zone::new(self.directory.virtual_records());
        }
        self.set_serial(now);
    }

    /// Sets the addresses of a master's or framework's host name.
    pub fn set_host(&mut self, now: Moment, host: String, addresses: Vec<IpAddr>) {
        let frameworks = self.directory.tables.frameworks().filter(|(_, framework)| framework.host == host);
        let mut rows: BTreeSet<Row> = frameworks.map(|(id, _)| Row::Framework(id.clone())).collect();
        if self.directory.masters().any(|master| master == host) {
            rows.insert(Row::Masters);
        }
        self.change(&rows, |directory| _ = directory.hosts.insert(host, addresses));
        self.set_serial(now);
    }

    /// Sets the hosts of the masters in the election.
    pub fn set_candidates(&mut self, now: Moment, hosts: Vec<String>) {
        self.change(&BTreeSet::from([Row::Masters]), |directory| directory.candidates = hosts.into());
        self.set_serial(now);
    }

    /// Mesos-DNS: the serial number of the zone is the time of its last change.
    fn set_serial(&mut self, now: Moment) {
        self.directory.serial = u32::try_from(now.wall.since(Timestamp::ZERO).as_secs()).unwrap_or(u32::MAX);
    }

    /// Changes the tables, and the records of the rows that depend on the change.
    fn change(&mut self, rows: &BTreeSet<Row>, change: impl FnOnce(&mut Directory)) {
        let directory = &mut self.directory;
        let before = records_of(directory, rows);
        change(directory);
        let after = records_of(directory, rows);
        if before != after {
            // Records are added before old ones are removed: in the other order an unchanged name would disappear for a
            // moment.
            after.into_iter().for_each(|(rank, record)| directory.zone.of_rank(rank).add(record));
            before.iter().for_each(|(rank, record)| directory.zone.of_rank(*rank).remove(record));
        }
    }
}

/// The rows whose records may have changed. Those of a task depend on its agent and framework, too.
fn affected_rows(changes: Changes, tables: &Tables) -> BTreeSet<Row> {
    let mut rows: BTreeSet<Row> = changes.tasks.into_iter().map(Row::Task).collect();
    for id in changes.agents {
        rows.extend(tables.tasks_on(&id).cloned().map(Row::Task));
        rows.insert(Row::Agent(id));
    }
    for id in changes.frameworks {
        rows.extend(tables.tasks_of(&id).map(|(key, _)| Row::Task(key.clone())));
        rows.insert(Row::Framework(id));
    }
    rows
}

/// The records of some rows, each with its rank.
fn records_of(directory: &Directory, rows: &BTreeSet<Row>) -> Vec<(usize, Record)> {
    rows.iter().flat_map(|row| std::iter::repeat(directory.rank(row)).zip(directory.records(row))).collect()
}

#[cfg(test)]
mod tests;
