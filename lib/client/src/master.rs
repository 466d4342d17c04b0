//! Client for the HTTP API of the leading master.

use coordination::{HostPort, MasterLocator};
use http::{Method, StatusCode};
use http_client::client::ClientError;
use http_client::operator::OperatorClient;
use http_client::{HttpClient, HttpError, HttpRequest, HttpResponse};
use model::listeners::{self, Listeners};
use model::overview::OverlayNetwork;
use model::releases::{ReleaseList, ReleaseUses};
use model::stacks::{StackList, StackRecord};
use serde_json::Value;
use wire::v1::master::call::Type;
use wire::v1::master::response::GetState;

use super::identify::wrong_server;
use super::mesos::{Agent, AgentList, Framework, FrameworkList, Task, TaskList};
use super::{AgentClient, LEADER_TIMEOUT, Response, WithJson, escape, json_request, parse};
use crate::delegated::Server;
use crate::error::{Error, Result};
use crate::reads::{Optional as _, Retries, is_temporary, send_with_retry};
use crate::text::visible;

const NETWORKS: &str = "overlay networks";
const RELEASES: &str = "/stacks/releases";

/// The masters of a cluster, any of which may be the leader.
pub struct Masters {
    pub http: HttpClient,
    pub locator: MasterLocator,
}

impl Masters {
    pub async fn leader(&self) -> Result<Master> {
        let leader = self.locator.find(LEADER_TIMEOUT).await;
        Ok(Master::new(&self.http, leader.map_err(|why| Error::NoLeadingMaster(why.into()))?))
    }
}

#[derive(Clone, Debug)]
pub struct Master {
    http: HttpClient,
    pub address: HostPort,
}

impl Master {
    pub fn new(http: &HttpClient, address: HostPort) -> Master {
        Master { http: http.clone(), address }
    }

    /// Sends a request to the gateway through which the master is reached; `None` without one.
    pub async fn ask_gateway(&self, request: &HttpRequest) -> Result<Option<HttpResponse>> {
        let Some(gateway) = self.http.gateway() else { return Ok(None) };
        Ok(Some(send_with_retry(&self.http.with_prefix(""), gateway, request).await?))
    }

    /// This master as the console addresses one, for code that both share.
    pub fn as_server(&self) -> Server {
        Server::at(self.address.clone(), self.http.clone())
    }

    /// Sends a request and returns the response, whatever its status.
    pub async fn request(&self, request: &HttpRequest) -> Result<HttpResponse> {
        let master = &self.address;
        let reply = send_with_retry(&self.http, master, request).await.map_err(|error| match error {
            HttpError::Connect { source, .. } => {
                Error::NoServer { server: "master", attempts: vec![(master.clone(), source)] }
            }
            other => Error::NoResponse { server: "the master", address: master.clone(), error: other.into() },
        })?;
        if reply.status == StatusCode::NOT_FOUND
            && let Some(why) = wrong_server(&self.http, master, "master").await
        {
            return Err(Error::WrongServer(why));
        }
        Ok(reply)
    }

    pub async fn get<T: Response>(&self, path: &str) -> Result<T> {
        let reply = self.request(&HttpRequest::get(path)).await?;
        Error::check_route(&reply, path)?;
        if !reply.status.is_success() {
            let message = format!("{path} at {}: {} {}", reply.from, reply.status, reply.message());
            return Err(Error::refused(&reply, message));
        }
        parse(&reply.body).map_err(|why| Error::unexpected(format_args!("{path} at {}", reply.from), why))
    }

    /// Sends a request for a feature that Mesos lacks. A refusal becomes an error with the master's message.
    pub async fn send(&self, request: &HttpRequest, feature: &str) -> Result<HttpResponse> {
        let reply = self.request(request).await?;
        if reply.status.is_success() {
            return Ok(reply);
        }
        Error::check_route(&reply, feature)?;

        let from = &reply.from;
        let message = visible(&reply.message());
        match reply.status {
            StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND | StatusCode::CONFLICT => {
                Err(Error::refused(&reply, message))
            }
            StatusCode::FORBIDDEN if !message.is_empty() => Err(Error::refused(&reply, message)),
            status => Err(Error::refused(&reply, format!("{} at {from}: {status} {message}", request.path))),
        }
    }

    /// The paths at which the caller's plain names resolve: usually that of their team, or `/`.
    pub async fn default_paths(&self) -> Result<Vec<security::access::Path>> {
        let permissions: crate::Permissions =
            self.get("/access/may").await.if_available()?.unwrap_or_default();
        Ok(permissions.default_paths.unwrap_or_default())
    }

    /// The records of the stacks that the caller may see, without deleted ones.
    pub async fn stacks(&self) -> Result<Vec<StackRecord>> {
        let records = self.find_stacks("").await?.into_iter();
        Ok(records.filter(|record| record.last_result.is_some()).collect())
    }

    /// The record with this name, or all for an empty one.
    pub async fn find_stacks(&self, name: &str) -> Result<Vec<StackRecord>> {
        let request = HttpRequest::get(format!("/stacks?name={}", escape(name)));
        let reply = self.send(&request, "stacks").await?;
        let list: StackList = parse(&reply.body).map_err(|why| Error::unexpected("/stacks", why))?;
        Ok(list.stacks)
    }

    /// The content of a stack's release. `None` if it is gone.
    pub async fn release(&self, stack: &str, number: u64) -> Result<Option<Value>> {
        self.get_releases(&format!("name={}&number={number}", escape(stack))).await
    }

    /// What the releases of this stack refer to; for an empty name, those of all stacks that the caller may change.
    pub async fn release_uses(&self, stack: &str) -> Result<Vec<ReleaseUses>> {
        let list = self.get_releases::<ReleaseList>(&format!("name={}", escape(stack))).await?;
        Ok(list.unwrap_or_default().releases)
    }

    async fn get_releases<T: Response>(&self, query: &str) -> Result<Option<T>> {
        let request = HttpRequest::get(format!("{RELEASES}?{query}"));
        let Some(reply) = self.send(&request, "releases").await.if_supported()? else { return Ok(None) };
        parse(&reply.body).map(Some).map_err(|why| Error::unexpected(RELEASES, why))
    }

    pub async fn networks<T: Response>(&self) -> Result<T> {
        self.send_to_networks(&HttpRequest::get("/networks")).await
    }

    pub async fn create_network(&self, definition: &Value) -> Result<WithJson<OverlayNetwork>> {
        self.send_to_networks(&json_request("/networks", definition)).await
    }

    pub async fn remove_network(&self, name: &str) -> Result<()> {
        let request = HttpRequest::get(format!("/networks/{}", escape(name)));
        self.send(&HttpRequest { method: Method::DELETE, ..request }, NETWORKS).await.map(drop)
    }

    async fn send_to_networks<T: Response>(&self, request: &HttpRequest) -> Result<T> {
        let reply = self.send(request, NETWORKS).await?;
        parse(&reply.body).map_err(|why| Error::unexpected(format_args!("/networks at {}", reply.from), why))
    }

    pub async fn state(&self) -> Result<GetState> {
        let operator = OperatorClient::new(self.http.clone());
        let mut retries = Retries::start();
        loop {
            let error = match operator.call(&self.address, Type::GetState).await {
                Ok(response) => return Ok(response.get_state.unwrap_or_default()),
                Err(error) => error,
            };
            let may_recover = match &error {
                ClientError::Refused { status, .. } => is_temporary(*status),
                other => matches!(other, ClientError::Http(HttpError::Broken { .. })),
            };
            if !(may_recover && retries.pause().await) {
                return Err(Error::OperatorCall(error.into()));
            }
        }
    }

    /// All tasks, oldest first.
    pub async fn tasks(&self) -> Result<Vec<Task>> {
        Ok(self.get::<TaskList>(TaskList::PATH).await?.tasks)
    }

    pub async fn frameworks(&self) -> Result<Vec<Framework>> {
        Ok(self.get::<FrameworkList>("/frameworks").await?.frameworks)
    }

    /// The registered agents.
    pub async fn agents(&self) -> Result<Vec<Agent>> {
        Ok(self.get::<AgentList>("/slaves").await?.slaves)
    }

    pub async fn agent(&self, id: &str) -> Result<AgentClient> {
        let list: AgentList = self.get(&format!("/slaves?slave_id={}", escape(id))).await?;
        if let Some(agent) = list.slaves.iter().find(|agent| agent.id == id) {
            return self.client_for(agent);
        }

        let mut absent = list.recovered_slaves.iter().chain(&list.lost_slaves);
        Err(match absent.find(|agent| agent.id == id && !agent.hostname.is_empty()) {
            Some(agent) => {
                Error::AgentDown { host: visible(&agent.hostname), problem: visible(&agent.problem) }
            }
            None => Error::AgentNotRegistered(id.to_owned()),
        })
    }

    /// The agent with a terminated task's sandbox: the one with this id, or else the one on its host. An agent that has
    /// left and joined again has a new id, and serves the sandboxes of the former one.
    pub async fn agent_with_sandbox(&self, id: &str, host: &str) -> Result<AgentClient> {
        let error = match self.agent(id).await {
            Ok(agent) => return Ok(agent),
            Err(error) => error,
        };
        let agents = self.agents().await?;
        let mut on_host = agents.iter().filter(|agent| agent.hostname == host);
        // The host identifies an agent only if it has exactly one.
        match (on_host.next(), on_host.next()) {
            (Some(agent), None) => self.client_for(agent),
            _ => Err(error),
        }
    }

    /// The ports on which a running task listens. `None` if its agent can't tell, or is one of Mesos.
    pub async fn listeners(&self, agent_id: &str, task_id: &str) -> Result<Option<Listeners>> {
        let path = listeners::path(agent_id, task_id);
        let reply = send_with_retry(&self.http, &self.address, &HttpRequest::get(path.as_str())).await?;
        if listeners::is_unavailable(reply.status.as_u16(), &reply.body) {
            return Ok(None);
        }
        if !reply.status.is_success() {
            let message = format!("{path} at {}: {} {}", reply.from, reply.status, visible(&reply.message()));
            return Err(Error::refused(&reply, message));
        }
        serde_json::from_slice(&reply.body).map(Some).map_err(|why| Error::unexpected(&path, why))
    }

    pub fn client_for(&self, agent: &Agent) -> Result<AgentClient> {
        Ok(AgentClient::of_master(self.http.clone(), self.address.clone(), &agent.id, agent.endpoint()?))
    }
}
