//! Makes the plan of a command: reads its flags and the facts, decides, and builds the images. No workload changes.

use std::time::UNIX_EPOCH;

use command_line::flags::Flags;
use command_line::invocation::CommandError;
use model::secrets::SecretPath;
use model::stacks::StackSettings;
use stack::Clients;
use stack::logic::definitions::restarts;
use stack::logic::images::build::Work;
use stack::logic::planner::facts::Facts;
use stack::logic::planner::losses::Accepted;
use stack::logic::planner::options::{GivenSettings, Options};
use stack::logic::planner::plan::Plan;
use stack::logic::planner::source::Source;
use stack::read::planning::Draft;

use super::{AcceptFlag, PlanFlags, build};
use crate::scheduler::definition::parse_amount;

pub(crate) fn read_accepted(flags: &Flags) -> Result<Accepted, CommandError> {
    Ok(flags.typed::<AcceptFlag>().accept.parse(str::parse::<Accepted>)?.unwrap_or_default())
}

pub(crate) fn read_options(flags: &Flags) -> Result<Options, CommandError> {
    let plan_flags: PlanFlags = flags.typed();
    let limit = &plan_flags.default_memory_limit;
    let megabytes = |text| {
        let amount = parse_amount("mem", text).ok().filter(|amount| *amount > 0.0);
        amount.ok_or_else(|| limit.invalid_value(text, "expected MB, a size such as 512M or 2G, or none"))
    };
    let is_set = |text: &&str| !text.trim().eq_ignore_ascii_case("none");
    let pull_secret = plan_flags.pull_secret.text().filter(is_set).map(str::parse::<SecretPath>).transpose();
    let pull_secret =
        pull_secret.map_err(|why| plan_flags.pull_secret.invalid_value("…", why.to_string()))?;

    Ok(Options {
        accepted: read_accepted(flags)?,
        prune: plan_flags.prune.get()?,
        adopt: plan_flags.adopt.get()?,
        force: plan_flags.force.get()?,
        overwrite_files: plan_flags.overwrite_files.get()?,
        in_place: plan_flags.in_place.is_given().then_some(plan_flags.in_place.get()?),
        strict: plan_flags.strict.get()?,
        pull: plan_flags.pull.get()?,
        building: build::read_flags(flags)?,
        settings: StackSettings {
            dynamic_ports: plan_flags.dynamic_ports.get()?,
            default_memory_limit: limit.text().filter(is_set).map(megabytes).transpose()?,
            pull_secret: pull_secret.map(|path| path.to_string()),
            ..StackSettings::default()
        },
        given: GivenSettings {
            dynamic_ports: plan_flags.dynamic_ports.is_given(),
            default_memory_limit: limit.is_given(),
            pull_secret: plan_flags.pull_secret.is_given(),
        },
        ..Options::default()
    })
}

/// The plan, and the facts that it is made from. Prints the warnings, and fails with all errors.
pub(crate) async fn plan(
    clients: &Clients,
    source: &Source,
    options: &Options,
) -> anyhow::Result<(Plan, Facts)> {
    let mut options = options.clone();
    loop {
        let mut draft = Box::pin(Draft::new(clients, source, &options)).await?;
        let Some(project) = source.project() else { return draft.finish(&options) };

        let Draft { plan, facts, findings } = &mut draft;
        let completed = options.with_stored(plan.settings.clone());
        let work = Work::select(&plan.stack, project, &completed, &facts.agents, findings)?;
        let is_valid = findings.errors.is_empty() && (!options.strict || findings.warnings.is_empty());
        if is_valid && !work.is_empty() && options.building.made.is_none() {
            let made = Box::pin(build::run(&work, clients.registry.as_ref(), project, &options)).await?;
            options.building.made = Some(made);
            // The definitions depend on the images, and the cluster may have changed during a long build.
            continue;
        }

        let (mut plan, facts) = draft.finish(&options)?;
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        restarts::allow_filling(&mut plan, &facts.snapshot, now.as_secs_f64());
        return Ok((plan, facts));
    }
}
