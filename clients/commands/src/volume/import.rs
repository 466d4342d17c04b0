//! `tepui volume import`: creates a volume from a tar archive, or replaces its data.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Seek as _, SeekFrom};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;

use clap::{Arg, ArgMatches, Command};
use command_line::connection::ChronosFlag;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, failed, finish, usage};
use command_line::print::{self, visible};
use model::volumes::operations::Source;
use model::volumes::transfers::{CHUNK_BYTES, Step, VolumeRef};
use serde_json::json;
use stack::volumes::session::{Meter, random, transfer};
use stack::volumes::switch::Switch;

use super::delete::ChangeFlags;
use super::lookup::{text_of, to_argument};
use super::session::{CommandSession, confirm, with_session};
use super::{images, volume_argument, volume_of};

model::flags! {
    pub struct ImportFlags {
        /// Replace the data of an existing volume without asking.
        yes: bool,
        chronos: ChronosFlag,
        change: ChangeFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<ImportFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Create a volume from a tar archive, or replace its data")
        .arg(volume_argument())
        .arg(
            Arg::new("archive")
                .value_name("FILE")
                .help("A tar archive, which may be compressed. Default: standard input"),
        )
        .arg(to_argument())
        .after_help(
            "Apps restart only after the whole archive has arrived. Repeat the command to resume a FILE.",
        )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let is_confirmed = flags.typed::<ImportFlags>().yes.get()?;
    let file = match text_of(matches, "archive").filter(|name| *name != "-") {
        Some(name) => File::open(name).map_err(|why| usage(format!("failed to open {name}: {why}")))?,
        None if io::stdin().is_terminal() => return Err(usage("name a FILE, or pipe an archive in")),
        None => File::from(io::stdin().as_fd().try_clone_to_owned().map_err(failed)?),
    };
    if file.metadata().is_ok_and(|metadata| metadata.is_dir()) {
        return Err(usage("that is a directory; pipe in the output of `tar -C DIR -c .`"));
    }

    let (volume, to) = with_session(flags, async |session| {
        let volumes = session.volumes().await?;
        let (volume, current) = session.resolve(&volumes, volume_of(matches)).await?;
        let to = match session.destination(text_of(matches, "to"), current.as_ref()).await {
            Err(error) if current.is_none() => {
                return Err(error.context(format!("{volume} would be a new volume")));
            }
            to => to?,
        };
        let switch =
            Switch::plan(session, session.job_source()?, &volumes, Vec::from_iter(current), to).await?;
        Box::pin(images::pull_for(&switch)).await?;
        if switch.replaces_data() || volume.path().is_none() {
            confirm(&switch.consequence(), is_confirmed)?;
        }

        let run = upload(session, &switch.to.id, &volume, &file).await?;
        Box::pin(switch.run(vec![(volume.clone(), Source::Upload { run })])).await?;
        Ok((volume, switch.to))
    })?;

    let result = json!({"imported": {"volume": volume.name, "agent_id": to.id, "host": to.name}});
    finish(print::result(as_json, &result, &visible(&format!("{volume} on {}: imported", to.name))))
}

/// Uploads the archive in chunks, resuming an earlier upload of the same file. Returns the run that has staged the data.
async fn upload(
    session: &CommandSession<'_>,
    agent: &str,
    volume: &VolumeRef,
    mut file: &File,
) -> anyhow::Result<String> {
    let metadata = file.metadata()?;
    // Only the same, unchanged file resumes.
    let name = if metadata.is_file() {
        format!("import-{}-{}-{}.{}", metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec())
    } else {
        random()?.to_string()
    };

    let job = transfer(agent, volume, &name, Step::Import)?;
    let progress = session.poll(&job).await?;
    let mut offset = progress.bytes;
    if offset > 0 {
        file.seek(SeekFrom::Start(offset))?;
    }

    let meter = Meter::new(volume);
    let mut is_sent = progress.outcome.is_some();
    // The last chunk is empty, and marks the end.
    while !is_sent {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let length = file.take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
        session.chunk(&job, &progress.run, offset, chunk.into()).await?;
        offset += length as u64;
        is_sent = length == 0;
        meter.show(offset, metadata.len());
    }
    drop(meter);

    Ok(session.complete(&job).await?.run)
}
