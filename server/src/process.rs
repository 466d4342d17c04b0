//! The components of one process. `tepui server`, `tepui dev` and the separate daemons each fill a [`Config`]; the
//! order in which components start and stop is decided here.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::task::Poll;

use agent::{Agent, AgentError};
use command_line::invocation::{CommandError, CommandResult, block_on, failed};
use command_line::process::ShutdownSignal;
use coordination::{LeaderDetector, Standalone, ZooKeeper};
use dns::NameServer;
use ensemble::Ensemble;
use gateway::Gateway;
use master::{Coordination, Master, RunningMaster};
use scheduling::SchedulerProcess;
use tokio::sync::watch;
use web_console::ConsoleHost;

use crate::console;

/// The components to start.
#[derive(Default)]
pub struct Config {
    pub ensemble: Option<ensemble::Config>,
    pub master: Option<MasterPart>,
    pub marathon: Option<MarathonPart>,
    pub chronos: Option<ChronosPart>,
    pub dns: Option<DnsPart>,
    pub gateway: Option<gateway::Config>,
    pub agent: Option<AgentPart>,
}

pub struct MasterPart {
    pub config: master::Config,
    pub election: Arc<dyn Coordination>,
}

impl MasterPart {
    /// Must be called within a tokio runtime.
    pub fn new(config: master::Config) -> MasterPart {
        let election: Arc<dyn Coordination> = match config.zk.clone() {
            None => Arc::new(Standalone::new()),
            Some(url) => {
                Arc::new(ZooKeeper::start_guarded(url, config.zk_session_timeout, config.store_guard()))
            }
        };
        MasterPart { config, election }
    }
}

pub struct MarathonPart {
    pub config: marathon::Config,
    pub has_console: bool,
}

pub struct ChronosPart {
    pub config: chronos::Config,
    pub has_console: bool,
}

pub struct DnsPart {
    pub config: dns::Config,
    /// Replaces the masters in `config`.
    pub master: Option<Arc<dyn LeaderDetector>>,
}

#[derive(Clone)]
pub struct AgentPart {
    pub config: agent::Config,
    pub master: Arc<dyn LeaderDetector>,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Ensemble(#[from] ensemble::EnsembleError),
    #[error(transparent)]
    Master(#[from] master::MasterError),
    #[error(transparent)]
    Scheduler(#[from] scheduling::SchedulerError),
    #[error(transparent)]
    Dns(#[from] dns::DnsError),
    #[error(transparent)]
    Gateway(#[from] gateway::GatewayError),
    #[error(transparent)]
    Agent(#[from] AgentError),
}

/// Components that fail and stop together. Dropping them leaves their tasks running.
#[derive(Default)]
pub struct Running {
    pub ensemble: Option<Ensemble>,
    pub master: Option<RunningMaster>,
    pub marathon: Option<SchedulerProcess>,
    pub chronos: Option<SchedulerProcess>,
    pub dns: Option<NameServer>,
    pub gateway: Option<Gateway>,
    pub agents: Vec<agent::Running>,
}

impl Running {
    /// Starts the components in `config`, in addition to those that are running.
    pub async fn start(&mut self, config: Box<Config>) -> Result<(), StartError> {
        if let Some(config) = config.ensemble {
            self.ensemble = Some(Ensemble::start(config)?);
        }
        if let Some(part) = config.master {
            let is_alone = part.config.zk.is_none();
            let master = self.master.insert(Box::pin(Master::start_with(part.config, part.election)).await?);
            if is_alone && (config.marathon.is_some() || config.chronos.is_some()) {
                // Schedulers refuse requests until they have the master's grants. If the master fails, `ended` has the cause.
                master.wait_until_leading().await;
            }
        }

        if let Some(part) = config.marathon {
            self.marathon = Some(Box::pin(start_marathon(part)).await?);
        }
        if let Some(part) = config.chronos {
            self.chronos = Some(Box::pin(start_chronos(part)).await?);
        }

        if let Some(DnsPart { config, master }) = config.dns {
            self.dns = Some(match master {
                Some(master) => NameServer::start_with(config, master)?,
                None => NameServer::start(config)?,
            });
        }
        if let Some(config) = config.gateway {
            self.gateway = Some(Gateway::start(config)?);
        }
        if let Some(AgentPart { config, master }) = config.agent {
            self.agents.push(Box::pin(Agent::start(config, master)).await?);
        }
        Ok(())
    }

    /// Waits until a component exits by itself. Cancel-safe.
    pub async fn ended(&mut self) -> Result<(), CommandError> {
        tokio::select! {
            why = or_pending(self.ensemble.as_mut().map(Ensemble::ended)) => Err(failed(why)),
            ended = or_pending(self.master.as_mut().map(RunningMaster::wait_until_ended)) => ended.map_err(failed),
            ended = or_pending(self.marathon.as_mut().map(SchedulerProcess::ended)) => ended.map_err(failed),
            ended = or_pending(self.chronos.as_mut().map(SchedulerProcess::ended)) => ended.map_err(failed),
            why = or_pending(self.dns.as_mut().map(NameServer::ended)) => Err(failed(why)),
            why = or_pending(self.gateway.as_mut().map(Gateway::ended)) => Err(failed(why)),
            ended = first_exit(&mut self.agents) => ended.map_err(failed),
        }
    }

    pub async fn stop_agents(&mut self) -> Result<(), CommandError> {
        while let Some(agent) = self.agents.pop() {
            agent.stop().await.map_err(failed)?;
        }
        Ok(())
    }

    /// Stops all components in the reverse order of their start, so that the master still receives the last calls of
    /// the others. Tasks keep running.
    pub async fn stop(&mut self) -> Result<(), CommandError> {
        let agents_stopped = self.stop_agents().await;
        if let Some(gateway) = self.gateway.take() {
            gateway.stop().await;
        }
        if let Some(dns) = self.dns.take() {
            dns.stop().await;
        }
        let stop = async |scheduler: Option<SchedulerProcess>| match scheduler {
            Some(scheduler) => scheduler.stop().await.map_err(failed),
            None => Ok(()),
        };
        let (marathon, chronos) = tokio::join!(stop(self.marathon.take()), stop(self.chronos.take()));
        if let Some(master) = self.master.take() {
            master.stop().await.map_err(failed)?;
        }
        if let Some(ensemble) = self.ensemble.take() {
            ensemble.stop().await;
        }
        agents_stopped.and(marathon).and(chronos)
    }
}

/// Runs a daemon until a signal arrives. `configure` is called within the tokio runtime.
pub fn run(configure: impl FnOnce() -> Result<Config, CommandError>) -> CommandResult {
    block_on(async {
        let mut stop = ShutdownSignal::listen().map_err(failed)?;
        let mut running = Running::default();
        running.start(Box::new(configure()?)).await.map_err(failed)?;
        tokio::select! {
            ended = running.ended() => return ended,
            () = stop.received() => tracing::info!("shutting down; tasks keep running"),
        }
        let is_draining = running.gateway.is_some();
        tokio::select! {
            stopped = running.stop() => stopped?,
            () = stop.received(), if is_draining => tracing::warn!("second signal; closing the remaining connections"),
        }
        Ok(())
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn start_marathon(mut part: MarathonPart) -> Result<SchedulerProcess, StartError> {
    // The console needs the scheduler's address, which is known only after the start.
    let (sender, address) = watch::channel(None);
    if part.has_console {
        console::add_to_scheduler(&mut part.config.service, ConsoleHost::Marathon, address);
    }

    let started = marathon::start(part.config).await?;
    sender.send_replace(console::own_address(started.address()));
    Ok(started)
}

async fn start_chronos(mut part: ChronosPart) -> Result<SchedulerProcess, StartError> {
    let (sender, address) = watch::channel(None);
    if part.has_console {
        console::add_to_scheduler(&mut part.config.service, ConsoleHost::Chronos, address);
    }

    let started = chronos::start(part.config).await?;
    sender.send_replace(console::own_address(started.address()));
    Ok(started)
}

/// Waits until any of the agents exits, forever if there is none.
async fn first_exit(agents: &mut [agent::Running]) -> Result<(), AgentError> {
    poll_fn(|context| {
        let mut polls = agents.iter_mut().map(|agent| pin!(agent.ended()).poll(context));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}

/// Waits for the exit of an optional component, forever if there is none.
async fn or_pending<T>(ended: Option<impl Future<Output = T>>) -> T {
    match ended {
        Some(ended) => ended.await,
        None => pending().await,
    }
}
