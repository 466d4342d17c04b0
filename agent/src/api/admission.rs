//! Admission of exec sessions and of nested and standalone containers: the workload policy and `run_tasks`.
//!
//! A process in a task's container obeys the rules of the task's path and framework, whoever starts it. The checks
//! of the container itself are in `service/containerizer/policy.rs`.

use std::fs;

use http::StatusCode;
use model::ContainerId;
use security::Caller;
use security::access::{Action, Path, Restrictions, Rule};
use wire::v1;

use super::{Api, ErrorResponse, bad_request};
use crate::logic::{Event, View};
use crate::service::{Confinement, ExecutorCall};

/// Maximum number of nested containers of a restricted task. Each has a keeper process outside the task's limits.
const MAX_NESTED: usize = 16;

/// A process that an API call starts.
pub(super) struct NewProcess<'a> {
    /// The parent container; none for a standalone container.
    pub(super) parent: Option<&'a ContainerId>,
    pub(super) command: Option<&'a v1::CommandInfo>,
    /// Whether the process joins its parent, and so inherits the parent's user by default.
    pub(super) is_session: bool,
}

/// Checks a new process and its parent container, and returns the rules for it.
pub(super) fn admit(
    api: &Api,
    view: &View,
    caller: &Caller,
    process: &NewProcess<'_>,
) -> Result<Confinement, ErrorResponse> {
    let workload = process.parent.and_then(|parent| view.workload_of(parent));
    let confinement = match &workload {
        Some(workload) => api.policy().confinement(&workload.paths, workload.framework.principal.as_deref()),
        None => api.policy().confinement(&[Path::root()], caller.principal.as_deref()),
    };
    let confinement = confinement.map_err(|why| ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, &why))?;

    let requested_user =
        process.command.and_then(|command| command.user.as_deref()).filter(|user| !user.is_empty());
    let joined_default_executor =
        workload.as_ref().filter(|workload| process.is_session && workload.is_default_executor);
    if let Some(user) =
        requested_user.or(joined_default_executor.map(|workload| workload.framework.user.as_str()))
    {
        confinement.check_user(user).map_err(forbidden)?;
    }

    if let Some((parent, restrictions)) = process.parent.zip(confinement.restrictions()) {
        let has_user_namespace = check_parent(view, parent, restrictions)?;
        if !process.is_session && view.nested_count(parent) >= MAX_NESTED {
            let violation = format_args!("The task would have more than {MAX_NESTED} nested containers");
            restrictions.require(Rule::BeyondQuota, violation).map_err(forbidden)?;
        }

        // A default executor has an empty root filesystem only if it runs in a user namespace.
        if joined_default_executor.is_some() && !has_user_namespace {
            let violation = "a session in a default executor would expose the host's files";
            restrictions.require(Rule::NoImage, violation).map_err(forbidden)?;
        }
    }

    Ok(confinement)
}

/// Requires that the caller could have deployed a container as `user`. Returns the uids that the name must not resolve to.
///
/// For a task, a session needs the same role as a deployment, so only `run_tasks` is left. It has to allow the caller as well
/// as the framework: credentials for this agent don't show that a scheduler would deploy for their holder.
pub(super) fn admit_other_user(
    api: &Api,
    view: &View,
    caller: &Caller,
    container: &ContainerId,
    user: &str,
) -> Result<Vec<u32>, ErrorResponse> {
    let workload = view.workload_of(container);
    let mut principals = vec![caller.principal.as_deref()];
    match &workload {
        Some(workload) => principals.push(workload.framework.principal.as_deref()),
        None => api.check_action(caller, Action::LaunchStandalone)?,
    }

    Confinement::check_deployers(&api.policy().task_acls(), &principals, user).map_err(forbidden)
}

/// Removes the addresses that a restricted executor reports for its tasks, so that the agent adds the real ones.
/// Otherwise gateway, DNS and VIPs would lead to any address that it names, such as another team's or the loopback one.
pub(super) async fn without_foreign_addresses(api: &Api, mut call: ExecutorCall) -> ExecutorCall {
    let mut statuses: Vec<&mut v1::TaskStatus> = match &mut call.event {
        Some(Event::ExecutorUpdate { status, .. }) => vec![status],
        Some(Event::ExecutorSubscribed { unacknowledged, .. }) => {
            unacknowledged.unacknowledged_updates.iter_mut().map(|update| &mut update.status).collect()
        }
        _ => Vec::new(),
    };
    statuses.retain(|status| status.container_status.is_some());
    let grants = api.policy().now().grants;
    if !statuses.is_empty()
        && !grants.policies.is_empty()
        && let Some(view) = api.context.reader.view().await
    {
        let paths = view.paths_of_executor(&call.framework, &call.executor);
        let mut restrictions = paths.iter().filter_map(|path| grants.restrictions_at(path));
        if restrictions.any(|rules| !rules.allows(Rule::ClusterAccess)) {
            for status in statuses {
                status.container_status = None;
            }
        }
    }
    call
}

/// Refuses a parent that was started before its policy was set or tightened: a new process would share its privileges.
/// Returns whether the parent has its own user namespace.
fn check_parent(
    view: &View,
    id: &ContainerId,
    restrictions: Restrictions<'_>,
) -> Result<bool, ErrorResponse> {
    let running = view.containers.get(id).filter(|parent| parent.is_running());
    let Some(pid) = running.and_then(|parent| parent.pid) else {
        return Err(bad_request(format!("Parent container {id} is not running")));
    };
    let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/user")).ok();
    let has_user_namespace = namespace(&pid.to_string())
        .is_some_and(|parent_namespace| Some(parent_namespace) != namespace("self"));
    let mut verdict = view.check_running(id, restrictions);
    if !has_user_namespace {
        verdict = verdict
            .and_then(|()| restrictions.require(Rule::HostUsers, "the container uses the host's user ids"));
    }
    verdict.map(|()| has_user_namespace).map_err(|violation| {
        forbidden(format!(
            "Container {id} is older than its workload policy: {} (rule {}). Run `tepui apply` for its stack, or restart \
             its task if it has none; `tepui status` says if that isn't enough",
            violation.what, violation.rule
        ))
    })
}

fn forbidden(why: impl ToString) -> ErrorResponse {
    ErrorResponse::new(StatusCode::FORBIDDEN, &why.to_string())
}
