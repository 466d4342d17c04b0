//! Tells named volumes from host paths in `--volume`, where a path from `tepui volume list` looks like a bind mount.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use client::{AgentFlags, Master, Optional as _, Registration};
use command_line::invocation::{CommandError, block_on, failed, usage};
use command_line::print::{self, visible};
use model::named_volumes::is_volume_id;
use model::volumes::VolumeList;
use stack::logic::volumes::records::Records;
use wire::query::encode;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
const AGENT_TIMEOUT: Duration = Duration::from_secs(3);

/// A scheduler's master, for [`named_paths`].
pub(crate) fn master_in(registration: client::Result<Registration>) -> Option<client::Result<Master>> {
    registration.map(|registration| registration.master).if_running().transpose()
}

/// The absolute sources among values of `--volume` that are the paths of named volumes. A path that the volume's agent
/// allows as a bind mount stays one. `master` gives `None` if the cluster has no master to ask.
///
/// A failed read is an error, since a wrong guess would start the workload on an empty directory.
pub(crate) fn named_paths(
    values: &[String],
    master: impl AsyncFnOnce() -> Option<client::Result<Master>>,
) -> Result<BTreeSet<String>, CommandError> {
    let sources = values.iter().filter_map(|value| Some(value.split_once(':')?.0.trim()));
    let is_ambiguous =
        |source: &&str| (source.starts_with('/') && !source.ends_with('/')) || is_volume_id(source);
    let sources: Vec<&str> = sources.filter(is_ambiguous).collect();
    if sources.is_empty() {
        return Ok(BTreeSet::new());
    }

    let lookup = Box::pin(async {
        let mut paths = BTreeSet::new();
        let Some(master) = master().await.transpose().map_err(lookup_failed)? else { return Ok(paths) };
        for source in sources {
            if is_volume_id(source) {
                // The ID of an existing volume is refused: taken as a name, it would create a new, empty volume.
                let records = Records::fetch(&master).await.map_err(lookup_failed)?;
                if let Some(record) = records.all().find(|record| {
                    record.id == source
                        || stack::read::named_volumes::id_of(&record.agent_id, &record.path) == source
                }) {
                    return Err(usage(format!(
                        "--volume: {source} is an ID; write {}",
                        visible(&record.path)
                    )));
                }
            } else if is_named(&master, source).await.map_err(lookup_failed)? {
                paths.insert(source.to_owned());
            }
        }
        Ok::<_, CommandError>(paths)
    });

    block_on(async { tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.map_err(lookup_failed)? })
}

fn lookup_failed(error: impl Into<anyhow::Error>) -> CommandError {
    failed(error.into().context(
        "--volume: failed to tell named volumes from host paths; write a/b for a volume, or /a/b/ for a host path",
    ))
}

/// Whether an absolute source means a named volume instead of a host path, with a note if it could be either.
async fn is_named(master: &Master, source: &str) -> anyhow::Result<bool> {
    let list = master.get::<VolumeList>(&format!("/volumes?path={}", encode(source))).await;
    let Some(list) = list.if_running()? else { return Ok(false) };
    let Some(volume) = list.volumes.first() else { return Ok(false) };

    let agent = &volume.record.agent_id;
    // An agent that is down counts as allowing no host paths, so the workload waits for its volume.
    let flags = if list.down.contains(agent) || volume.record.is_lost() {
        None
    } else {
        let flags = async { master.agent(agent).await?.get::<AgentFlags>("/flags").await };
        tokio::time::timeout(AGENT_TIMEOUT, flags)
            .await
            .context("its agent doesn't answer")?
            .if_available()?
    };
    let allowed = flags.map(|answer| answer.flags.host_path_volume_dirs).unwrap_or_default();
    let is_on_host = allowed
        .split(',')
        .map(str::trim)
        .any(|dir| !dir.is_empty() && std::path::Path::new(source).starts_with(dir));

    print::note(visible(&if is_on_host {
        format!("{source} is a path on the host; for the named volume, write {}", &source[1..])
    } else {
        format!("{source} is a named volume; for the path on the host, write {source}/")
    }));
    Ok(!is_on_host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_could_be_a_named_volume_is_never_guessed() {
        let without_answer = |value: &str| {
            named_paths(&[value.to_owned()], async || Some(Err(client::Error::NoAgentAddress(String::new()))))
        };

        assert!(without_answer("/shop/data:/data").is_err());
        for value in ["/shop/data/:/data", "shop/data:/data"] {
            assert!(without_answer(value).is_ok_and(|paths| paths.is_empty()), "{value}");
        }
    }
}
