//! The requests of `POST /volumes` that concern backups, restores and moves, with their permissions.

use std::ops::RangeInclusive;
use std::time::Duration;

use http::StatusCode;
use model::Timestamp;
use model::volumes::backups::{BackupOverview, Target};
use model::volumes::operations::{MAX_PARTS, Plan, Source};
use model::volumes::transfers::{Progress, STACK_JOB, Step, Transfer, VolumeRef};
use security::Caller;
use security::access::{AccessRecord, Action, Object, Path, Rights};
use serde_json::json;
use serving::audit;

use super::{Api, ErrorResponse, HttpResult, bad_request, json_response, operator};
use crate::logic::{BackupChange, BackupEntry, Coverage, Occasion, OperatorAction};
use crate::service::{TransferError, Transfers};
use crate::view::ClientView;

const MAX_NAME: usize = 256;
/// The length of restic's ids.
const BACKUP_ID: usize = 64;
/// These commands share their steps, so a refusal names them all.
const REPLACE_DATA: &str = "import, restore or move this volume";
/// As for `--backup_passphrase_file`.
const PASSPHRASE_BYTES: RangeInclusive<usize> = 12..=1024;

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

/// The permissions required to read or replace a volume's data.
fn to_edit(volume: &VolumeRef) -> [(Action, Object); 2] {
    let object = || Object::role(&volume.role);
    [(Action::CreateVolume, object()), (Action::DestroyVolume, Object { name: None, ..object() })]
}

/// Adds a volume's path to the audit entry.
fn audit_volume(volume: &VolumeRef) {
    audit::add_paths([audit::path_of_volume(&volume.role, &volume.name)]);
}

/// Adds the paths of the volumes that a plan reads or replaces to the audit entry.
fn audit_plan(plan: &Plan) {
    for part in &plan.parts {
        audit_volume(&part.volume);
        if let Source::Backup { from, .. } = &part.source {
            audit_volume(from);
        }
    }
}

/// Describes the attempted action, for a permission error.
fn attempt(step: &Step) -> &'static str {
    match step {
        Step::Backup => "back up this volume",
        Step::List => "list this volume's backups",
        Step::Purge | Step::Forget { .. } => "delete this volume's backups",
        Step::Scan | Step::Verify => "check the backup target",
        Step::Accept => "accept this volume's older data",
        Step::Export => "export this volume",
        _ => REPLACE_DATA,
    }
}

/// Validates and authorizes one step of a transfer, starts or polls its job, and returns the progress.
pub(super) async fn transfer(api: &Api, mut transfer: Transfer, caller: Caller) -> HttpResult {
    let volume = transfer.volume.clone();
    if !volume.is_valid() || transfer.job.len() > MAX_NAME {
        return Err(bad_request("The volume or the name of the job is invalid"));
    }

    audit::set_target([format!("{} {volume}", json!(transfer.step))]);
    audit_volume(&volume);
    if let Step::Fetch { from, .. } = &transfer.step {
        audit_volume(from);
    }

    // Job names are rewritten, so that clients can't cancel the master's jobs and viewers can't take others' job names.
    let is_list = transfer.step == Step::List;
    let occasion = if transfer.job == STACK_JOB { Occasion::Stack } else { Occasion::Volume };
    transfer.job = match transfer.step {
        Step::List => "list".to_owned(),
        // A job that is still uploading has an earlier copy, so each command gets its own.
        Step::Backup => format!("client-backup-{}", transfer.request),
        _ => format!("client-{}", transfer.job),
    };

    let permissions = required_permissions(&transfer.step, &volume)?;
    let policy = api.policy();
    let rights = policy.rights(caller.subject());
    let allowed = permissions.iter().try_for_each(|(action, object)| rights.require(*action, object));
    allowed.map_err(|denied| denied.attempting(attempt(&transfer.step)))?;

    let service = service(api);
    let is_admin = rights.may(Action::ChangeGrants, &Object::role(&volume.role));
    match transfer.step {
        Step::Purge if !is_admin => return delay_purge(&service, volume, None, u64::MAX, caller.name).await,
        Step::Forget { id, before_ms } if !is_admin => {
            // An id names its backup whatever the time.
            let before_ms = if id.is_some() { u64::MAX } else { before_ms };
            return delay_purge(&service, volume, id, before_ms, caller.name).await;
        }
        _ => {}
    }

    let progress = if transfer.step == Step::Backup {
        let may_edit =
            |volume: &VolumeRef| to_edit(volume).iter().all(|(action, object)| rights.may(*action, object));
        Box::pin(api.backups.advance(&service, &transfer, occasion, may_edit)).await
    } else {
        Box::pin(service.advance(transfer.clone(), Vec::new())).await
    };
    let mut progress = progress.map_err(refusal)?;
    if transfer.step == Step::Verify && progress.is_new && progress.outcome.is_none() {
        // The client may not wait for the result.
        background::spawn(service.follow(transfer));
    }

    audit::set_is_change(progress.is_new && !is_list);

    redact_progress(&mut progress, &volume, &rights, &policy.grants);
    Ok(json_response(&json!(progress)))
}

/// The permissions that a step requires. Fails if the step is invalid, or reserved for the master.
fn required_permissions(step: &Step, volume: &VolumeRef) -> Result<Vec<(Action, Object)>, ErrorResponse> {
    let permissions = match step {
        Step::List => vec![(Action::ViewRole, Object::role(&volume.role))],
        Step::Scan | Step::Verify => vec![(Action::ManageServers, Object::cluster())],
        Step::Fetch { from, .. } if !from.is_valid() => return Err(bad_request("The source is invalid")),
        Step::Fetch { from, .. } => to_edit(from).into_iter().chain(to_edit(volume)).collect(),
        Step::CopyOrphan { role } if model::Role::new(role.as_str()).is_err() => {
            return Err(bad_request("The role is invalid"));
        }
        // The roles of another cluster say nothing about the owners here.
        Step::CopyOrphan { .. } => {
            to_edit(volume).into_iter().chain([(Action::EditApp, Object::cluster())]).collect()
        }
        Step::Forget { id: Some(id), .. }
            if id.len() != BACKUP_ID || !id.bytes().all(|digit| digit.is_ascii_hexdigit()) =>
        {
            return Err(bad_request("The id of the backup is invalid"));
        }
        Step::Send
        | Step::Receive
        | Step::Reinstall { .. }
        | Step::Retire { .. }
        | Step::Succeed { .. }
        | Step::Prepare { .. }
        | Step::Maintain
        | Step::Survey => {
            return Err(bad_request("Only the master takes this step"));
        }
        _ => Vec::from(to_edit(volume)),
    };
    Ok(permissions)
}

/// Removes the backups, companion volumes and backup lines that the caller may not see.
fn redact_progress(progress: &mut Progress, volume: &VolumeRef, rights: &Rights, grants: &AccessRecord) {
    if !rights.may(Action::EditApp, &Object::cluster()) {
        // Hides the backups of a deleted team. A restore needs the full id, so a later team of the same name can't use them.
        let team = Path::of_role(&volume.role, None).top_level();
        let time = |millis| Timestamp::ZERO + Duration::from_millis(millis);
        for backups in [&mut progress.backups, &mut progress.other_backups] {
            backups.retain(|backup| !grants.is_of_deleted_team(&team, time(backup.time_ms)));
            for backup in backups {
                backup
                    .companions
                    .retain(|other| rights.may(Action::ViewRole, &Object::role(&other.volume.role)));
            }
        }
    }

    if !rights.may(Action::ViewServers, &Object::cluster())
        && let Some(lines) = &mut progress.lines
    {
        lines.clear();
    }
}

/// Schedules a purge instead of running it, for callers who are not admins. The response says when it is due.
async fn delay_purge(
    service: &Transfers,
    volume: VolumeRef,
    id: Option<String>,
    before_ms: u64,
    author: String,
) -> HttpResult {
    let change = BackupChange::DelayPurge { volume: volume.clone(), id: id.clone(), before_ms, author };
    service.record(change).await.map_err(refusal)?;
    let view = service.handle.view().await.map_err(|stopped| refusal(stopped.into()))?;
    let due =
        view.volumes.purges().find(|purge| purge.volume == volume && purge.id == id).map(|purge| purge.due);
    Ok(json_response(&json!(Progress { due, outcome: Some(Ok(String::new())), ..Progress::default() })))
}

fn require_edit(api: &Api, caller: &Caller, volume: &VolumeRef) -> Result<(), ErrorResponse> {
    for (action, object) in to_edit(volume) {
        let allowed = api.policy().require(&caller.subject(), action, &object);
        allowed.map_err(|denied| denied.attempting(REPLACE_DATA))?;
    }
    Ok(())
}

/// Records a change that the caller is allowed to make.
async fn record(api: &Api, change: BackupChange) -> HttpResult {
    service(api).record(change).await.map_err(refusal)?;
    Ok(json_response(&json!({})))
}

pub(super) async fn cancel_purge(api: &Api, volume: VolumeRef, caller: Caller) -> HttpResult {
    audit::set_target([format!("cancel the purge of {volume}")]);
    audit_volume(&volume);
    require_edit(api, &caller, &volume)?;
    record(api, BackupChange::CancelPurges(volume)).await
}

pub(super) async fn give_up(api: &Api, volume: VolumeRef, caller: Caller) -> HttpResult {
    audit::set_target([format!("forget {volume}")]);
    audit_volume(&volume);
    require_edit(api, &caller, &volume)?;
    record(api, BackupChange::GiveUp(volume)).await
}

/// Requires permission to edit every volume that a plan reads or replaces, and the app of its handover.
fn require_plan(api: &Api, caller: &Caller, plan: &Plan) -> Result<(), ErrorResponse> {
    for part in &plan.parts {
        let from = if let Source::Backup { from, .. } = &part.source { Some(from) } else { None };
        [&part.volume]
            .into_iter()
            .chain(from)
            .chain(&part.successor)
            .try_for_each(|volume| require_edit(api, caller, volume))?;
    }
    if let Some(handover) = &plan.handover {
        api.policy().require(&caller.subject(), Action::EditApp, &Object::at(Path::of(&handover.app)))?;
        handover.replaces.iter().try_for_each(|old| require_edit(api, caller, old))?;
    }
    Ok(())
}

/// Authorizes and records the plan of a new operation, and wakes the task that runs operations.
pub(super) async fn begin(api: &Api, plan: Plan, caller: Caller) -> HttpResult {
    let names = plan.parts.iter().take(MAX_PARTS).map(|part| match &part.source {
        Source::Backup { id, .. } => format!("{} {} from the backup {id:.8}", plan.noun(), part.volume),
        Source::Replaced { id, .. } => format!("{} {} from the copy {id:.64}", plan.noun(), part.volume),
        _ => format!("{} {}", plan.noun(), part.volume),
    });
    audit::set_target(names);
    audit_plan(&plan);
    require_plan(api, &caller, &plan)?;
    let response = record(api, BackupChange::Begin { plan, author: caller.name }).await;
    api.operations.begun.notify_one();
    response
}

/// Cancels the operation `id`, which needs the same permissions as beginning it.
pub(super) async fn cancel(api: &Api, id: String, caller: Caller) -> HttpResult {
    let view = api.handle.view().await.map_err(|stopped| refusal(stopped.into()))?;
    let unknown = || ErrorResponse::new(StatusCode::NOT_FOUND, "There is no such operation");
    let plan = view.volumes.operation(&id).map(|operation| operation.plan.clone()).ok_or_else(unknown)?;
    drop(view);
    audit::set_target(plan.parts.iter().map(|part| format!("cancel the {} of {}", plan.noun(), part.volume)));
    audit_plan(&plan);
    require_plan(api, &caller, &plan)?;
    record(api, BackupChange::Cancel { operation: id, author: caller.name }).await
}

pub(super) async fn seal(api: &Api, volume: VolumeRef, caller: Caller) -> HttpResult {
    if !volume.is_valid() || volume.path().is_some() {
        return Err(bad_request("This is not a persistent volume"));
    }
    audit::set_target([format!("seal {volume}")]);
    audit_volume(&volume);
    require_edit(api, &caller, &volume)?;
    service(api).seal(volume).await.map_err(refusal)?;
    Ok(json_response(&json!({})))
}

/// A target, as a client sets it.
#[derive(serde::Deserialize)]
pub(super) struct NewTarget {
    #[serde(flatten)]
    target: Target,
    cluster_passphrase: Option<String>,
}

/// Tests and sets the backup target; `None` removes it. Only for admins, since restic runs as root on every agent.
pub(super) async fn set_target(api: &Api, target: Option<NewTarget>, caller: Caller) -> HttpResult {
    audit::set_target([format!(
        "backup target {}",
        target.as_ref().map_or_else(|| "none".to_owned(), |new| new.target.shown())
    )]);
    audit::add_paths([Path::root()]);
    let allowed = api.policy().require(&caller.subject(), Action::ManageServers, &Object::cluster());
    allowed.map_err(|denied| denied.attempting("set the backup target"))?;
    let stored = match target {
        Some(NewTarget { cluster_passphrase: Some(text), .. }) if !PASSPHRASE_BYTES.contains(&text.len()) => {
            return Err(bad_request("The cluster's passphrase must have 12 to 1024 bytes"));
        }
        Some(new) => {
            Some(service(api).test_target(&new.target, new.cluster_passphrase).await.map_err(refusal)?)
        }
        None => None,
    };
    operator::operate(api, OperatorAction::Backups(BackupChange::Target(stored).into()), caller).await
}

pub(super) async fn set_schedule(api: &Api, path: &str, coverage: Coverage, caller: Caller) -> HttpResult {
    if path.len() > MAX_NAME {
        return Err(bad_request("The path is too long"));
    }
    let path = Path::parse(path).map_err(bad_request)?;
    audit::set_target([format!("backup schedule {path}")]);
    audit::add_paths([path.clone()]);
    operator::operate(api, OperatorAction::Backups(BackupChange::Schedule(path, coverage).into()), caller)
        .await
}

/// The backup settings and statuses of the roles that the client may see. Settings for `/` are shown to everyone.
pub(super) fn overview(view: &ClientView<'_>, grants: &AccessRecord) -> BackupOverview {
    let may_view_role = |role: &str| view.rights.may(Action::ViewRole, &Object::role(role));
    let mut overview =
        BackupOverview { is_rehearsal: view.whole.volumes.is_read_only, ..BackupOverview::default() };

    for backup_entry in view.whole.volumes.backups.values() {
        match &**backup_entry {
            BackupEntry::Target(target) => overview.target = Some(target.url.clone()),
            BackupEntry::FormerSchedule { path, due, .. }
                if path == "/" || may_view_role(path.trim_start_matches('/')) =>
            {
                overview.weakened.insert(path.clone(), *due);
            }
            BackupEntry::Unneeded { path } if path == "/" || may_view_role(path.trim_start_matches('/')) => {
                overview.unneeded.insert(path.clone());
            }
            BackupEntry::Purge(purge) if may_view_role(&purge.volume.role) => {
                overview.purges.push(purge.clone());
            }
            BackupEntry::Schedule { path, schedule, .. }
                if path == "/" || may_view_role(path.trim_start_matches('/')) =>
            {
                overview.schedules.insert(path.clone(), *schedule);
            }
            BackupEntry::Status(status) if may_view_role(&status.volume.role) => {
                overview.statuses.push(status.clone());
            }
            _ => {}
        }
    }

    let teams = grants.team_records.keys().filter(|team| may_view_role(team));
    overview.shares = view.whole.volumes.shares(&view.whole.roles, teams);
    overview
}
