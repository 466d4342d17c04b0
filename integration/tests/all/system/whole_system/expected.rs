//! The state that the steps so far must lead to.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster::WORKERS;
use super::plan::Fault;
use super::workloads::{App, INITIAL_INSTANCES, INITIAL_VERSION};

#[derive(Default)]
pub struct Expected {
    /// Number of web instances.
    pub instances: usize,
    /// Version of the web instances.
    pub version: String,
    pub is_deployment_stuck: bool,
    /// The fault that lasts, and its agent.
    pub fault: Option<(Fault, usize)>,
    /// An agent that was removed and has not rejoined.
    pub removed: Option<usize>,
    /// The ids of the persistent volumes that removed agents have brought back, after their apps gave them up.
    pub returned_volumes: BTreeSet<String>,
    /// An app that must not run, since its volume is missing.
    pub waiting: Option<App>,
    /// Whether another app waits for the database's memory.
    pub has_waiting_app: bool,
    pub is_master_isolated: bool,
    /// Number of web instances in the last backup.
    pub saved_instances: usize,
    /// Instances may be adopted, and so lack health checks.
    pub is_restored: bool,
    /// The volume of each stateful app; none while it may start on a new one.
    pub volumes: BTreeMap<App, String>,
    /// The earlier volumes of each app, oldest first.
    given_up_volumes: BTreeMap<App, Vec<String>>,
    /// The database's lines that were newer than a restored backup. Only a replaced copy has them.
    pub rolled_back: BTreeSet<u64>,
    /// Names of files in the volumes of other apps.
    pub kept_files: Vec<String>,
}

impl Expected {
    pub fn initial() -> Expected {
        Expected { instances: INITIAL_INSTANCES, version: INITIAL_VERSION.to_owned(), ..Expected::default() }
    }

    /// The version of each instance that an app must have.
    pub fn versions(&self, app: App) -> Vec<&str> {
        match app {
            _ if self.waiting == Some(app) => Vec::new(),
            App::Web => vec![&self.version; self.instances],
            App::Database | App::Archive => vec![""],
        }
    }

    /// The agent with one of these faults.
    pub fn agent_with(&self, faults: &[Fault]) -> Option<usize> {
        self.fault.filter(|(fault, _)| faults.contains(fault)).map(|(_, agent)| agent)
    }

    /// An agent whose host reaches no other host.
    pub fn isolated(&self) -> Option<usize> {
        self.agent_with(&[Fault::Dead, Fault::Silent])
    }

    /// Whether no fault or operation is under way.
    pub fn is_calm(&self) -> bool {
        self.fault.is_none()
            && self.removed.is_none()
            && self.waiting.is_none()
            && !(self.is_deployment_stuck || self.is_master_isolated || self.is_restored)
    }

    pub fn connected_agents(&self) -> impl Iterator<Item = usize> {
        (0..=WORKERS).filter(|agent| ![self.isolated(), self.removed].contains(&Some(*agent)))
    }

    pub fn give_up_volume(&mut self, app: App) {
        self.given_up_volumes.entry(app).or_default().extend(self.volumes.remove(&app));
    }

    pub fn given_up_volumes(&self, app: App) -> &[String] {
        self.given_up_volumes.get(&app).map_or(&[], Vec::as_slice)
    }
}
