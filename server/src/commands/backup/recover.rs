//! `tepui recover`: makes a stopped server the cluster's only one. Its copy of the state may lack the last changes, so
//! that copy is restored like a backup.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::{ArgMatches, Command};
use cluster::{ClusterError, HostKind, HostOptions, Layout, Membership, Storage};
use command_line::flags::{FlagSet, JsonFlag};
use command_line::invocation::{CommandResult, Invocation, run_async};
use command_line::local_server::server_dir;
use command_line::logging::Level;
use command_line::print;
use commands::backup::ZooKeeperFlags;
use coordination::{FencedStore as _, FileStore};
use serde_json::json;

use super::restore::{Goal, next_steps, restore};
use super::stopped::{self, Damage};
use crate::commands::join::not_opened;

model::flags! {
    pub struct RecoverFlags {
        /// Work directory of the stopped server. Default: that of the installed service, or /var/lib/tepui/server.
        work_dir: Option<PathBuf>,
        /// Address of this server, if it has changed.
        ip: Option<IpAddr>,
        /// Start with empty stores in place of damaged ones, if there is no backup. Their records are lost.
        skip_damaged: bool,
        stopped: ZooKeeperFlags,
        json: JsonFlag,
    }
}

const FLAGS: FlagSet = FlagSet::of::<RecoverFlags>();

pub fn describe(command: Command) -> Command {
    FLAGS.add_to(
        command.about("Make this stopped server the only one, with its own state, after the others are lost"),
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    let recover_flags: RecoverFlags = flags.typed();
    let as_json = flags.json()?;
    let layout = Layout::new(recover_flags.work_dir.path().unwrap_or_else(server_dir));
    let host = HostOptions { ip: recover_flags.ip.get()?, ..HostOptions::default() };
    let damage = if recover_flags.skip_damaged.get()? { Damage::Skip } else { Damage::Refuse };

    // With lost state there is no membership here; `stored_membership` tries the cluster's store below.
    let former = match Membership::read(&layout).map_err(ClusterError::into_lost_state) {
        Err(ClusterError::StateLost { .. }) => None,
        read => read.map_err(not_opened)?.filter(Membership::is_server),
    };

    command_line::process::forbid_core_files();
    run_async(Box::pin(async {
        let former = if former.is_some() { former } else { stored_membership(&layout).await };
        let former = former.with_context(|| {
            format!("{} has no server; give its --work_dir, or restore a backup", layout.root().display())
        })?;
        require_stopped(&former).await?;

        let snapshot = stopped::read(&former, &recover_flags.stopped, damage).await?;
        let summary = snapshot.summary()?;
        let member = restore(&snapshot, &layout, &host, Goal::default()).await?;

        let mut json = summary.to_json();
        json["address"] = json!(member.address);
        Ok(print::result(as_json, &json, &format!("recovered {summary}\n{}", next_steps(&member)))?)
    }))
}

/// Rebuilds the membership of a server that has lost its `cluster.json` from its embedded store. `None` once a move to
/// ZooKeeper has begun, since that store is outdated then.
async fn stored_membership(layout: &Layout) -> Option<Membership> {
    let contents = FileStore::open_existing(&layout.cluster_store()).ok()?.read().await.ok()??;
    let view = cluster::stored_view(&contents.records)?;
    let Storage::Embedded { server } = view.storage else { return None };
    Some(Membership {
        layout: layout.clone(),
        address: server,
        kind: HostKind::Server,
        view,
        external: Vec::new(),
        is_new: false,
    })
}

/// Fails if any server of the cluster runs: it would form a second cluster, and may have newer state.
async fn require_stopped(member: &Membership) -> anyhow::Result<()> {
    ensure!(
        !stopped::is_running(member).await,
        "this server is running; stop it first. Its tasks keep running"
    );
    let running = stopped::servers_at(member, member.view.addresses()).await;
    ensure!(
        running.is_empty(),
        "other servers are running ({}); start this one to restore their majority, or stop them first",
        running.join(", ")
    );
    Ok(())
}
