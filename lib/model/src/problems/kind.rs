//! The kinds of problems. `docs/reference/problems.md` says when each is reported.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! kinds {
    ($($variant:ident = $name:literal,)*) => {
        /// What a problem is about. Its name is stable: it appears in JSON, and as a label of the metric.
        #[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
        #[serde(from = "String", into = "String")]
        pub enum ProblemKind {
            $(#[doc = concat!("`", $name, "`.")] $variant,)*
            /// A kind from a newer version, which is passed on unchanged.
            Unknown(String),
        }

        impl ProblemKind {
            /// The kinds that this version reports.
            pub const ALL: &[ProblemKind] = &[$(ProblemKind::$variant,)*];

            /// The name, such as `disk_full`.
            pub fn as_str(&self) -> &str {
                match self {
                    $(ProblemKind::$variant => $name,)*
                    ProblemKind::Unknown(name) => name,
                }
            }
        }
    };
}

kinds! {
    AccessLogFailed = "access_log_failed",
    AddressConflict = "address_conflict",
    AdminLoginExpiring = "admin_login_expiring",
    AgentDown = "agent_down",
    AgentIncompatible = "agent_incompatible",
    AgentNotReady = "agent_not_ready",
    AllAppsDown = "all_apps_down",
    AppDown = "app_down",
    AppExited = "app_exited",
    AppFailing = "app_failing",
    AppHeld = "app_held",
    AppOomKilled = "app_oom_killed",
    AppRolledBack = "app_rolled_back",
    AppUnhealthy = "app_unhealthy",
    AppUnreachable = "app_unreachable",
    AppWaiting = "app_waiting",
    BackupFailed = "backup_failed",
    BackupOutdated = "backup_outdated",
    BackupOverdue = "backup_overdue",
    BackupShareUnbounded = "backup_share_unbounded",
    BackupTargetLocked = "backup_target_locked",
    BackupTargetShared = "backup_target_shared",
    CaExpiring = "ca_expiring",
    CertificateExpiring = "certificate_expiring",
    CertificateOrderFailed = "certificate_order_failed",
    CertificateUnusable = "certificate_unusable",
    CertificatesNotShared = "certificates_not_shared",
    CheckpointDamaged = "checkpoint_damaged",
    ClockSkew = "clock_skew",
    ComponentDown = "component_down",
    ContainerDnsFailed = "container_dns_failed",
    ContainerNetworkFailed = "container_network_failed",
    DeploymentStuck = "deployment_stuck",
    DeviceSpecUnusable = "device_spec_unusable",
    DiskBelowMinimum = "disk_below_minimum",
    DiskFailed = "disk_failed",
    DiskFull = "disk_full",
    DiskNearlyFull = "disk_nearly_full",
    DiskWriterStopped = "disk_writer_stopped",
    DnsServerBlocked = "dns_server_blocked",
    DrainStuck = "drain_stuck",
    EncryptionOff = "encryption_off",
    EncryptionPending = "encryption_pending",
    FenceFailed = "fence_failed",
    FilesLost = "files_lost",
    FirewallBlocksContainers = "firewall_blocks_containers",
    FirewallBlocksOverlay = "firewall_blocks_overlay",
    FirewallBlocksTasks = "firewall_blocks_tasks",
    FirewallMissesTunnel = "firewall_misses_tunnel",
    FirewallRuleUnsupported = "firewall_rule_unsupported",
    FormerServer = "former_server",
    GrantsUnusable = "grants_unusable",
    HeartbeatFailed = "heartbeat_failed",
    HostCertificateExpiring = "host_certificate_expiring",
    HostCutOff = "host_cut_off",
    HostNameShared = "host_name_shared",
    HostOomKill = "host_oom_kill",
    HostPathShared = "host_path_shared",
    HostPathUnprotected = "host_path_unprotected",
    HostUnstable = "host_unstable",
    ImageBackupFailed = "image_backup_failed",
    ImageDiskLow = "image_disk_low",
    ImageGcFailed = "image_gc_failed",
    ImageQuotaLow = "image_quota_low",
    ImagesFail = "images_fail",
    ImagesMissing = "images_missing",
    InstancesAdopted = "instances_adopted",
    JobFailed = "job_failed",
    JobHeld = "job_held",
    JobMissed = "job_missed",
    JobWaiting = "job_waiting",
    JobZoneUnknown = "job_zone_unknown",
    KeyRotationStalled = "key_rotation_stalled",
    LimitNear = "limit_near",
    ListIncomplete = "list_incomplete",
    LoopEnded = "loop_ended",
    MasterBlocked = "master_blocked",
    MesosMasterInElection = "mesos_master_in_election",
    NoAgent = "no_agent",
    NoIpv4 = "no_ipv4",
    NoIpv4Route = "no_ipv4_route",
    NoLeader = "no_leader",
    NoReadyAgent = "no_ready_agent",
    NoResolvers = "no_resolvers",
    NotifyFailed = "notify_failed",
    OverlayDown = "overlay_down",
    PolicyLost = "policy_lost",
    PolicyViolation = "policy_violation",
    PortNotPublished = "port_not_published",
    PortUnprotected = "port_unprotected",
    ProcessLimitNear = "process_limit_near",
    Rehearsal = "rehearsal",
    RemovedHostMayWrite = "removed_host_may_write",
    ReplicasShareHost = "replicas_share_host",
    RequestsFailing = "requests_failing",
    RestoreUnfinished = "restore_unfinished",
    RestoredTokens = "restored_tokens",
    RouteClosed = "route_closed",
    RouteConflict = "route_conflict",
    RoutesOutdated = "routes_outdated",
    SchedulerCutOff = "scheduler_cut_off",
    SecretMissing = "secret_missing",
    SecretOutdated = "secret_outdated",
    SecretsUnreadable = "secrets_unreadable",
    SeparationMissing = "separation_missing",
    ServerDown = "server_down",
    ServiceRouting = "service_routing",
    StackNotSeparated = "stack_not_separated",
    StorageDegraded = "storage_degraded",
    StoreEmpty = "store_empty",
    TargetLacksCluster = "target_lacks_cluster",
    TaskCutOff = "task_cut_off",
    TeamDisk = "team_disk",
    TokenExpired = "token_expired",
    TokenExpiring = "token_expiring",
    TokenKeyRevived = "token_key_revived",
    TokenSuspended = "token_suspended",
    TokenWithoutRole = "token_without_role",
    TokensOutdated = "tokens_outdated",
    TunnelDown = "tunnel_down",
    TunnelFailed = "tunnel_failed",
    UnknownTasks = "unknown_tasks",
    UnrestrictedGrant = "unrestricted_grant",
    VolumeBackupApart = "volume_backup_apart",
    VolumeBackupFailed = "volume_backup_failed",
    VolumeBackupOverdue = "volume_backup_overdue",
    VolumeBackupTarget = "volume_backup_target",
    VolumeBackupsDamaged = "volume_backups_damaged",
    VolumeConflict = "volume_conflict",
    VolumeDiskFailed = "volume_disk_failed",
    VolumeDiverged = "volume_diverged",
    VolumeMissing = "volume_missing",
    VolumeMoving = "volume_moving",
    VolumeNotRestored = "volume_not_restored",
    VolumeOperationIncomplete = "volume_operation_incomplete",
    VolumeOperationUndone = "volume_operation_undone",
    VolumeOrphaned = "volume_orphaned",
    VolumePurgePending = "volume_purge_pending",
    VolumeReverted = "volume_reverted",
    VolumeShared = "volume_shared",
    VolumeUnprotected = "volume_unprotected",
    VolumesUnknown = "volumes_unknown",
    WriteFailed = "write_failed",
    WritesRefused = "writes_refused",
    ZookeeperDown = "zookeeper_down",
    ZookeeperSetupFailed = "zookeeper_setup_failed",
}

impl From<String> for ProblemKind {
    fn from(name: String) -> ProblemKind {
        match ProblemKind::ALL.iter().find(|kind| kind.as_str() == name) {
            Some(kind) => kind.clone(),
            None => ProblemKind::Unknown(name),
        }
    }
}

impl From<ProblemKind> for String {
    fn from(kind: ProblemKind) -> String {
        kind.as_str().to_owned()
    }
}

impl fmt::Display for ProblemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;

    #[test]
    fn known_and_unknown_kinds_keep_their_names_in_json() {
        let names = json!(["disk_full", "from_the_future"]);
        let kinds: Vec<ProblemKind> = serde_json::from_value(names.clone()).unwrap();
        assert_eq!(kinds, [ProblemKind::DiskFull, ProblemKind::Unknown("from_the_future".to_owned())]);
        assert_eq!(json!(kinds), names);
    }

    #[test]
    fn the_reference_has_a_row_for_each_kind_and_no_other() {
        let page = include_str!("../../../../docs/reference/problems.md");
        let first_cells = page.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
        let documented: BTreeSet<&str> =
            first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
        let known: BTreeSet<&str> = ProblemKind::ALL.iter().map(ProblemKind::as_str).collect();
        assert_eq!(known.len(), ProblemKind::ALL.len(), "two kinds have the same name");
        let differences: Vec<_> = known.symmetric_difference(&documented).collect();
        assert!(differences.is_empty(), "only in the code, or only in the reference: {differences:?}");
    }
}
