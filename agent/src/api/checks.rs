//! The permission that each route and each call needs. The matches have no default arm, so a new route or call doesn't
//! compile without a check.

use api::labels::DETACHED_RUN;
use http::{Response, Uri};
use model::ContainerId;
use model::audit::RUN_FRAMEWORK_PREFIX;
use runtime::copy;
use security::Caller;
use security::access::{AccessPolicy, Action, Check, Denied, Needs, Object, ObjectKind, Path, Role, Subject};
use serving::refusals::{self, METRICS_ENDPOINT};
use tokio::sync::watch;
use wire::v1::agent::Call;
use wire::v1::agent::call::Type;

use super::routes::{Page, Route};
use super::validate::container_of;
use super::{Api, Body, ErrorResponse, containers};
use crate::config::{READONLY, READWRITE};
use crate::logic::ContainerOwner;

const STATE: Check =
    Check::Filter(&[Action::ViewFramework, Action::ViewTask, Action::ViewExecutor, Action::ViewRole]);
const FILES: Check = Check::Objects(&[Action::AccessSandbox, Action::AccessMesosLog]);
const RUN_VERB: &str = "run a command in";
/// Port forwarding needs all that an interactive command in the container needs.
pub(super) const FORWARD_ACTIONS: &[Action] = &[
    Action::LaunchSessionUnderParent,
    Action::LaunchSessionAsUser,
    Action::AttachOutput,
    Action::AttachInput,
];

impl Route {
    /// The permission that a request needs.
    fn check(self, uri: &Uri) -> Check {
        match self {
            Route::Health | Route::Absent => Check::Open,
            // The handler requires a ticket.
            Route::Images => Check::Open,
            // The handler identifies executors.
            Route::Executor => Check::Login,
            // Any user who may publish a port learns the same by trying.
            Route::Ports => Check::Login,
            Route::Operator => Check::ByCall,
            Route::Audit => serving::audit::route_check(uri),
            Route::Process(page) => page.check(uri, FILES),
            Route::Search | Route::Wait | Route::StoredLogs => FILES,
            Route::Page(Page::State) => STATE,
            Route::Page(Page::Containers | Page::History | Page::Statistics) => {
                Check::Filter(&[Action::ViewContainer])
            }
            Route::Prometheus | Route::Page(Page::Containerizer) => Check::Gate(&[Action::GetEndpoint]),
            Route::Trash | Route::Volumes => Check::Filter(&[Action::ViewRole]),
            Route::ChangeTrash | Route::ChangeVolumes => {
                Check::Objects(&[Action::DestroyVolume, Action::CreateVolume])
            }
            Route::Admission => Check::Objects(&[Action::EditApp]),
            Route::Forward => Check::Objects(FORWARD_ACTIONS),
            Route::Listeners => Check::Objects(&[Action::ViewContainer]),
            Route::Network { takes_name } => Check::Objects(network_actions(takes_name)),
        }
    }

    /// Name of the route in `get_endpoints`, if it has one.
    fn endpoint(self) -> Option<&'static str> {
        match self {
            Route::Process(page) => page.endpoint(),
            Route::Prometheus => Some(METRICS_ENDPOINT),
            Route::Page(Page::Containers) => Some("/containers"),
            Route::Page(Page::History | Page::Statistics) => Some("/monitor/statistics"),
            Route::Page(Page::Containerizer) => Some("/containerizer/debug"),
            _ => None,
        }
    }
}

/// The actions for a test of a container's network. To connect to a named server is like running a command there.
pub(super) fn network_actions(takes_name: bool) -> &'static [Action] {
    if takes_name { &[Action::LaunchSessionUnderParent] } else { &[Action::ViewContainer] }
}

/// The permission that a call needs. Mesos: calls about a container with a parent use the lists for nested ones.
fn call_check(kind: Type, is_nested: bool) -> Check {
    match kind {
        Type::Unknown | Type::GetHealth | Type::GetVersion | Type::GetLoggingLevel => Check::Login,
        Type::GetMetrics => Check::Gate(&[Action::ViewServers]),
        Type::GetFlags => Check::Gate(&[Action::ViewFlags]),
        Type::SetLoggingLevel => Check::Gate(&[Action::SetLogLevel]),
        Type::ListFiles | Type::ReadFile => FILES,
        Type::GetAgent | Type::GetState | Type::GetFrameworks | Type::GetExecutors | Type::GetTasks => STATE,
        Type::GetOperations => Check::Filter(&[Action::ViewRole]),
        Type::GetContainers => Check::Filter(&[Action::ViewContainer, Action::ViewStandalone]),
        Type::GetResourceProviders => Check::Filter(&[Action::ViewResourceProvider]),
        Type::LaunchContainer if !is_nested => Check::Gate(&[Action::LaunchStandalone]),
        Type::WaitContainer if !is_nested => Check::Objects(&[Action::WaitStandalone]),
        Type::KillContainer if !is_nested => Check::Objects(&[Action::KillStandalone]),
        Type::RemoveContainer if !is_nested => Check::Objects(&[Action::RemoveStandalone]),
        Type::LaunchContainer | Type::LaunchNestedContainer => {
            Check::Objects(&[Action::LaunchNestedUnderParent, Action::LaunchNestedAsUser])
        }
        Type::LaunchNestedContainerSession => Check::Objects(&[
            Action::LaunchSessionUnderParent,
            Action::LaunchSessionAsUser,
            Action::AttachOutput,
        ]),
        Type::WaitContainer | Type::WaitNestedContainer => Check::Objects(&[Action::WaitNested]),
        Type::KillContainer | Type::KillNestedContainer => Check::Objects(&[Action::KillNested]),
        Type::RemoveContainer | Type::RemoveNestedContainer => Check::Objects(&[Action::RemoveNested]),
        Type::AttachContainerInput => Check::Objects(&[Action::AttachInput]),
        Type::AttachContainerOutput => Check::Objects(&[Action::AttachOutput]),
        Type::PruneImages => Check::Gate(&[Action::PruneImages]),
        Type::AddResourceProviderConfig
        | Type::UpdateResourceProviderConfig
        | Type::RemoveResourceProviderConfig => Check::Gate(&[Action::ModifyResourceProvider]),
        Type::MarkResourceProviderGone => Check::Gate(&[Action::MarkResourceProviderGone]),
    }
}

/// The user that a call names for its command, if any.
fn command_user(call: &Call, kind: Type) -> Option<&str> {
    let command = match kind {
        Type::LaunchContainer => &call.launch_container.as_ref()?.command,
        Type::LaunchNestedContainer => &call.launch_nested_container.as_ref()?.command,
        Type::LaunchNestedContainerSession => &call.launch_nested_container_session.as_ref()?.command,
        _ => return None,
    };
    command.as_ref()?.user.as_deref().filter(|user| !user.is_empty())
}

/// The verb phrase that precedes the workload's path in the audit log, such as "attach to".
fn verb_of(call: &Call, kind: Type) -> &'static str {
    let command = call.launch_nested_container_session.as_ref().and_then(|call| call.command.as_ref());
    match (kind, command.map(|command| command.arguments.as_slice())) {
        (Type::KillContainer | Type::KillNestedContainer, _) => "kill a container of",
        (Type::RemoveContainer | Type::RemoveNestedContainer, _) => "remove a container of",
        (Type::AttachContainerInput, _) => "attach to",
        (Type::LaunchNestedContainerSession, Some([program, verb, ..]))
            if program == copy::PROGRAM && command.is_some_and(|command| command.value() == program) =>
        {
            if verb == copy::GET {
                "copy files from"
            } else {
                "copy files to"
            }
        }
        _ => RUN_VERB,
    }
}

/// The authorization of a request. A stream is closed when it is revoked.
pub(super) struct Permit {
    policy: watch::Receiver<AccessPolicy>,
    subject: Subject,
    needs: Vec<(Action, Object)>,
}

impl Permit {
    /// Checks all needs against the current policy. A denial names the object's path only if the client may view it.
    fn require(&mut self) -> Result<(), Denied> {
        let policy = self.policy.borrow_and_update().clone();
        self.needs.iter().try_for_each(|(action, object)| {
            policy.require(&self.subject, *action, object).map_err(|denied| {
                if policy.may(&self.subject, Action::ViewApp, object) {
                    denied
                } else {
                    denied.without_path()
                }
            })
        })
    }

    /// Waits until the request is no longer allowed.
    pub(super) async fn revoked(mut self) -> Denied {
        while self.policy.changed().await.is_ok() {
            if let Err(denied) = self.require() {
                tracing::info!("closing a stream: {denied}");
                return denied;
            }
        }
        // The policy's sender is gone, so nothing can revoke the request anymore.
        std::future::pending().await
    }

    /// Breaks off a streaming response when its request is no longer allowed.
    pub(super) fn guard(self, response: Response<Body>) -> Response<Body> {
        serving::revocation::break_off(response, async { drop(self.revoked().await) })
    }
}

impl Api {
    fn refusal(&self, denied: &Denied, realm: &str) -> ErrorResponse {
        refusals::refusal(&self.guard, denied, realm)
    }

    /// Checks the ACL file alone, without the grants.
    fn require_by_acls(&self, caller: &Caller, action: Action, object: &Object) -> Result<(), Denied> {
        let policy = AccessPolicy { acls: self.context.policy.now().acls, ..AccessPolicy::default() };
        policy.require(&Subject { scope: None, ..caller.subject() }, action, object)
    }

    /// Requires what a route needs before its handler runs.
    pub(super) fn check_route(&self, route: Route, uri: &Uri, caller: &Caller) -> Result<(), ErrorResponse> {
        let check = route.check(uri);
        let mut admitted = self.context.policy.now().admit(&caller.subject(), check, route.endpoint());
        if let (Check::Filter(_), Some(endpoint)) = (check, route.endpoint()) {
            // Grants only filter the content of such a page. Only the ACL file can deny access to it.
            let object = Object::named(endpoint, Path::root());
            admitted = admitted.and_then(|()| self.require_by_acls(caller, Action::GetEndpoint, &object));
        }
        admitted.map_err(|denied| self.refusal(&denied, route.realm().unwrap_or(READONLY)))
    }

    /// Counts a request against `--restricted_rate_limit`.
    pub(super) fn admit_restricted(&self, caller: &Caller) -> Result<(), ErrorResponse> {
        self.limits.admit_restricted(|| self.context.policy.now().rights(caller.subject()))
    }

    /// Requires what a valid call needs. For a call about a container the result guards its stream.
    pub(super) async fn check_call(
        &self,
        call: &Call,
        kind: Type,
        caller: &Caller,
    ) -> Result<Permit, ErrorResponse> {
        serving::audit::set_call(kind.as_str_name());
        if kind == Type::AttachContainerOutput {
            serving::audit::set_is_change(false);
        }
        serving::audit::set_target(container_of(call, kind).map(containers::id_of));

        if kind != Type::ReadFile {
            self.admit_restricted(caller)?;
        }

        let container = container_of(call, kind);
        if container.is_none_or(|id| id.parent.is_none()) {
            // Calls about the agent and about standalone containers concern no team.
            serving::audit::set_default_path(Path::root());
        }

        let check = call_check(kind, container.is_some_and(|id| id.parent.is_some()));
        let admitted = self.context.policy.now().admit(&caller.subject(), check, None);
        admitted.map_err(|denied| self.refusal(&denied, READWRITE))?;

        match (check, container) {
            (Check::Objects(actions), Some(id)) => {
                let id = containers::id_of(id);
                let user = command_user(call, kind);
                let permit = self.check_container_to(verb_of(call, kind), caller, &id, actions, user).await?;
                if kind == Type::LaunchNestedContainerSession {
                    self.audit.open_session(caller, id.as_str());
                } else if kind == Type::AttachContainerInput && self.is_own_session(caller, &id).await? {
                    // The session already has an audit entry, and the console sends a request for each keystroke.
                    serving::audit::set_is_change(false);
                }
                Ok(permit)
            }
            _ => self.permit(caller, Vec::new()),
        }
    }

    /// Whether a container is a command that this client has started, or the task of its waiting `tepui run`.
    async fn is_own_session(&self, caller: &Caller, id: &ContainerId) -> Result<bool, ErrorResponse> {
        if self.audit.is_own_session(caller, id.as_str()) {
            return Ok(true);
        }
        let view = self.view(caller).await?;
        let Some(framework) = view.workload_of(id).map(|workload| workload.framework) else {
            return Ok(false);
        };
        let mut labels = framework.labels.iter().flat_map(|list| &list.labels);
        Ok(view.is_task(id)
            && framework.name.starts_with(RUN_FRAMEWORK_PREFIX)
            && framework.principal == caller.principal
            && !labels.any(|label| (label.key.as_str(), label.value()) == DETACHED_RUN))
    }

    /// Requires actions on a container or its sandbox. `user` is that of a new command in it, if the call names one.
    pub(super) async fn check_container(
        &self,
        caller: &Caller,
        id: &ContainerId,
        actions: &[Action],
        user: Option<&str>,
    ) -> Result<Permit, ErrorResponse> {
        self.check_container_to(RUN_VERB, caller, id, actions, user).await
    }

    /// Like [`Api::check_container`], with the verb for the audit log.
    async fn check_container_to(
        &self,
        verb: &str,
        caller: &Caller,
        id: &ContainerId,
        actions: &[Action],
        user: Option<&str>,
    ) -> Result<Permit, ErrorResponse> {
        let view = self.view(caller).await?;
        let owner = view.owner_of(&view.resolve(id), &self.context.policy.now().grants);
        // A container without an executor is checked as if it ran as root, at the root path.
        let objects = match &owner {
            ContainerOwner::Executor(objects) => objects.as_slice(),
            ContainerOwner::Standalone | ContainerOwner::Unknown => &[Object::user("root", Path::root())],
        };

        serving::audit::add_paths(objects.iter().map(|object| object.path.clone()));
        if let (ContainerOwner::Executor(_), Some(object)) = (&owner, objects.first()) {
            serving::audit::set_summary(format!("{verb} {}", object.path));
        }

        let mut needs = Vec::new();
        let is_task = matches!(owner, ContainerOwner::Executor(_));
        let pairs = actions.iter().flat_map(|action| objects.iter().map(|object| (*action, object)));
        for (action, object) in pairs {
            needs.push(match (action, user) {
                (Action::LaunchNestedAsUser | Action::LaunchSessionAsUser, Some(user)) => {
                    (action, Object::user(user, object.path.clone()))
                }
                // A call for standalone containers can also address a task's container. Grants then apply by the task's
                // path.
                _ if is_task && action.row().kind == ObjectKind::Whole => {
                    let allowed = self.require_by_acls(caller, action, object);
                    allowed.map_err(|denied| self.refusal(&denied, READWRITE))?;
                    let only_views = action.row().needs == Needs::InCluster(Role::View);
                    (if only_views { Action::ViewApp } else { Action::EditApp }, object.clone())
                }
                _ => (action, object.clone()),
            });
        }

        // Mesos: 404 for an unknown container, whatever the client may do.
        let is_unknown = matches!(owner, ContainerOwner::Unknown);
        self.permit(caller, needs)
            .map_err(|refusal| if is_unknown { containers::unknown(id) } else { refusal })
    }

    /// Requires an action for the agent as a whole.
    pub(super) fn check_action(&self, caller: &Caller, action: Action) -> Result<(), ErrorResponse> {
        self.permit(caller, vec![(action, Object::cluster())]).map(drop)
    }

    /// Requires each action on its object now, and returns a permit that can watch for their revocation.
    pub(super) fn permit(
        &self,
        caller: &Caller,
        needs: Vec<(Action, Object)>,
    ) -> Result<Permit, ErrorResponse> {
        let mut permit = Permit { policy: self.context.policy.subscribe(), subject: caller.subject(), needs };
        permit.require().map_err(|denied| self.refusal(&denied, READWRITE))?;
        Ok(permit)
    }
}
