//! The master's records of replicas, and its exchange with their scheduler.
//!
//! A labelled launch creates a record. The master sends the scheduler all records and their changes, and the scheduler
//! repeats a [`Declaration`] until the record meets it. So a lost message or a failover of either side only causes a delay.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wire::v1;
use wire::v1::scheduler::event::Message;

use super::REPLICA_LABEL;
use crate::volumes::read_label;
use crate::{AgentId, Resources, TaskId};

/// The executor id of the MESSAGE calls with declarations, and of the events with updates.
pub const CHANNEL: &str = super::WATCH_LABEL;
/// Maximum number of declarations or records in one message.
pub const MAX_PER_MESSAGE: usize = 500;
/// Maximum length of an app's path, in bytes.
const MAX_APP_BYTES: usize = 1024;
/// Maximum length of a definition's token, a role, an agent's id and a resource's name, in bytes.
const MAX_NAME_BYTES: usize = 256;
/// Maximum number of ports in a [`Need`].
const MAX_PORTS: usize = 4096;
/// Maximum number of scalars, and of roles, in a [`Need`].
const MAX_NAMES: usize = 32;

/// What tells the replicas of an app apart.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Slot {
    /// The replica's number. `Number(0)` sorts before all other slots.
    Number(u32),
    /// The replica's agent, for an app with one instance per agent.
    Agent(AgentId),
}

/// Identifies a replica within its framework.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ReplicaKey {
    /// The app's path.
    pub app: String,
    /// Which of its replicas this is.
    pub slot: Slot,
}

impl ReplicaKey {
    fn is_within_limits(&self) -> bool {
        self.app.len() <= MAX_APP_BYTES
            && !matches!(&self.slot, Slot::Agent(agent) if agent.as_str().len() > MAX_NAME_BYTES)
    }
}

/// The replica that a task runs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Replica {
    /// The replica.
    pub key: ReplicaKey,
    /// A token that changes whenever the root must be fresh. `None` if the replica keeps no root.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub definition: Option<String>,
}

impl Replica {
    /// The task's label.
    pub fn to_label(&self) -> v1::Label {
        v1::Label { key: REPLICA_LABEL.to_owned(), value: serde_json::to_string(self).ok() }
    }

    /// Reads a task's label. `None` if it is missing or invalid.
    pub fn from_labels(labels: Option<&v1::Labels>) -> Option<Replica> {
        read_label::<Option<Replica>>(labels, REPLICA_LABEL).filter(|replica| {
            replica.key.is_within_limits()
                && replica.definition.as_ref().is_none_or(|token| token.len() <= MAX_NAME_BYTES)
        })
    }
}

/// The total that a replica needs. The default stands for the resources of its last task.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Need {
    /// Amounts by the resource's name, in thousandths.
    pub scalars: BTreeMap<String, i64>,
    /// Fixed host ports.
    pub ports: BTreeSet<u64>,
    /// The number of host ports, including the fixed ones.
    pub port_count: usize,
    /// The roles whose reservations it accepts, with `*` for unreserved resources. Empty for all that its role may use.
    pub roles: BTreeSet<String>,
}

impl Need {
    fn is_within_limits(&self) -> bool {
        self.ports.len().max(self.port_count) <= MAX_PORTS
            && self.scalars.len().max(self.roles.len()) <= MAX_NAMES
            && self.scalars.keys().chain(&self.roles).all(|name| name.len() <= MAX_NAME_BYTES)
            && self.scalars.values().all(|amount| *amount >= 0)
    }
}

/// A replica as the registry stores it, so later versions may only add fields.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReplicaRecord {
    /// The replica.
    pub key: ReplicaKey,
    /// The agent of its last task.
    pub agent: AgentId,
    /// That agent's host name.
    pub host: String,
    /// The role of its last task.
    pub role: String,
    /// Its last task.
    pub task: TaskId,
    /// See [`Replica::definition`].
    pub definition: Option<String>,
    /// The id of its kept root.
    pub root: Option<String>,
    /// The resources of its last task, allocated to `role`.
    #[serde(with = "resource_list")]
    pub resources: Resources,
    /// `None` if it has given up its room.
    pub need: Option<Need>,
}

/// Whether a replica's agent takes tasks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AgentStanding {
    /// It does.
    Open,
    /// It is disconnected, silent or not back after a failover, or has reported that it can't run tasks for now.
    Away,
    /// It is deactivated, drained or incompatible.
    Closed,
    /// The master has marked it unreachable.
    Unreachable,
}

/// A record, and what the master derives from it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReplicaState {
    /// The record.
    pub record: ReplicaRecord,
    /// The part of its room that no task uses. Its next launch may use this in addition to an offer.
    #[serde(with = "resource_list")]
    pub held: Resources,
    /// Whether `held` and the live task together have all that the record asks for.
    pub has_room: bool,
    /// The standing of its agent.
    pub standing: AgentStanding,
    /// Whether its agent is closed, but still lets it return to its hold.
    #[serde(default)]
    pub may_return: bool,
}

/// Changes of a framework's records. The first updates of a subscription have all of them.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaUpdate {
    /// New and changed records.
    pub changed: Vec<ReplicaState>,
    /// Replicas that no longer have a record.
    pub removed: Vec<ReplicaKey>,
    /// All agents whose hosts count as dead at present, although they aren't unreachable yet.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub dead_hosts: BTreeSet<AgentId>,
}

impl ReplicaUpdate {
    /// The MESSAGE event that carries the update.
    pub fn to_message(&self) -> Message {
        Message {
            agent_id: v1::AgentId::default(),
            executor_id: v1::ExecutorId { value: CHANNEL.to_owned() },
            data: serde_json::to_vec(self).expect("an update has only strings as keys").into(),
        }
    }

    /// Parses the update in a MESSAGE event. `None` for other messages; those of executors always name an agent.
    pub fn from_message(message: &Message) -> Option<ReplicaUpdate> {
        if message.executor_id.value != CHANNEL || !message.agent_id.value.is_empty() {
            return None;
        }
        serde_json::from_slice(&message.data).ok()
    }
}

/// What a scheduler wants for a replica.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Want {
    /// The record follows a live task.
    Adopted,
    /// The replica keeps its root, and has this room.
    Room(Need),
    /// The replica keeps only its root.
    Files,
    /// The record goes, with room and root.
    Released,
}

/// An idempotent request of a scheduler.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Declaration {
    /// The replica.
    pub key: ReplicaKey,
    /// The task to adopt. Otherwise the record's task, so that a late declaration doesn't affect a newer launch.
    pub task: TaskId,
    /// The wanted state.
    pub want: Want,
}

impl Declaration {
    /// Whether the declaration would leave the replica's record as it is.
    pub fn is_met(&self, record: Option<&ReplicaRecord>) -> bool {
        let record = record.filter(|record| record.task == self.task);
        match &self.want {
            Want::Adopted => record.is_some(),
            Want::Room(need) => record.is_none_or(|record| record.need.as_ref() == Some(need)),
            Want::Files => record.is_none_or(|record| record.need.is_none()),
            Want::Released => record.is_none(),
        }
    }

    /// The data of a MESSAGE call.
    pub fn encode(declarations: &[Declaration]) -> Vec<u8> {
        serde_json::to_vec(declarations).expect("a declaration has only strings as keys")
    }

    /// Parses the data of a MESSAGE call, without the declarations that exceed a limit.
    pub fn decode(data: &[u8]) -> serde_json::Result<Vec<Declaration>> {
        let mut declarations: Vec<Declaration> = serde_json::from_slice(data)?;

        declarations.truncate(MAX_PER_MESSAGE);
        declarations.retain(|declaration| {
            declaration.key.is_within_limits()
                && !matches!(&declaration.want, Want::Room(need) if !need.is_within_limits())
        });
        Ok(declarations)
    }
}

/// Resources as a string with Mesos' JSON, since the generated messages don't implement serde's traits.
mod resource_list {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};
    use wire::{json, v1};

    use crate::Resources;

    pub(super) fn serialize<S: Serializer>(resources: &Resources, to: S) -> Result<S::Ok, S::Error> {
        let mut list = Vec::new();
        json::write_list(&resources.to_wire(), &mut list);
        to.serialize_str(&String::from_utf8_lossy(&list))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Resources, D::Error> {
        let text = String::deserialize(from)?;
        let list = json::list_from_slice::<v1::Resource>(text.as_bytes()).map_err(D::Error::custom)?;
        Resources::from_wire(&list).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declarations_beyond_the_limits_are_dropped() {
        let declaration = |app: &str, port_count| Declaration {
            key: ReplicaKey { app: app.to_owned(), slot: Slot::Number(1) },
            task: TaskId::from("db.1"),
            want: Want::Room(Need { port_count, ..Need::default() }),
        };
        let long = "a".repeat(MAX_APP_BYTES + 1);
        let sent = [declaration("/db", MAX_PORTS), declaration("/db", MAX_PORTS + 1), declaration(&long, 0)];

        assert_eq!(Declaration::decode(&Declaration::encode(&sent)).unwrap(), sent[..1]);
    }

    #[test]
    fn messages_of_executors_are_not_updates() {
        let mut message = ReplicaUpdate::default().to_message();
        assert!(ReplicaUpdate::from_message(&message).is_some());

        message.agent_id.value = "a1".to_owned();
        assert!(ReplicaUpdate::from_message(&message).is_none());
    }
}
