//! The requests of `POST /volumes` that concern backups, restores and moves, with their permissions.

use std::time::Duration;

use http::StatusCode;
use model::Timestamp;
use model::volumes::backups::{BackupOverview, Schedule, Target};
use model::volumes::transfers::{Replacement, Step, Transfer, VolumeRef};
use security::Caller;
use security::access::{Action, Object, Path};
use serde_json::json;
use serving::audit;

use super::{Api, ErrorResponse, HttpResult, bad_request, json_response, operator};
use crate::logic::{BackupChange, BackupEntry, OperatorAction};
use crate::service::{TransferError, Transfers};
use crate::view::ClientView;

const MAX_NAME: usize = 256;

fn service(api: &Api) -> Transfers {
    Transfers { handle: api.handle.clone(), tunnels: api.tunnels.clone() }
}

fn refusal(error: TransferError) -> ErrorResponse {
    let status = match error {
        TransferError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        TransferError::Refused(_) => StatusCode::CONFLICT,
    };
    ErrorResponse::new(status, &error.to_string())
}

/// What it takes to read or replace a volume's data.
fn to_edit(volume: &VolumeRef) -> [(Action, Object); 2] {
    let object = || Object::role(&volume.role);
    [(Action::CreateVolume, object()), (Action::DestroyVolume, Object { name: None, ..object() })]
}

pub(super) async fn transfer(api: &Api, mut transfer: Transfer, caller: Caller) -> HttpResult {
    let volume = transfer.volume.clone();
    if !volume.is_valid() || transfer.job.len() > MAX_NAME {
        return Err(bad_request("The volume or the name of the job is invalid"));
    }
    audit::set_target([format!("{} {volume}", json!(transfer.step))]);
    // Clients can't cancel the master's jobs, and viewers can't take the names of others.
    let is_list = transfer.step == Step::List;
    transfer.job = if is_list { "list".to_owned() } else { format!("client-{}", transfer.job) };
    let needs = match &transfer.step {
        Step::List => vec![(Action::ViewRole, Object::role(&volume.role))],
        Step::Scan => vec![(Action::ManageServers, Object::cluster())],
        Step::Fetch { from, .. } if !from.is_valid() => return Err(bad_request("The source is invalid")),
        Step::Fetch { from, .. } => to_edit(from).into_iter().chain(to_edit(&volume)).collect(),
        Step::Retire { .. } | Step::Succeed { .. } | Step::Prepare { .. } | Step::Maintain => {
            return Err(bad_request("Only the master takes this step"));
        }
        _ => Vec::from(to_edit(&volume)),
    };
    let policy = api.policy();
    let rights = policy.rights(caller.subject());
    needs.iter().try_for_each(|(action, object)| rights.require(*action, object))?;
    let service = service(api);
    let mut members = Vec::new();
    if transfer.step == Step::Backup {
        members = service.members(&transfer).await.map_err(refusal)?;
        members.retain(|member| {
            to_edit(&member.volume).iter().all(|(action, object)| rights.may(*action, object))
        });
    }
    let mut progress = Box::pin(service.advance(transfer.clone(), members.clone())).await.map_err(refusal)?;
    if transfer.step == Step::Backup && progress.is_new && progress.outcome.is_none() {
        // The client may not wait for the result.
        background::spawn(service.follow(transfer, members));
    }
    audit::set_is_change(progress.is_new && !is_list);
    if !rights.may(Action::EditApp, &Object::cluster()) {
        // A restore needs the full id, so a later team of the same name can't get these.
        let team = Path::of_role(&volume.role, None).top_level();
        let time = |millis| Timestamp::ZERO + Duration::from_millis(millis);
        progress.backups.retain(|backup| !policy.grants.is_of_deleted_team(&team, time(backup.time_ms)));
    }
    Ok(json_response(&json!(progress)))
}

pub(super) async fn replace(api: &Api, all: Vec<Replacement>, caller: Caller) -> HttpResult {
    audit::set_target(all.iter().map(|one| format!("replace {}", one.path)));
    let response = operator::operate(api, OperatorAction::ReplaceVolumes(all.clone()), caller).await?;
    for one in &all {
        service(api).mark_successor(one).await;
        service(api).retire(Some(one.path.as_str())).await;
    }
    Ok(response)
}

pub(super) async fn seal(api: &Api, volume: VolumeRef, caller: Caller) -> HttpResult {
    if !volume.is_valid() || volume.path().is_some() {
        return Err(bad_request("This is not a persistent volume"));
    }
    audit::set_target([format!("seal {volume}")]);
    for (action, object) in to_edit(&volume) {
        api.policy().require(&caller.subject(), action, &object)?;
    }
    service(api).seal(volume).await.map_err(refusal)?;
    Ok(json_response(&json!({})))
}

/// Only for admins, since restic runs as root on every agent.
pub(super) async fn set_target(api: &Api, target: Option<Target>, caller: Caller) -> HttpResult {
    audit::set_target([format!(
        "backup target {}",
        target.as_ref().map_or_else(|| "none".to_owned(), Target::shown)
    )]);
    api.policy().require(&caller.subject(), Action::ManageServers, &Object::cluster())?;
    let stored = match target {
        Some(target) => Some(service(api).test_target(&target).await.map_err(refusal)?),
        None => None,
    };
    operator::operate(api, OperatorAction::Backups(BackupChange::Target(stored).into()), caller).await
}

pub(super) async fn set_schedule(
    api: &Api,
    path: &str,
    schedule: Option<Schedule>,
    caller: Caller,
) -> HttpResult {
    if path.len() > MAX_NAME {
        return Err(bad_request("The path is too long"));
    }
    let path = Path::parse(path).map_err(bad_request)?;
    audit::set_target([format!("backup schedule {path}")]);
    operator::operate(api, OperatorAction::Backups(BackupChange::Schedule(path, schedule).into()), caller)
        .await
}

pub(super) fn overview(view: &ClientView<'_>) -> BackupOverview {
    let sees = |role: &str| view.rights.may(Action::ViewRole, &Object::role(role));
    let mut overview = BackupOverview::default();
    for entry in view.whole.volumes.backups.values() {
        match &**entry {
            BackupEntry::Target(target) => overview.target = Some(target.url.clone()),
            BackupEntry::Schedule { path, schedule, .. }
                if path == "/" || sees(path.trim_start_matches('/')) =>
            {
                overview.schedules.insert(path.clone(), *schedule);
            }
            BackupEntry::Status(status) if sees(&status.volume.role) => {
                overview.statuses.push(status.clone());
            }
            _ => {}
        }
    }
    overview
}
