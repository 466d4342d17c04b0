//! Permissions of schedulers and operators. The checks are here, where the calls of all protocols arrive.

use model::docker::NetworkOwner;
use model::{FrameworkId, Role};
use security::Caller;
use security::access::{Action, Denied, Object, Path, Rights, Subject};
use wire::v1;

use super::SubscriptionError;
use super::event::OperatorAction;
use super::maintenance::MaintenanceAction;
use super::state::State;
use super::tables::{Framework, FrameworkSpec, Task};
use super::validate::LaunchContext;

impl Task {
    /// The task as an object of permissions. `framework` is the description of its framework.
    pub fn object(&self, framework: &v1::FrameworkInfo) -> Object {
        let role = self.role().map_or("*", Role::as_str);
        let path = Path::of_task(self.info.labels.as_ref(), role, framework.principal.as_deref());
        Object::user(model::user::of_task(self.info.user.as_deref(), &framework.user), path)
    }
}

impl Framework {
    /// The paths of the framework: one for each role, or that of its principal.
    pub fn paths(&self) -> impl Iterator<Item = Path> {
        // A framework without roles counts as having `*`.
        let roles = self.roles.iter().map(Role::as_str).chain(self.roles.is_empty().then_some("*"));
        roles.map(|role| Path::of_role(role, self.info.principal.as_deref()))
    }
}

/// The caller as a subject, with the principal that its FrameworkInfo claims.
fn scheduler_subject(caller: &Caller, info: &v1::FrameworkInfo) -> Subject {
    Subject { claimed: info.principal.clone(), ..caller.subject() }
}

impl State {
    /// The client that has subscribed a framework.
    pub(super) fn subject_of(&self, framework: &Framework) -> Subject {
        let unknown = || scheduler_subject(&Caller::default(), &framework.info);
        self.access.subscribers.get(&framework.id).cloned().unwrap_or_else(unknown)
    }

    /// Records the client of a subscription, whose rights apply to the framework's calls.
    pub(super) fn record_subscriber(&mut self, framework: &FrameworkId, caller: &Caller) {
        let frameworks = &self.frameworks;
        let subscribers = &mut self.access.subscribers;
        // Entries of removed frameworks are pruned in batches, once they outnumber the frameworks.
        if subscribers.len() > 2 * frameworks.len() {
            subscribers.retain(|id, _| frameworks.contains(id));
        }
        if let Some(row) = frameworks.get(framework) {
            subscribers.insert(framework.clone(), scheduler_subject(caller, &row.info));
        }
    }
}

/// Requires the role `edit` at the paths of a framework and of all its tasks.
pub(super) fn require_control(state: &State, rights: &Rights, framework: &Framework) -> Result<(), Denied> {
    if rights.may(Action::EditApp, &Object::cluster()) {
        return Ok(());
    }
    let tasks = state.tasks.all_of(&framework.id);
    let mut paths = framework.paths().chain(tasks.map(|task| task.object(&framework.info).path));
    paths
        .try_for_each(|path| rights.require(Action::EditApp, &Object::at(path)))
        .map_err(|denied| denied.attempting("control this framework").without_path())
}

/// Checks a SUBSCRIBE: the caller may use the roles, may control the framework if it exists, and is within its team's limit.
pub(super) fn check_subscription(
    state: &State,
    caller: &Caller,
    spec: FrameworkSpec,
) -> Result<FrameworkSpec, SubscriptionError> {
    let subject = scheduler_subject(caller, &spec.info);
    let existing = state.frameworks.named_in(&spec.info);
    let checked = require_roles(state, &subject, &spec).and_then(|()| {
        existing.map_or(Ok(()), |existing| {
            require_control(state, &state.policy.rights(subject.clone()), existing)
        })
    });
    let Err(denied) = checked else {
        return super::team_limits::check_frameworks(state, &subject, &spec)
            .map(|()| spec)
            .map_err(SubscriptionError::Invalid);
    };
    // Mesos: same message.
    let id = spec.info.id.as_ref().map_or("", |id| &id.value);
    let roles = spec.roles.iter().map(Role::as_str).collect::<Vec<_>>().join(", ");
    let message = format!("Not authorized to register framework {id} with roles {{ {roles} }}");
    Err(SubscriptionError::Unauthorized(explained(message, &denied)))
}

/// Requires that a framework may have its roles. Mesos: each role is authorized separately.
pub(super) fn require_roles(state: &State, subject: &Subject, spec: &FrameworkSpec) -> Result<(), Denied> {
    if spec.roles.is_empty() {
        return state.policy.require(subject, Action::ViewCluster, &Object::cluster());
    }
    spec.roles.iter().try_for_each(|role| {
        let object =
            Object::named(role.as_str(), Path::of_role(role.as_str(), spec.info.principal.as_deref()));
        state.policy.require(subject, Action::RegisterFramework, &object)
    })
}

/// Mesos' message for a refusal. It is followed by the reason unless the ACL file decided; that reason is logged.
pub(super) fn explained(text: String, denied: &Denied) -> String {
    if denied.is_by_acls() {
        tracing::info!("{denied}");
        return text;
    }
    let hint = if denied.needs_login { "; start the master with --authenticate_http_frameworks" } else { "" };
    format!("{text}. {denied}{hint}")
}

/// Checks the launch of a task with an offer. The error is the message of its status.
pub(super) fn check_launch(context: LaunchContext<'_>, task: &v1::TaskInfo) -> Result<(), String> {
    let LaunchContext { state, framework, offer, .. } = context;
    let subject = state.subject_of(framework);
    if state.policy.is_open() && subject.scope.is_none() {
        return Ok(());
    }

    let info = &framework.info;
    let path = context.path_of(task);
    let executor_command = task.executor.as_ref().and_then(|executor| executor.command.as_ref());
    // A command without a user runs as its executor's user. Each of the two commands must be allowed.
    let executor_user =
        model::user::of_task(executor_command.and_then(|command| command.user.as_deref()), &info.user);
    let task_user = model::user::of_task(
        task.command.as_ref().and_then(|command| command.user.as_deref()),
        executor_user,
    );

    // The framework may have lost its rights for the role since it subscribed.
    let role_path = Path::of_role(offer.role.as_str(), info.principal.as_deref());
    // A task in another one's network reaches that task's loopback interface and traffic.
    let network_owner = NetworkOwner::of(task.container.as_ref()).map(|owner| Path::of(&owner.app));
    for user in [task_user].into_iter().chain(executor_command.map(|_| executor_user)) {
        let require =
            |at: &Path| state.policy.require(&subject, Action::RunTask, &Object::user(user, at.clone()));
        if let Err(denied) = [&path, &role_path].into_iter().chain(&network_owner).try_for_each(require) {
            // Mesos: same message.
            let text = format!(
                "Principal '{}' no authorized to launch task {} of framework {} under user '{user}'",
                subject.acl_principal().unwrap_or("ANY"),
                task.task_id.value,
                framework.id
            );
            return Err(explained(text, &denied));
        }
    }
    Ok(())
}

/// Checks a call of an operator that changes something.
pub(super) fn check_operator(state: &State, caller: &Caller, action: &OperatorAction) -> Result<(), Denied> {
    let rights = state.policy.rights(caller.subject());
    let require_in_cluster = |action| rights.require(action, &Object::cluster());

    match action {
        OperatorAction::Teardown { framework } => {
            // Mesos: an unknown framework is 400 for every client.
            let Some(row) = state.frameworks.get(framework) else { return Ok(()) };
            let mut objects = row.paths().map(|path| Object { name: row.info.principal.clone(), path });
            let allowed = objects.try_for_each(|object| rights.require(Action::TeardownFramework, &object));
            allowed.map_err(Denied::without_path)?;
            require_control(state, &rights, row)
        }
        OperatorAction::Roles(change) => {
            let is_weight = matches!(change, super::RoleAction::UpdateWeights(_));
            let action = if is_weight { Action::UpdateWeight } else { Action::UpdateQuota };
            change.roles().into_iter().try_for_each(|role| rights.require(action, &Object::role(role)))
        }
        OperatorAction::MarkAgentGone { .. } => require_in_cluster(Action::MarkAgentGone),
        OperatorAction::Maintenance(action) => require_in_cluster(match action {
            MaintenanceAction::UpdateSchedule(_) => Action::UpdateMaintenanceSchedule,
            MaintenanceAction::MachinesDown(_) => Action::StartMaintenance,
            MaintenanceAction::MachinesUp(_) => Action::StopMaintenance,
            MaintenanceAction::Drain { .. } => Action::DrainAgent,
            MaintenanceAction::Deactivate(_) => Action::DeactivateAgent,
            MaintenanceAction::Reactivate(_) => Action::ReactivateAgent,
        }),
        // `operations/permissions.rs` checks its resources when they are parsed.
        OperatorAction::Operation { .. } => require_in_cluster(Action::ViewCluster),
        OperatorAction::Stack(request) => {
            let allowed = rights.require(Action::EditApp, &Object::at(Path::of(&request.name)));
            allowed.map_err(|denied| denied.attempting("change this stack"))
        }
        // `claims/calls.rs` checks each path.
        OperatorAction::Claims(_) => require_in_cluster(Action::ViewCluster),
        OperatorAction::Backups(change) => match &**change {
            // A schedule's retention deletes backups, so changing it needs the permission to destroy volumes.
            super::BackupChange::Schedule(path, _) => {
                let allowed = rights.require(Action::DestroyVolume, &Object::at(path.clone()));
                allowed.map_err(|denied| denied.attempting("change this backup schedule"))
            }
            _ => require_in_cluster(Action::ManageServers),
        },
        OperatorAction::ForgetVolume(volume) => {
            let directory = volume.path.rsplit_once('/').unwrap_or_default().0;
            rights.require(Action::DestroyVolume, &Object::at(Path::of(directory)))
        }
        OperatorAction::Secret(change) => {
            rights.require(Action::ChangeSecret, &Object::at(Path::of(change.path.folder())))
        }
        OperatorAction::Network(_) => require_in_cluster(Action::ChangeNetworks),
        OperatorAction::Grants(request) | OperatorAction::CheckGrants(request) => {
            state.policy.require_change(rights.subject(), &request.change)
        }
        OperatorAction::Team(request) => {
            super::teams::authorize(&state.policy, rights.subject(), &request.change)
        }
    }
}
