//! Client for running containers, over the operator API of agents: runs additional commands in them, and connects their
//! input and output.

pub mod attach;
mod detach;
mod forward;
mod input;
mod output;

use std::time::Duration;

use anyhow::{Context as _, bail};
use client::{AgentClient, call_request};
use http::StatusCode;
use sdk::http::HttpError;
use wire::media::{self, ContentType};
use wire::v1::agent::{Call, Response, call};
use wire::v1::container_info::DockerInfo;
use wire::v1::tty_info::WindowSize;
use wire::v1::{CommandInfo, ContainerId, ContainerInfo, Parameter, TtyInfo, container_info};

pub use forward::Forward;
pub use input::{BUFFER_SIZE, InputOutcome, StdinPart, read_stdin};
pub use output::OutputReader;

/// Time limit for an agent to begin its answer. A command may wait for the memory of its container.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Size limit of an agent's message.
const MAX_MESSAGE: usize = 64 << 10;

/// Client for the container calls of one agent; cheap to clone.
#[derive(Clone, Debug)]
pub struct ContainerClient {
    agent: AgentClient,
}

/// A temporary refusal: the agent is shutting down, or another client already does this.
#[derive(Debug, thiserror::Error)]
#[error("agent {0}: {1}")]
struct TemporaryRefusal(String, String);

#[derive(Debug, thiserror::Error)]
#[error(
    "the connection to the container is lost: the network has failed, a server or the agent has stopped, or your access \
     was revoked"
)]
struct ConnectionLost;

/// Whether an error is temporary, so that the same request may work later.
pub fn is_temporary(error: &anyhow::Error) -> bool {
    error.is::<HttpError>()
        || error.downcast_ref().is_some_and(client::Error::is_temporary)
        || error.is::<TemporaryRefusal>()
        || error.is::<ConnectionLost>()
}

/// How a container exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerEnd {
    /// It exited with this code; 128 + n for signal n.
    Code(u8),
    /// The agent doesn't know the container, or no longer.
    Unknown,
}

impl ContainerClient {
    pub fn new(agent: AgentClient) -> ContainerClient {
        ContainerClient { agent }
    }

    /// Runs a command as a nested container, which is killed when the returned reader is dropped. It starts in
    /// `workdir`, if given.
    pub async fn launch(
        &self,
        id: &ContainerId,
        command: CommandInfo,
        workdir: Option<&str>,
        terminal: Option<WindowSize>,
    ) -> anyhow::Result<OutputReader> {
        self.launch_with(id, command, workdir.map(workdir_parameter).into_iter().collect(), terminal).await
    }

    /// Starts a command without input and output, which runs until it exits or its container stops.
    pub async fn launch_detached(
        &self,
        id: &ContainerId,
        command: CommandInfo,
        workdir: Option<&str>,
    ) -> anyhow::Result<()> {
        let detach = Parameter { key: "detach".to_owned(), value: "true".to_owned() };
        let parameters = workdir.map(workdir_parameter).into_iter().chain([detach]).collect();
        let mut output = self.launch_with(id, command, parameters, None).await?;
        while output.next().await?.is_some() {}
        Ok(())
    }

    /// Launches a nested container session and returns its output.
    /// Mesos has no fields for the `parameters`. tepui's agents accept them as options of `docker exec`.
    async fn launch_with(
        &self,
        id: &ContainerId,
        command: CommandInfo,
        parameters: Vec<Parameter>,
        terminal: Option<WindowSize>,
    ) -> anyhow::Result<OutputReader> {
        let docker = (!parameters.is_empty()).then(|| DockerInfo { parameters, ..DockerInfo::default() });
        let container = (terminal.is_some() || docker.is_some()).then(|| ContainerInfo {
            r#type: container_info::Type::Mesos.into(),
            tty_info: terminal.map(|size| TtyInfo { window_size: Some(size) }),
            docker,
            ..Default::default()
        });

        let launch = call::LaunchNestedContainerSession {
            container_id: id.clone(),
            command: Some(command),
            container,
        };
        let call = Call {
            r#type: Some(call::Type::LaunchNestedContainerSession.into()),
            launch_nested_container_session: Some(launch),
            ..Call::default()
        };
        self.open_output("/api/v1", &call).await
    }

    /// Reads a container's output from now on, or from these offsets of its standard output and error. Agents of Mesos
    /// ignore the offsets.
    pub async fn attach_output(
        &self,
        id: &ContainerId,
        offsets: Option<[u64; 2]>,
    ) -> anyhow::Result<OutputReader> {
        let call = Call {
            r#type: Some(call::Type::AttachContainerOutput.into()),
            attach_container_output: Some(call::AttachContainerOutput { container_id: id.clone() }),
            ..Call::default()
        };
        let path = match offsets {
            Some([stdout, stderr]) => format!("/api/v1?stdout={stdout}&stderr={stderr}"),
            None => "/api/v1".to_owned(),
        };
        self.open_output(&path, &call).await
    }

    /// Waits for the end of a container, without a time limit.
    pub async fn wait(self, id: ContainerId) -> anyhow::Result<ContainerEnd> {
        let mut call = Call::default();
        if id.parent.is_some() {
            call.set_type(call::Type::WaitNestedContainer);
            call.wait_nested_container = Some(call::WaitNestedContainer { container_id: id });
        } else {
            call.set_type(call::Type::WaitContainer);
            call.wait_container = Some(call::WaitContainer { container_id: id });
        }
        let response = self.agent.open(&call_request("/api/v1", &call)).await?;
        let response = response.into_whole(MAX_MESSAGE).await?;
        match response.status {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND => return Ok(ContainerEnd::Unknown),
            _ => bail!("agent {}: {}", self.agent, response.message()),
        }
        let answer: Response = media::decode_body(ContentType::Protobuf, &response.body)?;
        let nested = answer.wait_nested_container.and_then(|answer| answer.exit_status);
        let status = nested.or(answer.wait_container.and_then(|answer| answer.exit_status));
        Ok(status.map_or(ContainerEnd::Unknown, decode_status))
    }

    /// Sends a call whose response is a container's output.
    async fn open_output(&self, path: &str, call: &Call) -> anyhow::Result<OutputReader> {
        let request = call_request(path, call);
        let response = tokio::time::timeout(START_TIMEOUT, self.agent.open(&request)).await;
        let response = response.with_context(|| format!("agent {} does not answer", self.agent))??;
        if response.status == StatusCode::OK {
            return Ok(OutputReader::new(self.agent.to_string(), response));
        }
        let response = response.into_whole(MAX_MESSAGE).await?;
        bail!("agent {}: {} ({})", self.agent, response.message(), response.status.as_u16())
    }
}

fn workdir_parameter(path: &str) -> Parameter {
    Parameter { key: "workdir".to_owned(), value: path.to_owned() }
}

/// Decodes an exit status of wait(2).
fn decode_status(status: i32) -> ContainerEnd {
    let (signal, code) = (status & 0x7f, (status >> 8) & 0xff);
    let code = if signal == 0 { code } else { 128 + signal };
    u8::try_from(code).map_or(ContainerEnd::Unknown, ContainerEnd::Code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_become_exit_codes_as_in_a_shell() {
        for (status, code) in [(0, 0), (7 << 8, 7), (255 << 8, 255), (9, 137), (0x80 | 11, 139)] {
            assert_eq!(decode_status(status), ContainerEnd::Code(code), "{status:#x}");
        }
    }
}
