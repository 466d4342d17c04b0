//! `tepui task cp`: copies files into and out of a task. tepui runs at both ends, so the task's image needs no program
//! for it.

use std::ffi::{OsStr, OsString};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{bail, ensure};
use background::spawn_blocking;
use clap::{Arg, ArgMatches, Command};
use client::Master;
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, CommandResult, usage};
use command_line::print;
use file_copy::CopyScope;
use hyper::body::{Buf as _, Bytes};
use tokio::sync::{mpsc, oneshot};
use wire::v1::{CommandInfo, ContainerId};

use super::{RunningTask, find_running};
use crate::container_io::{BUFFER_SIZE, ContainerClient, ContainerEnd, OutputReader, StdinPart};

model::flags! {
    pub struct CpFlags {
        master: connection::MasterFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<CpFlags>();

/// Maximum size of the error output that is kept from the process in the task.
const MAX_ERROR_OUTPUT: usize = 16 << 10;

pub(super) fn describe(command: Command) -> Command {
    let endpoint = |name: &'static str, help: &'static str| {
        Arg::new(name).required(true).value_parser(clap::value_parser!(OsString)).help(help)
    };
    command
        .about("Copy files and directories to or from a running task")
        .after_help(
            "Either source or destination is TASK:PATH. A relative PATH begins in the task's working \
             directory. A directory is copied recursively; DIRECTORY/. copies only its contents. `-` is \
             standard input or output.",
        )
        .arg(endpoint("from", "Source: a local path, or TASK:PATH"))
        .arg(endpoint("to", "Destination: an existing directory, or a new name; local, or TASK:PATH"))
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    Local(PathBuf),
    InTask { task: String, path: String },
}

/// Parses source and target. A file name with a colon can be given as `./a:b`. The path of an app, as in
/// `shop/web:/srv`, is recognised only if neither end is in a task otherwise.
fn endpoints(from: &OsStr, to: &OsStr) -> Result<(Endpoint, Endpoint), CommandError> {
    let is_of_app = |text: &OsStr| text.as_bytes().contains(&b':') && !Path::new(text).exists();
    match (endpoint(from, false)?, endpoint(to, false)?) {
        (Endpoint::Local(local), Endpoint::Local(_)) if is_of_app(to) => {
            Ok((Endpoint::Local(local), endpoint(to, true)?))
        }
        (Endpoint::Local(_), Endpoint::Local(local)) if is_of_app(from) => {
            Ok((endpoint(from, true)?, Endpoint::Local(local)))
        }
        endpoints => Ok(endpoints),
    }
}

/// Parses a local path or `TASK:PATH`. Only with `may_be_app` can the part before the colon have a slash.
pub(crate) fn endpoint(text: &OsStr, may_be_app: bool) -> Result<Endpoint, CommandError> {
    let as_local = || Ok(Endpoint::Local(text.into()));
    let bytes = text.as_bytes();
    let Some(colon) = bytes.iter().position(|byte| *byte == b':') else { return as_local() };
    let has_slash = bytes[..colon].contains(&b'/');
    let is_local_path = has_slash && (!may_be_app || bytes.starts_with(b"."));
    if colon == 0 || is_local_path {
        return as_local();
    }
    let Some((task, path)) = text.to_str().and_then(|text| text.split_once(':')) else {
        return Err(usage(format!("{}: a path in a task has to be valid UTF-8", text.display())));
    };
    let path = if path.is_empty() { "." } else { path };
    Ok(Endpoint::InTask { task: task.to_owned(), path: path.to_owned() })
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let text = |name: &str| matches.get_one::<OsString>(name).map_or(OsStr::new(""), OsString::as_os_str);
    match endpoints(text("from"), text("to"))? {
        (Endpoint::InTask { task, path }, Endpoint::Local(to)) => {
            with_master(flags, async |master| download(&master, &task, path, to).await)?;
        }
        (Endpoint::Local(from), Endpoint::InTask { task, path }) => {
            with_master(flags, async |master| Box::pin(upload(&master, &task, from, path, false)).await)?;
        }
        (Endpoint::Local(_), Endpoint::Local(_)) => {
            return Err(usage("either the source or the destination must be TASK:PATH"));
        }
        _ => return Err(usage("can't copy between tasks; copy to a local path first")),
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs one of tepui's built-in programs in a task, and returns its output, which may have at most `limit` bytes.
pub(crate) async fn read_builtin(task: &RunningTask, program: &str, limit: usize) -> anyhow::Result<Vec<u8>> {
    let mut process = CopyProcess::launch(task, vec![program.to_owned()]).await?;
    let mut output = Vec::new();
    while let Some(part) = process.next().await? {
        output.extend(part);
        ensure!(output.len() <= limit, "task {}: {program} printed more than {limit} bytes", task.id);
    }
    process.finish(task).await?;
    Ok(output)
}

struct CopyProcess {
    client: ContainerClient,
    id: ContainerId,
    output: OutputReader,
    errors: Vec<u8>,
}

impl CopyProcess {
    /// Starts the built-in copy program in the task. `verb` is `GET`, `PUT` or `FILL` of `file_copy`.
    async fn start(task: &RunningTask, verb: &str, path: String) -> anyhow::Result<CopyProcess> {
        CopyProcess::launch(task, vec![file_copy::PROGRAM.to_owned(), verb.to_owned(), path]).await
    }

    async fn launch(task: &RunningTask, arguments: Vec<String>) -> anyhow::Result<CopyProcess> {
        let (client, id) = (task.containers(), task.nested_id()?);
        let command = CommandInfo {
            shell: Some(false),
            value: arguments.first().cloned(),
            arguments,
            ..CommandInfo::default()
        };
        let output = client.launch(&id, command, None, None).await?;
        Ok(CopyProcess { client, id, output, errors: Vec::new() })
    }

    /// The next part of the copied data. Error output is kept.
    async fn next(&mut self) -> anyhow::Result<Option<Bytes>> {
        while let Some(part) = self.output.next().await? {
            if !part.is_error {
                return Ok(Some(part.data));
            }
            let room = MAX_ERROR_OUTPUT.saturating_sub(self.errors.len());
            self.errors.extend(part.data.iter().take(room));
        }
        Ok(None)
    }

    /// Waits for the process, and reports its errors.
    async fn finish(self, task: &RunningTask) -> anyhow::Result<()> {
        let errors = String::from_utf8_lossy(&self.errors).trim().to_owned();
        match self.client.wait(self.id).await? {
            ContainerEnd::Code(0) => {
                errors.lines().for_each(note);
                Ok(())
            }
            ContainerEnd::Unknown => bail!("task {} has ended", task.id),
            ContainerEnd::Code(_) if !errors.is_empty() => bail!("task {}: {errors}", task.id),
            ContainerEnd::Code(code) => bail!("task {}: the copy ended with exit code {code}", task.id),
        }
    }
}

fn note(text: &str) {
    print::note(format_args!("tepui: {text}"));
}

/// Copies `from` out of the task that `target` names to the local path `to`; `-` is standard output.
pub(crate) async fn download(master: &Master, target: &str, from: String, to: PathBuf) -> anyhow::Result<()> {
    let task = find_running(master, target).await?;
    let is_content = file_copy::is_content(Path::new(&from));
    let requested = Path::new(&from).file_name().map(OsStr::to_owned);
    let mut process = CopyProcess::start(&task, file_copy::GET, from).await?;

    let (sender, parts) = mpsc::channel(4);
    let receiving = spawn_blocking(move || {
        let mut parts = PartReader { parts, part: Bytes::new() };
        if to.as_os_str() == "-" {
            return file_copy::receive_content(&mut parts, &mut print::Stdout);
        }
        let scope = if is_content { CopyScope::Content } else { CopyScope::Whole(requested.as_deref()) };
        file_copy::receive(&mut parts, &to, scope, &mut note)
    });

    let mut is_fully_read = true;
    while let Some(part) = process.next().await? {
        if sender.send(part).await.is_err() {
            // The local side has failed, and returns the error.
            is_fully_read = false;
            break;
        }
    }
    drop(sender);

    let received = receiving.await?;
    if is_fully_read {
        // An error in the task is reported first, since it is the cause of the local one.
        process.finish(&task).await?;
    }
    Ok(received?)
}

/// Copies the local path `from`, or standard input for `-`, to `to` in the task that `target` names.
pub(crate) async fn upload(
    master: &Master,
    target: &str,
    from: PathBuf,
    to: String,
    keeps_owners: bool,
) -> anyhow::Result<()> {
    let task = find_running(master, target).await?;
    let verb = if file_copy::is_content(&from) { file_copy::FILL } else { file_copy::PUT };
    let mut process = CopyProcess::start(&task, verb, to).await?;

    let (sender, mut parts) = mpsc::channel(4);
    let (done, mut sent) = oneshot::channel();
    // On a thread that is not joined, because standard input may stay idle after the process in the task has terminated.
    std::thread::spawn(move || {
        let mut writer = BufWriter::with_capacity(BUFFER_SIZE, PartWriter(sender));
        let copied = if from.as_os_str() == "-" {
            file_copy::send_content(&mut io::stdin(), "stdin", &mut writer)
        } else if keeps_owners {
            file_copy::send_with_owners(&from, &mut writer, &mut note)
        } else {
            file_copy::send(&from, &mut writer, &mut note)
        };
        // Sent before the writer is dropped, so that the result is there when the receiver of the parts sees their end.
        let _ = done.send(copied.and_then(|()| writer.flush()));
    });

    let (client, id) = (process.client.clone(), process.id.clone());
    {
        let (feeding, ending) = (client.send_input(&id, &mut parts, false), process.next());
        tokio::pin!(feeding, ending);
        tokio::select! {
            fed = &mut feeding => {
                fed?;
                ending.await?;
            }
            ended = &mut ending => {
                ended?;
            }
        }
    }

    if let Ok(Err(error)) = sent.try_recv() {
        return Err(error.into());
    }
    process.finish(&task).await
}

struct PartReader {
    parts: mpsc::Receiver<Bytes>,
    part: Bytes,
}

impl Read for PartReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty() {
            match self.parts.blocking_recv() {
                Some(part) => self.part = part,
                None => return Ok(0),
            }
        }
        let length = self.part.len().min(buffer.len());
        self.part.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

struct PartWriter(mpsc::Sender<StdinPart>);

impl Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(StdinPart::Bytes(Bytes::copy_from_slice(bytes)));
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colon_before_any_slash_marks_a_task_path() {
        let here = |path: &str| Some(Endpoint::Local(path.into()));
        let there =
            |task: &str, path: &str| Some(Endpoint::InTask { task: task.to_owned(), path: path.to_owned() });
        for (text, expected) in [
            ("a", here("a")),
            ("./a:b", here("./a:b")),
            ("/a:b", here("/a:b")),
            ("a/b:c", here("a/b:c")),
            (":a", here(":a")),
            ("web:/srv", there("web", "/srv")),
            ("web:a:b", there("web", "a:b")),
            ("web:", there("web", ".")),
        ] {
            assert_eq!(endpoint(OsStr::new(text), false).ok(), expected, "{text}");
        }
        assert_eq!(
            endpoint(OsStr::from_bytes(b"a\xff"), false).ok(),
            Some(Endpoint::Local(OsStr::from_bytes(b"a\xff").into()))
        );
        assert!(endpoint(OsStr::from_bytes(b"web:\xff"), false).is_err());
        let both = |from: &str, to: &str| endpoints(OsStr::new(from), OsStr::new(to)).ok();
        assert_eq!(both("site", "/shop/web:/srv"), here("site").zip(there("/shop/web", "/srv")));
        assert_eq!(both("shop/web:log", "."), there("shop/web", "log").zip(here(".")));
        assert_eq!(both("./a:b", "web:/srv"), here("./a:b").zip(there("web", "/srv")));
    }
}
