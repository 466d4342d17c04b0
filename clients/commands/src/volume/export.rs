//! `tepui volume export`: writes a consistent copy of a volume as a tar archive.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, finish, usage};
use command_line::print::{self, visible};
use hyper::body::Bytes;
use model::volumes::transfers::{Step, Transfer};
use serde_json::json;
use stack::volumes::session::{Meter, random, transfer};

use super::backup::CopyFlags;
use super::lookup::text_of;
use super::session::{CommandSession, with_session};
use super::{volume_argument, volume_of};

pub(super) use super::backup::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Write a volume's data as a tar archive")
        .arg(volume_argument())
        .arg(Arg::new("archive").value_name("FILE").help("A new file. Default: standard output"))
        .after_help("The volume's containers pause while its agent makes a copy. Repeat the command to resume a FILE.")
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let max_pause = flags.typed::<CopyFlags>().max_pause.get()?;
    let file = text_of(matches, "archive").filter(|file| *file != "-");
    match file {
        None if io::stdout().is_terminal() => return Err(usage("name a FILE, or redirect the output")),
        Some(file) if Path::new(file).exists() => {
            return Err(usage(format!("{file} exists; remove it first")));
        }
        Some(file) if [".gz", ".tgz", ".zst", ".xz", ".bz2"].iter().any(|suffix| file.ends_with(suffix)) => {
            print::note(
                "note: the archive is not compressed; to compress it, leave out the FILE and pipe it to gzip",
            );
        }
        _ => {}
    }

    let (volume, bytes) = with_session(flags, async |session| {
        let volume = session.find(&session.volumes().await?, volume_of(matches)).await?;
        volume.require_present()?;

        let job = match file {
            Some(file) => {
                stack::read::named_volumes::id_of("export", &std::path::absolute(file)?.to_string_lossy())
            }
            None => random()?.to_string(),
        };
        let job =
            Transfer { max_pause, ..transfer(&volume.agent_id, &volume.reference(), &job, Step::Export)? };

        let bytes = match file {
            Some(file) => save(session, &job, file).await,
            None => download(session, &job, &session.poll(&job).await?.run, 0, &mut io::stdout()).await,
        };
        if bytes.is_err() {
            session.cancel(&job).await;
        }
        Ok((volume.volume, bytes?))
    })?;

    let Some(file) = file else { return Ok(ExitCode::SUCCESS) };
    let text = format!("{volume}: exported {} to {file}", print::bytes(bytes));
    finish(print::result(as_json, &json!({"exported": {"volume": volume, "bytes": bytes}}), &visible(&text)))
}

/// Downloads the archive into a partial file, which a repeated command resumes, and renames it when it is complete.
async fn save(session: &CommandSession<'_>, job: &Transfer, name: &str) -> anyhow::Result<u64> {
    let part_of = |run: &str| format!("{name}.{}.part", stack::read::named_volumes::id_of("export", run));
    let mut progress = session.poll(job).await?;
    // An earlier export whose partial file is gone can't be resumed, so a new one is started.
    if !progress.is_new && !Path::new(&part_of(&progress.run)).exists() {
        session.cancel(job).await;
        progress = session.poll(job).await?;
    }
    let part = part_of(&progress.run);
    let opened = File::options().append(true).create(true).mode(0o600).open(&part);
    let mut file = opened.with_context(|| format!("failed to create {name}"))?;
    let offset = file.metadata()?.len();
    let bytes = download(session, job, &progress.run, offset, &mut file).await;
    if bytes.is_ok() {
        file.sync_all()?;
        fs::rename(&part, name)?;
    } else {
        fs::remove_file(&part)?;
    }
    bytes
}

/// Writes the archive of this `run` of the export from `offset` on, and returns its total size.
async fn download(
    session: &CommandSession<'_>,
    job: &Transfer,
    run: &str,
    mut offset: u64,
    output: &mut impl Write,
) -> anyhow::Result<u64> {
    let meter = Meter::new(&job.volume);
    let total = session.poll(job).await?.total;
    loop {
        let chunk = session.chunk(job, run, offset, Bytes::new()).await?;
        if chunk.is_empty() {
            return Ok(offset);
        }
        output.write_all(&chunk).and_then(|()| output.flush()).context("failed to write the archive")?;
        offset += chunk.len() as u64;
        meter.show(offset, total);
    }
}
