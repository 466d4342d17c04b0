//! Effects: everything that the logic can request from the service.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{DeploymentId, InstanceId, PathId, Version};
use model::Resources;
use model::replicas::Replica;
use routing::claims::Claim;

use super::notice::Notice;
use super::records::RecordChange;
use super::settings::Settings;
use super::spec::SharedSpec;
use super::state::Instance;

/// An effect of this scheduler. Its notices go to the event stream.
pub type Effect = scheduling::Effect<Launch, RecordChange, Result<Accepted, RequestError>, Notice>;

#[derive(Clone, Debug)]
pub struct Launch {
    pub id: InstanceId,
    pub instance: Instance,
    pub spec: SharedSpec,
    /// The part of the offer that the instance uses.
    pub resources: Resources,
    /// Whether the app's top-level group gives its own role to its apps.
    pub enforces_role: bool,
    /// The replica that it replaces or stands in for, if that still has its usual address on a dead host.
    pub lost_replica: Option<u32>,
    /// Whether the app is to have more than one instance.
    pub has_peers: bool,
    /// The oldest version of the app that is still known.
    pub first_version: Version,
    /// The routes that it got after that, and when.
    pub added_routes: BTreeMap<Claim, Version>,
    /// The oldest stored config with the same definition, apart from restarts.
    pub first_config: Version,
    /// The label by which the master checks the placement, if there are named volumes.
    pub volume_label: Option<(String, String)>,
    /// The replica, if the master is to record it.
    pub replica: Option<Replica>,
    pub settings: Arc<Settings>,
}

/// The result of an accepted request. All its changes are on disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Accepted {
    pub deployment: Option<DeploymentId>,
    pub version: Version,
}

/// Why a request was refused. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RequestError {
    /// Apps of the request are part of these deployments.
    Locked(Vec<DeploymentId>),
    NoSuchDeployment(DeploymentId),
    /// No instance of this app waits for its launch.
    NotQueued(PathId),
    /// An app has changed since the request read it: make the change again from the current state.
    Changed(PathId),
    /// An app would be in another app, or have the same path as a group or a pod.
    PathTaken(PathId),
    /// These apps would wait for each other.
    DependencyCycle(Vec<PathId>),
    /// An app has another role than its top-level group enforces.
    WrongRole {
        role: String,
        /// The group, which is also the name of its role.
        group: String,
    },
    /// An app is held since a restore. The text has the cause and the remedy.
    Held(String),
    /// A rollback would take this service away from the directory in which it runs `--in_place`.
    OtherPlace(PathId),
    /// The change is incompatible with the reservations of a resident app.
    Resident {
        /// The field of the definition.
        path: String,
        rule: String,
    },
    /// The change adds, removes or renames persistent volumes.
    VolumesChanged {
        is_pod: bool,
    },
    NoServicePort,
}
