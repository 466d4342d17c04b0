//! `/volumes`: lists the named volumes of all agents, forgets one whose data is out of reach, and copies their data.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use http::{Method, StatusCode};
use model::Moment;
use model::volumes::backups::{Schedule, ShareLimit};
use model::volumes::operations::{Operation, OperationStatus, Plan};
use model::volumes::transfers::{Transfer, VolumeRef};
use model::volumes::{ListedVolume, VolumeList, VolumeRecord};
use security::Caller;
use security::access::{AccessRecord, Action, Object, PATH_LABEL};
use serde::Deserialize;
use serde_json::json;
use serving::clock;

use super::{
    Api, HttpRequest, HttpResult, is_read, not_allowed, operator, query_of, routes, transfers, with_type,
};
use crate::logic::{BackupChange, Coverage, ForgottenVolume, OperatorAction, demand_of};
use crate::view::ClientView;

/// Time after an election within which running agents register and report their volumes.
const REPORT_TIME: Duration = Duration::from_secs(15);

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Change {
    Forget(ForgottenVolume),
    Transfer(Box<Transfer>),
    Seal(VolumeRef),
    Target(Option<transfers::NewTarget>),
    Schedule {
        path: String,
        schedule: Option<Schedule>,
    },
    /// The volumes at this path need no backups.
    Unneeded(String),
    Share {
        team: String,
        limit: ShareLimit,
    },
    /// The id of a line in the backup target, which the cluster is to continue.
    Line(String),
    CancelPurge(VolumeRef),
    GiveUp(VolumeRef),
    Operation(Box<Plan>),
    /// The id of an operation.
    Cancel(String),
    /// The name or address of a removed host whose tasks no longer run.
    HostStopped(String),
    ServerAlive(IpAddr),
}

pub async fn handle(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    routes::need_exact_path(request.uri().path())?;
    if is_read(request.method()) {
        let query = query_of(request.uri());
        if query.get("operation").or(query.get("fence")).is_some() {
            return read_part(api, query.get("operation").map(str::to_owned), caller).await;
        }

        let path = query.get("path").map(str::to_owned);
        let grants = api.policy().grants;
        let now = clock::now();
        return api
            .encode(&api.encoders, caller, move |_, view| {
                let json = serde_json::to_string(&list(view, &grants, path.as_deref(), now))
                    .expect("all keys are strings");
                with_type(StatusCode::OK, wire::media::JSON, json.into())
            })
            .await;
    }
    if request.method() != Method::POST {
        return Err(not_allowed(request.method(), "GET, POST"));
    }

    let example = r#"{"forget": {"path": "/shop/data", "id": "0123456789ab", "agent_id": "ID"}}"#;
    match api.read_json::<Change>(request, example).await? {
        Change::Forget(forget) => {
            serving::audit::set_target([format!("forget {}", forget.path)]);
            serving::audit::add_paths([security::access::Path::of(&forget.path)]);
            operator::operate(api, OperatorAction::ForgetVolume(forget.into()), caller).await
        }
        Change::Transfer(transfer) => Box::pin(transfers::transfer(api, *transfer, caller)).await,
        Change::Seal(volume) => Box::pin(transfers::seal(api, volume, caller)).await,
        Change::Target(target) => Box::pin(transfers::set_target(api, target, caller)).await,
        Change::Schedule { path, schedule } => {
            transfers::set_schedule(
                api,
                &path,
                schedule.map_or(Coverage::Inherited, Coverage::Schedule),
                caller,
            )
            .await
        }
        Change::Unneeded(path) => transfers::set_schedule(api, &path, Coverage::Unneeded, caller).await,
        Change::CancelPurge(volume) => Box::pin(transfers::cancel_purge(api, volume, caller)).await,
        Change::GiveUp(volume) => Box::pin(transfers::give_up(api, volume, caller)).await,
        Change::Operation(plan) => Box::pin(transfers::begin(api, *plan, caller)).await,
        Change::Cancel(id) => Box::pin(transfers::cancel(api, id, caller)).await,
        Change::Share { team, limit } => {
            serving::audit::set_target([format!("backup quota {team}")]);
            serving::audit::add_paths([security::access::Path::of(&team)]);
            change_as_admin(api, BackupChange::Share(team, limit), caller).await
        }
        Change::Line(id) => {
            serving::audit::set_target([format!("backup line {id}")]);
            change_as_admin(api, BackupChange::ChooseLine(id), caller).await
        }
        Change::HostStopped(name) => {
            serving::audit::set_target([format!("stopped host {name}")]);
            change_as_admin(api, BackupChange::HostStopped(name), caller).await
        }
        Change::ServerAlive(address) => {
            change_as_admin(api, BackupChange::ServerAlive(address), caller).await
        }
    }
}

/// Passes a change to the event loop with its caller. Permissions are not checked here.
async fn change_as_admin(api: &Api, change: BackupChange, caller: Caller) -> HttpResult {
    serving::audit::set_default_path(security::access::Path::root());
    operator::operate(api, OperatorAction::Backups(change.into()), caller).await
}

/// Whether the client may view the roles of all volumes of an operation.
fn is_visible(view: &ClientView<'_>, operation: &Operation) -> bool {
    operation
        .plan
        .parts
        .iter()
        .all(|part| view.rights.may(Action::ViewRole, &Object::role(&part.volume.role)))
}

/// Handles the polled queries: `?operation=ID`, or `?fence` if `operation_id` is none.
async fn read_part(api: &Api, operation_id: Option<String>, caller: Caller) -> HttpResult {
    let board = api.operations.clone();
    let open_ports = api.about.config.settings.server_ports.clone().unwrap_or_default();
    api.encode(&api.encoders, caller, move |_, view| {
        let table = &view.whole.volumes;
        let found = match &operation_id {
            Some(id) => table.operation(id).filter(|found| is_visible(view, found)).map(|found| {
                let (bytes, total) = board.progress(id);
                json!(OperationStatus { operation: found.clone(), bytes, total })
            }),
            None => view
                .rights
                .may(Action::ViewServers, &Object::cluster())
                .then(|| json!(table.fence(&open_ports))),
        };
        // What the client may not see is a 404, too. Its body is `null`.
        let status = if found.is_some() { StatusCode::OK } else { StatusCode::NOT_FOUND };
        with_type(status, wire::media::JSON, found.unwrap_or_default().to_string().into())
    })
    .await
}

/// All volumes that the client may see, or the copies of one.
fn list(view: &ClientView<'_>, grants: &AccessRecord, path: Option<&str>, now: Moment) -> VolumeList {
    let table = &view.whole.volumes;
    // This reads all tasks, and each page of the console asks only for the agents that are down.
    let users = std::cell::LazyCell::new(|| users(view));
    let is_shown = |record: &&VolumeRecord| {
        path.is_none_or(|path| record.path == path)
            && view.rights.may(Action::ViewRole, &Object::role(record.role()))
    };
    let row = |record: &VolumeRecord| {
        let users =
            users.get(record.agent_id.as_str()).and_then(|users_by_path| users_by_path.get(&record.path));
        ListedVolume { record: record.clone(), users: users.cloned().unwrap_or_default() }
    };

    let silent = view.agents.iter().filter(|(_, row)| row.link.is_none() || row.silent_since.is_some());
    let down = silent.map(|(id, _)| id).chain(view.recovered.keys()).chain(view.unreachable.keys());
    // Agents whose first inventory is still awaited count as unlisted.
    let new_agents = table.awaited.keys().filter(|id| !table.inventories.contains(*id));
    let new_agents =
        new_agents.filter_map(|id| Some((id.to_string(), view.agents.get(id)?.facts.info.hostname.clone())));

    let mut reverted: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for record in table.reverted() {
        if view.rights.may(Action::ViewRole, &Object::role(&record.volume.role)) {
            reverted.entry(record.agent_id.clone()).or_default().insert(record.volume.name.clone());
        }
    }

    VolumeList {
        reverted,
        mounts_subpaths: true,
        volumes: table.map.all().filter(is_shown).map(row).collect(),
        unlisted: table
            .unlisted
            .iter()
            .map(|(id, host)| (id.to_string(), String::clone(host)))
            .chain(new_agents)
            .collect(),
        backups: Some(transfers::overview(view, grants)),
        operations: Some(
            table
                .operations()
                .filter(|operation| operation.is_running() && is_visible(view, operation))
                .cloned()
                .collect(),
        ),
        removed_writers: if view.rights.may(Action::ViewServers, &Object::cluster()) {
            table.removed_writers().cloned().collect()
        } else {
            Vec::new()
        },
        awaits_scan: table.map.context.awaits_scan,
        expects_reports: now < view.elected + REPORT_TIME,
        down: down.map(ToString::to_string).collect(),
        with_trash: table
            .inventories
            .iter()
            .filter(|(_, inventory)| inventory.has_trash)
            .map(|(id, _)| id.to_string())
            .collect(),
    }
}

/// The apps, jobs and tasks that mount volumes, by agent and path.
fn users<'a>(view: &'a ClientView<'_>) -> BTreeMap<&'a str, BTreeMap<String, BTreeSet<String>>> {
    let mut users: BTreeMap<&str, BTreeMap<String, BTreeSet<String>>> = BTreeMap::new();
    for task in view.tasks.values().chain(view.unreachable_tasks.values()) {
        let framework = view.whole.frameworks.get(&task.framework);
        let Some(demand) =
            framework.and_then(|framework| demand_of(&view.whole.volumes.map, task, framework))
        else {
            continue;
        };
        let has_path =
            task.info.labels.iter().flat_map(|labels| &labels.labels).any(|label| label.key == PATH_LABEL);
        let name = if has_path { demand.workload } else { task.id.to_string() };
        for path in demand.mounts.into_keys() {
            users.entry(task.agent.as_str()).or_default().entry(path).or_default().insert(name.clone());
        }
    }
    users
}
