//! The one-off containers of `tepui compose run`: applies what they need, and stops them with their stack.

use std::process::ExitCode;

use anyhow::Context as _;
use client::{Master, has_label};
use command_line::flags::Flags;
use command_line::invocation::{CommandError, block_on, failed, usage};
use command_line::print::{self, visible};
use command_line::process::forbid_core_files;
use compose::Node;
use compose::stack::{LABEL, Object};
use compose::translate::ids;
use model::stacks::StackChange;
use stack::logic::health::target::Wait;
use stack::logic::planner::options::Options;
use stack::logic::planner::services::ServiceSelection;
use stack::progress::warn;
use stack::read::stand_in;
use stack::rollout;
use stack::rollout::record::Lease;

use super::build::prebuilt;
use super::planning::{self, plan};
use super::{connect, files, interaction};

/// Marks the task of a one-off container.
pub(crate) const ONE_OFF_LABEL: (&str, &str) = ("tepui.stack.one_off", "true");

pub(crate) struct Prepared {
    /// The service as `apply` would deploy it.
    pub object: Object,
    /// The service in the project.
    pub node: Node,
}

/// What `tepui compose run` adds to the flags.
pub(crate) struct Request<'a> {
    pub service: &'a str,
    pub no_deps: bool,
    pub has_command: bool,
    pub prune: bool,
}

/// Applies what a one-off container of a service needs, but not the service itself. Services that run are not updated.
/// The inner error is the exit code after a signal.
pub(crate) fn prepare(
    flags: &Flags,
    project: compose::Options,
    Request { service, no_deps, has_command, prune }: Request<'_>,
) -> Result<Result<Prepared, ExitCode>, CommandError> {
    let named = vec![service.to_owned()];
    let is_name_implied = project.name.is_none();
    forbid_core_files();
    let mut source = files::read(project, &named)?;
    let project = source.project().ok_or_else(|| usage("the files are not a Compose project"))?;
    if let Some(stand_in) = project.stand_in.as_ref().filter(|stand_in| stand_in.service == service) {
        return Err(failed(anyhow::anyhow!(
            "{} has no container, since the ingress stands in for it",
            stand_in.service
        )));
    }
    let node = project.services.get(service).cloned().unwrap_or_default();

    let selection = ServiceSelection { named, no_deps, no_recreate: true, ..ServiceSelection::default() };
    let mut options = Options {
        selection,
        prune,
        is_one_off: true,
        repeats_service: !has_command,
        is_name_implied,
        ..planning::read_options(flags)?
    };
    // Docker: the next `run` uses this image too.
    options.building.keeps_results = options.building.is_wanted == Some(true);
    let name = &source.name();
    let service_ids = ids(name, service);

    let mut prepared = None;
    let code = block_on(async {
        let clients = connect(flags).await?;
        let lease = Lease::new(&clients.master, name).map_err(failed)?;
        stand_in::keep(&clients, &mut source).await.map_err(failed)?;
        let work = async {
            lease.acquire(false).await?;
            if let Some(project) = source.project() {
                options.building.prebuilt =
                    Box::pin(prebuilt::undeployed(&clients, project, &options)).await?;
            }
            let (mut plan, facts) = Box::pin(plan(&clients, &source, &options)).await?;
            let object = plan.stack.objects.iter().find(|object| service_ids.contains(&object.id));
            let object = object.context("the service is not in the stack")?.clone();
            plan.skipped.insert(object.id.clone());
            plan.former_kinds.retain(|key| !service_ids.contains(&key.id));
            plan.predecessors.retain(|old| !service_ids.contains(&old.stop.key.id));
            plan.blockers.retain(|stop| !service_ids.contains(&stop.key.id));

            let is_built = plan.stack.builds.iter().any(|build| build.users.contains(service));
            let deployed = facts.snapshot.find(&object).map(|deployed| deployed.definition.image());
            if is_built
                && options.building.is_allowed()
                && deployed.is_some_and(|image| image != object.definition.image())
            {
                warn(format_args!(
                    "{service}: this build differs from what is deployed, and runs with the secrets and data of {name}; \
                     --no_build runs the deployed image"
                ));
            }

            // The record keeps the result and the settings of the last `apply`, if there was one.
            let is_new = facts.record.last_result.is_none();
            if is_new {
                lease
                    .update(StackChange::Begin {
                        origin: plan.origin.clone(),
                        settings: plan.settings.clone(),
                    })
                    .await?;
            }

            Box::pin(rollout::run(&clients, &plan, Wait::Healthy, false)).await?;
            if prune {
                Box::pin(rollout::teardown::run(&clients, name, &plan.removal)).await?;
            }
            prepared = Some(Prepared { object, node });
            let finish =
                StackChange::Finish { is_success: true, message: format!("prepared a run of {service}") };
            Ok(if is_new { finish } else { StackChange::Release })
        };
        interaction::guard(&lease, Box::pin(work)).await.map_err(failed)
    })?;
    Ok(prepared.ok_or(code))
}

/// Stops the one-off containers of a stack, which would keep its network and volumes in use.
pub(super) async fn stop_all(master: &Master, stack: &str) -> anyhow::Result<()> {
    for task in master.tasks().await? {
        if !task.is_terminal()
            && has_label(&task.labels, ONE_OFF_LABEL)
            && has_label(&task.labels, (LABEL, stack))
        {
            print::note(format_args!("{}: stopping this one-off container", visible(&task.id)));
            if let Err(error) = crate::task::stop::stop(master, &task.id).await {
                warn(format_args!("{error:#}"));
            }
        }
    }
    Ok(())
}
