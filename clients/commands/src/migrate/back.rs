//! `tepui migrate back`: returns moved workloads to the old cluster. They stay on tepui, stopped.

use anyhow::Context as _;
use clap::{ArgMatches, Command};
use command_line::flags::{FlagSet, Flags, all_values};
use command_line::invocation::{CommandResult, provide_tls};
use command_line::print;

use super::clusters::Clusters;
use super::old::OldCluster;
use super::plan::{Consent, Planner};
use super::selection::Inventory;
use super::{ClusterFlags, PaceFlags, Side, ids_argument, run_steps};

model::flags! {
    pub struct BackFlags {
        clusters: ClusterFlags,
        pace: PaceFlags,
        /// Also return apps with volumes or written host paths, although what they have written on tepui stays there.
        yes: bool,
        /// Run the old cluster's definition, although it differs from the one that runs on tepui.
        edited: bool,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<BackFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Return moved apps, pods, groups or jobs to the old cluster").arg(ids_argument().required(true)).after_help(
        "Reverses `tepui migrate move`. The old cluster runs its own definitions again, with as many instances as before \
         the move. If an app fails there, it keeps running on tepui. After an interruption, repeat the command.",
    )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    provide_tls();
    let back_flags: BackFlags = flags.typed();
    let clusters = Clusters::new(flags, OldCluster::read(&back_flags.clusters.old)?)?;
    clusters.old.require_servers()?;
    let pace = back_flags.pace.read()?;
    let consent = Consent {
        leaves_data: back_flags.yes.get()?,
        is_edited: back_flags.edited.get()?,
        is_forced: pace.is_forced,
        ..Consent::default()
    };
    let ids = all_values(matches, "ids");

    let work = async {
        let inventory = Inventory::fetch(&clusters.old, &ids).await?;
        let selection = inventory.select(&ids)?;
        clusters.require_distinct(&selection).await?;
        let mut planner = Planner::new(&clusters, &inventory, Side::Old, consent);
        let entries = planner.plan(&selection).await?;
        planner.approve(&entries)?;

        for family in &selection.families {
            Box::pin(clusters.jobs().await?.hand_over(family, Side::Old, &[], &planner, pace.timeout))
                .await?;
        }
        for entry in &entries[..selection.apps.len()] {
            let id = entry.old.path();
            let Some(record) = entry.record() else {
                print::note(format_args!("{id}: was not moved"));
                continue;
            };
            let returned = Box::pin(clusters.app(&id, &entry.old)?.move_back(record, &planner, pace)).await;
            returned.context(id)?;
        }
        anyhow::Ok(())
    };
    run_steps(work)
}
