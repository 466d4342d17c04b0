//! HTTP responses that list all names. They are written row by row, since a large cluster has a million names.

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde::{Serialize, Serializer};
use serde_json::Value;

use super::described;
use crate::logic::{Data, Directory, NamedTask, Node, Record};

/// Lists all tasks with their names, by framework (`/v1/enumerate`).
pub(super) fn enumeration(directory: &Directory) -> serde_json::Result<Vec<u8>> {
    let frameworks = directory.frameworks().map(|(name, tasks)| {
        let tasks: Box<dyn Iterator<Item = NamedTask<'_>> + '_> = Box::new(tasks);
        FrameworkRow { tasks: Tasks(RefCell::new(tasks)), name }
    });
    serde_json::to_vec(&BTreeMap::from([("frameworks", frameworks.collect::<Vec<_>>())]))
}

#[derive(Serialize)]
struct FrameworkRow<'a> {
    tasks: Tasks<'a>,
    name: &'a str,
}

struct Tasks<'a>(RefCell<Box<dyn Iterator<Item = NamedTask<'a>> + 'a>>);

impl Serialize for Tasks<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let row = |record: &Record| {
            let (rtype, host) = described(&record.data);
            RecordRow { name: record.name.to_string(), host, rtype }
        };
        // This consumes the iterator, so the tasks can be serialized only once.
        serializer.collect_seq(self.0.borrow_mut().by_ref().map(|task| TaskRow {
            name: task.name,
            id: task.id.as_str(),
            records: task.records.iter().map(row).collect(),
        }))
    }
}

#[derive(Serialize)]
struct TaskRow<'a> {
    name: &'a str,
    id: &'a str,
    records: Vec<RecordRow>,
}

#[derive(Serialize)]
struct RecordRow {
    name: String,
    host: String,
    rtype: &'static str,
}

/// Lists the zone's records, with the parts of the configuration that describe the zone (`/v1/axfr`).
pub(super) fn transfer(directory: &Directory, config: &Value) -> serde_json::Result<Vec<u8>> {
    let mut nodes: Vec<_> = directory.zone().iter().collect();
    nodes.sort_unstable_by_key(|(name, _)| *name);
    let names = |select_records: fn(&Node) -> &[(Data, u32)]| Names { nodes: &nodes, select_records };
    serde_json::to_vec(&Transfer {
        ttl: &config["TTL"],
        serial: directory.serial(),
        refresh_seconds: &config["RefreshSeconds"],
        mname: &config["SOAMname"],
        rname: &config["SOARname"],
        domain: &config["Domain"],
        records: [("As", names(Node::a)), ("AAAAs", names(Node::aaaa)), ("SRVs", names(Node::srv))].into(),
    })
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Transfer<'a> {
    #[serde(rename = "TTL")]
    ttl: &'a Value,
    serial: u32,
    refresh_seconds: &'a Value,
    mname: &'a Value,
    rname: &'a Value,
    domain: &'a Value,
    records: BTreeMap<&'static str, Names<'a>>,
}

/// Names with their records of one type.
struct Names<'a> {
    nodes: &'a [(&'a str, &'a Node)],
    select_records: fn(&Node) -> &[(Data, u32)],
}

impl Serialize for Names<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let texts = |records: &[(Data, u32)]| -> Vec<String> {
            records.iter().map(|(data, _)| described(data).1).collect()
        };
        let names = self.nodes.iter().map(|(name, node)| (*name, (self.select_records)(node)));
        let names = names.filter(|(_, records)| !records.is_empty());
        serializer.collect_map(names.map(|(name, records)| (name, texts(records))))
    }
}
