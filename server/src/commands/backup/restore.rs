//! `tepui restore`: turns a backup into the work directory of a cluster's only server. It changes no other host.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, anyhow, ensure};
use clap::{ArgMatches, Command};
use cluster::{AGENT_DIR, HostOptions, KeyFile, Keys, Layout, Membership, Rehearsal, SERVER_DIR};
use command_line::flags::{FlagSet, JsonFlag};
use command_line::invocation::{CommandError, CommandResult, Invocation, failed, run_async, usage};
use command_line::local_server::server_dir;
use command_line::logging::Level;
use command_line::print;
use commands::backup::archive::Archive;
use commands::backup::passphrase::{Passphrase, PassphraseFlag, Purpose};
use commands::backup::{file_argument, file_of};
use coordination::{FencedStore as _, FileStore, RecordChange, StoreContents};
use model::volumes::backups::Target;
use scheduling::RestorePoint;
use serde_json::json;

use super::rehearsal;
use super::snapshot::Snapshot;
use super::staging::{Staging, link_agent};
use super::stopped;
use super::target::Choice;
use crate::commands::server::Component;

model::flags! {
    pub struct RestoreFlags {
        passphrase: PassphraseFlag,
        /// File with the passphrase of the backup target. With it, FILE is the target's URL.
        target_passphrase_file: Option<PathBuf>,
        /// File with NAME=VALUE lines for restic, as for `tepui volume target set`.
        env_file: Option<PathBuf>,
        /// ID of the cluster, if the target has the state of several.
        cluster: Option<String>,
        /// ID of the line to restore, if the target has the state of several.
        line: Option<String>,
        /// Test the backups on a spare host, beside the running cluster. The copy has its own keys, only reads the backup
        /// target, and runs no schedules.
        rehearsal: bool,
        /// Let the containers of a rehearsal reach other hosts, including production. They have their real secrets.
        allow_egress: bool,
        /// Work directory of the new server. Default: that of the installed service, or /var/lib/tepui/server.
        work_dir: Option<PathBuf>,
        /// Address of the new server. Default: the source address of the route to the former servers.
        ip: Option<IpAddr>,
        /// Replace the state of the stopped server in --work_dir. That state is set aside, and volumes stay in place.
        replace: bool,
        /// Restore although a server of the cluster still answers. Both then run, until you stop one.
        force: bool,
        /// Only verify the file and the passphrase, and show what the backup contains.
        dry_run: bool,
        json: JsonFlag,
    }
}

const FLAGS: FlagSet = FlagSet::of::<RestoreFlags>();

const AFTER_LOSS: &str = "\nIf the agents are lost too, join new ones, and bring the volumes back:\n  \
                          tepui agents remove --all_down --force --powered_off\n  \
                          tepui volume restore / --missing --to=AGENT\n\
                          The cluster uses its stored target and credentials, not those given here; `tepui volume target \
                          set` changes them.";
const NOT_A_TEST: &str = "This is a real restore: once started, it writes to the cluster's backup target. To only test the \
                          backups, don't start it, and use --rehearsal on a spare host.";

/// Where a backup comes from, and what a restore makes of it. The default is production, from a file.
#[derive(Clone, Copy, Default)]
pub(super) struct Goal<'a> {
    /// In a rehearsal it replaces the stored backup target, so that read-only credentials are enough.
    pub target: Option<&'a Target>,
    pub rehearsal: Option<Rehearsal>,
}

pub fn describe(command: Command) -> Command {
    let about = "Restore a backup on this host, which then starts as the cluster's only server";
    FLAGS.add_to(command.about(about).arg(file_argument("The backup, or the URL of the backup target")))
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    let restore_flags: RestoreFlags = flags.typed();
    let as_json = flags.json()?;
    let dry_run = restore_flags.dry_run.get()?;
    let may_replace = restore_flags.replace.get()?;
    let is_forced = restore_flags.force.get()?;
    let layout = Layout::new(restore_flags.work_dir.path().unwrap_or_else(server_dir));
    let host = HostOptions { ip: restore_flags.ip.get()?, ..HostOptions::default() };
    let path = file_of(matches);

    command_line::process::forbid_core_files();
    let target = read_target(&restore_flags, path)?;
    let name = || target.as_ref().map_or_else(|| path.display().to_string(), Target::shown);
    let goal = read_goal(&restore_flags, target.as_ref())?;
    let work_dirs = rehearsal::work_dirs(&layout);
    if !dry_run {
        rehearsal::refuse_earlier_rehearsal(&work_dirs).map_err(failed)?;
    }

    let archive = match &target {
        Some(target) => download(&restore_flags, target),
        None => Archive::open(path).with_context(name),
    };
    let archive = archive.map_err(failed)?;
    let passphrase = Passphrase::obtain(&restore_flags.passphrase, Purpose::Decrypt)?;

    run_async(async {
        let mut snapshot =
            Snapshot::decode(&archive.decrypt(&passphrase).with_context(name)?).with_context(name)?;
        let summary = snapshot.summary().with_context(name)?;
        let mut json = summary.to_json();
        if dry_run {
            return Ok(print::result(as_json, &json, &format!("{}: intact, with {summary}", name()))?);
        }

        let mut cluster_store = snapshot.store(Component::Cluster)?;
        if goal.rehearsal.is_some() {
            let production = cluster::stored_addresses(&cluster_store.records)?;
            rehearsal::require_spare_host(&work_dirs, &production, serving::address::is_own)?;
        }
        ensure!(
            may_replace || cluster::state_entries(&layout).is_empty(),
            "{} already has the state of a server; stop it and give --replace, which sets that state aside and keeps \
             the volumes. If the state is intact and only other servers are lost, run `tepui recover` instead",
            layout.root().display()
        );
        if goal.rehearsal.is_none() && !is_forced {
            refuse_running_cluster(&snapshot.keys, &cluster_store).await?;
        }

        // Record this backup in the restored state, which was read before the backup existed.
        cluster::record_own_backup(&mut cluster_store.records, snapshot.millis.unsigned_abs() / 1000);
        snapshot.stores.insert(Component::Cluster.name().to_owned(), cluster_store.into());
        let member = Box::pin(restore(&snapshot, &layout, &host, goal)).await?;

        json["address"] = json!(member.address);
        if target.is_some() && goal.rehearsal.is_none() {
            print::note(NOT_A_TEST);
        }
        let steps = if member.view.is_rehearsal() {
            json["rehearsal"] = json!(member.view.rehearsal);
            rehearsal::next_steps(&member, &start_command(&member))
        } else {
            next_steps(&member) + if target.is_some() { AFTER_LOSS } else { "" }
        };
        Ok(print::result(as_json, &json, &format!("restored {summary}\n{steps}"))?)
    })
}

/// Fails if a server that the backup knows still answers, since the restored one would be a second cluster beside it.
async fn refuse_running_cluster(keys: &Keys, cluster_store: &StoreContents) -> anyhow::Result<()> {
    let view = cluster::stored_view(&cluster_store.records).context("the backup has no list of servers")?;
    let addresses = [view.addresses(), view.former_servers].concat();
    let fingerprint = authority::fingerprints(keys.get(KeyFile::CaCertificate)).into_iter().next();
    let port = view.settings.ports.cluster;

    let running = stopped::answering_servers(addresses, port, &fingerprint.unwrap_or_default()).await;
    ensure!(
        running.is_empty(),
        "the cluster still runs on {}; nothing was changed. To test the backup beside it, give --rehearsal. To replace \
         it, stop its servers first, or give --force",
        running.join(", ")
    );
    Ok(())
}

fn read_goal<'a>(flags: &RestoreFlags, target: Option<&'a Target>) -> Result<Goal<'a>, CommandError> {
    let allows_egress = flags.allow_egress.get()?;
    if !flags.rehearsal.get()? {
        return if allows_egress {
            Err(usage("--allow_egress needs --rehearsal"))
        } else {
            Ok(Goal { target, rehearsal: None })
        };
    }
    if flags.replace.get()? {
        return Err(usage("a rehearsal replaces no server; leave --replace out, and use a spare host"));
    }
    Ok(Goal { target, rehearsal: Some(Rehearsal { allows_egress }) })
}

/// Downloads the backup that the flags choose. Blocks.
fn download(flags: &RestoreFlags, target: &Target) -> anyhow::Result<Archive> {
    let choice = Choice {
        cluster: flags.cluster.text().unwrap_or_default().trim(),
        line: flags.line.text().unwrap_or_default().trim(),
    };
    let downloaded = super::target::download(target, &choice);
    if target.url.starts_with("s3:") && target.env.is_empty() {
        return downloaded.map_err(|why| anyhow!("{why:#}\nNo --env_file with S3 credentials was given."));
    }
    downloaded
}

/// The backup target that the argument names. `None` if it is a backup file.
fn read_target(flags: &RestoreFlags, argument: &Path) -> Result<Option<Target>, CommandError> {
    let url = argument.to_string_lossy();
    let Some(file) = flags.target_passphrase_file.path() else {
        let why = "this is for a backup target, which needs --target_passphrase_file";
        flags.env_file.refuse(why)?;
        flags.cluster.refuse(why)?;
        flags.line.refuse(why)?;
        let is_target = url.starts_with("s3:") || url.starts_with("rest:") || argument.is_dir();
        return if is_target {
            Err(usage("a backup target needs --target_passphrase_file"))
        } else {
            Ok(None)
        };
    };
    let passphrase =
        Passphrase::read(&file, Purpose::Decrypt).map_err(|why| flags.target_passphrase_file.invalid(why))?;
    commands::volume::read_target(&url, &passphrase, &flags.env_file).map(Some)
}

/// The command that starts this server.
pub(super) fn start_command(member: &Membership) -> String {
    let root = member.layout.root();
    let flag =
        if root == Path::new(SERVER_DIR) { String::new() } else { format!(" --work_dir={}", root.display()) };
    let agent = if member.layout.agent().is_dir() || member.view.is_rehearsal() { " --agent" } else { "" };
    format!("tepui server{agent}{flag}")
}

pub(super) fn next_steps(member: &Membership) -> String {
    format!(
        "Stop any other server that still runs, then start this one:\n  {}\n\
         Add the former server's other flags. Without them, it uses the stored ports, such as --cluster_port={}.\n\
         If {} is a new address, restart each agent with a token from `tepui token create agent`. Its tasks keep running.\n\
         Former servers join again with a token from `tepui token create server`, and keep their volumes.\n\
         Revoked logins may be valid again: `tepui token list` shows them, and `tepui token revoke --restored` ends them.",
        start_command(member),
        member.view.settings.ports.cluster,
        member.address
    )
}

/// Restores everything, or else changes nothing.
pub(super) async fn restore(
    snapshot: &Snapshot,
    layout: &Layout,
    host: &HostOptions,
    goal: Goal<'_>,
) -> anyhow::Result<Membership> {
    let staging = Staging::begin(layout).await?;

    // Former servers compare their downtimes with the second of the restore, so that second must begin while this runs.
    let into_second = Duration::from_nanos(UNIX_EPOCH.elapsed().unwrap_or_default().subsec_nanos().into());
    tokio::time::sleep(Duration::from_secs(1).saturating_sub(into_second)).await;

    // A host with several addresses keeps the one that its agents know.
    let known_address = Membership::read(layout).ok().flatten().map(|member| member.address);
    // Binding succeeds only if this host still has the address.
    let known_address = known_address.filter(|address| std::net::UdpSocket::bind((*address, 0)).is_ok());
    let host = HostOptions { ip: host.ip.or(known_address), ..host.clone() };

    let member = write_all(snapshot, &staging.layout(), &host, goal).await?;
    // The image list needs no staging: restoring it only adds to what the host has.
    image_registry::restore(&layout.image_registry(&member.view.id), snapshot.images.clone())
        .context("failed to restore the list of images")?;
    let member = staging.commit(member)?;

    let agent = Membership::read(&Layout::new(AGENT_DIR)).ok().flatten();
    let has_separate_agent =
        agent.is_some_and(|agent| agent.address == member.address && agent.view.id == member.view.id);
    if has_separate_agent && !member.view.is_rehearsal() && !layout.agent().exists() {
        link_agent(layout, Path::new(AGENT_DIR))?;
    }
    Ok(member)
}

/// Writes the snapshot's stores and keys into `layout`, with raised epochs, and marks the stores as restored.
async fn write_all(
    snapshot: &Snapshot,
    layout: &Layout,
    host: &HostOptions,
    goal: Goal<'_>,
) -> anyhow::Result<Membership> {
    for component in [Component::Master, Component::Marathon, Component::Chronos] {
        let StoreContents { epoch, mut records } = snapshot.store(component)?;
        let epoch = restored_epoch(epoch, authority::now());
        if component != Component::Master {
            let point = RestorePoint { epoch, backup_millis: snapshot.millis };
            records.insert(RestorePoint::KEY.to_owned(), serde_json::to_vec(&point)?);
        }

        let mut store = FileStore::open(&component.file(layout))?;
        store.lead(epoch).await?;
        store
            .write(records.into_iter().map(|(key, value)| RecordChange::Put { key, value }).collect())
            .await?;
        if component == Component::Master {
            Box::pin(master::registry::prepare_restore(store, goal.target.is_some())).await?;
        }
    }

    let records = snapshot.store(Component::Cluster)?.records;
    let member = Box::pin(cluster::restore(layout, host, &snapshot.keys, &records, goal.rehearsal)).await?;
    if goal.rehearsal.is_none() {
        return Ok(member);
    }

    let registry = Component::Master.file(layout);
    Box::pin(master::registry::prepare_rehearsal(FileStore::open(&registry)?)).await?;
    if let Some(target) = goal.target {
        Box::pin(master::registry::replace_backup_target(&registry, &layout.key(KeyFile::Secrets), target))
            .await?;
    }
    Ok(member)
}

/// An epoch above those of the elections after the backup. With the time in seconds, it is also above those that
/// followed an earlier restore of the same backup. A master raises its epoch further, to the time in milliseconds.
pub(super) fn restored_epoch(saved: u64, now: u64) -> u64 {
    const MAX_LATER_ELECTIONS: u64 = 10_000;
    // An epoch ahead of the clock would not be exceeded by the next restore, which would then kill newer tasks.
    if now > saved.max(MAX_LATER_ELECTIONS) { now } else { saved + MAX_LATER_ELECTIONS }
}
