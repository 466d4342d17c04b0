//! The stored records: their keys and their encoding.
//!
//! | key | content |
//! |---|---|
//! | `framework` | the id that the master gave to the framework |
//! | `group/prod_db` | a [`Group`] that has settings of its own, or is empty |
//! | `app/prod_db_pg` | an [`App`] |
//! | `spec/prod_db_pg/1498235975297` | one of its definitions |
//! | `instance/prod_db_pg.<uuid>` | an [`Instance`] |
//! | `reservation/prod_db_pg.<uuid>` | a [`Reservation`] |
//! | `volume-hosts/prod_db_pg` | the [`VolumeHosts`] of an app, also of a deleted one |
//! | `restore` | the [`RestorePoint`], which only `tepui restore` writes |
//! | `survivor/prod_db_pg.<uuid>` | the agent of a task that is newer than the restored backup |
//! | `hold/prod_db_pg` | the [`RestorePause`] of a restored app |
//!
//! Contents are JSON. Keys that are not known yet are ignored, and missing ones have their defaults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::{InstanceId, PathId, Version};
use model::{AgentId, FrameworkId, TaskId};
pub use scheduling::BadRecord;
use scheduling::RestorePoint;
use scheduling::records::{decode, encode, set};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::named_volumes::VolumeHosts;
use super::reservations::{Reservation, ReservationId};
use super::spec::SharedSpec;
use super::state::{App, ConfigId, Goal, Group, Instance};
use super::survivors::RestorePause;

/// A change of one record; `None` removes it.
#[derive(Clone, PartialEq, Debug)]
pub enum RecordChange {
    Framework(FrameworkId),
    Group(PathId, Option<Group>),
    /// A definition. Written before the first record that refers to it, removed after the last.
    Spec(PathId, ConfigId, Option<SharedSpec>),
    App(PathId, Option<Box<App>>),
    Instance(InstanceId, Option<Box<Instance>>),
    Reservation(ReservationId, Option<Box<Reservation>>),
    Survivor(TaskId, Option<AgentId>),
    Hold(PathId, Option<RestorePause>),
    VolumeHosts(PathId, VolumeHosts),
}

impl RecordChange {
    pub fn key(&self) -> String {
        match self {
            RecordChange::Framework(_) => "framework".to_owned(),
            RecordChange::Group(id, _) => format!("group/{}", id.flat()),
            RecordChange::Spec(id, config, _) => format!("spec/{}/{}", id.flat(), config.millis()),
            RecordChange::App(id, _) => format!("app/{}", id.flat()),
            RecordChange::Instance(id, _) => format!("instance/{id}"),
            RecordChange::Reservation(id, _) => format!("reservation/{id}"),
            RecordChange::Hold(id, _) => format!("hold/{}", id.flat()),
            RecordChange::Survivor(task, _) => format!("survivor/{task}"),
            RecordChange::VolumeHosts(id, _) => format!("volume-hosts/{}", id.flat()),
        }
    }

    /// The encoded record; `None` removes it.
    pub fn content(&self) -> Option<Vec<u8>> {
        match self {
            RecordChange::Framework(id) => Some(encode(&id.as_str())),
            RecordChange::Group(_, group) => group.as_ref().map(encode),
            RecordChange::Spec(_, _, spec) => spec.as_deref().map(encode),
            RecordChange::App(_, app) => app.as_deref().map(encode),
            RecordChange::Instance(_, instance) => instance.as_deref().map(encode),
            RecordChange::Reservation(_, reservation) => reservation.as_deref().map(encode),
            RecordChange::Hold(_, hold) => hold.as_ref().map(encode),
            RecordChange::Survivor(_, agent) => agent.as_ref().map(|agent| encode(&agent.as_str())),
            RecordChange::VolumeHosts(_, hosts) => Some(encode(hosts)),
        }
    }
}

/// All stored records, as a new leader reads them.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct StoredState {
    /// This leader's epoch: higher than that of any earlier leader.
    pub epoch: u64,
    pub framework: Option<FrameworkId>,
    pub groups: BTreeMap<PathId, Group>,
    pub specs: BTreeMap<(PathId, ConfigId), SharedSpec>,
    pub apps: BTreeMap<PathId, App>,
    pub instances: BTreeMap<InstanceId, Instance>,
    pub reservations: BTreeMap<ReservationId, Reservation>,
    pub restore_point: Option<RestorePoint>,
    pub survivors: BTreeMap<TaskId, AgentId>,
    pub holds: BTreeMap<PathId, RestorePause>,
    pub volume_hosts: BTreeMap<PathId, VolumeHosts>,
}

impl StoredState {
    /// Decodes stored records. Unknown keys are ignored. Fails if a known record can't be decoded: without it, the
    /// scheduler would kill its tasks.
    pub fn read<'a>(
        epoch: u64,
        records: impl IntoIterator<Item = (&'a str, &'a [u8])>,
    ) -> Result<StoredState, BadRecord> {
        let mut state = StoredState { epoch, ..StoredState::default() };
        for (key, content) in records {
            state.read_one(key, content).map_err(|why| BadRecord { key: key.to_owned(), why })?;
        }
        // A stored goal has only its config. Fill in each goal's definition from its own record.
        for (id, app) in &mut state.apps {
            let rollout = app.rollout.iter_mut().flat_map(|rollout| {
                let replaced = rollout.replaced.as_mut().and_then(|replaced| replaced.goal.as_mut());
                rollout.previous.iter_mut().chain(replaced)
            });
            for goal in app.desired.iter_mut().chain(&mut app.active).chain(rollout) {
                let Some(spec) = state.specs.get(&(id.clone(), goal.config)) else {
                    let why = format!("its definition of {} is missing", goal.config);
                    return Err(BadRecord { key: format!("app/{}", id.flat()), why });
                };
                *goal = Goal { spec: spec.clone(), ..goal.clone() };
            }
        }
        Ok(state)
    }

    fn read_one(&mut self, key: &str, content: &[u8]) -> Result<(), String> {
        let path = |flat: &str| PathId::new(&flat.replace('_', "/"));
        let (kind, name) = key.split_once('/').unwrap_or((key, ""));
        match kind {
            "framework" => self.framework = Some(FrameworkId::new(decode::<String>(content)?)),
            "group" => drop(self.groups.insert(path(name), decode(content)?)),
            "app" => drop(self.apps.insert(path(name), decode(content)?)),
            "spec" => {
                let (app, config) = name.split_once('/').ok_or("its key contains no version")?;
                let config = config.parse().map_err(|_| "its key contains no version")?;
                let spec = SharedSpec::new(decode(content)?);
                self.specs.insert((path(app), ConfigId::from_millis(config)), spec);
            }
            "instance" => {
                let id = InstanceId::of_task(name).ok_or("its key contains no instance")?;
                self.instances.insert(id, decode(content)?);
            }
            "reservation" => {
                let id = ReservationId::of_task(name).ok_or("its key contains no reservation")?;
                self.reservations.insert(id, decode(content)?);
            }
            RestorePoint::KEY => self.restore_point = Some(decode(content)?),
            "hold" => drop(self.holds.insert(path(name), decode(content)?)),
            "survivor" => drop(self.survivors.insert(name.into(), AgentId::new(decode::<String>(content)?))),
            "volume-hosts" => drop(self.volume_hosts.insert(path(name), decode(content)?)),
            _ => {}
        }
        Ok(())
    }

    /// The roles that definitions and reservations name.
    pub fn roles(&self) -> BTreeSet<String> {
        let reserved = self.reservations.values().map(|reservation| reservation.role.clone());
        self.specs.values().filter_map(|spec| spec.role.clone()).chain(reserved).collect()
    }

    pub fn apply(&mut self, change: RecordChange) {
        match change {
            RecordChange::Framework(id) => self.framework = Some(id),
            RecordChange::Group(id, group) => set(&mut self.groups, id, group),
            RecordChange::Spec(id, config, spec) => set(&mut self.specs, (id, config), spec),
            RecordChange::App(id, app) => set(&mut self.apps, id, app.map(|app| *app)),
            RecordChange::Instance(id, instance) => set(&mut self.instances, id, instance.map(|i| *i)),
            RecordChange::Reservation(id, reservation) => {
                set(&mut self.reservations, id, reservation.map(|boxed| *boxed));
            }
            RecordChange::Hold(id, hold) => set(&mut self.holds, id, hold),
            RecordChange::Survivor(task, agent) => set(&mut self.survivors, task, agent),
            RecordChange::VolumeHosts(id, hosts) => drop(self.volume_hosts.insert(id, hosts)),
        }
    }
}

/// Reads when an instance gets its KILL. A stored record may have only a boolean.
pub(super) fn stopping<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Version>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Form {
        Flag(bool),
        Time(Version),
    }
    Ok(match Option::<Form>::deserialize(from)? {
        None | Some(Form::Flag(false)) => None,
        Some(Form::Flag(true)) => Some(Version::default()),
        Some(Form::Time(when)) => Some(when),
    })
}

/// For `#[serde(with = …)]`: serializes a value that several records share in memory as a copy in each of them.
pub(super) mod shared {
    use super::{Arc, Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<T: Serialize, S: Serializer>(value: &Arc<T>, to: S) -> Result<S::Ok, S::Error> {
        (**value).serialize(to)
    }

    pub fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<Arc<T>, D::Error> {
        T::deserialize(from).map(Arc::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_of_earlier_builds_are_read() {
        let agent =
            r#""agent": {"id": "S1", "host": "h"}, "ports": [], "launched": "2017-06-23T16:39:35.297Z""#;
        let read = |more: &str| -> Option<Version> {
            let text = format!(r#"{{"config": "2017-06-23T16:39:35.297Z", {agent}{more}}}"#);
            serde_json::from_str::<Instance>(&text).unwrap().stopping
        };
        assert_eq!([read(""), read(r#", "stopping": false"#)], [None, None]);
        assert_eq!(read(r#", "stopping": true"#), Some(Version::default()));
        let time = "2017-06-23T16:39:40.000Z";
        assert_eq!(read(&format!(r#", "stopping": "{time}""#)), Some(time.parse().unwrap()));
    }
}
