//! Attaches Mesos' volume directories, which agents list as orphaned, to an app.
//!
//! The app gets a copy by way of the agent's trash, so that Mesos can return to the original. The UUID of the new
//! reservation begins with a hash of the old ids, which is the only record of where its data came from.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::{PathId, ReservationId, Uuid};
use client::{AppVolumes, Master, Volumes};
use command_line::flags::Flags;
use command_line::print::visible;
use model::overview::VolumeState;
use model::volumes::transfers::Step;
use ring::digest::{SHA256, digest};
use sdk::http::HttpRequest;
use stack::progress::warn_if_unknown;
use stack::volumes::listing::fetch_all;
use stack::volumes::session::{random, transfer};
use stack::volumes::users::retry;
use stack::volumes::{Volume, handover};
use wire::query::encode;

use super::restore::{Restore, parts};
use super::session::CommandSession;
use super::{change_trash, find};

/// How many bytes of a reservation's UUID identify the directories.
const HASH_BYTES: usize = 12;
/// The agent looks at every file.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(600);

/// What becomes of a copy that the app has already.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Earlier {
    Keep,
    Replace,
}

api::responses! {
    /// `/trash?measure=ID`.
    struct Measured { orphans: Vec<MeasuredDirectory> }
    struct MeasuredDirectory { path: String, content: Content }
    struct Content { entries: u64, bytes: u64, changed: i64, is_unfinished: bool }
}

/// A directory of Mesos on an agent.
pub(crate) struct Directory {
    pub id: String,
    pub host: String,
    pub content: Content,
}

/// The directories with these persistence ids on all agents, as far as the user may see them.
pub(crate) async fn measure(flags: &Flags, ids: &[&String]) -> anyhow::Result<Vec<Directory>> {
    let session = CommandSession::open(flags).await?;
    let master = session.master();
    let volumes = Box::pin(fetch_all(&master, &session.marathon)).await?;
    let mut directories = Vec::new();
    for volume in volumes.iter().filter(|volume| volume.is_directory() && ids.contains(&&volume.volume)) {
        let request = HttpRequest::get(format!("/trash?measure={}", encode(&volume.volume)));
        let agent = master.agent(&volume.agent_id).await?;
        let reply = agent.send(&HttpRequest { timeout: MEASURE_TIMEOUT, ..request }).await?;
        let Measured { orphans } = client::parse(&reply.body).context("unexpected response")?;
        let measured = orphans.into_iter().filter(|orphan| volume.directory.as_ref() == Some(&orphan.path));
        directories.extend(measured.map(|orphan| Directory {
            id: volume.volume.clone(),
            host: volume.host.clone(),
            content: orphan.content,
        }));
    }
    Ok(directories)
}

/// Makes the directories with the persistence ids of one task the volumes of one instance.
pub(crate) async fn attach(
    flags: &Flags,
    app: &PathId,
    ids: &[String],
    earlier: Earlier,
) -> anyhow::Result<()> {
    let session = CommandSession::open(flags).await?;
    if earlier == Earlier::Keep && is_attached(&session, app, ids).await? {
        return Ok(());
    }
    let volumes = Box::pin(fetch_all(&session.master(), &session.marathon)).await?;
    let directories = with_ids(&volumes, ids)?;
    ensure!(!directories.is_empty(), "no agent has {}; see `tepui volume list`", visible(&ids.join(" and ")));
    Box::pin(Attachment { session: &session, app, instance: None, earlier }.run(&volumes, &directories))
        .await
        .map(drop)
}

/// The directories that a list such as `ID1,ID2` names. Empty if it is the name of something else.
pub(super) async fn find_all<'a>(
    flags: &Flags,
    master: &Master,
    volumes: &'a [Volume],
    list: &str,
) -> anyhow::Result<Vec<&'a Volume>> {
    let mut directories = Vec::new();
    if list.contains(',') && volumes.iter().all(|volume| volume.volume != list) {
        for name in list.split(',') {
            let volume = find(flags, master, volumes, name.trim(), Volume::is_directory).await?;
            ensure!(
                volume.is_directory(),
                "{} is not a directory of Mesos; restore it alone",
                volume.reference()
            );
            directories.push(volume);
        }
    }
    Ok(directories)
}

/// Whether an instance of the app already has a copy of the directories with these ids.
async fn is_attached(session: &CommandSession<'_>, app: &PathId, ids: &[String]) -> anyhow::Result<bool> {
    let listed: Volumes = retry(|| session.marathon.get("/v2/volumes")).await?;
    let app_volumes = listed.apps.iter().find(|entry| entry.id == app.as_str());
    Ok(app_volumes.is_some_and(|app_volumes| {
        instance_with_copy(app_volumes, &hash(ids.iter().map(String::as_str))).is_some()
    }))
}

/// A UUID whose first `HASH_BYTES` are a hash of the ids, whatever their order.
fn hash<'a>(ids: impl Iterator<Item = &'a str>) -> [u8; 16] {
    let mut ids = Vec::from_iter(ids);
    ids.sort_unstable();
    let mut bytes = [0; 16];
    bytes[..HASH_BYTES].copy_from_slice(&digest(&SHA256, ids.join("/").as_bytes()).as_ref()[..HASH_BYTES]);
    model::random::uuid_v4(bytes)
}

/// The current instance whose reservation's UUID begins with the hashed bytes of `hash`.
fn instance_with_copy<'a>(app: &'a AppVolumes, hash: &[u8; 16]) -> Option<&'a str> {
    let text = Uuid::from_bytes(*hash).to_string();
    // Cuts off the remaining bytes, which have two hex digits each.
    let prefix = &text[..text.len() - 2 * (hash.len() - HASH_BYTES)];
    let mut current = app
        .volumes
        .iter()
        .filter(|row| [VolumeState::InUse, VolumeState::Waiting, VolumeState::Kept].contains(&row.state));
    let row =
        current.find(|row| row.persistence_id.rsplit('#').next().is_some_and(|id| id.starts_with(prefix)));
    row.map(|row| row.instance.as_str())
}

/// The directories with these ids, if one agent has all of them.
fn with_ids<'a>(volumes: &'a [Volume], ids: &[String]) -> anyhow::Result<Vec<&'a Volume>> {
    let mut by_place: BTreeMap<(&str, &str), Vec<&Volume>> = BTreeMap::new();
    for volume in volumes.iter().filter(|volume| volume.is_directory() && ids.contains(&volume.volume)) {
        by_place.entry((&volume.agent_id, &volume.role)).or_default().push(volume);
    }
    let mut complete = by_place.into_values().filter(|directories| directories.len() >= ids.len());
    let first = complete.next().unwrap_or_default();
    if let Some(second) = complete.next() {
        bail!(
            "{} is both on {} and on {}; move the outdated directory out of volumes/roles",
            first[0].reference(),
            visible(&first[0].host),
            visible(&second[0].host)
        );
    }
    Ok(first)
}

/// Chooses a directory for each volume of an app: a given one, or else the only one of the same old app beside them.
/// Marathon: each volume of a task has its own UUID, so the ids don't tell which ones belong together.
fn match_names<'a>(
    app: &'a AppVolumes,
    volumes: &'a [Volume],
    requested: &[&'a Volume],
) -> anyhow::Result<BTreeMap<&'a str, &'a Volume>> {
    let first = *requested.first().context("no directory is given")?;
    ensure!(
        requested.iter().all(|directory| directory.agent_id == first.agent_id),
        "the directories are on several agents"
    );
    if let ([name], [_]) = (&app.names[..], requested) {
        return Ok([(name.as_str(), first)].into());
    }

    let is_beside = |volume: &&Volume| {
        volume.is_directory()
            && volume.agent_id == first.agent_id
            && volume.role == first.role
            && volume.volume.split('#').next() == first.volume.split('#').next()
    };
    let mut chosen = BTreeMap::new();
    for name in &app.names {
        let has_name = |volume: &&Volume| parts(volume).is_some_and(|(volume_name, _)| volume_name == name);
        let mut candidates: Vec<&Volume> = requested.iter().copied().filter(has_name).collect();
        if candidates.is_empty() {
            candidates.extend(volumes.iter().filter(is_beside).filter(has_name));
        }

        let name_shown = visible(name);
        match candidates[..] {
            [only] => chosen.insert(name.as_str(), only),
            [] => bail!(
                "{} has no directory for the volume {name_shown}, which would start empty",
                visible(&first.host)
            ),
            _ => bail!(
                "several directories fit the volume {name_shown}; give those in `localVolumes` of one old task, as ID1,ID2"
            ),
        };
    }

    if let Some(extra) = requested
        .iter()
        .find(|directory| chosen.values().all(|chosen_directory| chosen_directory.id != directory.id))
    {
        let names = visible(&app.names.join(", "));
        bail!("{} has the volumes {names}; none matches {}", visible(&app.id), extra.reference());
    }
    Ok(chosen)
}

pub(super) struct Attachment<'a> {
    pub session: &'a CommandSession<'a>,
    pub app: &'a PathId,
    /// The instance whose volumes are replaced.
    pub instance: Option<&'a str>,
    pub earlier: Earlier,
}

impl Attachment<'_> {
    /// Copies the directories through the agent's trash, and gives the copies to an instance of the app.
    /// Returns false if the app keeps an earlier copy instead.
    pub(super) async fn run(&self, volumes: &[Volume], requested: &[&Volume]) -> anyhow::Result<bool> {
        let Attachment { session, app, .. } = *self;
        let app_volumes = handover::fetch_app(&session.marathon, app).await?;
        let directories = match_names(&app_volumes, volumes, requested)?;
        let mut uuid = hash(directories.values().map(|directory| directory.volume.as_str()));
        let earlier = instance_with_copy(&app_volumes, &uuid);
        if earlier.is_some() && self.earlier == Earlier::Keep {
            return Ok(false);
        }

        let instance = self.instance.or(earlier);
        // Checks now that the instance to replace is unambiguous: Marathon would refuse only after the copy.
        // A pod has no such count.
        if let Some(deployed) = session.marathon.find_app(app).await? {
            handover::choose_displaced(&app_volumes, deployed.instances, "", instance)?;
        }

        uuid[HASH_BYTES..].copy_from_slice(&random()?.to_be_bytes()[..16 - HASH_BYTES]);
        let id = ReservationId { app: app.clone(), uuid: Uuid::from_bytes(uuid) };

        let mut copies = BTreeMap::new();
        let created = async {
            for (name, directory) in &directories {
                copies.insert(*name, self.copy(directory, &app_volumes.role).await?);
            }
            let restore = Restore { master: &session.master(), marathon: &session.marathon, app, instance };
            let entries = copies.iter().map(|(name, copy)| (*name, copy));
            restore.create(&app_volumes.role, &id, &entries.collect()).await?;
            restore.adopt(&id.name(), requested[0]).await
        };

        let created = Box::pin(created).await;
        if created.is_err() {
            self.discard(copies.values()).await;
        }
        created.map(|()| true)
    }

    /// Has the agent copy a directory into its trash, and returns that entry.
    async fn copy(&self, directory: &Volume, role: &str) -> anyhow::Result<Volume> {
        let step = Step::CopyOrphan { role: role.to_owned() };
        let job = transfer(&directory.agent_id, &directory.reference(), "attach", step)?;
        let id = self.session.complete(&job).await?.outcome.and_then(Result::ok).unwrap_or_default();
        Ok(Volume { id, ..directory.clone() })
    }

    /// Purges the copies, to free the space for another attempt. What remains in the trash expires.
    async fn discard(&self, copies: impl Iterator<Item = &Volume>) {
        for copy in copies {
            let agent = self.session.master().agent(&copy.agent_id).await;
            let Some(agent) = warn_if_unknown("the copies left in the trash", agent) else { return };
            if let Err(error) = change_trash(&agent, &format!("action=purge&id={}", copy.id)).await {
                tracing::debug!("{error:#}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn directory(host: &str, id: &str) -> Volume {
        Volume {
            id: format!("{id}@{host}"),
            volume: id.to_owned(),
            agent_id: host.to_owned(),
            host: host.to_owned(),
            directory: Some(String::new()),
            ..Volume::default()
        }
    }

    #[test]
    fn every_volume_of_the_app_needs_exactly_one_directory() {
        let all = [
            directory("a", "db#data#1"),
            directory("a", "db#log#2"),
            directory("a", "other#log#3"),
            directory("b", "db#data#4"),
            directory("b", "db#log#5"),
            directory("b", "db#log#6"),
        ];
        let matched = |names: &[&str], given: &[usize]| {
            let app: AppVolumes = client::view(&json!({"id": "/db", "names": names}));
            let given = Vec::from_iter(given.iter().map(|index| &all[*index]));
            let chosen = match_names(&app, &all, &given).ok()?;
            Some(Vec::from_iter(chosen.values().map(|directory| directory.volume.as_str())).join(" "))
        };
        assert_eq!(matched(&["renamed"], &[0]).unwrap(), "db#data#1");
        assert_eq!(matched(&["data", "log"], &[1]).unwrap(), "db#data#1 db#log#2");
        assert_eq!(matched(&["data", "log"], &[3, 5]).unwrap(), "db#data#4 db#log#6");
        assert_eq!(matched(&["data", "log"], &[3]), None);
        assert_eq!(matched(&["data", "log"], &[0, 4]), None);
        assert_eq!(matched(&["data", "index"], &[0]), None);
        assert_eq!(matched(&["data"], &[0, 1]), None);
    }

    #[test]
    fn the_directories_of_a_task_are_on_exactly_one_agent() {
        let all = [directory("a", "x"), directory("b", "x"), directory("b", "y"), directory("a", "z")];
        let host = |ids: &[&str]| {
            let ids = Vec::from_iter(ids.iter().map(|id| (*id).to_owned()));
            with_ids(&all, &ids).map(|found| found.first().map(|directory| directory.host.as_str())).ok()
        };
        assert_eq!(host(&["x", "y"]), Some(Some("b")));
        assert_eq!(host(&["y", "z"]), Some(None));
        assert_eq!(host(&["x"]), None);
    }

    #[test]
    fn only_a_current_copy_counts_as_attached() {
        let mut uuid = hash(["x", "y"].into_iter());
        uuid[15] = 7;
        let id = format!("db#data#{}", Uuid::from_bytes(uuid));
        for (state, is_attached) in [("kept", true), ("replaced", false), ("being created", false)] {
            let app: AppVolumes = client::view(&json!({"volumes": [{"persistence_id": id, "state": state}]}));
            assert_eq!(instance_with_copy(&app, &hash(["y", "x"].into_iter())).is_some(), is_attached);
            assert_eq!(instance_with_copy(&app, &hash(["x"].into_iter())), None);
        }
    }
}
