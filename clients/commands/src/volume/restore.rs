//! `tepui volume restore`: gives a trashed, orphaned or replaced volume to an app, or brings a named one back.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::{PathId, ReservationId};
use clap::{Arg, ArgMatches, Command};
use client::{AgentClient, Marathon, Master, json_request};
use command_line::connection::{self, Connection, MarathonFlag, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish, usage};
use command_line::print::{self, visible};
use http::Method;
use model::overview::VolumeState;
use model::volumes::transfers::Step;
use serde_json::{Value, json};
use stack::read::trashed::fetch_trash;
use stack::volumes::handover::{fetch_app, seal_replaced};
use stack::volumes::listing::fetch_all;
use stack::volumes::restore::find_replaced;
use stack::volumes::session::transfer;
use stack::volumes::switch::Requirement;
use stack::volumes::{Kind, Volume};
use wire::query::encode;

use super::directories::{self, Attachment, Earlier};
use super::from_backup::{self, Request};
use super::lookup::{text_of, to_argument};
use super::session::{CommandSession, confirm};
use super::{change_trash, find, is_live_named, volume_argument, volume_of};
use crate::app::app_of;

model::flags! {
    pub struct RestoreFlags {
        master: connection::MasterFlag,
        marathon: MarathonFlag,
        chronos: connection::ChronosFlag,
        json: connection::JsonFlag,
        /// The instance that gets the volume, if the app has several.
        instance: Option<String>,
        /// Restore the latest backups of all missing volumes at or below the path that is given as VOLUME.
        missing: bool,
        /// Also restore the other named volumes that were backed up in the same pause on its host. Their apps stop once for all.
        whole_set: bool,
        /// Replace the data by that of a backup without asking, restore a volume beside another copy, or copy a directory
        /// of Mesos again.
        yes: bool,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<RestoreFlags>();
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Marathon gives a volume up sooner, unless its `--task_reservation_timeout` was raised.
const CREATE_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn describe(command: Command) -> Command {
    let app = "App to restore the volume to, along with the other volumes of the same instance. Without \
               it, the next volume that a framework creates with the same role and id gets the data";
    command
        .about("Restore a volume from a backup or from the trash, or give an orphaned or replaced one to an app")
        .arg(volume_argument())
        .arg(Arg::new("app").value_name("APP").help(app))
        .arg(Arg::new("backup").long("backup").value_name("ID").help("ID from `tepui volume backups`, or `latest`"))
        .arg(to_argument())
        .arg(Arg::new("as").long("as").value_name("NAME").help("Restore a backup as a new named volume, and stop nothing"))
        .after_help("The app's instance restarts on the volume's agent. The volumes that it had are kept as replaced. A \
             named volume's replaced copy is swapped with its live data, and a directory of Mesos is copied. Give \
             several of either as ID1,ID2.")
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let restore_flags: RestoreFlags = flags.typed();
    let marathon = Connection::new(flags).marathon()?;
    let as_json = flags.json()?;
    let app = matches.contains_id("app").then(|| app_of(matches)).transpose()?;
    let instance = restore_flags.instance.text().map(str::trim);
    let [backup, to, copy] = ["backup", "to", "as"].map(|name| text_of(matches, name));

    let is_for_missing = restore_flags.missing.get()?;
    let has_single_volume_option = backup.or(copy).or(instance).is_some() || app.is_some();
    if is_for_missing && has_single_volume_option {
        return Err(usage("--missing can be combined only with --to"));
    }
    let takes_set = restore_flags.whole_set.get()?;
    if takes_set && copy.is_some() {
        return Err(usage("--whole_set restores volumes in place; leave out --as"));
    }

    let is_confirmed = restore_flags.yes.get()?;
    let is_from_backup = is_for_missing || takes_set || backup.or(to).or(copy).is_some();
    if is_from_backup {
        let volume = volume_of(matches);
        let backup = backup.unwrap_or("latest");
        let run = if is_for_missing { from_backup::run_for_missing } else { from_backup::run };
        // An app may need several of the missing volumes.
        let requirement = if is_for_missing { Requirement::None } else { Requirement::Working };
        return run(
            flags,
            &Request { volume, backup, to, copy, app, instance, is_confirmed, takes_set, requirement },
        );
    }

    let earlier = if is_confirmed { Earlier::Replace } else { Earlier::Keep };
    let mut is_changed = true;
    let volume = with_master(flags, async |master| {
        let volumes = fetch_all(&master, &marathon).await?;
        if app.is_none()
            && let Some(pairs) = find_replaced(&volumes, volume_of(matches))
        {
            Box::pin(swap(flags, &pairs, is_confirmed)).await?;
            return Ok(pairs[0].0.clone());
        }

        let mut selected =
            Box::pin(directories::find_all(flags, &master, &volumes, volume_of(matches))).await?;
        if selected.is_empty() {
            let found = Box::pin(find_restorable(flags, &master, &volumes, volume_of(matches))).await;
            let hint = |why| {
                anyhow::anyhow!("{why:#}\n--backup restores a backup, if `tepui volume backups` lists one.")
            };
            selected.push(found.map_err(hint)?);
        }

        let volume = selected[0];
        match &app {
            Some(app) if volume.is_directory() => {
                let attachment =
                    Attachment { session: &CommandSession::open(flags).await?, app, instance, earlier };
                is_changed = Box::pin(attachment.run(&volumes, &selected)).await?;
            }
            _ if volume.kind == Kind::Named => {
                check_restorable(volume, volume_of(matches), app.as_ref())?;
                confirm_beside_copies(&volumes, volume, is_confirmed)?;
                restore_named(&master, volume).await?;
            }
            Some(app) => {
                for other in &volumes {
                    if other.reservation.is_some() && other.reservation == volume.reservation {
                        Box::pin(unseal(&master, other)).await;
                    }
                }
                Restore { master: &master, marathon: &marathon, app, instance }.run(&volumes, volume).await?;
            }
            None => {
                ensure!(
                    volume.state == VolumeState::Trashed && parts(volume).is_none(),
                    "specify the app to restore the volume to"
                );
                let agent = master.agent(&volume.agent_id).await?;
                assign(&agent, volume, &volume.role, &volume.volume).await?;
            }
        }
        Ok(volume.clone())
    })?;

    let text = match &app {
        Some(app) if !is_changed => {
            format!("{app} already has a copy of {}; --yes replaces it", volume.volume)
        }
        Some(app) => format!("{app}: restored {} on {}", volume.volume, volume.host),
        None if volume.kind == Kind::Named => format!("{} on {}: restored", volume.volume, volume.host),
        None => format!("{} on {} gets its data back when it is created again", volume.volume, volume.host),
    };
    finish(print::result(as_json, &json!({"restored": volume}), &visible(&text)))
}

/// Swaps named volumes with the copies that they have replaced.
async fn swap(flags: &Flags, pairs: &[(&Volume, &Volume)], is_confirmed: bool) -> anyhow::Result<()> {
    let session = CommandSession::open(flags).await?;
    let restore =
        Box::pin(stack::volumes::restore::Restore::of_replaced(&session, session.job_source()?, pairs))
            .await?;
    confirm(&restore.switch.consequence(), is_confirmed)?;
    restore.run().await
}

/// Refuses a named volume that can't be taken out of the trash. `target` is the name or ID that the user gave.
fn check_restorable(volume: &Volume, target: &str, app: Option<&PathId>) -> anyhow::Result<()> {
    let name = visible(&volume.volume);
    ensure!(
        volume.state == VolumeState::Trashed,
        "{name} is not in the trash; --backup replaces its data with a backup, if `tepui \
         volume backups {name}` lists one"
    );
    ensure!(
        !volume.is_kept || volume.id.eq_ignore_ascii_case(target),
        "the trash has only a replaced copy of {name}, which `tepui volume restore {}` brings back; \
         --backup restores a backup, if `tepui volume backups {name}` lists one",
        visible(&volume.id)
    );
    ensure!(app.is_none(), "{name} is a named volume, which belongs to no app; omit the app");
    Ok(())
}

/// Takes a named volume out of the trash.
async fn restore_named(master: &Master, volume: &Volume) -> anyhow::Result<()> {
    let agent = master.agent(&volume.agent_id).await?;
    change_trash(&agent, &format!("action=restore&id={}", encode(&volume.id))).await?;
    stack::read::named_volumes::await_report(master, &volume.agent_id, &volume.volume, true).await?;
    Ok(())
}

/// The volume that `target` names. A name means a deleted named volume rather than the copies that it had replaced.
async fn find_restorable<'a>(
    flags: &Flags,
    master: &Master,
    volumes: &'a [Volume],
    target: &str,
) -> anyhow::Result<&'a Volume> {
    match find(flags, master, volumes, target, is_deleted_named).await {
        Ok(volume) if is_deleted_named(volume) => Ok(volume),
        _ => find(flags, master, volumes, target, |volume| !is_live_named(volume)).await,
    }
}

fn is_deleted_named(volume: &Volume) -> bool {
    volume.kind == Kind::Named && volume.state == VolumeState::Trashed && !volume.is_kept
}

/// Asks for confirmation if the volume has a copy on another agent. A deployment after the deletion may have created an
/// empty one there, where its workloads would stay.
fn confirm_beside_copies(volumes: &[Volume], restored: &Volume, is_confirmed: bool) -> anyhow::Result<()> {
    let is_other = |volume: &&Volume| {
        is_live_named(volume) && volume.volume == restored.volume && volume.agent_id != restored.agent_id
    };
    let Some(Volume { volume, host, .. }) = volumes.iter().find(is_other) else { return Ok(()) };

    let consequence = format!(
        "Workloads would keep using the other copy of {volume}, on {host}, which may have newer data. To switch, stop \
         them, run `tepui volume delete {volume}@{host}` and `tepui volume restore {}`, and move their other volumes to \
         {}. With both copies, `tepui volume export {volume}@HOST FILE` saves either one.",
        restored.id, restored.host
    );
    confirm(&consequence, is_confirmed)
}

fn warn_unsealed(error: &anyhow::Error) {
    print::note(format_args!(
        "warning: failed to mark the old volumes as replaced, so take a new `tepui backup`: {error:#}"
    ));
}

/// Lets tasks mount a replaced volume again.
async fn unseal(master: &Master, volume: &Volume) {
    let Ok(job) = transfer(&volume.agent_id, &volume.reference(), "unseal", Step::Unseal) else { return };
    if let Err(error) = master.send(&json_request("/volumes", &json!({"transfer": job})), "seals").await {
        tracing::debug!("{error}");
    }
}

/// The name of one of Marathon's volumes, and the uuid of its reservation.
pub(super) fn parts(volume: &Volume) -> Option<(&str, &str)> {
    volume.volume.split_once('#')?.1.rsplit_once('#')
}

/// Tells the agent to give the data of a trash entry to the volume with this role and persistence id once it is created.
async fn assign(agent: &AgentClient, entry: &Volume, role: &str, volume: &str) -> anyhow::Result<()> {
    let [id, role, volume] = [entry.id.as_str(), role, volume].map(encode);
    change_trash(agent, &format!("action=restore&id={id}&role={role}&volume={volume}")).await
}

pub(super) struct Restore<'a> {
    pub master: &'a Master,
    pub marathon: &'a Marathon,
    pub app: &'a PathId,
    pub instance: Option<&'a str>,
}

impl Restore<'_> {
    /// Gives the app the reservation of `volume`. For a trashed volume, a new reservation is created first.
    async fn run(&self, volumes: &[Volume], volume: &Volume) -> anyhow::Result<()> {
        let reservation = match &volume.reservation {
            Some(reservation) => reservation.clone(),
            None if volume.state == VolumeState::Trashed => self.recreate(volumes, volume).await?,
            None => bail!("{} belongs to another framework", visible(&volume.volume)),
        };
        self.adopt(&reservation, volume).await
    }

    /// Gives the app a reservation on the agent of `volume`.
    pub(super) async fn adopt(&self, reservation: &str, volume: &Volume) -> anyhow::Result<()> {
        let adopted =
            self.marathon.send(Method::PUT, "/v2/volumes", Some(&self.body(reservation, volume))).await;
        // Also runs after a failed adoption, to seal the replaced volume again.
        let sealed = Box::pin(seal_replaced(self.master, self.marathon, self.app)).await;
        adopted?;
        sealed.unwrap_or_else(|error| warn_unsealed(&error));
        Ok(())
    }

    fn body(&self, reservation: &str, volume: &Volume) -> Value {
        json!({"app": self.app, "reservation": reservation, "agentId": volume.agent_id, "instance": self.instance})
    }

    /// Makes volumes of the app from a trashed one and those of the same reservation. Returns their reservation.
    async fn recreate(&self, volumes: &[Volume], volume: &Volume) -> anyhow::Result<String> {
        let app = fetch_app(self.marathon, self.app).await?;
        let names: Vec<&str> = app.names.iter().map(String::as_str).collect();

        let sibling = |name: &str| {
            let sibling_parts = Some((name, parts(volume)?.1));
            volumes.iter().find(|other| {
                other.state == VolumeState::Trashed
                    && other.agent_id == volume.agent_id
                    && parts(other) == sibling_parts
            })
        };
        let entries: BTreeMap<&str, &Volume> = match names[..] {
            [only] => [(only, volume)].into(),
            _ => names.iter().filter_map(|name| Some((*name, sibling(name)?))).collect(),
        };

        ensure!(
            entries.values().any(|entry| entry.id == volume.id),
            "{} has the volumes {}; none matches {}",
            self.app,
            visible(&names.join(", ")),
            visible(&volume.volume)
        );

        let id = stack::volumes::handover::new_reservation(self.app)?;
        self.create(&app.role, &id, &entries).await.map(|()| id.name())
    }

    /// Makes the volumes of a new reservation from entries of one agent's trash, by name.
    pub(super) async fn create(
        &self,
        role: &str,
        id: &ReservationId,
        entries: &BTreeMap<&str, &Volume>,
    ) -> anyhow::Result<()> {
        let volume = *entries.values().next().context("there is no volume to restore")?;
        let agent = self.master.agent(&volume.agent_id).await?;
        for (name, entry) in entries {
            assign(&agent, entry, role, &id.volume_id(name)).await?;
        }
        let mut body = self.body(&id.name(), volume);
        let disks = entries.iter().filter_map(|(name, entry)| Some((*name, entry.disk.as_ref()?)));
        body["disks"] = json!(disks.collect::<BTreeMap<_, _>>());
        self.marathon.send(Method::POST, "/v2/volumes", Some(&body)).await?;
        let created = tokio::time::timeout(CREATE_TIMEOUT, self.wait_for_data(&agent, id, entries)).await;
        created.with_context(|| {
            format!(
                "{} has not restored the data from its trash; the app's volume must have the same disk type, else see \
                 the agent's log",
                visible(&volume.host)
            )
        })?
    }

    /// Waits until Marathon has seen the new volumes, and the agent has moved the data there.
    async fn wait_for_data(
        &self,
        agent: &AgentClient,
        id: &ReservationId,
        entries: &BTreeMap<&str, &Volume>,
    ) -> anyhow::Result<()> {
        let suffix = id.uuid.to_string();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let app = fetch_app(self.marathon, self.app).await?;
            let new_volume = app.volumes.iter().find(|row| row.persistence_id.ends_with(&suffix));
            let new_volume = new_volume.context(
                "the agent has no free disk of the right type and size, or the leader has changed; the data is unchanged",
            )?;
            let trash = fetch_trash(agent).await?.volumes;
            let is_restored =
                |entry: &&Volume| trash.iter().any(|trashed| trashed.id == entry.id && trashed.is_restored);
            if new_volume.state != VolumeState::BeingCreated && entries.values().all(is_restored) {
                return Ok(());
            }
        }
    }
}
