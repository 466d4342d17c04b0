//! Events: all inputs of the scheduler logic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::admission::Refusal;
use api::{DeploymentId, InstanceId, PathId, Version};
use model::AgentId;
use model::history::Author;
use model::image_pull::{ImageInfo, PullResponse};
use model::listeners::Listeners;
pub use scheduling::{Agent, InverseOffer, NetworkAddresses, Offer, Status};

use super::health::CheckResponse;
use super::launch_checks::LaunchCheck;
use super::pace::Pace;
use super::pulls::PullOrder;
use super::records::StoredState;
use super::restore::{Adoption, Creation};
use super::roles::Quotas;
use super::spec::{Count, Spec};
use super::state::Group;

pub type Event = scheduling::Event<StoredState, Request, CheckEvent>;

/// A result of the checks that Marathon runs itself.
#[derive(Clone, Debug)]
pub enum CheckEvent {
    Health {
        instance: InstanceId,
        /// Index of the check in the app's definition.
        check: usize,
        /// The error if the check failed.
        result: Result<(), String>,
    },
    /// The response to a readiness check, for apps that preserve the last one. The result follows.
    ReadinessResponse(InstanceId, Arc<CheckResponse>),
    /// Result of a readiness check: true if the instance is ready.
    Readiness(InstanceId, bool),
    /// Where an instance listens; `None` if its agent can't tell.
    Listeners(InstanceId, Option<Listeners>),
    /// Why the question where an instance listens got no answer this time.
    ListenersFailed(InstanceId, String),
    /// The ingress has no open request to an instance any more.
    Drained(InstanceId),
    /// The quotas of roles, as the master reports them while instances wait.
    Quotas(Arc<Quotas>),
    /// The agents that the master lists as deactivated, while an app on all agents waits.
    Deactivated(Vec<AgentId>),
    /// The master's response to an order to pull an image.
    Pull(Box<PullOrder>, PullResponse),
    /// The image that an instance runs, for a tag without a digest.
    Resolved(Box<PullOrder>, Box<ImageInfo>),
    /// Why an agent would refuse each task of a question; `None` if it can't tell.
    Launch(Box<LaunchCheck>, Option<Vec<Vec<Refusal>>>),
}

#[derive(Clone, Debug)]
pub enum Request {
    /// Create, change and delete apps and groups.
    Change(Change),
    /// Change only the project files of Compose services, which keep their instances.
    ChangeFiles(Change),
    /// Kill some instances. They are replaced unless `scale` is set.
    Kill {
        /// Instances that are gone already are ignored.
        instances: Vec<InstanceId>,
        /// Reduce their apps' number of instances.
        scale: bool,
        /// Remove the apps from other deployments.
        force: bool,
        author: Author,
    },
    /// Kill some instances and destroy their persistent volumes. They are replaced by instances with empty ones. An
    /// instance that has terminated names the volumes that it had last.
    Wipe(Vec<InstanceId>),
    /// Create an app's volumes on an agent, which fills them from its trash. No instance gets them yet.
    CreateVolumes(Box<Creation>),
    /// Give existing volumes to an app.
    AdoptVolumes(Box<Adoption>),
    /// Stop a deployment and keep the instances as they are.
    Cancel(DeploymentId),
    /// Return the deployment's apps to their goals before it.
    RollBack(DeploymentId, Author),
    /// Reset the launch backoff of an app, or of all apps in a group.
    ResetDelay(PathId),
}

/// A change of apps and groups, made as a whole or not at all.
#[derive(Clone, Debug, Default)]
pub struct Change {
    pub apps: BTreeMap<PathId, AppChange>,
    /// Groups with settings of their own, and empty groups; `None` removes the settings.
    pub groups: BTreeMap<PathId, Option<Group>>,
    /// A group whose apps are all in `apps`. The change is refused if the group has got another app meanwhile.
    pub whole_group: Option<PathId>,
    /// Remove the apps from other deployments.
    pub force: bool,
    /// When to give up the deployment.
    pub limits: Option<Limits>,
    /// New instances must open the routed ports that are open on the old ones.
    pub awaits_ports: bool,
    /// For the timeout of that wait: Compose's `start_period` of some apps, in seconds.
    pub start_periods: BTreeMap<PathId, u64>,
    /// The grace period of the instances that it stops, in place of their own.
    pub stop_timeout: Option<Duration>,
    pub paces: BTreeMap<PathId, Pace>,
    pub author: Author,
}

#[derive(Clone, Debug)]
pub struct AppChange {
    /// The version that the change is based on; `None` if there was no such app.
    pub seen: Option<Version>,
    /// `None` deletes the app.
    pub target: Option<Target>,
}

/// An app's new definition and number of instances.
#[derive(Clone, Debug)]
pub struct Target {
    pub spec: Spec,
    pub count: Count,
    /// Replace all instances, even if the definition is the same.
    pub restart: bool,
}

/// When a deployment is aborted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// If it takes longer.
    pub timeout: Option<Duration>,
    /// If more launches fail.
    pub failures: Option<u32>,
    /// Return to the previous goals. Otherwise the apps stay as they are.
    pub roll_back: bool,
}
