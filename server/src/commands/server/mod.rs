//! `tepui server`: runs master, Marathon, Chronos, DNS, gateway, console and CA as one service, secure by default.

mod components;
mod control;
pub mod ensemble;
mod flags;
mod instructions;
mod own_agent;
pub mod ports;
mod registry;
mod reserve;
mod stores;

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use axum::{Extension, Router};
use background::Loops;
use clap::{ArgMatches, Command};
use cluster::{
    ClusterView, CreatedToken, Defaults, Handle, Layout, Membership, Service, ServiceConfig, Settings,
};
use command_line::cluster_api::ClusterApi;
use command_line::flags::FlagSet;
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed, provide_tls};
use command_line::print;
use command_line::process::ShutdownSignal;
use components::Components;
use control::Control;
use flags::ServerFlags;
use instructions::{TOKEN_HINT, Tokens};
use model::flags::{BadFlag, FlagValues};
use serving::audit::{AuditLog, AuditSettings};
use serving::client_limits::RateLimits;

use self::ensemble::{Access, Manager};
use super::backup::{self, Schedule};
use super::install::{Former, Installer, Unit, await_registration, keep_work_dir, log_level, report_started};
use super::service::{LOGGING, raise_open_files};
use super::{join, removal, status};
use crate::history::History;
use crate::process::{Running, StartError};
use crate::settings::catalog::{AGENT, CLUSTER, ENSEMBLE, GATEWAY, ServiceFlags};
use crate::settings::component_flags;

pub use stores::{Component, SESSION_TIMEOUT, Stores, is_serving};

pub(crate) const TABLE: FlagSet =
    FlagSet::of::<ServerFlags>().ignoring(&[LOGGING]).with_components(component_flags);
/// Pause between attempts to store `--defaults`.
const RETRY_PAUSE: Duration = Duration::from_secs(20);

pub fn describe(command: Command) -> Command {
    let about =
        "Start a server of a production cluster: master, schedulers, DNS, gateway and CA in one service";
    TABLE.add_to(command.about(about)).after_help(
        "The first server creates the cluster, and prints the commands with which agents, users and more servers \
         join. With three servers, the state moves into ZooKeeper (apt-get install zookeeper), and any one of them may \
         fail.\n\n\
         --help_all lists all flags of the components. Each also works with a prefix, such as --chronos.slack_url or \
         TEPUI_CHRONOS_SLACK_URL.",
    )
}

/// The optional parts of a server. They are validated before the host creates or joins a cluster.
struct Options {
    ensemble: ensemble::Options,
    backups: Option<Schedule>,
    cadence: backup::Cadence,
    notifier: status::Notifier,
}

impl Options {
    fn from_flags(flags: &ServerFlags, values: &FlagValues) -> Result<Options, CommandError> {
        // These calls only validate; their results are computed again later.
        flags.given_defaults()?;
        components::validate(flags, values)?;
        ports::validate(flags.ports.apply(Settings::default(), true)?, values)?;
        if flags.agent.get()? {
            runtime::Runtime::check_host().map_err(|why| failed(agent::AgentError::Host(why)))?;
        } else {
            // Agent flags are not an error here: they may come from variables that are meant for other commands.
            let port = flags.ports.agent_port.given().map(|_| flags.ports.agent_port.name().to_owned());
            for name in AGENT.given_names(values).into_iter().chain(port) {
                tracing::warn!(
                    "--{name} has no effect without --agent; for other hosts, give it to `tepui agent` there"
                );
            }
        }

        Ok(Options {
            ensemble: ensemble::Options::from_flags(
                &flags.ensemble,
                ENSEMBLE.values(values, Defaults::Legacy),
            )?,
            backups: Schedule::from_flags(&flags.backup)?,
            cadence: backup::Cadence::from_flags(&flags.backup)?,
            notifier: status::Notifier::from_flags(&flags.notify, values.given("cluster"))?,
        })
    }

    /// Drops what a rehearsal must not use, since it may be started with production's flags.
    fn for_cluster(self, view: &ClusterView) -> Options {
        if !view.is_rehearsal() {
            return self;
        }
        tracing::warn!(
            "this cluster is a rehearsal, so it ignores --zk, --backup_dir, --acme_directory and all webhooks"
        );
        Options {
            ensemble: self.ensemble.without_external_ensemble(),
            backups: None,
            cadence: self.cadence,
            notifier: status::Notifier::silent(),
        }
    }
}

/// Runs a server until a signal arrives. Tasks keep running.
pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    gateway::sockets::inherit();
    let mut values = invocation.flags(&TABLE, matches, log_level(matches))?;
    keep_work_dir(Unit::Server, &mut values);
    let token = join::token(&mut values);
    let layout =
        Layout::new(std::path::absolute(values.typed::<ServerFlags>().work_dir.non_empty()).map_err(failed)?);
    let installer = Installer::from_flags(Unit::Server, &TABLE, &mut values, matches, layout.root())?;
    let flags: ServerFlags = values.typed();

    provide_tls();
    raise_open_files();
    command_line::process::forbid_core_files();

    let options = Options::from_flags(&flags, &values.values)?;
    if installer.is_some() {
        check_dns_hook(&values.values)?;
    }
    let host = flags.host()?;
    let may_be_empty = installer.is_some() || token.is_some() || flags.create_cluster.get()?;
    if !may_be_empty && matches!(layout.membership().try_exists(), Ok(false)) {
        let cause = format!("{} doesn't exist, and --create_cluster is off", layout.membership().display());
        return Err(failed(cluster::ClusterError::StateLost { cause }));
    }

    reserve::make_room_for_start(&layout);
    super::tunnel::forget_former_address(&layout);
    let served = block_on(Box::pin(async {
        let mut membership = Box::pin(cluster::open_server(&layout, &host, token.as_deref()))
            .await
            .map_err(join::not_opened)?;
        let options = options.for_cluster(&membership.view);
        options.ensemble.check(&membership).map_err(failed)?;
        let settings = flags.settings(&membership.view)?;

        let running = installer.as_ref().and_then(|installer| installer.running.as_ref());
        let mut held_ports = running.map(|running| ports::in_use(&membership, running)).unwrap_or_default();
        held_ports.extend(installer.iter().flat_map(Installer::listening_ports));
        ports::check(&membership, settings, &values.values, &held_ports)?;

        if let Some(installer) = &installer {
            let agent = flags
                .agent
                .get()?
                .then(|| agent::Flags::from(&AGENT.values(&values.values, settings.defaults)));
            return Box::pin(install(installer, &mut membership, settings, agent.as_ref())).await;
        }

        if settings != membership.view.settings && membership.view.is_standalone() {
            let former = membership.view.settings;
            cluster::change_settings(&mut membership, settings).await.map_err(failed)?;
            warn_of_moved_ports(&membership, former);
        }
        Box::pin(serve(&values.values, settings.defaults, options, &membership)).await
    }));

    // A server that was removed from the cluster must not leave its tasks running.
    if let Err(error) = &served {
        if removal::is_removal(error) && flags.agent.get()? {
            stop_tasks_of_removed(&values.values, &layout)?;
        }
        super::tunnel::leave_if_removed(&layout, error);
    }
    served.map(|()| ExitCode::SUCCESS)
}

fn check_dns_hook(values: &FlagValues) -> Result<(), BadFlag> {
    gateway::check_dns_hook(&gateway::IngressFlags::from(&GATEWAY.values(values, Defaults::Legacy)))
}

/// Stops the tasks of the agent of a server that is no longer a member.
fn stop_tasks_of_removed(values: &FlagValues, layout: &Layout) -> Result<(), CommandError> {
    let mut agent_values = AGENT.values(values, Defaults::default());
    agent_values.set(agent::Flags::from(&agent_values).work_dir.name(), layout.agent().display().to_string());
    let config = agent::Config::from_flags(&agent_values)?;
    let former_membership = Membership::read(layout).ok().flatten();
    block_on(async {
        Box::pin(removal::stop_tasks(config, former_membership.as_ref())).await;
        Ok::<(), CommandError>(())
    })
}

/// Starts the service, which prints no tokens itself.
async fn install(
    installer: &Installer,
    membership: &mut Membership,
    settings: Settings,
    agent: Option<&agent::Flags>,
) -> Result<(), CommandError> {
    let gateway = SocketAddr::new(membership.address, settings.ports.gateway);
    let stored = membership.view.settings;
    let mut stored_flags = ports::changed(stored, settings);
    if stored.defaults != settings.defaults {
        let value = if stored.defaults == Defaults::Legacy { "legacy" } else { "production" };
        stored_flags.insert(ServerFlags::default().defaults.name(), value.to_owned());
    }
    let former = Former { address: SocketAddr::new(membership.address, stored.ports.gateway), stored_flags };

    installer.start(gateway, former, agent).await.map_err(failed)?;
    if agent.is_some() {
        await_registration(&membership.layout.agent());
    }
    // The service has stored the new settings by now.
    membership.view.settings = settings;
    warn_of_moved_ports(membership, stored);

    if !should_print_tokens(membership) {
        print::note(TOKEN_HINT);
        return Ok(());
    }

    let api = ClusterApi::of_server(membership)?;
    let create = async |new| Ok(api.post::<CreatedToken>("/cluster/tokens", &new).await?.token);
    let tokens = Tokens::create(&membership.view, create).await.map_err(failed)?;
    print::line(&tokens.instructions(&api, gateway, " --install").await).map_err(failed)
}

/// Starts all components and background tasks, and runs them until a signal arrives or one of them fails.
async fn serve(
    values: &FlagValues,
    defaults: Defaults,
    options: Options,
    membership: &Membership,
) -> Result<(), CommandError> {
    create_directories(&membership.layout).map_err(failed)?;
    let _serving = stores::mark_serving(&membership.layout).map_err(failed)?;
    let mut stop = ShutdownSignal::listen().map_err(failed)?;

    let stores = Stores::default();
    let access = Access::default();
    let surroundings = Arc::new(registry::Surroundings { handle: OnceLock::new(), stores: stores.clone() });
    let registry = registry::open(membership, surroundings.clone()).map_err(failed)?;
    let routes = routes(&stores, &access, &options.notifier).merge(registry.routes());
    let service = start_service(values, defaults, membership, routes)?;
    let handle = surroundings.handle.get_or_init(|| service.handle()).clone();
    let manager = Manager::start_with(&access, handle.clone(), options.ensemble).map_err(failed)?;

    let history = Arc::new(History { sources: surroundings, registry: registry.clone() });
    let components = Components::new(values, defaults, handle.clone(), history)?;
    let mut data_plane = Running::default();
    let mut parts = components.data_plane(membership)?;
    let agent_config = parts.agent.as_mut().map(|part| &mut part.config);
    let _tunnels = Box::pin(super::tunnel::start(membership, handle.view(), agent_config)).await?;
    let agent = parts.agent.clone();
    match Box::pin(data_plane.start(parts)).await {
        // The agent starts last, and no other component needs its checkpoints.
        Err(StartError::Agent(agent::AgentError::Recovery(error))) => error.report_stopped_agent(),
        started => started.map_err(failed)?,
    }

    // This comes last, since it completes the first start: after a failure above, the next start prints the tokens.
    let mut control = Control::start(&components, service, access.clone(), stores.clone()).await?;
    // A service may have a sandbox, so `--install` needs the result from here too.
    report_started(check_dns_hook(values).err().map(|error| error.to_string()));

    let mut loops = Loops::default();
    loops.start_finite(
        "framework id copies",
        backup::framework_ids::keep_copies(handle.clone(), stores.clone()),
    );
    loops.start("image upkeep", registry.clone().keep());
    let targets = components.backup_target.subscribe();
    loops.start(
        "cluster state backups",
        backup::target::keep_saving(options.cadence, targets.clone(), handle.clone(), stores.clone()),
    );
    loops.start("host fence", removal::keep_fence(handle.clone(), agent.is_some()));
    loops.start(
        "image backups",
        registry.keep_backups(membership.view.id.clone(), targets, agent::run_restic),
    );
    loops.start("disk reserve", reserve::keep(membership.layout.clone(), membership.address));
    options.notifier.start(&mut loops, handle.clone(), access);
    if defaults != membership.view.settings.defaults {
        loops.start_finite("storing of defaults", store_defaults(handle.clone(), defaults));
    }
    if let Some(schedule) = options.backups {
        loops.start("scheduled backups", schedule.run(handle.clone(), stores));
    }

    if should_print_tokens(membership) {
        let tokens =
            Tokens::create(&membership.view, async |new| Ok(handle.create_token(new).await?.reveal()))
                .await
                .map_err(failed)?;
        let gateway = SocketAddr::new(handle.address(), handle.ports().gateway);
        let api = ClusterApi::of_server(membership)?;
        print::line(&tokens.instructions(&api, gateway, "").await).map_err(failed)?;
    } else {
        tracing::info!(address = %handle.address(), "the server is running; {TOKEN_HINT}");
    }

    tokio::select! {
        Err(error) = control.run() => return Err(error),
        Err(error) = Box::pin(own_agent::supervise(&mut data_plane, agent, membership)) => return Err(error),
        () = stop.received() => tracing::info!("shutting down; tasks keep running"),
    }

    loops.shutdown().await;
    // A second signal cuts this graceful shutdown short.
    let shutdown = async {
        if let Some(gateway) = &mut data_plane.gateway {
            gateway.drain().await;
        }
        let agent = data_plane.stop_agents().await;
        // ZooKeeper is needed until the leaders have withdrawn.
        let (control, data_plane_result) = tokio::join!(control.stop(), data_plane.stop());
        manager.stop().await;
        agent.and(control).and(data_plane_result)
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

/// The directories are private to the server's user, because app definitions may contain passwords.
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
fn routes(stores: &Stores, access: &Access, notifier: &status::Notifier) -> Router {
    status::routes(notifier.clone()).merge(backup::routes(stores.clone())).layer(Extension(access.clone()))
}

fn start_service(
    values: &FlagValues,
    defaults: Defaults,
    membership: &Membership,
    routes: Router,
) -> Result<Service, CommandError> {
    let dir = membership.layout.store(Component::Cluster.name());
    let service_flags = ServiceFlags::from(&CLUSTER.values(values, defaults));
    let audit = AuditSettings::from_flags(&service_flags.audit, Some(&dir), "cluster")?;
    let gateway = ServiceFlags::from(&GATEWAY.values(values, defaults));
    let gateway = AuditSettings::from_flags(&gateway.audit, Some(&membership.layout.gateway()), "gateway")?;
    let config = ServiceConfig {
        // The gateway itself creates the file.
        gateway_audit: AuditLog::open(&AuditSettings { is_named: false, ..gateway }).map_err(failed)?,
        membership: membership.clone(),
        names: ServerFlags::from(values).host()?.names,
        routes,
        audit,
        rate_limits: RateLimits::from_flags(&service_flags.rate_limit)?,
    };
    Service::start(config).map_err(failed)
}

/// Warns if a changed port cuts off existing agents or users.
fn warn_of_moved_ports(membership: &Membership, former: Settings) {
    let ports = membership.view.settings.ports;
    let has_run = membership.view.servers.iter().any(|server| server.has_started);
    if has_run && former.ports.cluster != ports.cluster {
        tracing::warn!(
            "--cluster_port has changed; restart the agents of other hosts with a new token from `tepui token create agent`"
        );
    }
    if has_run && former.ports.gateway != ports.gateway {
        tracing::warn!(
            "--gateway_port has changed; users must run `tepui context use NAME --server={}`",
            SocketAddr::new(membership.address, ports.gateway)
        );
    }
}

/// Stores `--defaults` in the cluster. Retries, since the cluster may have no leader yet.
async fn store_defaults(handle: Handle, defaults: Defaults) {
    while let Err(error) = handle.set_defaults(defaults).await {
        tracing::warn!("failed to store --defaults, will retry: {}", model::error_chain(&error));
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
