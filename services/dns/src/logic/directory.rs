//! The cluster's tables with their DNS records. Readers get clones, which are cheap.

use core::net::IpAddr;
use std::sync::Arc;

use discovery::{Directory as Tables, Framework, Task, TaskKey};
use model::endpoints::EndpointStatus;
use model::{AgentId, CowMap, FrameworkId, TaskId};
use routing::claims::{ClaimVerdict, Kind};

use super::records;
use super::rules::Rules;
use super::zone::{Record, Zone};

/// The statuses of tasks that get records, best first. As in [`model::endpoints::serving_status`], a name
/// resolves to the tasks with the best status. Tasks that aren't ready are a last resort, because members of
/// a clustered app must find each other to become ready.
const RANKS: [EndpointStatus; 4] =
    [EndpointStatus::Ready, EndpointStatus::Silent, EndpointStatus::Unreachable, EndpointStatus::NotReady];

/// Key of a table row that has DNS records.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Row {
    Masters,
    Agent(AgentId),
    Framework(FrameworkId),
    Task(TaskKey),
}

/// The cluster's tables, and the zones made from them.
#[derive(Clone, Debug)]
pub struct Directory {
    pub(super) rules: Arc<Rules>,
    pub(super) zone: Zone,
    /// Names of VIPs.
    pub(super) virtual_zone: Zone,
    pub(super) serial: u32,
    pub(super) tables: Tables,
    /// Host names or addresses of the masters in the election.
    pub(super) candidates: Arc<[String]>,
    /// Resolved addresses of masters and frameworks that are known by host name.
    pub(super) hosts: CowMap<String, Vec<IpAddr>>,
}

/// A running task with its records.
#[derive(Clone, Debug)]
pub struct NamedTask<'a> {
    pub id: &'a TaskId,
    pub name: &'a str,
    pub records: Vec<Record>,
}

impl Directory {
    pub(super) fn new(rules: Rules) -> Directory {
        let zone = Zone::new(records::of_name_server(&rules));
        Directory {
            rules: Arc::new(rules),
            zone,
            virtual_zone: Zone::default(),
            serial: 0,
            tables: Tables::default(),
            candidates: Arc::default(),
            hosts: CowMap::new(),
        }
    }

    /// Whether a master has ever sent its state. Before that, a missing name doesn't mean that it doesn't exist.
    pub fn is_known(&self) -> bool {
        self.tables.is_known()
    }

    /// The cluster's tables.
    pub fn tables(&self) -> &Tables {
        &self.tables
    }

    pub fn zone(&self) -> &Zone {
        &self.zone
    }

    /// Serial number of the zone: time of the last change, in seconds since 1970.
    pub fn serial(&self) -> u32 {
        self.serial
    }

    /// All frameworks by name, each with its running tasks.
    pub fn frameworks(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = NamedTask<'_>>)> {
        self.tables.frameworks().map(move |(id, framework)| (framework.name.as_str(), self.tasks_of(id)))
    }

    fn tasks_of(&self, framework: &FrameworkId) -> impl Iterator<Item = NamedTask<'_>> + use<'_> {
        let tasks = self.tables.tasks_of(framework).filter(|(_, task)| self.rank_of(task).is_some());
        tasks.map(move |(key, task)| NamedTask {
            id: &key.1,
            name: &task.name,
            records: self.records(&Row::Task(key.clone())),
        })
    }

    /// Keys of all rows that have records.
    pub(super) fn rows(&self) -> impl Iterator<Item = Row> {
        let agents = self.tables.agents().map(|(id, _)| Row::Agent(id.clone()));
        let frameworks = self.tables.frameworks().map(|(id, _)| Row::Framework(id.clone()));
        let tasks = self.tables.tasks().map(|(key, _)| Row::Task(key.clone()));
        [Row::Masters].into_iter().chain(agents).chain(frameworks).chain(tasks)
    }

    /// Builds a zone with the records of all rows and of this server.
    pub(super) fn whole_zone(&self) -> Zone {
        let (best_rows, fallback_rows): (Vec<Row>, Vec<Row>) =
            self.rows().partition(|row| self.rank(row) == 0);
        let server_records = records::of_name_server(&self.rules);
        let mut zone =
            Zone::new(best_rows.iter().flat_map(|row| self.records(row)).chain(server_records).collect());
        for row in fallback_rows {
            self.records(&row).into_iter().for_each(|record| zone.of_rank(self.rank(&row)).add(record));
        }
        zone
    }

    /// The rank of a row's records: see [`Zone::of_rank`].
    pub(super) fn rank(&self, row: &Row) -> usize {
        let Row::Task(key) = row else { return 0 };
        self.tables.task(key).and_then(|task| self.rank_of(task)).unwrap_or_default()
    }

    /// The position of the task's status in `RANKS`; `None` if that status gets no records.
    fn rank_of(&self, task: &Task) -> Option<usize> {
        let status = self.tables.endpoint(task).status;
        RANKS.iter().position(|ranked| *ranked == status)
    }

    /// The records of all named VIPs.
    pub(super) fn virtual_records(&self) -> Vec<Record> {
        let named = self.tables.virtual_addresses().iter();
        named.map(|(name, address)| records::of_virtual_address(name, *address)).collect()
    }

    /// The hosts of all masters. Mesos-DNS: those in ZooKeeper get names, the leader first. They replace the configured
    /// ones there, whereas here these keep their numbers.
    pub(super) fn masters(&self) -> impl Iterator<Item = &str> {
        self.rules.masters.iter().chain(self.candidates.iter()).map(String::as_str)
    }

    /// The addresses of a host that is given by address or by name. Empty while the name isn't resolved.
    fn addresses_of(&self, host: &str) -> Vec<IpAddr> {
        match host.parse() {
            Ok(address) => vec![address],
            Err(_) => self.hosts.get(host).map(|addresses| (**addresses).clone()).unwrap_or_default(),
        }
    }

    /// Derives the records of a row from the tables.
    pub(super) fn records(&self, row: &Row) -> Vec<Record> {
        self.try_records(row).unwrap_or_default()
    }

    /// Returns a framework if it owns its DNS name.
    fn named_framework(&self, id: &FrameworkId) -> Option<&Framework> {
        self.tables.framework(id).filter(|framework| framework.standing.owns_all(Kind::Framework))
    }

    /// The records of a row; `None` if the row is gone or gets no records.
    fn try_records(&self, row: &Row) -> Option<Vec<Record>> {
        let tables = &self.tables;
        Some(match row {
            Row::Masters => {
                let masters = self.masters().map(|host| self.addresses_of(host));
                records::of_masters(&self.rules, masters, tables.leader()?)
            }
            Row::Agent(id) => records::of_agent(&self.rules, tables.agent(id)?),
            Row::Framework(id) => {
                let framework = self.named_framework(id)?;
                records::of_framework(&self.rules, framework, &self.addresses_of(&framework.host))
            }
            Row::Task(key) => {
                let task = tables.task(key).filter(|task| self.rank_of(task).is_some())?;
                if !ClaimVerdict::read(&task.labels).owns_all(Kind::Dns) {
                    return None;
                }
                let framework = self.named_framework(&key.0)?;
                records::of_task(&self.rules, &key.1, task, &framework.name, tables.endpoint(task).host)
            }
        })
    }
}
