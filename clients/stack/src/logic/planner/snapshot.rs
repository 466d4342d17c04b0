//! The apps, pods, jobs, networks and deployments of the cluster, as far as the user may see them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::bail;
use api::Count;
use api::definition::{Definition, Field, NetworkDefinition};
use client::stack_apps::STOPPED_LABEL;
use client::{Deployment, Volumes};
use compose::stack::{Kind, LABEL, Object, Stack};
use model::image_pull::ImageInfo;
use model::overview::{Networks, VolumeRow};
use security::access::AccessRecord;
use serde_json::{Value, json};

/// The identity of an object.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Key {
    pub kind: Kind,
    pub id: String,
}

impl Key {
    pub fn new(kind: Kind, id: &str) -> Key {
        Key { kind, id: id.to_owned() }
    }

    pub fn of(object: &Object) -> Key {
        Key::new(object.kind, &object.id)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.id)
    }
}

/// An object in the cluster.
#[derive(Debug)]
pub struct Deployed {
    /// As its API lists it. A pod has the form of an app.
    pub definition: Definition,
    /// The persistent volumes of a resident app or pod; `None` for all others.
    pub volumes: Option<Vec<VolumeRow>>,
}

impl Deployed {
    /// The name of the stack that the object belongs to.
    pub fn owner(&self) -> Option<&str> {
        self.definition.label(LABEL)
    }

    pub fn is_stopped(&self) -> bool {
        self.definition.is_stopped()
    }

    /// The number of instances. For a stopped app, that from before.
    pub fn count(&self) -> Count {
        match self.definition.label(STOPPED_LABEL).map(str::parse) {
            Some(Ok(stored_count)) if self.is_stopped() => stored_count,
            _ => self.definition.count(),
        }
    }
}

#[derive(Debug, Default)]
pub struct Snapshot {
    pub objects: BTreeMap<Key, Deployed>,
    /// Marathon's list as it came, with the resolved images.
    pub apps: Vec<Value>,
    /// What the image of each app was resolved to, by its id.
    pub images: BTreeMap<String, ImageInfo>,
    pub deployments: Vec<Deployment>,
    pub networks: Networks,
    /// The teams and workload policies that the user may view.
    pub grants: AccessRecord,
    /// The paths of the named volumes, if the command has asked for them.
    pub volumes: BTreeSet<String>,
    /// Why the jobs are unknown, in a cluster that may have no Chronos.
    pub chronos_error: Option<String>,
}

impl Snapshot {
    /// Adds the objects of the servers' lists.
    pub fn add(&mut self, apps: Vec<Value>, resident: Volumes, jobs: &[Value]) {
        let mut resident: BTreeMap<_, _> =
            resident.apps.into_iter().map(|app| (app.id, app.volumes)).collect();
        for json in &apps {
            let mut definition = Definition::of_app(json);
            let kind =
                if definition.app().is_some_and(|app| app.pod.is_set()) { Kind::Pod } else { Kind::App };
            let key = Key::new(kind, definition.id());
            if let Some(image) = definition.app().and_then(|app| app.resolved_image(definition.image())) {
                self.images.insert(key.id.clone(), image);
            }
            if let Some(app) = definition.app_mut() {
                app.resolved_images = Field::Absent;
            }

            let volumes = resident.remove(&key.id);
            self.objects.insert(key, Deployed { definition, volumes });
        }
        self.apps = apps;

        let networks = self.networks.networks.iter().map(|network| {
            let mut definition = Definition::Network(Box::new(NetworkDefinition::from_json(&json!(network))));
            // A team takes over the network of its name, which an earlier stack may have created.
            if self.grants.team_records.contains_key(&network.name) {
                definition.labels_mut().remove(LABEL);
            }
            (Kind::Network, definition)
        });
        for (kind, definition) in networks.chain(jobs.iter().map(|job| (Kind::Job, Definition::of_job(job))))
        {
            self.objects.insert(Key::new(kind, definition.id()), Deployed { definition, volumes: None });
        }
    }

    /// Files the stack's jobs under their names in the files.
    pub fn match_job_names(&mut self, stack: &Stack) {
        for (listed, defined) in self.renamed_jobs(stack) {
            if let Some(deployed) = self.objects.remove(&listed) {
                self.objects.insert(defined, deployed);
            }
        }
    }

    /// The listed and the defined key of each job that Chronos lists as `TEAM.NAME`, because another team has its name.
    pub fn renamed_jobs(&self, stack: &Stack) -> Vec<(Key, Key)> {
        let mut renamed = Vec::new();
        for job in stack.objects.iter().filter(|object| object.kind == Kind::Job) {
            let group = job.definition.job().and_then(|job| job.group.get()).unwrap_or(&stack.name);
            let team = group.trim_start_matches('/').split('/').next().unwrap_or_default();
            let listed = Key::new(Kind::Job, &format!("{team}.{}", job.id));
            if self.objects.get(&listed).is_some_and(|deployed| deployed.owner() == Some(&stack.name))
                && stack.objects.iter().all(|other| Key::of(other) != listed)
            {
                renamed.push((listed, Key::of(job)));
            }
        }
        renamed
    }

    /// Fails if the stack has jobs, but there is no Chronos.
    pub fn require_chronos(&self, stack: &Stack) -> anyhow::Result<()> {
        match &self.chronos_error {
            Some(error) if stack.objects.iter().any(|object| object.kind == Kind::Job) => bail!("{error}"),
            _ => Ok(()),
        }
    }

    pub fn find(&self, object: &Object) -> Option<&Deployed> {
        self.objects.get(&Key::of(object))
    }

    /// The named volumes of a workload, without the copies of project files that no container has changed.
    pub fn data_of(&self, workload: &Definition) -> Vec<String> {
        let provisional = workload.provisional_volumes();
        let mut paths = workload.named_volumes();
        paths.retain(|path| !provisional.contains(path) || self.volumes.contains(path));
        paths
    }

    /// The app or pod with this path.
    pub fn at_path(&self, id: &str) -> Option<(&Key, &Deployed)> {
        [Kind::App, Kind::Pod].into_iter().find_map(|kind| self.objects.get_key_value(&Key::new(kind, id)))
    }

    pub fn owned_by<'a>(&'a self, stack: &'a str) -> impl Iterator<Item = &'a Key> {
        self.objects.iter().filter(move |(_, deployed)| deployed.owner() == Some(stack)).map(|(key, _)| key)
    }
}

#[cfg(test)]
mod tests {
    use model::overview::OverlayNetwork;

    use super::*;

    #[test]
    fn network_of_a_team_belongs_to_no_stack() {
        let network = |name: &str| OverlayNetwork {
            name: name.to_owned(),
            labels: [(LABEL.to_owned(), "shop".to_owned())].into(),
            ..OverlayNetwork::default()
        };
        let mut snapshot = Snapshot::default();
        snapshot.networks.networks = vec![network("shop"), network("shop_lan")];
        let grants = json!({"version": 1, "grants": [], "team_records": {"shop": {"id": "1"}}});
        snapshot.grants = serde_json::from_value(grants).unwrap();

        snapshot.add(Vec::new(), Volumes::default(), &[]);
        assert_eq!(Vec::from_iter(snapshot.owned_by("shop")), [&Key::new(Kind::Network, "shop_lan")]);
    }
}
