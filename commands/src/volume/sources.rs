//! Tells named volumes from host paths in `--volume`, where a path from `tepui volume list` looks like a bind mount.

use std::collections::BTreeSet;
use std::time::Duration;

use client::{AgentFlags, Master, Optional as _, Registration};
use command_line::invocation::{CommandError, block_on, usage};
use command_line::print::{self, visible};
use model::named_volumes::is_volume_id;
use model::volumes::VolumeList;
use stack::logic::volumes::records::Records;
use stack::progress::warn_if_unknown;
use wire::query::encode;

/// Without an answer, the sources are host paths.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// An agent that doesn't answer counts as allowing no host paths.
const AGENT_TIMEOUT: Duration = Duration::from_secs(3);

const SUBJECT: &str = "the named volumes that --volume may mean";

/// A scheduler's master, for [`named_paths`].
pub(crate) fn master_in(registration: client::Result<Registration>) -> Option<Master> {
    Some(warn_if_unknown(SUBJECT, registration.if_running())??.master)
}

/// The absolute sources among values of `--volume` that are the paths of named volumes. A path that the volume's agent
/// allows as a bind mount stays one.
pub(crate) fn named_paths(
    values: &[String],
    master: impl AsyncFnOnce() -> Option<Master>,
) -> Result<BTreeSet<String>, CommandError> {
    let sources = values.iter().filter_map(|value| Some(value.split_once(':')?.0.trim()));
    let sources: Vec<&str> =
        sources.filter(|source| source.starts_with('/') || is_volume_id(source)).collect();
    if sources.is_empty() {
        return Ok(BTreeSet::new());
    }

    let lookup = Box::pin(async {
        let mut paths = BTreeSet::new();
        let Some(master) = master().await else { return Ok(paths) };
        for source in sources {
            if is_volume_id(source) {
                // The ID of an existing volume is refused: taken as a name, it would create a new, empty volume.
                let records = warn_if_unknown(SUBJECT, Records::fetch(&master).await).unwrap_or_default();
                if let Some(record) = records.all().find(|record| {
                    record.id == source
                        || stack::read::named_volumes::id_of(&record.agent_id, &record.path) == source
                }) {
                    return Err(usage(format!(
                        "--volume: {source} is an ID; write {}",
                        visible(&record.path)
                    )));
                }
            } else if is_named(&master, source).await == Some(true) {
                paths.insert(source.to_owned());
            }
        }
        Ok::<_, CommandError>(paths)
    });

    block_on(async {
        warn_if_unknown(SUBJECT, tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await)
            .unwrap_or_else(|| Ok(BTreeSet::new()))
    })
}

/// Whether an absolute source means a named volume instead of a host path, with a note about the choice. `None` if no
/// volume is known at that path.
async fn is_named(master: &Master, source: &str) -> Option<bool> {
    let list = master.get::<VolumeList>(&format!("/volumes?path={}", encode(source))).await;
    let list = warn_if_unknown(SUBJECT, list.if_running())??;
    let agent = &list.volumes.first()?.record.agent_id;
    let flags = async { master.agent(agent).await?.get::<AgentFlags>("/flags").await };
    let flags = if list.down.contains(agent) {
        None
    } else {
        let subject = "the host paths of its agent";
        let answer = warn_if_unknown(subject, tokio::time::timeout(AGENT_TIMEOUT, flags).await);
        answer.and_then(|flags| warn_if_unknown(subject, flags.if_available())?)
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
    Some(!is_on_host)
}
