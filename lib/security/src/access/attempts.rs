//! What a refusal says that the client has tried.

use super::Action;

impl Action {
    /// Completes "… is not allowed to". A route that borrows an action for another purpose gives its own words to
    /// [`Denied::attempting`](super::Denied::attempting).
    pub(super) const fn attempt(self) -> &'static str {
        use Action as A;
        match self {
            A::RegisterFramework => "run tasks in this role",
            A::RunTask => "run this task",
            A::TeardownFramework => "stop this framework",
            A::ReserveResources => "reserve these resources",
            A::UnreserveResources => "release this reservation",
            A::CreateVolume => "create this volume",
            A::DestroyVolume => "delete or replace this volume",
            A::ResizeVolume => "resize this volume",
            A::CreateBlockDisk | A::CreateMountDisk => "create this disk",
            A::DestroyBlockDisk | A::DestroyMountDisk | A::DestroyRawDisk => "destroy this disk",
            A::GetQuota => "view this quota",
            A::UpdateQuota => "change quotas",
            A::UpdateWeight => "change weights",
            A::ViewRole => "view these resources",
            A::GetEndpoint => "use this endpoint",
            A::ViewFramework => "view this framework",
            A::ViewTask => "view this task",
            A::ViewExecutor => "view this executor",
            A::ViewContainer | A::ViewStandalone => "view this container",
            A::AccessSandbox => "read this task's logs and files",
            A::LaunchNestedAsUser | A::LaunchNestedUnderParent => "start a container in this task",
            A::LaunchSessionAsUser | A::LaunchSessionUnderParent => "run a command in this task",
            A::LaunchStandalone => "start a standalone container",
            A::KillNested | A::KillStandalone => "kill this container",
            A::WaitNested | A::WaitStandalone => "wait for this container",
            A::RemoveNested | A::RemoveStandalone => "remove this container",
            A::AttachInput => "send input to this container",
            A::AttachOutput => "read this container's output",
            A::AccessMesosLog => "read this host's log",
            A::ViewFlags => "view the flags",
            A::SetLogLevel => "change the log level",
            A::RegisterAgent => "register an agent",
            A::UpdateMaintenanceSchedule => "schedule maintenance",
            A::GetMaintenanceSchedule | A::GetMaintenanceStatus => "view maintenance",
            A::StartMaintenance => "start maintenance",
            A::StopMaintenance => "stop maintenance",
            A::DrainAgent => "drain agents",
            A::DeactivateAgent => "deactivate agents",
            A::ReactivateAgent => "reactivate agents",
            A::MarkAgentGone => "remove agents",
            A::ModifyResourceProvider => "change resource providers",
            A::MarkResourceProviderGone => "remove resource providers",
            A::ViewResourceProvider => "view resource providers",
            A::PruneImages => "prune an agent's images",
            A::ViewCluster => "use this cluster",
            A::ViewApp => "view this workload",
            A::EditApp => "deploy or change this workload",
            A::UseService => "open this app's admin page",
            A::ViewServers => "view the cluster's hosts and state",
            A::ManageServers => "administer the cluster",
            A::ChangeNetworks => "change networks",
            A::ViewGrants => "view who has access",
            A::ChangeGrants => "change who has access",
            A::ListSecrets => "list these secrets",
            A::ChangeSecret => "change this secret",
            A::ViewRecord => "read the audit log",
        }
    }
}
