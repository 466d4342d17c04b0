//! The definition of any object of a stack, with the fields that several kinds have in their own ways.

use std::collections::BTreeMap;

use model::named_volumes::NamedVolume;
use model::project_files::{COPIED_LABEL, CopiedDirectories, OWNERS_LABEL, Owners};
use serde_json::{Number, Value};

use super::field::objects;
use super::{
    AppDefinition, Container, External, Field, JobDefinition, JobSecret, Network, Parameter, PodDefinition,
    Port, Scalars, SecretSource, Volume,
};
use crate::labels::{INSTANCES_LABEL, SCHEDULED_LABEL, STOPPED_FOR_VOLUME_LABEL, STOPPED_LABEL};
use crate::{Count, PathId};

objects! {
    /// An overlay network.
    struct NetworkDefinition { name: String, subnet: String, gateway: String, range: String, vni: Number, labels: Scalars }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Definition {
    /// Marathon lists pods in this form too.
    App(Box<AppDefinition>),
    Pod(Box<PodDefinition>),
    Job(Box<JobDefinition>),
    Network(Box<NetworkDefinition>),
}

/// A file from the secret store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SecretFile {
    /// The secret's path in the store.
    pub source: String,
    /// Octal digits; empty for the default.
    pub mode: String,
}

/// Evaluates an expression for the definition of whichever kind.
macro_rules! each {
    ($definition:expr, $inner:ident => $value:expr) => {
        match $definition {
            Definition::App($inner) => $value,
            Definition::Pod($inner) => $value,
            Definition::Job($inner) => $value,
            Definition::Network($inner) => $value,
        }
    };
}

impl serde::Serialize for Definition {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_json().serialize(serializer)
    }
}

impl Definition {
    pub fn of_app(json: &Value) -> Definition {
        Definition::App(Box::new(AppDefinition::from_json(json)))
    }

    pub fn of_job(json: &Value) -> Definition {
        Definition::Job(Box::new(JobDefinition::from_json(json)))
    }

    pub fn to_json(&self) -> Value {
        each!(self, definition => definition.to_json())
    }

    pub fn app(&self) -> Option<&AppDefinition> {
        if let Definition::App(app) = self { Some(app) } else { None }
    }

    pub fn app_mut(&mut self) -> Option<&mut AppDefinition> {
        if let Definition::App(app) = self { Some(app) } else { None }
    }

    pub fn job(&self) -> Option<&JobDefinition> {
        if let Definition::Job(job) = self { Some(job) } else { None }
    }

    pub fn network(&self) -> Option<&NetworkDefinition> {
        if let Definition::Network(network) = self { Some(network) } else { None }
    }

    /// The pod, also if it is presented as an app, as in Marathon's lists.
    fn pod(&self) -> Option<&PodDefinition> {
        if let Definition::Pod(pod) = self { Some(pod) } else { self.app()?.pod.get() }
    }

    /// The id of an app or a pod, or the name of a job or a network.
    pub fn id(&self) -> &str {
        match self {
            Definition::App(app) => app.id.as_str(),
            Definition::Pod(pod) => pod.id.as_str(),
            Definition::Job(job) => job.name.as_str(),
            Definition::Network(network) => network.name.as_str(),
        }
    }

    /// The path by which rights and volumes know a workload.
    pub fn path(&self) -> PathId {
        PathId::new(&format!("{}/{}", self.job().map_or("", |job| job.group.as_str()), self.id()))
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        each!(self, definition => definition.labels.get())?.get(key)?.as_str()
    }

    pub fn labels_mut(&mut self) -> &mut Scalars {
        each!(self, definition => definition.labels.edit())
    }

    pub fn set_label(&mut self, key: &str, value: &str) {
        self.labels_mut().insert(key.to_owned(), value.into());
    }

    /// The field with the number of instances.
    pub fn instances(&self) -> Option<&Field<Count>> {
        match self {
            Definition::App(app) => Some(&app.instances),
            Definition::Pod(pod) => Some(&pod.scaling.get()?.instances),
            Definition::Job(_) | Definition::Network(_) => None,
        }
    }

    /// The number of instances: from `INSTANCES_LABEL` if that is set, else from the field; 1 by default.
    pub fn count(&self) -> Count {
        let field_count = self.instances().and_then(|field| field.text().parse().ok());
        self.label(INSTANCES_LABEL)
            .and_then(|text| text.parse().ok())
            .or(field_count)
            .unwrap_or(Count::Number(1))
    }

    /// Whether it is the job of a Compose service with a schedule.
    pub fn is_scheduled_service(&self) -> bool {
        self.job().is_some() && self.label(SCHEDULED_LABEL).is_some()
    }

    /// Whether a command has scaled it to 0 instead of deleting it. A scheduled service is stopped by disabling its job.
    pub fn is_stopped(&self) -> bool {
        if let Some(job) = self.job() {
            return self.is_scheduled_service() && job.disabled.get() == Some(&true);
        }
        self.label(STOPPED_LABEL).is_some() && self.count() == Count::Number(0)
    }

    /// The one-shot jobs for which a deploy has [stopped](crate::job_stop) it.
    pub fn stopped_for(&self) -> Option<Vec<&str>> {
        if self.is_stopped() { crate::job_stop::jobs(self.label(STOPPED_FOR_VOLUME_LABEL)?) } else { None }
    }

    /// What one instance requests of `cpus`, `mem`, `disk` or `gpus`, if that is given.
    pub fn amount(&self, resource: &str) -> Option<f64> {
        let select = |[cpus, mem, disk, gpus]: [&Field<Number>; 4]| {
            let field = [("cpus", cpus), ("mem", mem), ("disk", disk), ("gpus", gpus)];
            field.iter().find(|(name, _)| *name == resource)?.1.get()?.as_f64()
        };
        match self {
            Definition::App(app) => select([&app.cpus, &app.mem, &app.disk, &app.gpus]),
            Definition::Job(job) => select([&job.cpus, &job.mem, &job.disk, &Field::Absent]),
            Definition::Pod(pod) => {
                let container_resources =
                    pod.containers.items().iter().filter_map(|container| container.resources.get());
                container_resources
                    .filter_map(|resources| {
                        select([&resources.cpus, &resources.mem, &resources.disk, &resources.gpus])
                    })
                    .reduce(|a, b| a + b)
            }
            Definition::Network(_) => None,
        }
    }

    /// The constraints of an app or a job.
    pub fn constraints(&self) -> &[Vec<String>] {
        match self {
            Definition::App(app) => app.constraints.items(),
            Definition::Job(job) => job.constraints.items(),
            Definition::Pod(_) | Definition::Network(_) => &[],
        }
    }

    pub fn pinned_host(&self) -> Option<&str> {
        crate::constraints::pinned_host(self.constraints())
    }

    /// Constrains an app or a job to one host.
    pub fn pin(&mut self, host: &str) {
        let (constraints, operator) = match self {
            Definition::App(app) => (app.constraints.edit(), "IS"),
            Definition::Job(job) => (job.constraints.edit(), "EQUALS"),
            Definition::Pod(_) | Definition::Network(_) => return,
        };
        let pin = ["hostname", operator, host].map(str::to_owned).to_vec();
        if !constraints.contains(&pin) {
            constraints.push(pin);
        }
    }

    /// The container of an app or a job.
    pub fn container(&self) -> Option<&Container> {
        match self {
            Definition::App(app) => app.container.get(),
            Definition::Job(job) => job.container.get(),
            Definition::Pod(_) | Definition::Network(_) => None,
        }
    }

    pub fn container_mut(&mut self) -> Option<&mut Container> {
        match self {
            Definition::App(app) => app.container.get_mut(),
            Definition::Job(job) => job.container.get_mut(),
            Definition::Pod(_) | Definition::Network(_) => None,
        }
    }

    /// The image of an app or a job; empty if it has none.
    pub fn image(&self) -> &str {
        self.container().map_or("", |container| {
            container.docker.get().map_or(&container.image, |docker| &docker.image).as_str()
        })
    }

    /// Whether an app or a job has a container of type DOCKER, which is the default for one with an image.
    pub fn is_docker(&self) -> bool {
        let is_mesos =
            self.container().is_some_and(|container| container.kind.as_str().eq_ignore_ascii_case("MESOS"));
        !self.image().is_empty() && !is_mesos
    }

    pub fn forces_pull(&self) -> bool {
        let force_pull_flag = |container: &Container| {
            container
                .docker
                .get()
                .map_or(&container.force_pull_image, |docker| &docker.force_pull_image)
                .get()
                .copied()
        };
        self.container().and_then(force_pull_flag) == Some(true)
    }

    pub fn parameters(&self) -> &[Parameter] {
        self.container().map_or(&[], Container::docker_parameters)
    }

    pub fn port_mappings(&self) -> &[Port] {
        self.app().map_or(&[], AppDefinition::port_mappings)
    }

    /// The networks that a workload joins.
    pub fn networks(&self) -> &[Network] {
        match self {
            Definition::App(app) => app.networks.items(),
            Definition::Pod(pod) => pod.networks.items(),
            _ => self.container().map_or(&[], |container| container.network_infos.items()),
        }
    }

    /// The mounts of an app or a job.
    pub fn volumes(&self) -> &[Volume] {
        self.container().map_or(&[], |container| container.volumes.items())
    }

    /// The paths of the named volumes that a workload mounts.
    pub fn named_volumes(&self) -> Vec<String> {
        self.volume_paths(|_| true)
    }

    /// The paths of the named volumes that exist only once a container has changed their file.
    pub fn provisional_volumes(&self) -> Vec<String> {
        self.volume_paths(External::is_provisional)
    }

    /// The full paths of the named volumes that pass the filter. Invalid names are skipped.
    fn volume_paths(&self, is_wanted: fn(&External) -> bool) -> Vec<String> {
        let path = self.path();
        let top_group = path.top().unwrap_or_else(PathId::root);
        let pod_volumes =
            self.pod().into_iter().flat_map(|pod| pod.volumes.items()).map(|volume| &volume.external);
        let externals =
            self.volumes().iter().map(|volume| &volume.external).chain(pod_volumes).filter_map(Field::get);
        let named_volumes = externals
            .filter(|external| is_wanted(external))
            .filter_map(|external| NamedVolume::at(external.name.as_str(), "/").ok());
        named_volumes
            .filter_map(|volume| Some(volume.path(path.as_str(), top_group.as_str()).ok()?.to_string()))
            .collect()
    }

    /// The paths of the host that a workload mounts, each with whether it may write there.
    pub fn host_paths(&self) -> impl Iterator<Item = (&str, bool)> {
        let pod_volumes = self.pod().into_iter().flat_map(|pod| pod.volumes.items());
        let mounted_paths =
            self.volumes().iter().map(|volume| (volume.host_path.as_str(), volume.mode.as_str() != "RO"));
        mounted_paths
            .chain(pod_volumes.map(|volume| (volume.host.as_str(), true)))
            .filter(|(path, _)| path.starts_with('/'))
    }

    pub fn written_host_paths(&self) -> impl Iterator<Item = &str> {
        self.host_paths().filter(|(_, is_writable)| *is_writable).map(|(path, _)| path)
    }

    pub fn writes_to_host(&self) -> bool {
        self.written_host_paths().next().is_some()
    }

    /// The secret files of an app or a job, by their paths in the container.
    pub fn secret_files(&self) -> BTreeMap<String, SecretFile> {
        let file = |path: &Field<String>, source: &Field<String>, mode: &Field<String>| {
            Some((
                path.get()?.clone(),
                SecretFile { source: source.get()?.clone(), mode: mode.as_str().to_owned() },
            ))
        };
        let job_secrets = self.job().into_iter().flat_map(|job| job.secrets.items());
        let app_files = self.volumes().iter().filter_map(|volume| {
            let secret = self.app()?.secrets.get()?.get(volume.secret.get()?)?;
            file(&volume.container_path, &secret.source, &volume.file_mode)
        });
        job_secrets
            .filter_map(|secret| file(&secret.file, &secret.source, &secret.file_mode))
            .chain(app_files)
            .collect()
    }

    /// Replaces the secret files of an app or a job.
    pub fn set_secret_files(&mut self, files: &BTreeMap<String, SecretFile>) {
        match self {
            Definition::App(app) => {
                let volumes = app.container.edit().volumes.edit();
                let secrets = app.secrets.edit();
                for old in volumes.extract_if(.., |volume| volume.secret.is_set()) {
                    secrets.remove(old.secret.as_str());
                }

                for (number, (target, file)) in files.iter().enumerate() {
                    let name = format!("file{number}");
                    let file_mode = Field::non_empty(&file.mode);
                    volumes.push(Volume { file_mode, ..Volume::secret_file(target, &name) });
                    secrets.insert(name, SecretSource::new(&file.source));
                }
            }
            Definition::Job(job) => {
                let secrets = job.secrets.edit();
                // Secrets that are not files stay, after the new ones.
                secrets.retain(|secret| secret.file.as_str().is_empty());

                let file_secrets = files.iter().map(|(target, file)| JobSecret {
                    source: file.source.as_str().into(),
                    file: target.as_str().into(),
                    file_mode: Field::non_empty(&file.mode),
                    ..JobSecret::default()
                });
                secrets.splice(0..0, file_secrets);
            }
            Definition::Pod(_) | Definition::Network(_) => {}
        }
    }

    /// Gives an app or a job a variable with the value of the secret at the path `source`.
    pub fn add_secret_variable(&mut self, variable: &str, source: &str) {
        match self {
            Definition::App(app) => {
                let name = format!("variable-{variable}");
                app.env.edit().insert(variable.to_owned(), serde_json::json!({"secret": name}));
                app.secrets.edit().insert(name, SecretSource::new(source));
            }
            Definition::Job(job) => job.secrets.edit().push(JobSecret {
                source: source.into(),
                variable: variable.into(),
                ..JobSecret::default()
            }),
            Definition::Pod(_) | Definition::Network(_) => {}
        }
    }

    /// The owners of its private files.
    pub fn file_owners(&self) -> Owners {
        self.label(OWNERS_LABEL).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    /// The project directories whose files an app or a job has copied into volumes.
    pub fn copied_directories(&self) -> CopiedDirectories {
        self.label(COPIED_LABEL).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }
}
