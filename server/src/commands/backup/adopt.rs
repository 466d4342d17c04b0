//! `tepui adopt`: creates a cluster of `tepui server` from copies of the stores of separate daemons. The schedulers
//! keep their framework ids, and so their tasks and volumes.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use clap::{ArgMatches, Command};
use cluster::{AGENT_DIR, Defaults, HostOptions, KeyFile, Layout, Membership, Settings};
use command_line::flags::{FlagSet, JsonFlag};
use command_line::invocation::{CommandResult, Invocation, run_async, usage};
use command_line::logging::Level;
use command_line::print;
use commands::backup::ZooKeeperFlags;
use coordination::store::replace_contents;
use coordination::{
    FencedStore as _, FencedStoreError, FileStore, Session, StoreContents, ZooKeeperStore, ZooKeeperUrl,
};
use serde_json::json;

use super::restore::start_command;
use super::staging::{Staging, link_agent};
use super::stopped;
use crate::commands::server::{Component, SESSION_TIMEOUT};

/// Stands for a scheduler that the cluster doesn't have.
const NONE: &str = "none";

model::flags! {
    pub struct AdoptFlags {
        /// The stopped master's --work_dir, or its --zk if it has one. Required.
        master_state: Option<String>,
        /// The same for Marathon, or `none`. Required.
        marathon_state: Option<String>,
        /// The same for Chronos, or `none`. Required.
        chronos_state: Option<String>,
        /// The master's key for secrets. Default: secrets.key in its work directory.
        secrets_key_file: Option<PathBuf>,
        /// The --work_dir of an agent on this host, which `tepui server --agent` then runs. Default:
        /// /var/lib/tepui/agent, if that has an agent and --work_dir is the default.
        agent_dir: Option<PathBuf>,
        /// Work directory of the new server.
        work_dir: PathBuf = "/var/lib/tepui/server",
        /// Address of the new server. Default: that of the default route.
        ip: Option<IpAddr>,
        json: JsonFlag,
    }
}

const FLAGS: FlagSet = FlagSet::of::<AdoptFlags>();

pub fn describe(command: Command) -> Command {
    FLAGS.add_to(
        command.about("Prepare `tepui server` to take over from a separate master, Marathon and Chronos"),
    )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    let adopt_flags: AdoptFlags = flags.typed();
    let as_json = flags.json()?;
    let host = HostOptions { ip: adopt_flags.ip.get()?, ..HostOptions::default() };

    let mut sources = Vec::new();
    for (component, flag) in [
        (Component::Master, &adopt_flags.master_state),
        (Component::Marathon, &adopt_flags.marathon_state),
        (Component::Chronos, &adopt_flags.chronos_state),
    ] {
        // A forgotten scheduler would leave its tasks unmanaged.
        let missing = || {
            usage(format!(
                "--{} is required: that daemon's --work_dir or --zk, or `{NONE}` for a scheduler that you don't run",
                flag.name()
            ))
        };
        sources.push((component, flag.trimmed().ok_or_else(missing)?));
    }

    command_line::process::forbid_core_files();
    run_async(Box::pin(async {
        let layout = Layout::new(adopt_flags.work_dir.non_empty());
        let root = layout.root().display();
        ensure!(
            cluster::state_entries(&layout).is_empty(),
            "{root} already has a server; give another --work_dir"
        );

        let is_default = layout.root() == Path::new(cluster::SERVER_DIR);
        let default_agent_dir =
            Some(PathBuf::from(AGENT_DIR)).filter(|dir| is_default && dir.join("meta").is_dir());
        let agent_dir = adopt_flags.agent_dir.path().or(default_agent_dir);
        if let Some(dir) = &agent_dir {
            ensure!(dir.join("meta").is_dir(), "{} is not the --work_dir of an agent", dir.display());
            ensure!(!layout.agent().exists(), "{root} already has an agent; give another --work_dir");
        }

        let staging = Staging::begin(&layout).await?;
        let member = prepare(&staging.layout(), &host, &sources, &adopt_flags).await?;
        let summary =
            stopped::read(&member, &ZooKeeperFlags::default(), stopped::Damage::Refuse).await?.summary()?;
        let member = staging.commit(member)?;
        if let Some(dir) = agent_dir {
            link_agent(&layout, &dir)?;
        }

        let mut json = summary.to_json();
        json["address"] = json!(member.address);
        let text = format!(
            "adopted {summary}\nDisable the separate daemons, then start the server with their flags:\n  {}\n\
             Restart each agent on its own --work_dir, with the printed --join in place of --master. Its tasks keep running.",
            start_command(&member)
        );
        Ok(print::result(as_json, &json, &text)?)
    }))
}

/// Creates a server in `layout` with copies of the daemons' stores, and with the master's key for secrets.
async fn prepare(
    layout: &Layout,
    host: &HostOptions,
    sources: &[(Component, &str)],
    flags: &AdoptFlags,
) -> anyhow::Result<Membership> {
    let mut member = Box::pin(cluster::open_server(layout, host, None)).await?;
    // An existing cluster keeps its behaviour.
    let settings = Settings { defaults: Defaults::Legacy, ..member.view.settings };
    cluster::change_settings(&mut member, settings).await?;

    for (component, source) in sources {
        let contents = Box::pin(read(*component, source)).await;
        let contents = contents.with_context(|| format!("failed to read --{}_state", component.name()))?;
        replace_contents(&mut FileStore::open(&component.file(layout))?, contents).await?;
    }

    let secret_count = master::registry::prepare_for_server(&layout.store(Component::Master.name())).await?;
    let default_key = flags.master_state.trimmed().map(|dir| Path::new(dir).join("secrets.key"));
    match flags.secrets_key_file.path().or(default_key.filter(|key| key.exists())) {
        Some(file) => {
            let key = authority::files::read(&file)?;
            authority::files::replace(&layout.key(KeyFile::Secrets), &key, authority::files::PRIVATE)?;
        }
        None => ensure!(secret_count == 0, "the registry has secrets; give the master's --secrets_key_file"),
    }
    Ok(member)
}

/// Reads a stopped daemon's store. `source` is a ZooKeeper URL, a work directory, or `none` for a missing scheduler.
async fn read(component: Component, source: &str) -> anyhow::Result<StoreContents> {
    const RUNNING: &str = "the daemon is running; stop it on all hosts first. Its tasks keep running";
    const SOURCES: &str = "give the daemon's --zk if it has one, or else its --work_dir";
    let contents = if component != Component::Master && source.eq_ignore_ascii_case(NONE) {
        Some(StoreContents::default())
    } else if source.contains("://") {
        let url: ZooKeeperUrl = source.parse()?;
        let session = Session::open(&url, SESSION_TIMEOUT).await?;
        // A running daemon is a candidate in the leader election.
        ensure!(session.candidates().await?.is_empty(), RUNNING);
        ZooKeeperStore::new(session, &component.node()).read().await?
    } else {
        let file = Path::new(source).join(component.file_name());
        ensure!(file.try_exists()?, "{} doesn't exist; {SOURCES}", file.display());
        match FileStore::open_existing(&file) {
            Err(FencedStoreError::InUse { .. }) => bail!(RUNNING),
            store => store?.read().await?,
        }
    };
    contents.with_context(|| format!("it has no records; {SOURCES}"))
}
