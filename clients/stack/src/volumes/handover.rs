//! Plans which instance of an app gets restored or moved persistent volumes, and under which names.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use api::{PathId, ReservationId, Uuid};
use client::text::visible;
use client::{AppVolumes, Marathon, Master, Volumes, json_request};
use model::overview::VolumeState;
use model::volumes::operations::{Handover, Part};
use model::volumes::transfers::VolumeRef;
use serde_json::json;

use super::session::Session;
use super::users::retry;
use crate::logic::volumes::records::Records;

api::responses! {
    struct ReplacedList { apps: Vec<ReplacedOfApp> }
    struct ReplacedOfApp { id: String, replaced: BTreeSet<VolumeRef> }
}

/// Seals the volumes that an app has left, so that a Marathon that is restored from an older backup can't use them.
pub async fn seal_replaced(master: &Master, marathon: &Marathon, app: &PathId) -> anyhow::Result<()> {
    let listed: ReplacedList = retry(|| marathon.get("/v2/volumes")).await?;
    for volume in
        listed.apps.into_iter().filter(|entry| entry.id == app.as_str()).flat_map(|entry| entry.replaced)
    {
        master.send(&json_request("/volumes", &json!({"seal": volume})), "seals").await?;
    }
    Ok(())
}

pub fn new_reservation(app: &PathId) -> anyhow::Result<ReservationId> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| anyhow::anyhow!("failed to get random bytes: {error}"))?;
    Ok(ReservationId { app: app.clone(), uuid: Uuid::from_bytes(model::random::uuid_v4(bytes)) })
}

pub async fn fetch_app(marathon: &Marathon, app: &PathId) -> anyhow::Result<AppVolumes> {
    let listed: Volumes = retry(|| marathon.get("/v2/volumes")).await?;
    let found = listed.apps.into_iter().find(|entry| entry.id == app.as_str());
    found.with_context(|| format!("there is no app {app} with persistent volumes; create it first"))
}

/// Gives each persistent volume in `parts` a successor under a new reservation. `instance` is the user's `--instance`.
pub async fn plan(
    session: &Session,
    app: &PathId,
    instance: Option<&str>,
    parts: &mut [Part],
) -> anyhow::Result<Handover> {
    let app_volumes = fetch_app(&session.marathon, app).await?;
    let reservation = new_reservation(app)?;
    let mut parts: Vec<&mut Part> = parts.iter_mut().filter(|part| part.volume.path().is_none()).collect();
    ensure!(app_volumes.names.len() <= parts.len(), "{app} has further volumes, which would start empty");

    let is_single_volume = parts.len() == 1;
    for part in &mut parts {
        // The volume's name is the second of the `#`-separated parts of a persistence id.
        let old_name = part.volume.name.split('#').nth(1);
        let name = app_volumes.names.iter().find(|name| is_single_volume || old_name == Some(name.as_str()));
        let name = name.with_context(|| {
            format!(
                "{app} has the volumes {}; none matches {}",
                visible(&app_volumes.names.join(", ")),
                part.volume
            )
        })?;
        part.successor =
            Some(VolumeRef { role: app_volumes.role.clone(), name: reservation.volume_id(name) });
    }

    let first = &parts[0].volume.name;
    let count = session.marathon.app(app).await?.instances;
    let displaced = choose_displaced(&app_volumes, count, first, instance)?;
    let down = Records::fetch(&session.master()).await?.list.down;
    let is_lost_source = |id: &str, state: VolumeState| {
        state == VolumeState::Lost && parts.iter().any(|part| part.volume.name == id)
    };

    let mut replaces = Vec::new();
    for row in &app_volumes.volumes {
        if displaced == Some(row.instance.as_str()) || is_lost_source(&row.persistence_id, row.state) {
            ensure!(
                !down.contains(&row.agent_id),
                "{} doesn't respond, and may still run {app}; wait for it, or remove it",
                visible(&row.host)
            );
            replaces.push(VolumeRef { role: app_volumes.role.clone(), name: row.persistence_id.clone() });
        }
    }

    Ok(Handover { app: app.to_string(), reservation: reservation.name(), replaces })
}

/// The instance whose volumes are replaced: the named one, that of the volume itself, or else the only one. `None` if the
/// app lacks an instance anyway.
pub fn choose_displaced<'a>(
    app: &'a AppVolumes,
    count: u64,
    volume: &str,
    requested_instance: Option<&str>,
) -> anyhow::Result<Option<&'a str>> {
    if let Some(requested_instance) = requested_instance {
        let found = app.volumes.iter().find(|row| row.instance == requested_instance);
        let row = found.with_context(|| {
            format!("{} has no instance {} with volumes", app.id, visible(requested_instance))
        })?;
        return Ok(Some(&row.instance));
    }

    let rows =
        || app.volumes.iter().filter(|row| ![VolumeState::Lost, VolumeState::Replaced].contains(&row.state));
    if let Some(row) = rows().find(|row| row.persistence_id == volume) {
        return Ok(Some(&row.instance));
    }

    let active: BTreeSet<(&str, &str)> = rows()
        .filter(|row| row.state != VolumeState::Kept)
        .map(|row| (row.instance.as_str(), row.host.as_str()))
        .collect();
    if (active.len() as u64) < count {
        return Ok(None);
    }
    if active.len() < 2 {
        return Ok(active.first().map(|(instance, _)| *instance));
    }

    let choices =
        active.iter().map(|(instance, host)| visible(&format!("--instance={instance} (on {host})")));
    bail!(
        "{} has several instances; choose the one whose data is replaced, usually the newest in `tepui app show`: {}",
        visible(&app.id),
        Vec::from_iter(choices).join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_volumes_displace_an_instance_only_if_none_is_missing() {
        let displaced = |states: &[&str], count, volume, named| {
            let rows = states.iter().enumerate().map(|(index, state)| {
                json!({"instance": format!("i{index}"), "persistence_id": format!("v{index}"), "state": state})
            });
            let app: AppVolumes = client::view(&json!({"id": "/db", "volumes": Vec::from_iter(rows)}));
            choose_displaced(&app, count, volume, named).map(|found| found.map(str::to_owned)).ok()
        };
        let instance = |name: &str| Some(Some(name.to_owned()));
        assert_eq!(displaced(&["in use", "in use"], 2, "v1", None), instance("i1"));
        assert_eq!(displaced(&["in use", "in use"], 2, "v1", Some("i0")), instance("i0"));
        assert_eq!(displaced(&["lost", "in use"], 1, "v0", None), instance("i1"));
        assert_eq!(displaced(&["lost", "in use"], 2, "v0", None), Some(None));
        assert_eq!(displaced(&["in use", "in use"], 2, "other", None), None);
    }
}
