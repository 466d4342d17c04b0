//! `tepui backup`, and the format of its files.
//!
//! A server reads its stores and keys into a snapshot. Whoever writes the file encrypts it with
//! a passphrase that the user has chosen, so a restore needs nothing that existed only on the lost servers.

pub mod archive;
pub mod passphrase;
mod summary;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{Arg, ArgMatches, Command, value_parser};
use command_line::cluster_api::{ClusterApi, ClusterApiFlags};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, CommandResult, Invocation, failed, run_async};
use command_line::logging::Level;
use command_line::print;
use sdk::http::HttpRequest;
use wire::media::JSON;

use passphrase::{Passphrase, PassphraseFlag, Purpose};
pub use summary::Summary;

/// Takes POST, so that the audit log records who got the keys.
pub const SNAPSHOT_PATH: &str = "/cluster/snapshot";
/// Records that a backup was written.
pub const RECORD_PATH: &str = "/cluster/backups";
/// Time for reading and transferring a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(180);

/// Reads an encoded snapshot from the work directory of a stopped server; none if that server is running.
pub type ReadStopped = fn(&Flags) -> Result<Option<Vec<u8>>, CommandError>;

model::flags! {
    /// How the ZooKeeper data of a stopped server is read.
    pub struct ZooKeeperFlags {
        /// On a stopped server: the `java` executable, if the server has this flag.
        java: Option<PathBuf>,
        /// On a stopped server: the directory of a ZooKeeper release, if the server has this flag.
        zookeeper: Option<PathBuf>,
    }

    pub struct BackupFlags {
        passphrase: PassphraseFlag,
        /// Replace the file if it exists.
        force: bool,
        stopped: ZooKeeperFlags,
        api: ClusterApiFlags,
    }
}

const FLAGS: FlagSet = FlagSet::of::<BackupFlags>();

pub fn describe(command: Command) -> Command {
    let about = "Save the state and the keys of a cluster in one encrypted file";
    FLAGS.add_to(command.about(about).arg(file_argument("The file to write")))
}

pub fn file_argument(help: &'static str) -> Arg {
    Arg::new("file").required(true).value_name("FILE").value_parser(value_parser!(PathBuf)).help(help)
}

pub fn file_of(matches: &ArgMatches) -> &Path {
    matches.get_one::<PathBuf>("file").expect("clap requires the file")
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    run_with(invocation, matches, |_| Ok(None))
}

/// Writes the backup. The snapshot comes from `read_stopped` if that returns one, and otherwise from the cluster's API.
pub fn run_with(invocation: &Invocation, matches: &ArgMatches, read_stopped: ReadStopped) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    let backup_flags: BackupFlags = flags.typed();
    let as_json = flags.json()?;
    let path = file_of(matches);
    check_target(path, backup_flags.force.get()?).map_err(failed)?;

    let api = ClusterApi::connect(&flags)?;
    command_line::process::forbid_core_files();
    let passphrase = Passphrase::obtain(&backup_flags.passphrase, Purpose::Encrypt)?;
    let offline_snapshot = read_stopped(&flags)?;

    run_async(async {
        let is_running = offline_snapshot.is_none();
        let json = match offline_snapshot {
            Some(json) => json,
            None => api.send(snapshot_request()).await?.body.into(),
        };
        let summary = Summary::of_snapshot(&json)?;
        archive::write(path, &json, &passphrase)?;

        if is_running && let Err(error) = api.post::<authority::Backup>(RECORD_PATH, &()).await {
            print::note(format_args!("warning: `tepui status` will not show this backup: {error:#}"));
        }
        let text = format!("{}: saved {summary}", path.display());
        Ok(print::result(as_json, &summary.to_json(), &text)?)
    })
}

/// Fails unless `path` doesn't exist yet, or is a regular file and `force` is set.
fn check_target(path: &Path, force: bool) -> anyhow::Result<()> {
    let shown = path.display();
    match path.symlink_metadata() {
        Ok(metadata) if !metadata.is_file() => {
            bail!("{shown} is not a regular file; give the name of a new file")
        }
        Ok(_) if !force => {
            bail!("{shown} already exists; choose another name, or give --force to replace it")
        }
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("failed to access {shown}"))
        }
        _ => Ok(()),
    }
}

pub fn snapshot_request() -> HttpRequest {
    let request = HttpRequest::post(SNAPSHOT_PATH, JSON, Vec::new().into());
    HttpRequest { limit: archive::MAX_CONTENT, timeout: SNAPSHOT_TIMEOUT, ..request }
}
