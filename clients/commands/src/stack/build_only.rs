//! Builds the services of a project for `tepui compose build`, and deploys nothing.

use std::process::ExitCode;

use command_line::flags::Flags;
use command_line::invocation::{CommandError, CommandResult, block_on, failed, usage};
use command_line::print::{self, visible};
use command_line::signals::Signals;
use compose::Project;
use compose::build::BuildOptions;
use compose::translate::{self, stack_name, translate_builds};
use stack::Clients;
use stack::logic::images::build::Work;
use stack::logic::planner::findings::{Findings, invalid};
use stack::logic::planner::options::Options;
use stack::logic::planner::services::ServiceSelection;
use stack::logic::volumes::records::Records;
use stack::progress::warn;
use stack::read::agents;

use super::{build, connect, files};

pub(crate) struct Request {
    /// Empty for all.
    pub services: Vec<String>,
    pub with_dependencies: bool,
    pub push: bool,
    /// Added to the flags of each build.
    pub flags: Vec<String>,
    /// Whether those have `--build-arg`.
    pub has_arguments: bool,
}

pub(crate) fn execute(flags: &Flags, project: compose::Options, request: &Request) -> CommandResult {
    let mut building = build::read_flags(flags)?;
    building.is_wanted = Some(true);
    building.keeps_results = true;
    building.has_arguments = request.has_arguments;

    let named = request.services.clone();
    let source = files::read(project, &named)?;
    let project = source.project().ok_or_else(|| usage("the files are not a Compose project"))?;
    let selection =
        ServiceSelection { named, no_deps: !request.with_dependencies, ..ServiceSelection::default() };
    // A dry run builds the images, but doesn't push them.
    let options = Options { building, selection, is_dry_run: !request.push, ..Options::default() };
    block_on(async {
        let clients = match connect(flags).await {
            Ok(clients) => Some(clients),
            Err(CommandError::Failed(error)) if !request.push => {
                warn(format_args!(
                    "building for this machine, since the agents' platform is unknown: {error:#}"
                ));
                None
            }
            Err(error) => return Err(error),
        };

        let mut signals = Signals::new().map_err(failed)?;
        // Dropping the work stops the builder and removes its files.
        tokio::select! {
            built = Box::pin(build(clients.as_ref(), project, options, &request.flags)) => {
                built.map(|()| ExitCode::SUCCESS).map_err(failed)
            }
            code = signals.next() => Ok(ExitCode::from(code)),
        }
    })
}

/// Builds the selected services, and pushes them unless this is a dry run. `flags` are added to each build.
async fn build(
    clients: Option<&Clients>,
    project: &Project,
    mut options: Options,
    flags: &[String],
) -> anyhow::Result<()> {
    let name = stack_name(&project.name);
    if !options.is_dry_run
        && let Some(clients) = clients
    {
        let record = clients.master.find_stacks(&name).await?.pop().unwrap_or_default();
        options = options.with_stored(record.settings);
    }

    let registry = options.settings.build_registry.clone();
    let build = BuildOptions { builds_all: true, registry, ..BuildOptions::default() };
    let translation = translate::Options { build, ..translate::Options::default() };
    let mut stack = translate_builds(project, &translation).map_err(|problems| invalid(problems.0))?;
    for build in &mut stack.builds {
        build.inputs.flags.extend_from_slice(flags);
    }

    let agents = match clients {
        Some(clients) => agents::fetch(&clients.master, &Records::default()).await?,
        None => Vec::new(),
    };
    let mut findings = Findings { warnings: std::mem::take(&mut stack.warnings), ..Findings::default() };
    let work = Work::select(&stack, project, &options, &agents, &mut findings)?;
    findings.report(false)?;

    let made =
        build::run(&work, clients.and_then(|clients| clients.registry.as_ref()), project, &options).await?;
    let built = stack.builds.iter().filter(|build| made.contains_key(&build.repository));
    let services = built.map(|build| build.service.as_str()).collect::<Vec<_>>().join(", ");
    let summary = if services.is_empty() {
        format!("{name}: nothing to build")
    } else {
        format!("{name}: built {services}; deploy with `tepui compose -p {name} up -d`")
    };
    print::note(visible(&summary));
    Ok(())
}
