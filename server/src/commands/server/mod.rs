//! `tepui server`: runs master, Marathon, Chronos, DNS, gateway, console and CA as one service, secure by default.

mod components;
mod control;
pub mod ensemble;
mod flags;
mod instructions;
pub mod ports;
mod stores;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::ExitCode;

use agent::Agent;
use anyhow::{Context as _, anyhow};
use axum::{Extension, Router};
use clap::{ArgMatches, Command};
use cluster::{CreatedToken, GATEWAY_PORT, Handle, Layout, Membership, Service, ServiceConfig};
use command_line::cluster_api::ClusterApi;
use command_line::flags::FlagSet;
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed, provide_tls};
use command_line::logging::Level;
use command_line::print;
use command_line::process::ShutdownSignal;
use model::flags::FlagGroup as _;
use serving::audit::{AuditFlags, AuditSettings};
use tokio::task::JoinSet;

use self::ensemble::{Access, Manager};
use super::backup::{self, Schedule};
use super::composition::or_pending;
use super::install::{Installer, Unit};
use super::service::{LOGGING, raise_open_files};
use super::{join, status};
use components::Components;
use control::Control;
use flags::ServerFlags;
use instructions::{TOKEN_HINT, Tokens};

pub use stores::{Component, Stores};

const TABLE: FlagSet = FlagSet::of::<ServerFlags>().ignoring(&[LOGGING]);

pub fn describe(command: Command) -> Command {
    let about =
        "Start a server of a production cluster: master, schedulers, DNS, gateway and CA in one service";
    TABLE.add_to(command.about(about)).after_help(
        "The first server creates the cluster, and prints the commands with which agents, users and more servers \
         join. With three servers, the state moves into ZooKeeper (apt-get install zookeeper), and any one of them may \
         fail.\n\n\
         Examples:\n  tepui server --agent\n  tepui server --join=TOKEN",
    )
}

/// The optional parts of a server. They are validated before the host creates or joins a cluster.
struct Options {
    agent: Option<agent::Flags>,
    ensemble: ensemble::Options,
    backups: Option<Schedule>,
}

impl Options {
    fn from_flags(flags: &ServerFlags) -> Result<Options, CommandError> {
        gateway::Config::from_flags(&flags.for_gateway(), sdk::http::HttpClient::new())?;
        let agent = flags.for_agent()?;
        if agent.is_some() {
            runtime::Runtime::check_host().map_err(|why| failed(agent::AgentError::Host(why)))?;
        }
        Ok(Options {
            agent,
            ensemble: ensemble::Options::from_flags(&flags.ensemble)?,
            backups: Schedule::from_flags(&flags.backup)?,
        })
    }
}

/// Runs a server until a signal arrives. Tasks keep running.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let mut values = invocation.flags(&TABLE, matches, Level::Service)?;
    let token = join::token(&mut values);
    let flags: ServerFlags = values.typed();
    provide_tls();
    raise_open_files();
    command_line::process::forbid_core_files();
    let options = Options::from_flags(&flags)?;
    let host = flags.host()?;
    let layout = Layout::new(std::path::absolute(flags.work_dir.non_empty()).map_err(failed)?);
    let installer = Installer::from_flags::<ServerFlags>(Unit::Server, &values, matches, layout.root())?;
    block_on(Box::pin(async {
        let membership =
            cluster::open_server(&layout, &host, token.as_deref()).await.map_err(join::not_opened)?;
        options.ensemble.check(&membership).map_err(failed)?;
        if !installer.as_ref().is_some_and(Installer::is_running) {
            ports::check(membership.address, &flags)?;
        }
        match &installer {
            Some(installer) => install(installer, &membership).await,
            None => Box::pin(serve(&flags, options, &membership)).await,
        }
    }))?;
    Ok(ExitCode::SUCCESS)
}

/// Starts the service, which prints no tokens itself.
async fn install(installer: &Installer, membership: &Membership) -> Result<(), CommandError> {
    installer.start((membership.address, GATEWAY_PORT).into()).await.map_err(failed)?;
    if !should_print_tokens(membership) {
        print::note(TOKEN_HINT);
        return Ok(());
    }
    let api = ClusterApi::of_server(membership)?;
    let create = async |new| Ok(api.post::<CreatedToken>("/cluster/tokens", &new).await?.token);
    let tokens = Tokens::create(create).await.map_err(failed)?;
    print::line(&tokens.instructions(membership.address, " --install")).map_err(failed)
}

async fn serve(flags: &ServerFlags, options: Options, membership: &Membership) -> Result<(), CommandError> {
    create_directories(&membership.layout).map_err(failed)?;
    let mut stop = ShutdownSignal::listen().map_err(failed)?;
    let stores = Stores::default();
    let access = Access::default();
    let service = start_service(flags, membership, routes(&stores, &access))?;
    let handle = service.handle();
    let manager = Manager::start_with(&access, handle.clone(), options.ensemble).map_err(failed)?;
    let components = Components::new(flags, handle.clone())?;
    let mut edge = components.start_edge()?;
    let mut agent = match options.agent {
        Some(own) => Some(Box::pin(start_agent(own, membership, &handle)).await?),
        None => None,
    };
    // This comes last, since it completes the first start: after a failure above, the next one prints the tokens.
    let mut control = Control::start(&components, service, access, stores.clone()).await?;
    let mut backups = JoinSet::new();
    if let Some(schedule) = options.backups {
        backups.spawn(schedule.run(handle.clone(), stores));
    }
    if should_print_tokens(membership) {
        let tokens =
            Tokens::create(async |new| Ok(handle.create_token(new).await?.reveal())).await.map_err(failed)?;
        print::line(&tokens.instructions(handle.address(), "")).map_err(failed)?;
    } else {
        tracing::info!(address = %handle.address(), "the server is running; {TOKEN_HINT}");
    }
    tokio::select! {
        Err(error) = control.run() => return Err(error),
        error = edge.ended() => return Err(error),
        ended = or_pending(agent.as_mut().map(agent::Running::ended)) => {
            ended.map_err(failed)?;
            return Err(failed(anyhow!("the master has removed the agent of this server; the log above has the reason")));
        }
        () = stop.received() => tracing::info!("shutting down; tasks keep running"),
    }
    backups.shutdown().await;
    let shutdown = async {
        let agent = match agent {
            Some(agent) => agent.stop().await.map_err(failed),
            None => Ok(()),
        };
        // Another server takes over while the ingress drains. ZooKeeper is needed until the leaders have withdrawn.
        let (control, ()) = tokio::join!(control.stop(), edge.stop());
        manager.stop().await;
        agent.and(control)
    };
    tokio::select! {
        stopped = shutdown => stopped,
        () = stop.received() => Ok(()),
    }
}

/// Tokens are printed at the first start of a new or restored cluster, but never into systemd's journal.
fn should_print_tokens(membership: &Membership) -> bool {
    let Membership { view, address, .. } = membership;
    view.storage.embedded_server() == Some(*address)
        && view.server(*address).is_some_and(|server| !server.has_started)
        && std::env::var_os("JOURNAL_STREAM").is_none()
}

/// Other users of the host must not read them: the definitions of apps may have passwords.
fn create_directories(layout: &Layout) -> anyhow::Result<()> {
    let stores = Component::ALL.map(|component| layout.store(component.name()));
    for dir in stores.into_iter().chain([layout.gateway()]) {
        authority::files::create_dir(&dir)?;
        let protected = fs::set_permissions(&dir, Permissions::from_mode(0o700));
        protected.with_context(|| format!("failed to set the permissions of {}", dir.display()))?;
    }
    Ok(())
}

/// The routes that other commands add to the cluster service.
fn routes(stores: &Stores, access: &Access) -> Router {
    status::routes().merge(backup::routes(stores.clone())).layer(Extension(access.clone()))
}

fn start_service(
    flags: &ServerFlags,
    membership: &Membership,
    routes: Router,
) -> Result<Service, CommandError> {
    let dir = membership.layout.store(Component::Cluster.name());
    let audit = AuditSettings::from_flags(&AuditFlags::default(), Some(&dir), "cluster")?;
    let config = ServiceConfig {
        membership: membership.clone(),
        names: flags.host()?.names,
        routes,
        audit,
        rate_limits: serving::client_limits::RateLimits::default(),
    };
    Service::start(config).map_err(failed)
}

async fn start_agent(
    mut own: agent::Flags,
    membership: &Membership,
    handle: &Handle,
) -> Result<agent::Running, CommandError> {
    own.work_dir.set(membership.layout.agent().display());
    let config = join::agent_config(&mut own.values(), membership, handle.view(), &*handle.detector())?;
    Agent::start(config, handle.detector()).await.map_err(failed)
}
