//! `tepui volume backups`: lists the backups of a volume, or the volumes that have any. Also `purge --backups`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use clap::{ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable};
use model::overview::VolumeState;
use model::volumes::backups::{BackupStatus, DuePurge};
use model::volumes::transfers::{Backup, Progress, Step, VolumeRef};
use serde_json::{Value, json};
use stack::volumes::backup_list::{BackupList, GONE, find_copy, line_of};
use stack::volumes::listing::fetch_unreachable;
use stack::volumes::session::transfer;
use stack::volumes::{Volume, age};

use super::quota::describe_share;
use super::session::{CommandSession, confirm, with_session};
use super::{is_below, paths_for, volume_argument, volume_of};

model::flags! {
    pub struct BackupsFlags {
        /// First search the target for backups that the cluster doesn't know, as after its restore. For admins.
        scan: bool,
        /// First read all data of these backups, which clears a report of damage if it is intact. For admins.
        verify: bool,
        /// Also list a volume's backups from partial sets and from other clusters, which `latest` never takes.
        all: bool,
        change: super::delete::ChangeFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<BackupsFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("List the backups of a volume, or the last one of every volume, also of deleted ones").arg(
        volume_argument()
            .required(false)
            .help("A volume, or an app or stack for the last backups of its volumes"),
    )
}

/// Has the master record the backups in the target.
pub(super) async fn scan(session: &CommandSession<'_>) -> anyhow::Result<Progress> {
    let target = VolumeRef { role: "*".to_owned(), name: "target".to_owned() };
    let job = transfer(&session.reader(None).await?, &target, "scan", Step::Scan)?;
    session.complete(&job).await
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    if flags.typed::<BackupsFlags>().scan.get()? {
        super::target::note_choices(&with_session(flags, async |session| scan(session).await)?);
    }
    if flags.typed::<BackupsFlags>().verify.get()? {
        with_session(flags, async |session| verify(session, volume_of(matches)).await)?;
    }
    let shows_all = flags.typed::<BackupsFlags>().all.get()?;
    let (table, result) =
        with_session(flags, async |session| fetch(session, volume_of(matches), shows_all).await)?;
    finish(if as_json { print::json(&result) } else { table.print() })
}

/// The table and JSON for the backups of one volume, or an overview of the volumes below a path or of all volumes.
async fn fetch(
    session: &CommandSession<'_>,
    target: &str,
    shows_all: bool,
) -> anyhow::Result<(TextTable, Value)> {
    let mut volumes = session.volumes().await?;
    volumes.extend(Box::pin(fetch_unreachable(&session.master(), &session.marathon, &volumes)).await?);
    let mut rows = summarize(&session.backups.statuses, &volumes);

    if target.is_empty() || target == "/" {
        for (team, share) in session.backups.shares.iter().filter(|(_, share)| share.used > 0) {
            print::note(format_args!("the backups of the team {team} take {}", describe_share(share)));
        }
        return Ok(overview(&rows));
    }

    let paths = paths_for(&session.master(), target).await?;
    let mut names =
        volumes.iter().map(|volume| &volume.volume).chain(rows.iter().map(|row| &row.status.volume.name));
    // The text names no volume, so it may be the path of an app or a stack.
    if !names.any(|name| paths.contains(name)) {
        rows.retain(|row| is_below(&paths, &place(&row.status.volume)));
        if !rows.is_empty() {
            return Ok(overview(&rows));
        }
    }

    let (volume, current) = session.resolve(&volumes, target).await?;
    let list = session.list_with_earlier(&session.reader(current.as_ref()).await?, &volume).await?;
    let mut shown: Vec<&Backup> = list.complete.iter().collect();
    if shows_all {
        shown.extend(&list.others);
        shown.sort_by_key(|backup| backup.rank());
    } else if !list.others.is_empty() {
        print::note(format_args!(
            "backups from partial sets or other clusters: {}; --all lists them",
            list.others.len()
        ));
    }
    if current.is_none()
        && list.all().next().is_none()
        && let Some(similar) = volumes.iter().find(|other| other.volume.ends_with(&format!("/{target}")))
    {
        print::note(print::visible(&format!(
            "there is no volume {volume}; did you mean {}?",
            similar.volume
        )));
    } else if list.all().next().is_none() {
        print::note(format_args!(
            "{volume} has no backups; `tepui volume backups` lists the volumes that have"
        ));
    }

    let mut table = TextTable::new(&["ID", "TIME", "AGE", "SIZE", "COPY", "KEPT"]);
    for backup in shown {
        let time = backup.time_ms / 1000;
        table.row([
            format!("{:.8}", backup.id),
            print::utc(time),
            age(time),
            print::bytes(backup.bytes),
            list.describe_origin(backup, &volumes),
            describe_lifetime(session, &list, backup),
        ]);
    }
    Ok((table, json!({"backups": list.complete, "other_backups": list.others})))
}

/// Whether a backup was the last one of its copy when that was found reverted.
fn is_last_before_revert(statuses: &[BackupStatus], list: &BackupList, backup: &Backup) -> bool {
    let is_its_copy =
        |status: &&BackupStatus| status.volume == *list.name_in(backup) && status.copy == backup.copy;
    statuses.iter().filter(is_its_copy).flat_map(|status| &status.history.reverts).any(|time_ms| {
        let earlier =
            list.complete.iter().filter(|other| other.copy == backup.copy && other.time_ms <= *time_ms);
        earlier.max_by_key(|other| other.time_ms) == Some(backup)
    })
}

/// How long a backup stays.
fn describe_lifetime(session: &CommandSession<'_>, list: &BackupList, backup: &Backup) -> String {
    let name = list.name_in(backup);
    let may_expire = backup.is_scheduled() && !is_last_before_revert(&session.backups.statuses, list, backup);
    let is_exclusive = !backup.is_shared;
    let is_purged = |purge: &&DuePurge| match &purge.id {
        _ if purge.volume != *name => false,
        Some(id) => *id == backup.id,
        None => is_exclusive && backup.time_ms <= purge.before_ms,
    };
    match session.backups.purges.iter().find(is_purged) {
        Some(purge) => format!("until {}", print::utc(purge.due)),
        None if is_exclusive && may_expire => "by schedule".to_owned(),
        None => "until purged".to_owned(),
    }
}

/// The path of a named volume, or the app of a persistent one.
fn place(volume: &VolumeRef) -> String {
    volume.instance().map_or_else(|| volume.name.clone(), |(app, _)| app)
}

/// The last backup of one copy of a volume.
#[derive(serde::Serialize)]
struct Row<'a> {
    #[serde(flatten)]
    status: &'a BackupStatus,
    state: String,
    host: Option<&'a str>,
}

/// The overview's rows, by path or app, newest first. A copy that is gone has a row only if it has its volume's last backup.
fn summarize<'a>(statuses: &'a [BackupStatus], volumes: &'a [Volume]) -> Vec<Row<'a>> {
    let mut rows = Vec::new();
    for status in
        statuses.iter().filter(|status| status.history.succeeded.is_some() || status.history.failures > 0)
    {
        let copy = find_copy(volumes, &status.volume, &status.copy);
        let state = match copy {
            Some(copy) => copy.state.to_string(),
            None if status.history.is_replaced => VolumeState::Replaced.to_string(),
            None if status.history.was_idle => "gone, was unused".to_owned(),
            None => GONE.to_owned(),
        };
        rows.push(Row { status, state, host: copy.map(|copy| copy.host.as_str()) });
    }
    rows.sort_by_cached_key(|row| {
        (place(&row.status.volume), Reverse(row.status.history.succeeded), row.host.is_none())
    });
    let mut seen = BTreeSet::new();
    rows.retain(|row| seen.insert(row.status.volume.clone()) || row.host.is_some());
    rows
}

fn overview(rows: &[Row<'_>]) -> (TextTable, Value) {
    let mut table =
        TextTable::new(&["LAST BACKUP", "FAILURES", "STATE", "HOST", "VOLUME"]).with_whole_last_column();
    for row in rows {
        let BackupStatus { volume, history, .. } = row.status;
        let last = history.succeeded.map_or_else(|| "-".to_owned(), print::utc);
        let host = row.host.unwrap_or("-").to_owned();
        table.row([last, history.failures.to_string(), row.state.clone(), host, volume.to_string()]);
    }
    (table, json!({"volumes": rows}))
}

/// Which backups of a volume are purged. The texts are starts of ids.
#[derive(Clone, Copy)]
pub(super) enum Scope<'a> {
    /// All that no other cluster may need.
    Cluster,
    Backup(&'a str),
    /// All of another line.
    Line(&'a str),
}

/// A purge before it is confirmed.
struct PurgePlan {
    steps: Vec<Step>,
    count: usize,
    /// What it deletes.
    subject: String,
}

impl PurgePlan {
    fn of(list: &BackupList, scope: Scope<'_>) -> anyhow::Result<PurgePlan> {
        let volume = &list.volume;
        let forget = |backup: &Backup| Step::Forget { id: Some(backup.id.clone()), before_ms: 0 };
        let (mut foreign, exclusive): (Vec<&Backup>, Vec<&Backup>) =
            list.all().partition(|backup| backup.is_shared);

        match scope {
            Scope::Cluster => {
                let rest = format!(
                    "the backups that other clusters have made of {volume} stay ({}); `tepui volume backups {volume} --all` \
                     lists their lines, and --line=ID purges one",
                    foreign.len()
                );
                if !foreign.is_empty() {
                    anyhow::ensure!(!exclusive.is_empty(), rest);
                    print::note(rest);
                }

                let subject = format!("all backups of {volume} ({}), from every host", exclusive.len());
                Ok(PurgePlan { steps: vec![Step::Purge], count: exclusive.len(), subject })
            }
            Scope::Backup(prefix) => {
                let backup = list.choose(prefix, None, &[])?;
                let owner = if backup.is_shared { ", which another cluster has made" } else { "" };
                let subject = format!("the backup {:.8} of {volume}{owner}", backup.id);
                Ok(PurgePlan { steps: vec![forget(&backup)], count: 1, subject })
            }
            Scope::Line(prefix) => {
                foreign.retain(|backup| {
                    !prefix.is_empty() && line_of(backup).starts_with(&prefix.to_ascii_lowercase())
                });
                let lines: BTreeSet<&str> = foreign.iter().copied().map(line_of).collect();
                anyhow::ensure!(
                    lines.len() == 1,
                    "give --line one ID from `tepui volume backups {volume} --all`"
                );

                let subject =
                    format!("the backups that another cluster has made of {volume} ({})", foreign.len());
                Ok(PurgePlan {
                    count: foreign.len(),
                    steps: foreign.into_iter().map(forget).collect(),
                    subject,
                })
            }
        }
    }
}

/// Deletes backups of a volume.
pub(super) fn purge(flags: &Flags, target: &str, scope: Scope<'_>, is_confirmed: bool) -> CommandResult {
    let as_json = flags.json()?;
    let (volume, count, due) = with_session(flags, async |session| {
        let (volume, current) = session.resolve(&session.volumes().await?, target).await?;
        let agent = session.reader(current.as_ref()).await?;
        let list = session.list(&agent, &volume).await;
        let list = list.map_err(|error| error.context(format!("failed to purge the backups of {volume}")))?;

        let plan = PurgePlan::of(&list, scope)?;
        confirm(&format!("This permanently deletes {}.", plan.subject), is_confirmed)?;
        let mut due = None;
        for step in plan.steps {
            due = session.complete(&transfer(&agent, &volume, "purge", step)?).await?.due;
        }
        Ok((volume, plan.count, due))
    })?;

    let subject = if matches!(scope, Scope::Backup(_)) { "backup" } else { "backups" };
    let delay = due.map(|due| {
        format!(" as of {}; until then `tepui volume purge {volume} --cancel` undoes that", print::utc(due))
    });
    let result = json!({"purged": {"volume": volume.name, "backups": count, "due": due}});
    finish(print::result(
        as_json,
        &result,
        &format!("{volume}: {subject} purged{}", delay.unwrap_or_default()),
    ))
}

pub(super) fn cancel_purge(flags: &Flags, target: &str) -> CommandResult {
    let as_json = flags.json()?;
    let volume = with_session(flags, async |session| {
        let (volume, _) = session.resolve(&session.volumes().await?, target).await?;
        session.post(json!({"cancel_purge": volume})).await.map(|_| volume)
    })?;
    finish(print::result(
        as_json,
        &json!({"cancelled": {"volume": volume.name}}),
        &format!("{volume}: its backups stay"),
    ))
}

/// Reads all data of the repositories that have backups of the volumes at or below a path.
async fn verify(session: &CommandSession<'_>, target: &str) -> anyhow::Result<()> {
    let paths = paths_for(&session.master(), target).await?;
    let volumes = session.backups.statuses.iter().map(|status| &status.volume);
    let volumes = volumes
        .filter(|volume| volume.name == target || is_below(&paths, &place(volume)) || target.is_empty());
    let repositories: BTreeMap<String, &VolumeRef> =
        volumes.map(|volume| (volume.repository(), volume)).collect();
    let agent = session.reader(None).await?;
    let mut failures = Vec::new();
    for (name, volume) in repositories {
        match session.complete(&transfer(&agent, volume, "verify", Step::Verify)?).await {
            Ok(_) => print::note(format_args!("the repository {name} is intact")),
            Err(error) => failures.push(format!("the repository {name}, with {error:#}")),
        }
    }
    anyhow::ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_overview_tells_live_volumes_from_stale_ones() {
        let statuses = [
            ("pg#data#1", "S1", json!({"succeeded": 1, "is_replaced": true})),
            ("pg#data#2", "S1", json!({"succeeded": 2, "was_idle": true})),
            ("pg#data#3", "S2", json!({"succeeded": 3})),
            ("/data", "a", json!({"succeeded": 1})),
            ("/data", "b", json!({"succeeded": 2})),
            ("/other-target", "c", json!({})),
        ]
        .map(|(name, copy, history)| BackupStatus {
            volume: VolumeRef { role: "*".to_owned(), name: name.to_owned() },
            copy: copy.to_owned(),
            history: serde_json::from_value(history).unwrap(),
        });
        let all = [Volume {
            volume: "pg#data#3".into(),
            agent_id: "S2".into(),
            state: VolumeState::InUse,
            ..Volume::default()
        }];
        let rows = summarize(&statuses, &all);
        let found: Vec<_> = rows.iter().map(|row| (row.status.copy.as_str(), row.state.as_str())).collect();
        assert_eq!(found, [("b", GONE), ("S2", "in use"), ("S1", "gone, was unused"), ("S1", "replaced")]);
    }
}
