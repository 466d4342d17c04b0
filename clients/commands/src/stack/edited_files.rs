//! Sends the edited files of a project for `tepui compose restart`. Everything else stays as it is deployed.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::Definition;
use command_line::print::{self, visible};
use stack::Clients;
use stack::logic::definitions::define::define;
use stack::logic::definitions::deployed;
use stack::logic::files::edited_files::{self, Edits, has_files};
use stack::logic::images::build::Work;
use stack::logic::inputs::find_unset_in_files;
use stack::logic::planner::facts::Halt;
use stack::logic::planner::findings::Findings;
use stack::logic::planner::options::Options;
use stack::logic::planner::services::ServiceSelection;
use stack::logic::volumes::records::Records;
use stack::progress::warn;
use stack::read::{self, agents};
use stack::rollout::secrets;

use super::{build, files};

/// Stores the edited files of these services, or of all, and names them. Returns the new definitions by their ids: none
/// unless the stack was last applied from this directory. The caller holds the stack's lease.
pub(crate) async fn store(
    clients: &Clients,
    files: &compose::Options,
    services: &[String],
) -> anyhow::Result<BTreeMap<String, Definition>> {
    let master = &clients.master;
    let Ok(mut source) = files::read(files.clone(), services) else {
        warn("the services restart with their deployed files, since the project can't be read");
        return Ok(BTreeMap::new());
    };
    read::stand_in::keep(clients, &mut source).await?;
    let Some(project) = source.project() else { return Ok(BTreeMap::new()) };
    let mut facts = Box::pin(read::facts(clients, &source, false)).await?;
    // Without a record, the directory of the last apply is unknown, so no files are sent.
    let record = facts.record.clone();
    if record.name.is_empty() {
        return Ok(BTreeMap::new());
    }

    let mut deployed = deployed::copies(project, &facts.snapshot);
    deployed.retain(|name, definition| {
        has_files(definition)
            && (services.contains(name) || (services.is_empty() && definition.app().is_some()))
    });
    if deployed.is_empty() {
        return Ok(BTreeMap::new());
    }
    if record.origin.directory != facts.origin.directory {
        let last_directory = visible(&record.origin.directory);
        print::note(format_args!(
            "{}: keeps its deployed files, since the last `up` was in {last_directory}",
            record.name
        ));
        return Ok(BTreeMap::new());
    }

    deployed.retain(|name, _| {
        let unset = find_unset_in_files(project, name, record.settings.inputs.as_deref());
        if let Some(variable) = unset {
            print::note(format_args!(
                "{name}: keeps its deployed files, since the variable {variable} is not set"
            ));
        }
        unset.is_none()
    });
    if deployed.is_empty() {
        return Ok(BTreeMap::new());
    }

    let selection = ServiceSelection {
        named: deployed.keys().cloned().collect(),
        no_deps: true,
        ..ServiceSelection::default()
    };
    let mut options = Options { selection, ..Options::default() }.with_stored(record.settings);
    options.building.is_wanted = Some(false);
    facts.agents = agents::fetch(master, &Records::fetch(master).await?).await?;

    let translating =
        read::decide(clients, &source, &mut facts, |facts| match define(facts, &source, &options, &[]) {
            // Invalid files must not prevent a restart.
            Err(Halt::Fail(error)) => Ok(Err(error)),
            step => step.map(Ok),
        });
    let stack = match Box::pin(translating).await? {
        Ok(defined) => defined.stack,
        Err(error) => {
            warn(format_args!("the services restart with their deployed files: {error:#}"));
            return Ok(BTreeMap::new());
        }
    };
    facts.snapshot.match_job_names(&stack);

    let work = Work::select(&stack, project, &options, &facts.agents, &mut Findings::default())?;
    if !work.is_empty() {
        options.building.made =
            Some(Box::pin(build::run(&work, clients.registry.as_ref(), project, &options)).await?);
    }

    let planning = read::decide(clients, &source, &mut facts, |facts| {
        edited_files::plan(facts, &source, &options, &deployed)
    });
    let Edits { stack, definitions, notes, findings } = Box::pin(planning).await?;
    findings.report(false)?;

    let mounted = definitions.values().flat_map(|definition| definition.secret_files().into_values());
    let used: BTreeSet<String> = mounted.map(|file| file.source).collect();
    Box::pin(secrets::store(master, &stack, |path| used.contains(path))).await?;
    for line in notes {
        print::note(visible(&line));
    }
    Ok(definitions)
}
