//! Connects operator commands to masters and agents, and reads JSON answers.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use coordination::{HostPort, MasterLocator, MasterLocatorError};
use http::StatusCode;
use model::shared_flags as shared;
use sdk::http::{HttpClient, HttpError, HttpRequest, HttpResponse};
use security::credentials::{Credential, read_one};
use security::{AuthHeader, ClientTls};
use serde_json::Value;
use wire::query::encode;

use crate::agent_client::AgentClient;
use crate::context::{CommandError, failed, usage};
use crate::flags::Flags;
use crate::print::visible;

pub use security::flags::ConnectionFlags;

pub use crate::flags::JsonFlag;

model::flags! {
    /// The address of the master.
    pub struct MasterFlag {
        master: shared::Master,
    }

    /// Flags of the commands that ask the master, and have no flags of their own.
    pub struct MasterClientFlags {
        master: MasterFlag,
        json: JsonFlag,
        connection: ConnectionFlags,
    }
}

/// Time limit for ZooKeeper to name a leader.
pub const LEADER_TIMEOUT: Duration = Duration::from_secs(15);

/// Reads `--master`.
pub fn master(flags: &Flags) -> Result<MasterLocator, CommandError> {
    let MasterFlag { master } = flags.typed();
    let text = master.text();
    let refused =
        |why: MasterLocatorError| master.invalid_value(&MasterLocator::hide_login(text), why.reason());
    Ok(text.parse().map_err(refused)?)
}

/// The HTTP client for masters and agents, with TLS and login.
pub fn http(flags: &Flags) -> Result<HttpClient, CommandError> {
    let ConnectionFlags { credential, token_file, .. } = flags.typed();
    let login = match (credential.get()?, token_file.get()?) {
        (Some(_), Some(_)) => return Err(usage("give --credential or --token_file, not both")),
        (Some(path), None) => Some(AuthHeader::of_credential(credential.name(), path).map_err(failed)?),
        (None, Some(path)) => Some(AuthHeader::of_token(token_file.name(), path).map_err(failed)?),
        (None, None) => None,
    };
    Ok(HttpClient::secured(tls(flags)?, login))
}

/// TLS for connections to masters and agents, if it is on.
pub fn tls(flags: &Flags) -> Result<Option<ClientTls>, CommandError> {
    flags.typed::<ConnectionFlags>().tls.settings()?.map(ClientTls::load).transpose().map_err(failed)
}

/// The login in `--credential`.
pub fn credential(flags: &Flags) -> Result<Option<Credential>, CommandError> {
    let ConnectionFlags { credential, .. } = flags.typed();
    credential.get()?.map(|path| read_one(credential.name(), &path)).transpose().map_err(failed)
}

/// The address of the leading master.
pub async fn find_leader(of: &MasterLocator) -> anyhow::Result<HostPort> {
    Ok(of.find(LEADER_TIMEOUT).await?)
}

/// Explains why the master didn't answer, and what to do about it.
pub fn master_error(master: &HostPort, error: &HttpError) -> anyhow::Error {
    match error {
        HttpError::Connect { source, .. } => anyhow!(
            "no master at {master}: {source}; start one with `tepui master` or `tepui dev`, or name it with --master"
        ),
        other => anyhow!("the master at {master} does not answer: {}", sdk::scheduler::error_chain(other)),
    }
}

/// Fetches JSON from a master.
pub async fn get(http: &HttpClient, master: &HostPort, path: &str) -> anyhow::Result<Value> {
    let reply = http
        .send_request(master, &HttpRequest::get(path))
        .await
        .map_err(|error| master_error(master, &error))?;
    if !reply.status.is_success() {
        bail!("{path} at {}: {} {}", reply.from, reply.status, reply.message());
    }
    serde_json::from_slice(&reply.body).with_context(|| format!("{path} at {}: not JSON", reply.from))
}

/// Sends a request about a feature to the master. If it refuses, the error is its own message.
pub async fn send(
    http: &HttpClient,
    master: &HostPort,
    request: &HttpRequest,
    feature: &str,
) -> anyhow::Result<HttpResponse> {
    let answer = http.send_request(master, request).await;
    let answer = answer.map_err(|error| master_error(master, &error))?;
    if answer.status.is_success() {
        return Ok(answer);
    }
    let (from, message) = (&answer.from, visible(&answer.message()));
    match answer.status {
        // Older masters don't know the path.
        StatusCode::NOT_FOUND if message.is_empty() => {
            bail!("the master at {from} is older than this command and has no {feature}; upgrade it")
        }
        StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND | StatusCode::CONFLICT => bail!("{message}"),
        status => bail!("{} at {from}: {status} {message}", request.path),
    }
}

/// A text field; empty if missing.
pub fn text<'a>(of: &'a Value, name: &str) -> &'a str {
    of.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// A list field; empty if missing.
pub fn list<'a>(of: &'a Value, name: &str) -> &'a [Value] {
    of.get(name).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// A resource summary as text, such as `cpus:4 mem:1024`, without zeros.
pub fn resources(summary: Option<&Value>) -> String {
    let part = |(name, value): (&String, &Value)| match value {
        Value::Number(number) => {
            number.as_f64().filter(|number| *number != 0.0).map(|number| format!("{name}:{}", plain(number)))
        }
        Value::String(text) => Some(format!("{name}:{text}")),
        _ => None,
    };
    let parts = summary.and_then(Value::as_object).into_iter().flatten().filter_map(part);
    parts.collect::<Vec<_>>().join(" ")
}

/// A number with at most three decimals, without trailing zeros.
pub fn plain(number: f64) -> String {
    format!("{number:.3}").trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Percent-encodes a value for a path or query, except for slashes.
pub fn escape(text: &str) -> String {
    encode(text).replace("%2F", "/")
}

/// An agent's address: from its pid `slave(1)@ip:port`, or its host name and port.
pub fn agent_address(agent: &Value) -> anyhow::Result<HostPort> {
    if let Some((_, address)) = text(agent, "pid").rsplit_once('@')
        && let Ok(address) = address.parse()
    {
        return Ok(address);
    }
    let port = agent.get("port").and_then(Value::as_u64).and_then(|port| u16::try_from(port).ok());
    let host = text(agent, "hostname").to_owned();
    match port {
        Some(port) if !host.is_empty() => Ok(HostPort { host, port }),
        _ => bail!("the master knows no address of agent {}", text(agent, "id")),
    }
}

/// A client for the agent with this id, whose address the master knows.
pub async fn agent(http: &HttpClient, master: &HostPort, id: &str) -> anyhow::Result<AgentClient> {
    let answer = get(http, master, &format!("/slaves?slave_id={}", escape(id))).await?;
    let agent = list(&answer, "slaves").iter().find(|agent| text(agent, "id") == id);
    let agent =
        agent.ok_or_else(|| anyhow!("agent {id}, which has the task, is not registered at the moment"))?;
    agent_client(http, master, agent)
}

/// A client for an agent as the master describes it in `/slaves`.
pub fn agent_client(http: &HttpClient, master: &HostPort, agent: &Value) -> anyhow::Result<AgentClient> {
    Ok(AgentClient::of_master(http.clone(), master.clone(), text(agent, "id"), agent_address(agent)?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn answers_are_read() {
        let summary = json!({"cpus": 4.0, "mem": 1024.5, "gpus": 0, "ports": "[1-2]"});
        assert_eq!(resources(Some(&summary)), "cpus:4 mem:1024.5 ports:[1-2]");
        let agent = json!({"pid": "slave(1)@10.0.0.1:5051", "hostname": "h", "port": 1});
        assert_eq!(agent_address(&agent).unwrap().to_string(), "10.0.0.1:5051");
        let agent = json!({"hostname": "h", "port": 5051});
        assert_eq!(agent_address(&agent).unwrap().to_string(), "h:5051");
        assert!(agent_address(&json!({})).is_err());
        assert_eq!(escape("a b/ü&c=1"), "a%20b/%C3%BC%26c%3D1");
    }
}
