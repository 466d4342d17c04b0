//! Turns the merged files into a project: selects the services by profile, reads their env files, makes what is implied
//! explicit, and drops unused resources.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::dotenv::EnvFiles;
use crate::interpolate::Variables;
use crate::node::Tag;
use crate::problem::Report;
use crate::project::{RESOURCES, references};
use crate::short::complete_dependency;
use crate::source::Source;
use crate::traefik::is_traefik;
use crate::{Location, Map, Node, OptionalEnvFile, Project, Value};

/// Moves the services and resources of `model` into a project that has its name and directory.
pub(crate) fn fill(
    project: &mut Project,
    mut model: Node,
    profiles: &[&str],
    variables: &Variables,
    source: &mut Source<'_>,
) {
    let secrets = model.map("secrets").filter_map(|(_, secret)| secret.text("file"));
    let env_files = model.map("services").flat_map(|(_, service)| service.list("env_file"));
    project.secret_files =
        secrets.chain(env_files.filter_map(|file| file.text("path"))).map(PathBuf::from).collect();

    let services = model.take_map("services");
    project.profiles = services.values().flat_map(profiles_of).collect();
    let mut active: BTreeSet<String> = profiles.iter().map(ToString::to_string).collect();
    for service in source.options.services.iter().filter_map(|name| services.get(name)) {
        if !is_enabled(service, &active) {
            active.extend(profiles_of(service));
        }
    }

    for (name, mut service) in services {
        if is_enabled(&service, &active) {
            project.services.insert(name, service);
        } else {
            if is_traefik(&service) {
                add_env_files(&name, &mut service, "label_file", "labels", variables, source);
                add_defaults(&mut service, &project.directory);
                project.inactive_traefiks.insert(name.clone(), service.clone());
            }
            project.has_inactive_mounts |=
                ["volumes", "volumes_from"].iter().any(|key| !service.list(key).is_empty());
            project.disabled.extend(crate::pre_start::steps(&name, &service).map(|(step, _)| step));
            project.disabled.insert(name);
        }
    }

    crate::sharing::resolve_container_names(&mut project.services);
    for (name, service) in project.services.iter_mut().filter(|(_, service)| service.tag != Tag::Invalid) {
        add_env_files(name, service, "env_file", "environment", variables, source);
        add_env_files(name, service, "label_file", "labels", variables, source);
        add_defaults(service, &project.directory);
        add_dependencies(service);
    }

    model.or_insert("networks", Value::Null).or_insert("default", Value::Null);
    [project.networks, project.volumes, project.secrets, project.configs] =
        RESOURCES.map(|section| used_resources(project, section, model.take_map(section)));
}

pub(crate) fn profiles_of(service: &Node) -> impl Iterator<Item = String> {
    service.list("profiles").iter().filter_map(Node::scalar)
}

fn is_enabled(service: &Node, active: &BTreeSet<String>) -> bool {
    service.list("profiles").is_empty()
        || active.contains("*")
        || profiles_of(service).any(|profile| active.contains(&profile))
}

/// Replaces the files at `files_key` by their entries at `key`, where the existing entries win.
fn add_env_files(
    service_name: &str,
    service: &mut Node,
    files_key: &str,
    key: &str,
    variables: &Variables,
    source: &mut Source<'_>,
) {
    let Some(files) = service.remove(files_key) else { return };
    let to_variable = |(name, value): (&str, &Node)| Some((name.to_owned(), value.as_str()?.to_owned()));
    let inline_variables: Variables = service.map(key).filter_map(to_variable).collect();
    let mut env_files = EnvFiles::default();
    let mut optional_files = Vec::new();
    source.report.recorder.keys = ["services", service_name, key].map(str::to_owned).into();
    for file in files.items() {
        let Some(path) = file.text("path").map(Path::new) else { continue };
        let is_optional =
            source.options.starts_nothing || file.get("required").and_then(Node::as_bool) == Some(false);
        if !is_optional || path.exists() {
            source.env_file(path, file, &[variables, &inline_variables], &mut env_files);
        }
        if is_optional {
            optional_files.push((path, &file.at));
        }
    }
    source.report.recorder.keys.clear();

    let entries = service.or_insert(key, Value::Null).make_map();
    for (name, value) in env_files.nodes {
        entries.entry(name).or_insert(value);
    }

    for (path, at) in optional_files {
        let file = source.locate(path).file;
        let recorder = &mut source.report.recorder;
        let name = recorder.name_of(path);
        if key == "environment" {
            let supplied = service.map(key).filter(|(_, value)| value.at.file == file);
            let variables = path.exists().then(|| supplied.filter_map(to_variable).collect());
            let service = service_name.to_owned();
            recorder.inputs.optional_env_files.push(OptionalEnvFile {
                service,
                at: at.clone(),
                name,
                variables,
            });
        } else if path.exists() {
            recorder.inputs.files.insert(name);
        }
    }
}

/// Notes the variables from which builds take secrets. For the secrets of a container, an unset one is always an error.
pub(crate) fn note_build_secrets(project: &Project, report: &mut Report) {
    for (name, service) in &project.services {
        for item in service.find(&["build", "secrets"]).into_iter().flat_map(Node::items) {
            let secret = item.as_str().or(item.text("source")).and_then(|key| project.secrets.get(key));
            if let Some(variable) = secret.and_then(|secret| secret.text("environment")) {
                let value = project.environment.get(variable).map(String::as_str);
                let keys = ["services", name, "build"].map(str::to_owned).into();
                report.at_keys(keys, |report| report.use_variable(&item.at, variable, value, None));
            }
        }
    }
}

/// Adds the defaults of dependencies, the network and the build, copies `scale` into an existing `deploy`, and sorts
/// `extra_hosts`.
fn add_defaults(service: &mut Node, directory: &Path) {
    if let Some(Node { value: Value::Map(dependencies), .. }) = service.entry_mut("depends_on") {
        dependencies.values_mut().filter(|node| node.tag != Tag::Invalid).for_each(complete_dependency);
    }
    if service.entry("network_mode").is_none() && service.map("networks").next().is_none() {
        service.or_insert("networks", Value::Null).or_insert("default", Value::Null);
    }
    add_build_context(service, directory);
    if let Some(build) = service.entry_mut("build").filter(|build| !build.is_null())
        && build.get("dockerfile_inline").is_none()
    {
        build.or_insert("dockerfile", "Dockerfile".into());
    }
    if let Some(scale) = service.get("scale").cloned()
        && let Some(deploy) = service.entry_mut("deploy")
    {
        deploy.make_map().entry("replicas".to_owned()).or_insert(scale);
    }
    if let Some(Node { value: Value::List(hosts), .. }) = service.entry_mut("extra_hosts") {
        hosts.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
    }
}

/// Gives a `build` without `context` the directory of the project that defines it.
pub(crate) fn add_build_context(service: &mut Node, directory: &Path) {
    if let Some(build) = service.entry_mut("build").filter(|build| !build.is_null()) {
        build.or_insert("context", directory.to_string_lossy().as_ref().into());
    }
}

/// A dependency that another key implies.
struct Implied {
    at: Location,
    service: String,
    restart: bool,
}

/// Adds the dependencies that links and shared namespaces imply.
fn add_dependencies(service: &mut Node) {
    let mut implied = Vec::new();
    let mut imply = |node: &Node, text: Option<&str>, restart: bool| {
        // The service's name may be followed by `:ALIAS` or `:MODE`.
        let name = text.and_then(|text| text.split(':').next());
        implied.extend(name.map(|name| Implied { at: node.at.clone(), service: name.to_owned(), restart }));
    };
    for link in service.list("links") {
        imply(link, link.as_str(), true);
    }
    for mode in ["network_mode", "ipc", "pid", "uts", "cgroup"].iter().filter_map(|key| service.get(key)) {
        imply(mode, mode.as_str().and_then(|mode| mode.strip_prefix("service:")), true);
    }
    for from in service.list("volumes_from") {
        imply(from, from.as_str().filter(|from| !from.starts_with("container:")), false);
    }
    for Implied { at, service: name, restart } in implied {
        let mut dependency = Node::new(&at, Value::Null);
        complete_dependency(&mut dependency);
        dependency.set("restart", Value::Bool(restart));
        service.or_insert("depends_on", Value::Null).make_map().entry(name).or_insert(dependency);
    }
}

impl Project {
    /// Drops the other services, and the resources that only they use.
    pub fn retain_services(&mut self, names: &BTreeSet<String>) {
        self.services.retain(|name, _| names.contains(name));
        [self.networks, self.volumes, self.secrets, self.configs] =
            self.resources().map(|(section, resources)| used_resources(self, section, resources.clone()));
    }
}

/// The resources of a section that services use, each with its name.
fn used_resources(project: &Project, section: &str, mut resources: Map) -> Map {
    let all_references = project.services.values().flat_map(|service| references(service, section));
    let used: BTreeSet<&str> = all_references.map(|(key, _)| key).collect();
    resources.retain(|key, _| used.contains(key.as_str()));
    for (key, resource) in &mut resources {
        let name = if resource.flag("external") { key.clone() } else { format!("{}_{key}", project.name) };
        resource.or_insert("name", Value::Text(name));
    }
    resources
}
