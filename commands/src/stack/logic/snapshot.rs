//! The apps, pods, jobs, networks and deployments of the cluster, as far as the user may see them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::bail;
use api::Count;
use api::definition::{Definition, NetworkDefinition};
use client::stack_apps::STOPPED_LABEL;
use client::{Deployment, Volumes};
use compose::stack::{Kind, LABEL, Object, Stack};
use model::overview::{Networks, VolumeRow};
use serde_json::{Value, json};

use crate::stack::{Clients, warn};

/// The identity of an object.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Key {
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
pub(crate) struct Deployed {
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
pub(crate) struct Snapshot {
    pub objects: BTreeMap<Key, Deployed>,
    pub deployments: Vec<Deployment>,
    pub networks: Networks,
    /// The paths of the named volumes, if the command has asked for them.
    pub volumes: BTreeSet<String>,
    /// Why the jobs are unknown, in a cluster that may have no Chronos.
    pub chronos_error: Option<String>,
}

impl Snapshot {
    pub async fn fetch(clients: &Clients) -> anyhow::Result<Snapshot> {
        Ok(Snapshot::fetch_with_apps(clients, "/v2/apps").await?.0)
    }

    /// A snapshot with only the apps that Marathon lists at `path`, and that list.
    pub async fn fetch_with_apps(clients: &Clients, path: &str) -> anyhow::Result<(Snapshot, Vec<Value>)> {
        let Clients { marathon, chronos, master, .. } = clients;
        let (apps, resident, deployments, networks, jobs) = tokio::join!(
            Box::pin(marathon.get::<BTreeMap<String, Vec<Value>>>(path)),
            Box::pin(marathon.get::<Volumes>("/v2/volumes")),
            Box::pin(marathon.get("/v2/deployments")),
            Box::pin(master.networks()),
            Box::pin(chronos.get::<Vec<Value>>("/jobs")),
        );
        let mut snapshot = Snapshot { deployments: deployments?, networks: networks?, ..Snapshot::default() };

        let mut resident: BTreeMap<_, _> =
            resident?.apps.into_iter().map(|app| (app.id, app.volumes)).collect();
        let apps = apps?.remove("apps").unwrap_or_default();
        for json in &apps {
            let definition = Definition::of_app(json);
            let kind =
                if definition.app().is_some_and(|app| app.pod.is_set()) { Kind::Pod } else { Kind::App };
            let key = Key::new(kind, definition.id());
            let volumes = resident.remove(&key.id);
            snapshot.objects.insert(key, Deployed { definition, volumes });
        }

        let jobs = match jobs {
            Err(error) if clients.is_chronos_optional => {
                snapshot.chronos_error = Some(model::error_chain(&error));
                Vec::new()
            }
            jobs => jobs?,
        };

        let networks = snapshot.networks.networks.iter().map(|network| {
            (Kind::Network, Definition::Network(Box::new(NetworkDefinition::from_json(&json!(network)))))
        });
        for (kind, definition) in networks.chain(jobs.iter().map(|job| (Kind::Job, Definition::of_job(job))))
        {
            snapshot.objects.insert(Key::new(kind, definition.id()), Deployed { definition, volumes: None });
        }
        Ok((snapshot, apps))
    }

    /// Files the stack's jobs under their names in the files. Chronos lists a job as `TEAM.NAME` if its name belongs to
    /// another team.
    pub fn match_job_names(&mut self, stack: &Stack) {
        for job in stack.objects.iter().filter(|object| object.kind == Kind::Job) {
            let group = job.definition.job().and_then(|job| job.group.get()).unwrap_or(&stack.name);
            let team = group.trim_start_matches('/').split('/').next().unwrap_or_default();
            let listed = Key::new(Kind::Job, &format!("{team}.{}", job.id));
            if self.objects.get(&listed).is_some_and(|deployed| deployed.owner() == Some(&stack.name))
                && stack.objects.iter().all(|other| Key::of(other) != listed)
                && let Some(deployed) = self.objects.remove(&listed)
            {
                self.objects.insert(Key::of(job), deployed);
            }
        }
    }

    /// Fails if the stack has jobs, but there is no Chronos. `removes`: the command looks for jobs to remove.
    pub fn check_jobs(&self, stack: &Stack, removes: bool) -> anyhow::Result<()> {
        match &self.chronos_error {
            Some(error) if stack.objects.iter().any(|object| object.kind == Kind::Job) => bail!("{error}"),
            Some(error) if removes => warn(format_args!("no job is removed: {error}")),
            _ => {}
        }
        Ok(())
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
