//! Finds the volume and agent that a command means. A volume may be gone and still have backups.

use anyhow::{Context as _, bail, ensure};
use clap::{Arg, ArgMatches};
use command_line::print::visible;
use model::named_volumes::VolumePath;
use model::volumes::transfers::VolumeRef;
use stack::volumes::listing::{fetch_all, fetch_unreachable};
use stack::volumes::{Host, Volume};

use super::session::CommandSession;
use super::{find, paths_for};

pub(super) fn to_argument() -> Arg {
    Arg::new("to")
        .long("to")
        .value_name("AGENT")
        .help("Agent that gets the data. Default: the volume's agent")
}

pub(super) fn text_of<'a>(matches: &'a ArgMatches, name: &str) -> Option<&'a str> {
    matches.get_one::<String>(name).map(|text| text.trim())
}

impl CommandSession<'_> {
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
        if found.is_err()
            && let Some(listed) = client::decoration(Box::pin(fetch_all(&master, &self.marathon)).await)
            && let Some(copy) =
                listed.iter().find(|copy| copy.is_kept && copy.id.eq_ignore_ascii_case(target))
        {
            bail!(
                "{0} is a replaced copy of {1}, which only `tepui volume restore {0}` can open: it swaps the two, and a second one \
                 swaps them back",
                visible(&copy.id),
                visible(&copy.volume)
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

    /// The named agent, else that of the volume, else the only one.
    pub async fn destination(&self, name: Option<&str>, current: Option<&Volume>) -> anyhow::Result<Host> {
        let Some(name) = name else {
            return self
                .default_destination(current)
                .await?
                .context("choose an agent for the data with --to=AGENT");
        };
        let up = self.hosts_up().await?;
        let agent = Box::pin(crate::agents::find(self.flags, &self.master(), name)).await?;
        let found = up.into_iter().find(|host| host.id == agent.id);
        found.with_context(|| format!("{} doesn't respond", visible(name)))
    }
}
