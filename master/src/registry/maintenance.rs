//! Maintenance in an exported registry.

use std::sync::Arc;

use model::{AgentId, Timestamp};
use serde_json::{Value, json};
use wire::{V1Message, v1};

use crate::logic::{Deactivation, Drain, DrainPhase, MaintenanceRecords, Schedule};

fn value_of(message: &impl V1Message) -> Value {
    serde_json::from_slice(&wire::json::to_vec(message)).unwrap_or_default()
}

fn message_in<T: V1Message>(value: &Value) -> Result<T, String> {
    wire::json::from_slice(value.to_string().as_bytes()).map_err(|error| format!("maintenance: {error}"))
}

pub(super) fn to_json(records: &MaintenanceRecords) -> Value {
    let agent = |(id, deactivation): (&AgentId, &Arc<Deactivation>)| {
        let drain = deactivation.drain.map(|drain| {
            json!({"phase": drain.phase.name(), "config": value_of(&drain.config), "micros": drain.since.micros()})
        });
        json!({"id": id.as_str(), "drain": drain})
    };
    json!({
        "schedule": value_of(&records.schedule.to_wire()),
        "down": records.schedule.down_machines().iter().map(value_of).collect::<Vec<_>>(),
        "deactivated": records.deactivated.iter().map(agent).collect::<Vec<_>>(),
    })
}

/// Reads the maintenance of an export. Exports of earlier versions have none.
pub(super) fn from_json(section: &Value) -> Result<MaintenanceRecords, String> {
    if section.is_null() {
        return Ok(MaintenanceRecords::default());
    }
    let list = |name: &str| section[name].as_array().into_iter().flatten();
    let schedule: v1::maintenance::Schedule = message_in(&section["schedule"])?;
    let down: Vec<v1::MachineId> = list("down").map(message_in).collect::<Result<_, _>>()?;
    let schedule = Schedule::new(schedule.windows, &down).map_err(|why| format!("maintenance: {why}"))?;
    let agent = |entry: &Value| {
        let id = super::checked(entry["id"].as_str().ok_or("a deactivated agent has no id")?)?;
        let drain = Some(&entry["drain"]).filter(|drain| !drain.is_null()).map(drain_in).transpose()?;
        Ok((id, Arc::new(Deactivation { drain })))
    };
    let deactivated = list("deactivated").map(agent).collect::<Result<_, String>>()?;
    Ok(MaintenanceRecords { schedule: Arc::new(schedule), deactivated })
}

fn drain_in(drain: &Value) -> Result<Drain, String> {
    let phase =
        drain["phase"].as_str().and_then(DrainPhase::from_name).ok_or("a drain has no known phase")?;
    let since = Timestamp::from_micros(drain["micros"].as_i64().ok_or("a drain has no timestamp")?);
    Ok(Drain { phase, config: message_in(&drain["config"])?, since })
}
