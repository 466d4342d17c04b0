//! Finds the volume and agent that a command means. A volume may be gone and still have backups.

use anyhow::{Context as _, bail, ensure};
use clap::{Arg, ArgMatches};
use command_line::print::visible;
use model::named_volumes::VolumePath;
use model::overview::VolumeState;
use model::volumes::transfers::VolumeRef;
use stack::logic::volumes::records::Records;

use super::list::fetch_unreachable;
use super::session::Session;
use super::{Volume, fetch_all, find, paths_for};

/// An agent that gets data.
#[derive(Clone)]
pub(super) struct Host {
    pub id: String,
    pub name: String,
}

pub(super) fn to_argument() -> Arg {
    Arg::new("to")
        .long("to")
        .value_name("AGENT")
        .help("Agent that gets the data. Default: the volume's agent")
}

pub(super) fn text_of<'a>(matches: &'a ArgMatches, name: &str) -> Option<&'a str> {
    matches.get_one::<String>(name).map(|text| text.trim())
}

impl Volume {
    pub(super) fn reference(&self) -> VolumeRef {
        VolumeRef { role: self.role.clone(), name: self.volume.clone() }
    }

    /// Whether workloads return to this copy.
    pub(super) fn is_bound(&self) -> bool {
        self.record.as_ref().is_none_or(|record| !record.workloads.is_empty())
    }

    /// Fails for a directory that Mesos has left.
    pub(super) fn require_managed(&self) -> anyhow::Result<()> {
        let Some(directory) = &self.directory else { return Ok(()) };
        bail!(
            "{} was left by Mesos, which may still need it; to delete it, remove {} on {}",
            self.reference(),
            visible(directory),
            visible(&self.host)
        )
    }

    pub(super) fn require_present(&self) -> anyhow::Result<()> {
        let name = self.reference();
        ensure!(
            ![VolumeState::Missing, VolumeState::Unreachable].contains(&self.state),
            "{name} on {} is {}; bring it back, or see `tepui status` for what else can be done",
            visible(&self.host),
            self.state
        );
        Ok(())
    }
}

impl Session<'_> {
    /// All volumes outside of the trash, without Mesos' directories.
    pub async fn volumes(&self) -> anyhow::Result<Vec<Volume>> {
        let mut volumes = Box::pin(fetch_all(&self.master(), &self.marathon)).await?;
        volumes.retain(|volume| volume.state != VolumeState::Trashed && !volume.is_directory());
        Ok(volumes)
    }

    /// Finds the volume that `target` names. If a persistent one is unreachable or a directory of Mesos, the error says so.
    pub async fn find(&self, volumes: &[Volume], target: &str) -> anyhow::Result<Volume> {
        let master = self.master();
        let found = Box::pin(find(self.flags, &master, volumes, target, Volume::is_bound)).await;
        if found.is_err() && target.contains('#') {
            let away = Box::pin(fetch_unreachable(&master, &self.marathon, volumes)).await?;
            away.iter().filter(|volume| volume.volume == target).try_for_each(Volume::require_present)?;
            let listed = Box::pin(fetch_all(&master, &self.marathon)).await?;
            ensure!(
                !listed.iter().any(|volume| volume.is_directory() && volume.volume == target),
                "{} is a directory of Mesos; first give it to an app with `tepui volume restore`",
                visible(target)
            );
        }
        found.cloned()
    }

    /// The named volume that a name stands for.
    pub async fn named(&self, name: &str) -> anyhow::Result<VolumeRef> {
        let paths = paths_for(&self.master(), name).await?;
        let [path] = &paths[..] else { bail!("you are in several teams; write {}", paths.join(" or ")) };
        Ok(VolumeRef::named(&path.parse::<VolumePath>()?))
    }

    /// A volume, with its current copy if it has one.
    pub async fn resolve(
        &self,
        volumes: &[Volume],
        target: &str,
    ) -> anyhow::Result<(VolumeRef, Option<Volume>)> {
        let error = match self.find(volumes, target).await {
            Ok(volume) => return Ok((volume.reference(), Some(volume))),
            Err(error) => error,
        };
        let gone = match self.backups.statuses.iter().find(|status| status.volume.name == target) {
            Some(status) => Some(status.volume.clone()),
            None => match self.named(target).await {
                Err(failure) if failure.is::<client::Error>() => return Err(failure),
                named => named.ok(),
            },
        };
        // If copies of that name exist, the lookup failed because the name is ambiguous, so its error is returned.
        let gone = gone.filter(|gone| volumes.iter().all(|volume| volume.volume != gone.name));
        Ok((gone.ok_or(error)?, None))
    }

    async fn hosts_up(&self) -> anyhow::Result<Vec<Host>> {
        let master = self.master();
        let down = Records::fetch(&master).await?.list.down;
        let up = master.agents().await?.into_iter().filter(|agent| !down.contains(&agent.id));
        Ok(up.map(|agent| Host { id: agent.id, name: agent.hostname }).collect())
    }

    /// The id of an agent that can read the backup target: that of the volume if it is up, or else any connected one.
    pub async fn reader(&self, current: Option<&Volume>) -> anyhow::Result<String> {
        let up = self.hosts_up().await?.into_iter().map(|host| host.id);
        up.max_by_key(|id| current.is_some_and(|volume| volume.agent_id == *id))
            .context("no agent is connected")
    }

    /// The named agent, else that of the volume, else the only one.
    pub async fn destination(&self, name: Option<&str>, current: Option<&Volume>) -> anyhow::Result<Host> {
        let up = self.hosts_up().await?;
        if let Some(name) = name {
            let agent = Box::pin(crate::agents::find(self.flags, &self.master(), name)).await?;
            let found = up.into_iter().find(|host| host.id == agent.id);
            return found.with_context(|| format!("{} doesn't respond", visible(name)));
        }
        let found =
            up.iter().find(|host| up.len() == 1 || current.is_some_and(|volume| volume.agent_id == host.id));
        found.cloned().context("choose an agent for the data with --to=AGENT")
    }
}
