//! The components that `tepui dev` and `tepui server` run in one process, in groups that fail and stop together.

use std::path::PathBuf;

use command_line::invocation::{CommandError, failed};
use dns::NameServer;
use gateway::Gateway;
use master::RunningMaster;
use model::flags::{FlagGroup as _, Json};
use model::shared_flags as shared;
use scheduling::SchedulerProcess;

pub const MARATHON_PORT: u16 = 8080;
pub const CHRONOS_PORT: u16 = 4400;
pub const DNS_HTTP_PORT: u16 = 8123;

model::flags! {
    /// Flags for the agents in this process. They have the same names as those of `tepui agent`.
    pub struct TaskFlags {
        /// Resources that each agent offers, such as cpus:2;mem:1024. Missing ones are detected.
        resources: Option<String>,
        /// Attributes that schedulers see in the agents' offers: name:value;...
        attributes: Option<String>,
        /// Isolators of containers, see `tepui agent --help`.
        isolation: Option<String>,
        /// Exit if the host lacks anything in --isolation.
        isolation_strict: Option<bool>,
        docker_registry: shared::DockerRegistry,
        docker_config: shared::DockerConfig,
        insecure_registries: shared::InsecureRegistries,
        /// Directories with local images, see `tepui agent --help`.
        local_image_dirs: Option<String>,
        /// PEM file with additional CA certificates for registries.
        registry_ca_file: Option<PathBuf>,
        image_policy: shared::ImagePolicy,
        /// Run a task as the USER of its image if its command names no user.
        image_user: Option<bool>,
        /// Capabilities that tasks may request, see `tepui agent --help`.
        bounding_capabilities: Option<Json>,
        /// Run tasks with docker.privileged.
        allow_privileged: Option<bool>,
        /// Directories with CDI specs, see `tepui agent --help`.
        cdi_spec_dirs: Option<String>,
        /// Names of the GPUs to offer, see `tepui agent --help`.
        nvidia_gpu_devices: Option<String>,
        /// Devices that tasks may request, see `tepui agent --help`.
        task_devices: Option<String>,
    }
}

impl TaskFlags {
    pub fn for_agent(&self) -> agent::Flags {
        agent::Flags::from(&self.values())
    }
}

/// The components that keep records and have a leader.
pub struct ControlPlane {
    pub master: RunningMaster,
    pub marathon: SchedulerProcess,
    pub chronos: SchedulerProcess,
}

impl ControlPlane {
    /// Waits until a component exits by itself. Cancel-safe.
    pub async fn ended(&mut self) -> Result<(), CommandError> {
        tokio::select! {
            ended = self.master.wait_until_ended() => ended.map_err(failed),
            ended = self.marathon.ended() => ended.map_err(failed),
            ended = self.chronos.ended() => ended.map_err(failed),
        }
    }

    /// Stops the schedulers first, so that the master still receives their last calls. Tasks keep running.
    pub async fn stop(self) -> Result<(), CommandError> {
        let (marathon, chronos) = tokio::join!(self.marathon.stop(), self.chronos.stop());
        self.master.stop().await.map_err(failed)?;
        marathon.and(chronos).map_err(failed)
    }
}

/// The components that route traffic to tasks. They keep serving while there is no leader.
pub struct Edge {
    pub dns: NameServer,
    pub gateway: Gateway,
}

impl Edge {
    /// Waits until a component fails. Cancel-safe.
    pub async fn ended(&mut self) -> CommandError {
        tokio::select! {
            why = self.dns.ended() => failed(why),
            why = self.gateway.ended() => failed(why),
        }
    }

    /// Drains the ingress connections, then stops both.
    pub async fn stop(self) {
        self.gateway.stop().await;
        self.dns.stop().await;
    }
}

/// Waits for the exit of an optional component, forever if there is none.
pub async fn or_pending<T>(ended: Option<impl Future<Output = T>>) -> T {
    match ended {
        Some(ended) => ended.await,
        None => std::future::pending().await,
    }
}
