//! `tepui migrate back`: returns moved workloads to the old cluster. They stay on tepui, stopped.

use anyhow::{Context as _, ensure};
use clap::{ArgMatches, Command};
use command_line::flags::{FlagSet, Flags, all_values};
use command_line::invocation::{CommandResult, provide_tls};
use command_line::print;

use super::clusters::Clusters;
use super::exported::has_persistent_volumes;
use super::old::OldCluster;
use super::selection::Inventory;
use super::{ClusterFlags, PaceFlags, Side, ids_argument, run_steps};

model::flags! {
    pub struct BackFlags {
        clusters: ClusterFlags,
        pace: PaceFlags,
        /// Also return apps with volumes, although what they have written on tepui stays there.
        yes: bool,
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
    let leaves_data = back_flags.yes.get()?;
    let ids = all_values(matches, "ids");
    let work = async {
        let inventory = Inventory::fetch(&clusters.old, &ids).await?;
        let selection = inventory.select(&ids)?;
        clusters.require_distinct(&selection).await?;
        // All apps are checked before anything is moved. They return in the reverse order of the move.
        let mut moved = Vec::new();
        for id in selection.apps.iter().rev() {
            let pair = clusters.app(id, &inventory.marathon.workloads[id].definition)?;
            let Some((new, record)) =
                pair.find(Side::New).await?.and_then(|new| Some((new.clone(), new.record()?)))
            else {
                print::note(format_args!("{id}: was not moved"));
                continue;
            };
            let has_data = (record.is_attached() || new.state.count > 0)
                && (has_persistent_volumes(&new.definition) || !new.definition.named_volumes().is_empty());
            ensure!(
                !has_data || leaves_data,
                "nothing was moved: {id} has volumes, and what it has written on tepui would stay here; `tepui volume \
                 export` saves that, and --yes returns it to its old data"
            );
            moved.push((pair, record));
        }
        for family in &selection.families {
            Box::pin(clusters.jobs().await?.hand_over(family, Side::Old, &[], pace.timeout)).await?;
        }
        for (pair, record) in moved {
            Box::pin(pair.move_back(record, pace)).await.with_context(|| pair.id.clone())?;
        }
        anyhow::Ok(())
    };
    run_steps(work)
}
