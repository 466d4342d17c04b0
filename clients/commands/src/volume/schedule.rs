//! `tepui volume schedule`: lists, sets and removes backup schedules.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::{Arg, ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish, usage};
use command_line::print::{self, TextTable};
use model::time::format_duration;
use model::volumes::backups::Schedule;
use security::access::Path;
use serde_json::json;
use stack::logic::volumes::records::Records;
use stack::logic::volumes::schedules::NO_TARGET;
use stack::rollout::settings::change;

use super::delete::ChangeFlags;
use super::lookup::text_of;
use super::paths_for;
use super::session::with_session;

model::flags! {
    pub struct ScheduleFlags {
        /// Interval between backups. Default for a new schedule: 1days.
        every: Option<Duration>,
        /// Number of latest backups to keep of each volume. Default for a new schedule: 24.
        keep: Option<u32>,
        /// Also keep the last backup of this many days.
        keep_daily: Option<u32>,
        /// Fail if containers would pause for longer. Default for a new schedule: 10secs.
        max_pause: Option<Duration>,
        /// Make no backups at this path, and give no advice about that.
        never: bool,
        /// Remove the schedule. Its backups stay.
        remove: bool,
        change: ChangeFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<ScheduleFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("List the backup schedules, or change that of a path")
        .arg(Arg::new("path").value_name("PATH").help("A volume, app, stack or team, or / for all volumes"))
        .after_help("A schedule covers the volumes at its path and below. The longest path counts.")
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let schedule_flags: ScheduleFlags = flags.typed();
    let every = schedule_flags.every.get()?;
    let max_pause = schedule_flags.max_pause.get()?;
    let keep = schedule_flags.keep.get()?;
    let keep_daily = schedule_flags.keep_daily.get()?;
    let removes = schedule_flags.remove.get()?;
    let sets_schedule = every.or(max_pause).is_some() || keep.or(keep_daily).is_some();
    let path = text_of(matches, "path").filter(|path| !path.is_empty());
    let is_unneeded = schedule_flags.never.get()?;

    let action_count =
        [sets_schedule, removes, is_unneeded].into_iter().filter(|is_chosen| *is_chosen).count();
    // A path takes exactly one action, and listing takes none.
    if action_count != usize::from(path.is_some()) {
        return Err(usage(
            "give a PATH with one of --every=DURATION, --never and --remove, or nothing to list the schedules",
        ));
    }

    let mut unneeded = BTreeSet::new();
    let schedules = with_session(flags, async |session| {
        let mut schedules = session.backups.schedules.clone();
        unneeded.clone_from(&session.backups.unneeded);
        let Some(path) = path else { return Ok(schedules) };

        let paths = paths_for(&session.master(), path).await?;
        ensure!(
            !paths.contains(&format!("/{path}/{path}")),
            "write /{path} for the whole team, or /{path}/{path} for its volume or stack of that name"
        );
        let [path] = &paths[..] else { bail!("you are in several teams; write {}", paths.join(" or ")) };
        let path = Path::parse(path).map_err(anyhow::Error::msg)?;

        let old = schedules.remove(path.as_str()).unwrap_or_default();
        let new = Schedule {
            every_secs: every.map_or(old.every_secs, |every| every.as_secs()),
            keep: keep.unwrap_or(old.keep),
            keep_daily: keep_daily.unwrap_or(old.keep_daily),
            max_pause: max_pause.unwrap_or(old.max_pause),
            is_from_stack: false,
        };

        ensure!(
            !sets_schedule || session.backups.target.is_some(),
            "{NO_TARGET}; set the schedule after that"
        );

        unneeded.remove(path.as_str());
        if is_unneeded {
            session.post(json!({"unneeded": path.as_str()})).await?;
            unneeded.insert(path.as_str().to_owned());
        } else {
            session.post(change(path.as_str(), sets_schedule.then_some(new))).await?;
        }

        let overview = Records::fetch(&session.master()).await?.list.backups.unwrap_or_default();
        if let Some(due) = overview.weakened.get(path.as_str()) {
            print::note(format_args!(
                "the former schedule keeps more, so it counts until {}; only an admin ends it sooner",
                print::utc(*due)
            ));
        }

        if sets_schedule {
            schedules.insert(path.as_str().to_owned(), new);
            let volumes = session.volumes().await?;
            let mut places = volumes
                .iter()
                .flat_map(|volume| [volume.app.as_ref().unwrap_or(&volume.volume), &volume.role]);
            if !places.any(|place| path.covers(&Path::of(place))) {
                print::note(format_args!("warning: {path} has no volumes yet"));
            }
        }
        Ok(schedules)
    })?;

    finish(if as_json {
        print::json(&json!({"schedules": schedules, "never": unneeded}))
    } else {
        table(schedules, unneeded).print()
    })
}

fn table(schedules: BTreeMap<String, Schedule>, unneeded: BTreeSet<String>) -> TextTable {
    let mut table =
        TextTable::new(&["EVERY", "KEEP", "KEEP DAILY", "MAX PAUSE", "PATH"]).with_whole_last_column();
    for (path, schedule) in schedules {
        let [every, pause] =
            [Duration::from_secs(schedule.every_secs), schedule.max_pause].map(format_duration);
        table.row([every, schedule.keep.to_string(), schedule.keep_daily.to_string(), pause, path]);
    }
    for path in unneeded {
        table.row(["never", "-", "-", "-", &path].map(str::to_owned));
    }
    table
}
