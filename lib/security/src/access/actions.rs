//! The table of actions, and the checks of routes.

use super::Role;

/// The kind of objects that an ACL rule names, which decides how a request is matched.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ObjectKind {
    /// Users, principals or endpoints, compared literally.
    Names,
    /// Mesos' roles: `eng/%` covers all below `eng`.
    Roles,
    /// All objects at once: a rule has ANY or NONE.
    Whole,
    /// Mesos has no list for the action, so ACL files don't apply to it.
    Own,
}

/// The grant that an action needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// None: agents register with credentials of their own.
    Nothing,
    /// This role at the path of the object.
    AtPath(Role),
    /// This role for the whole cluster.
    InCluster(Role),
    /// This role at any path.
    Anywhere(Role),
}

/// A row of the table of actions.
#[derive(Clone, Copy, Debug)]
pub struct ActionRow {
    /// Name of the action, which is that of its list in ACL files if Mesos has one.
    pub name: &'static str,
    /// The field of an ACL rule that names the objects.
    pub objects: &'static str,
    pub kind: ObjectKind,
    pub needs: Needs,
}

macro_rules! actions {
    ($($action:ident $name:literal $objects:literal $kind:ident $needs:ident$(($role:ident))?;)*) => {
        /// An action that a client requests.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Action { $($action),* }

        impl Action {
            pub const ALL: &[Action] = &[$(Action::$action),*];

            pub const fn row(self) -> ActionRow {
                match self {
                    $(Action::$action => ActionRow {
                        name: $name,
                        objects: $objects,
                        kind: ObjectKind::$kind,
                        needs: Needs::$needs$((Role::$role))?,
                    }),*
                }
            }
        }
    };
}

actions! {
    RegisterFramework "register_frameworks" "roles" Roles AtPath(Edit);
    RunTask "run_tasks" "users" Names AtPath(Edit);
    TeardownFramework "teardown_frameworks" "framework_principals" Names AtPath(Edit);
    ReserveResources "reserve_resources" "roles" Roles AtPath(Edit);
    UnreserveResources "unreserve_resources" "reserver_principals" Names AtPath(Edit);
    CreateVolume "create_volumes" "roles" Roles AtPath(Edit);
    DestroyVolume "destroy_volumes" "creator_principals" Names AtPath(Edit);
    ResizeVolume "resize_volumes" "roles" Roles AtPath(Edit);
    CreateBlockDisk "create_block_disks" "roles" Roles AtPath(Edit);
    DestroyBlockDisk "destroy_block_disks" "roles" Roles AtPath(Edit);
    CreateMountDisk "create_mount_disks" "roles" Roles AtPath(Edit);
    DestroyMountDisk "destroy_mount_disks" "roles" Roles AtPath(Edit);
    DestroyRawDisk "destroy_raw_disks" "roles" Roles AtPath(Edit);
    GetQuota "get_quotas" "roles" Roles AtPath(View);
    UpdateQuota "update_quotas" "roles" Roles InCluster(Admin);
    UpdateWeight "update_weights" "roles" Roles InCluster(Admin);
    ViewRole "view_roles" "roles" Roles AtPath(View);
    GetEndpoint "get_endpoints" "paths" Names InCluster(View);
    ViewFramework "view_frameworks" "users" Names AtPath(View);
    ViewTask "view_tasks" "users" Names AtPath(View);
    ViewExecutor "view_executors" "users" Names AtPath(View);
    ViewContainer "view_containers" "users" Names AtPath(View);
    AccessSandbox "access_sandboxes" "users" Names AtPath(View);
    LaunchNestedAsUser "launch_nested_containers_as_user" "users" Names AtPath(Edit);
    LaunchNestedUnderParent "launch_nested_containers_under_parent_with_user" "users" Names AtPath(Edit);
    LaunchSessionAsUser "launch_nested_container_sessions_as_user" "users" Names AtPath(Edit);
    LaunchSessionUnderParent "launch_nested_container_sessions_under_parent_with_user" "users" Names AtPath(Edit);
    KillNested "kill_nested_containers" "users" Names AtPath(Edit);
    WaitNested "wait_nested_containers" "users" Names AtPath(View);
    RemoveNested "remove_nested_containers" "users" Names AtPath(Edit);
    AttachInput "attach_containers_input" "users" Names AtPath(Edit);
    AttachOutput "attach_containers_output" "users" Names AtPath(View);
    AccessMesosLog "access_mesos_logs" "logs" Whole InCluster(Admin);
    ViewFlags "view_flags" "flags" Whole InCluster(View);
    SetLogLevel "set_log_level" "level" Whole InCluster(Admin);
    RegisterAgent "register_agents" "agents" Whole Nothing;
    UpdateMaintenanceSchedule "update_maintenance_schedules" "machines" Whole InCluster(Admin);
    GetMaintenanceSchedule "get_maintenance_schedules" "machines" Whole InCluster(View);
    StartMaintenance "start_maintenances" "machines" Whole InCluster(Admin);
    StopMaintenance "stop_maintenances" "machines" Whole InCluster(Admin);
    GetMaintenanceStatus "get_maintenance_statuses" "machines" Whole InCluster(View);
    DrainAgent "drain_agents" "agents" Whole InCluster(Admin);
    DeactivateAgent "deactivate_agents" "agents" Whole InCluster(Admin);
    ReactivateAgent "reactivate_agents" "agents" Whole InCluster(Admin);
    MarkAgentGone "mark_agents_gone" "agents" Whole InCluster(Admin);
    LaunchStandalone "launch_standalone_containers" "users" Whole InCluster(Admin);
    KillStandalone "kill_standalone_containers" "users" Whole InCluster(Admin);
    WaitStandalone "wait_standalone_containers" "users" Whole InCluster(View);
    RemoveStandalone "remove_standalone_containers" "users" Whole InCluster(Admin);
    ViewStandalone "view_standalone_containers" "users" Whole InCluster(View);
    ModifyResourceProvider "modify_resource_provider_configs" "resource_providers" Whole InCluster(Admin);
    MarkResourceProviderGone "mark_resource_providers_gone" "resource_providers" Whole InCluster(Admin);
    ViewResourceProvider "view_resource_providers" "resource_providers" Whole InCluster(View);
    PruneImages "prune_images" "images" Whole InCluster(Admin);
    // Actions that Mesos doesn't have.
    ViewCluster "view_cluster" "" Own Anywhere(View);
    ViewApp "view_apps" "" Own AtPath(View);
    EditApp "edit_apps" "" Own AtPath(Edit);
    UseService "use_services" "" Own AtPath(Edit);
    ViewServers "view_servers" "" Own InCluster(View);
    ManageServers "manage_servers" "" Own InCluster(Admin);
    ChangeNetworks "change_networks" "" Own InCluster(Edit);
    ViewGrants "view_grants" "" Own AtPath(View);
    ChangeGrants "change_grants" "" Own AtPath(Admin);
    ListSecrets "list_secrets" "" Own AtPath(View);
    ChangeSecret "change_secrets" "" Own AtPath(Edit);
    ViewRecord "view_record" "" Own InCluster(Admin);
}

impl Action {
    pub fn named(name: &str) -> Option<Action> {
        Action::ALL.iter().copied().find(|action| action.row().name == name)
    }

    /// Whether ACL files have a list for the action.
    pub fn has_acl(self) -> bool {
        self.row().kind != ObjectKind::Own
    }
}

/// The permission that a route or a call needs. Each has one, by a `match` without a default arm.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Check {
    /// None, not even authentication: the response contains nothing about the cluster.
    Open,
    /// Authentication only.
    Login,
    /// All of these actions for the cluster as a whole, checked before the handler runs.
    Gate(&'static [Action]),
    /// These actions for each object that the request names, checked where the objects are known.
    Objects(&'static [Action]),
    /// The response leaves out objects for which these actions aren't allowed. A client without any role is refused.
    Filter(&'static [Action]),
    /// The check of the call in the body.
    ByCall,
    /// The request is passed on with the client's identity, and the other server checks it.
    PassedOn,
}

impl Check {
    /// The actions that must be allowed before the handler runs.
    pub fn before_handler(self) -> &'static [Action] {
        match self {
            Check::Gate(actions) => actions,
            Check::Objects(_) | Check::Filter(_) => &[Action::ViewCluster],
            Check::Open | Check::Login | Check::ByCall | Check::PassedOn => &[],
        }
    }
}
