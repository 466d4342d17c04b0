//! Translates a Compose project into apps, jobs and a network. `docs/workloads/compose.md` describes the mapping.
//!
//! The result depends only on the project, the files that it mounts, and the [`Options`].

mod anonymous;
mod backup;
mod bind_sources;
mod build;
mod definition;
mod deploy;
mod files;
#[cfg(test)]
mod hazard_tests;
mod health;
mod hooks;
mod ignored_values;
mod in_place;
mod keys;
mod large_directory;
mod lifecycle;
#[cfg(test)]
mod link_tests;
mod middlewares;
mod mount_places;
#[cfg(test)]
mod mount_places_tests;
mod mount_sources;
mod mount_spelling;
#[cfg(test)]
mod mount_tests;
mod mounts;
mod network;
mod network_owners;
#[cfg(test)]
mod one_host_tests;
mod order;
mod parameters;
mod placement;
mod policy;
mod ports;
mod process;
mod project_mounts;
mod propagation;
mod resources;
mod schedule;
mod secret_files;
mod separation;
mod service;
mod shared_networks;
#[cfg(test)]
mod sharing_tests;
mod source;
mod subnets;
#[cfg(test)]
mod tests;
mod tmpfs;
mod volumes_from;

use std::collections::BTreeSet;

use crate::stack::{FixedHostPort, Kind, Object, Stack};
use crate::{Problem, Problems, Project};

use definition::Workload;
pub use in_place::InPlace;
pub use lifecycle::retries;
use mount_sources::Sources;
pub use mount_sources::{MountFacts, paths_to_locate};
use mounts::Storage;
pub use policy::adapt_to_policy;
use service::Context;
pub use shared_networks::{SharedNetwork, may_share_networks};

/// The flags of `tepui apply` and the facts about the cluster that affect the translation.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Options {
    /// The memory limit in MB of services that have none.
    pub default_memory_limit: Option<f64>,
    /// The services that join no shared network besides those of their deployed definitions, because they are unchanged.
    pub with_deployed_networks: BTreeSet<String>,
    /// The app or job of each service that is in the cluster already.
    pub deployed: std::collections::BTreeMap<String, api::definition::Definition>,
    /// Whether the deployed services run as they are, for `--no-recreate`. A job then stays one.
    pub keeps_deployed: bool,
    /// Whether only the names of objects and volumes are needed, so that the sources of mounts need not be readable,
    /// and nothing is refused.
    pub is_for_removal: bool,
    /// Whether published ports take any free host port.
    pub dynamic_ports: bool,
    /// Whether a workload policy forbids the host's network.
    pub is_host_forbidden: bool,
    /// The names of the cluster's networks.
    pub networks: BTreeSet<String>,
    /// Those that stacks share, by their names in Compose files.
    pub shared_networks: std::collections::BTreeMap<String, SharedNetwork>,
    /// An existing network to use instead of the stack's own, such as that of a workload policy.
    pub network: Option<String>,
    /// Whether a workload policy forbids limits above the requests.
    pub limits_are_requests: bool,
    /// Whether a workload policy forbids host paths.
    pub are_host_paths_forbidden: bool,
    /// Whether all agents allow mounting `/etc/localtime` and `/etc/timezone`.
    pub time_zone_files: bool,
    /// What the image of each service declares, if that is known.
    pub images: std::collections::BTreeMap<String, model::image_pull::ImageInfo>,
    /// What decides about the sources of mounts, besides `deployed`.
    pub mounts: MountFacts,
    /// How built images and large directories are named.
    pub build: crate::build::BuildOptions,
}

/// The name of a project's stack, which is also its group. It may be a path, such as `shop/blog`.
pub fn stack_name(project: &str) -> String {
    project.split('/').map(service::id_segment).collect::<Vec<_>>().join("/")
}

/// The id of a service as an app, and its name as a job.
pub fn ids(stack: &str, service: &str) -> [String; 2] {
    let segment = service::app_segment(service);
    [format!("/{stack}/{segment}"), format!("{}-{segment}", stack.replace('/', "-"))]
}

/// Translates a project.
///
/// # Errors
/// All settings that can't work on a cluster, each with advice. There are none [for a removal](Options::is_for_removal).
pub fn translate(project: &Project, options: &Options) -> Result<Stack, Problems> {
    let attempt = |is_literal: bool| {
        let context = Context::new(project, options);
        let stack = assemble(&context, is_literal);
        finish(&context, stack)
    };
    attempt(options.mounts.is_literal).or_else(|Problems(errors)| {
        // Copying an absolute path, or sharing a volume, can fail where host paths and separate volumes work.
        let mut stack = match attempt(true) {
            Err(_) if options.is_for_removal => return Ok(draft(project, options)),
            result => result?,
        };
        stack.notes.extend(errors.iter().map(explain_literal_mounts));
        Ok(stack)
    })
}

/// The note for an error that is avoided by taking new mounts [literally](MountFacts::is_literal).
pub fn explain_literal_mounts(error: &Problem) -> Problem {
    let what = "new mounts get separate volumes and host paths, since resolving them as on Docker fails";
    error.at.problem(format!("{what}: {}", error.message))
}

/// Translates as much of a project as is valid, for commands that only look at the result. Never deploy it.
pub fn draft(project: &Project, options: &Options) -> Stack {
    assemble(&Context::new(project, options), false)
}

/// Translates all services, and leaves their problems in the context. See [`Sources::resolve`] for `is_literal`.
fn assemble(context: &Context<'_>, is_literal: bool) -> Stack {
    let services = order::services(context);
    let mut stack = Stack { name: context.stack.clone(), ..Stack::default() };
    let sources = Sources::resolve(context, &services, is_literal);
    stack.mounts = Some(sources.record.clone());
    let mut storage = Storage::new(sources);

    // The index of a service is that of its object.
    let mut workloads: Vec<Workload<'_>> = services
        .values()
        .enumerate()
        .map(|(index, service)| Workload::read(service, index, &services, &mut storage))
        .collect();
    volumes_from::share(&mut workloads);
    network_owners::share(&mut workloads);
    middlewares::share(&mut workloads, context.project);
    context.errors.borrow_mut().extend(context.project.obstacles.iter().cloned());
    keys::check_logging(context);

    for (index, workload) in workloads.iter().enumerate() {
        let service = workload.service;
        let [app, job] = ids(&stack.name, service.name);
        let (kind, id) = if service.is_job { (Kind::Job, job) } else { (Kind::App, app) };
        if let Some(seconds) = health::start_period(service) {
            stack.start_periods.insert(id.clone(), seconds);
        }
        if !service.is_job && !lifecycle::has_parallelism(service) {
            stack.overlapping.insert(id.clone());
        }
        stack.needs.insert(id.clone(), order::needs(service, &services));
        if service.is_job
            && let Some(retries) = retries(service.node)
        {
            stack.retries.insert(id.clone(), retries);
        }

        stack.objects.push(Object {
            kind,
            definition: workload.definition(&id),
            id,
            one_shot: service.is_job
                && !schedule::is_scheduled(service.node)
                && workload.replicas.count() > 0,
            location: service.node.at.clone(),
        });

        stack.large_directories.extend_from_slice(&workload.mounts.large);
        let fixed_ports = workload.ports.fixed();
        stack.fixed_host_ports.extend(fixed_ports.map(|(port, at)| FixedHostPort {
            port,
            object: index,
            location: at.clone(),
        }));
    }

    stack.builds = build::read_all(&services);
    stack.networks = separation::networks(&workloads, &stack.objects);
    stack.objects.extend(network::objects(context, &workloads));
    stack.host_users = (0..workloads.len()).filter(|index| workloads[*index].uses_host()).collect();
    stack.gathers_data = context.project.has_inactive_mounts;
    stack.needs_dns = workloads.iter().filter(|workload| workload.network.is_overlay()).count() > 1;
    stack.placement_sets = placement::sets(&workloads);
    let named_volumes = workloads.iter().flat_map(|workload| &workload.mounts.named);
    let named_volumes = named_volumes.filter(|volume| model::replicas::replica_of(&volume.path).is_none());
    stack.volumes = named_volumes.map(|volume| (volume.path.clone(), volume.clone())).collect();

    stack.unlimited = resources::note(context, &workloads);
    stack.notes.extend_from_slice(&context.project.notes);
    stack.notes.extend(context.notes.take());
    stack.hazards = context.hazards.take();
    (stack.secrets, stack.external_secrets) = storage.into_secrets();
    stack
}

/// Translates only the builds of a project.
///
/// # Errors
/// Their settings that can't work.
pub fn translate_builds(project: &Project, options: &Options) -> Result<Stack, Problems> {
    let context = Context::new(project, options);
    let builds = build::read_all(&order::services(&context));
    finish(&context, Stack { name: context.stack.clone(), builds, ..Stack::default() })
}

/// Returns all errors if there are any, or else the stack with its warnings.
fn finish(context: &Context<'_>, mut stack: Stack) -> Result<Stack, Problems> {
    let errors = context.errors.take();
    if !errors.is_empty() {
        return Err(Problems(errors.into_iter().collect()));
    }
    let mut warnings = context.warnings.take();
    warnings.extend(context.project.warnings.iter().cloned());
    stack.warnings = warnings.into_iter().collect();
    Ok(stack)
}
