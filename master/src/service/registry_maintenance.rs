//! Records of maintenance in the registry's store. The schedule has a key that no agent id can have, so earlier versions
//! keep it without reading it. A deactivation is a field in the record of its agent.

use std::sync::Arc;

use coordination::RecordChange;
use model::Timestamp;
use wire::v1;

use super::registry_store::{Record, record_change};
use crate::logic::{Deactivation, Drain, DrainPhase, Schedule};

/// Key of the schedule's record. Agent ids have no slash.
const KEY: &str = "maintenance/schedule";

/// Record of the maintenance schedule. Later versions may only add fields.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ScheduleRecord {
    #[prost(message, repeated, tag = "1")]
    windows: Vec<v1::maintenance::Window>,
    #[prost(message, repeated, tag = "2")]
    down: Vec<v1::MachineId>,
}

/// Record of a deactivated agent. Later versions may only add fields.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct DeactivationRecord {
    /// Name of the drain's phase; empty without a drain.
    #[prost(string, tag = "1")]
    phase: String,
    #[prost(message, optional, tag = "2")]
    config: Option<v1::DrainConfig>,
    /// Time of the drain's request, in microseconds since the epoch.
    #[prost(sint64, tag = "3")]
    since: i64,
}

pub(super) fn change_of(schedule: &Schedule) -> RecordChange {
    let record = ScheduleRecord { windows: schedule.to_wire().windows, down: schedule.down_machines() };
    let record = Record { schedule: Some(record), ..Record::default() };
    record_change(KEY.to_owned(), (!schedule.is_empty()).then_some(record))
}

impl ScheduleRecord {
    pub(super) fn into_schedule(self) -> Result<Arc<Schedule>, String> {
        Schedule::new(self.windows, &self.down).map(Arc::new)
    }
}

impl From<&Deactivation> for DeactivationRecord {
    fn from(deactivation: &Deactivation) -> DeactivationRecord {
        deactivation.drain.map_or_else(DeactivationRecord::default, |drain| DeactivationRecord {
            phase: drain.phase.name().to_owned(),
            config: Some(drain.config),
            since: drain.since.micros(),
        })
    }
}

impl From<DeactivationRecord> for Deactivation {
    fn from(record: DeactivationRecord) -> Deactivation {
        let config = record.config.unwrap_or_default();
        let since = Timestamp::from_micros(record.since);
        Deactivation {
            drain: DrainPhase::from_name(&record.phase).map(|phase| Drain { phase, config, since }),
        }
    }
}

#[cfg(test)]
mod tests {
    use coordination::MemoryStore;

    use super::*;
    use crate::logic::{MaintenanceChange, MaintenanceRecords, RegistryOperation, RegistryState};
    use crate::registry::{from_text, to_text};
    use crate::service::registry_store::RegistryStore;

    fn operations() -> Vec<RegistryOperation> {
        let window = br#"{"machine_ids": [{"hostname": "A1"}, {"ip": "10.0.0.2"}],
            "unavailability": {"start": {"nanoseconds": 5}}}"#;
        let down = wire::json::from_slice(br#"{"hostname": "a1"}"#).unwrap();
        let schedule = Schedule::new(vec![wire::json::from_slice(window).unwrap()], &[down]).unwrap();
        let max_grace_period = Some(v1::DurationInfo { nanoseconds: 7 });
        let config = v1::DrainConfig { max_grace_period, mark_gone: Some(true) };
        let drain = Drain { phase: DrainPhase::Moving, config, since: Timestamp::from_micros(9) };
        let admit = |id: &str| {
            let id = v1::AgentId { value: id.to_owned() };
            let info = v1::AgentInfo { id: Some(id.clone()), port: Some(1), ..Default::default() };
            RegistryOperation::Admit((&id).into(), Arc::new(info), None)
        };
        let deactivate = |id: &str, drain| {
            let change = MaintenanceChange::Agent(id.into(), Some(Arc::new(Deactivation { drain })));
            RegistryOperation::ChangeMaintenance(change)
        };
        let mut all: Vec<_> = ["A", "B", "C", "D", "E"].map(admit).into();
        all.extend(["B", "C", "D", "E", "unknown"].map(|id| deactivate(id, None)));
        all.extend([
            deactivate("A", Some(drain)),
            RegistryOperation::ChangeMaintenance(MaintenanceChange::Schedule(Arc::new(schedule))),
            RegistryOperation::MarkUnreachable("B".into(), Arc::default()),
            RegistryOperation::Remove("C".into()),
            RegistryOperation::MarkGone("D".into(), Timestamp::ZERO),
            RegistryOperation::ChangeMaintenance(MaintenanceChange::Agent("E".into(), None)),
        ]);
        all
    }

    #[tokio::test]
    async fn maintenance_is_stored_exported_and_replaced() {
        let (mut store, mut expected) =
            (RegistryStore::new(MemoryStore::default()), RegistryState::default());
        store.lead(0).await.unwrap();
        for operation in operations() {
            expected.apply(&operation);
            store.apply(&[operation]).await.unwrap();
        }
        let found = store.read().await.unwrap().unwrap();
        assert_eq!(found.maintenance, expected.maintenance);
        let deactivated: Vec<_> = found.maintenance.deactivated.keys().map(|id| id.as_str()).collect();
        assert_eq!(deactivated, ["A", "B"]);
        assert_eq!(found.maintenance.schedule.down_machines()[0].hostname(), "A1");
        let imported = from_text(&to_text(&found)).unwrap();
        let none = RegistryState { maintenance: MaintenanceRecords::default(), ..found };
        for (state, expected) in [(&none, &none), (&imported, &expected)] {
            store.replace(state).await.unwrap();
            assert_eq!(store.read().await.unwrap().unwrap().maintenance, expected.maintenance);
        }
    }
}
