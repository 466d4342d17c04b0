//! The client for `/cluster/…`. It uses the current context, or on a server without one that server's certificate.

use std::path::PathBuf;

use anyhow::Context as _;
use authority::install::{self, Pin};
use authority::messages::CA_PATH;
use authority::rotation::RotatedKey;
use authority::{ClusterView, HostKind, Layout, Membership};
use client::{Error, MASTER_PREFIX, Masters, decoration, send_with_retry};
use coordination::{HostPort, MasterLocator};
use http::Method;
use http_client::{HttpClient, HttpRequest, HttpResponse};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::connection::Connection;
use crate::context::{ContextFlag, remote_address_source};
use crate::flags::{Flags, JsonFlag};
use crate::invocation::{CommandError, failed};
use crate::print::{self, visible};

model::flags! {
    pub struct ClusterApiFlags {
        /// On a server: its work directory, whose certificate then authenticates the command. Default without a
        /// context: that of the installed server, or /var/lib/tepui/server.
        work_dir: Option<PathBuf>,
        context: ContextFlag,
        json: JsonFlag,
    }
}

const REMEDY: &str = "log in with `tepui login --join=TOKEN`, or run this as root on a server";

/// There is no context, and no server in this directory.
#[derive(Debug, thiserror::Error)]
#[error("no cluster is configured, and {} has no server; {REMEDY}", .0.display())]
pub struct NoCluster(PathBuf);

#[derive(Clone)]
pub struct ClusterApi {
    http: HttpClient,
    address: HostPort,
    /// On a server: a master. Otherwise `address` is a gateway, which leads to the masters too.
    master: Option<HostPort>,
    view: Box<ClusterView>,
    fingerprint: String,
}

impl ClusterApi {
    /// A client for the command's context or, without one, for the server on this host. Sends no request yet.
    pub fn connect(flags: &Flags) -> Result<ClusterApi, CommandError> {
        let ClusterApiFlags { work_dir, .. } = flags.typed();
        if let Some(context) = &flags.context {
            let http = context.client(Connection::new(flags).given_credentials()?).map_err(failed)?;
            return Ok(ClusterApi {
                http: http.with_level(),
                address: context.gateway(),
                master: None,
                view: context.profile.view.clone().into(),
                fingerprint: context.fingerprint().map_err(failed)?,
            });
        }

        let layout = Layout::new(work_dir.path().unwrap_or_else(crate::local_server::server_dir));
        let member = Membership::read(&layout).context(REMEDY).map_err(failed)?;
        let member = member.filter(|member| member.kind == HostKind::Server);
        let member = member.ok_or_else(|| failed(NoCluster(layout.root().to_owned())))?;

        if let Some(source) = remote_address_source(flags)
            && !work_dir.is_given()
        {
            print::note(format_args!(
                "warning: this command doesn't use {source}; asking the server on this host"
            ));
        }
        ClusterApi::of_server(&member)
    }

    /// A client for the server on this host, which authenticates as that server.
    pub fn of_server(member: &Membership) -> Result<ClusterApi, CommandError> {
        let address = HostPort { host: member.address.to_string(), port: member.view.settings.ports.cluster };
        // With ZooKeeper each server has a master, which redirects to the leader.
        let master = member.view.storage.embedded_server().unwrap_or(member.address);
        Ok(ClusterApi {
            http: member.client().map_err(failed)?,
            address,
            master: Some(authority::host_port(master, member.view.settings.ports.master)),
            view: member.view.clone().into(),
            fingerprint: member.fingerprint().map_err(failed)?,
        })
    }

    /// Clients for the other gateways of the command's context. None on a server, which has no better way to the others
    /// than its own components.
    pub fn other_gateways(&self, flags: &Flags) -> Vec<ClusterApi> {
        let gateways = flags.context.iter().flat_map(|context| context.profile.gateways());
        gateways
            .filter(|address| *address != self.address)
            .map(|address| ClusterApi { address, ..self.clone() })
            .collect()
    }

    /// The masters of this cluster, with the same credentials.
    pub fn masters(&self) -> Masters {
        match &self.master {
            Some(master) => Masters { http: self.http.clone(), locator: MasterLocator::At(master.clone()) },
            None => Masters {
                http: self.http.with_prefix(MASTER_PREFIX),
                locator: MasterLocator::At(self.address.clone()),
            },
        }
    }

    /// The view at the start of the command.
    pub fn view(&self) -> &ClusterView {
        &self.view
    }

    /// The fingerprint of the cluster's CA.
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// The shell command that installs the binary of one of these servers. None if this server doesn't answer.
    pub async fn install_command(&self, servers: &[HostPort]) -> Option<String> {
        // During a rotation the cluster has two CAs, so the fingerprint selects one.
        let path = match self.view.keys.rotation(RotatedKey::Ca) {
            Some(_) => format!("{CA_PATH}?fingerprint={}", self.fingerprint),
            None => CA_PATH.to_owned(),
        };
        let ca = decoration(self.send(HttpRequest::get(path.clone())).await)?;
        Some(install::command(servers, &Pin { path: &path, pem: &ca.body }))
    }

    /// Sends a request. If the cluster refuses it, the error is the cluster's message.
    pub async fn send(&self, request: HttpRequest) -> client::Result<HttpResponse> {
        let response = send_with_retry(&self.http, &self.address, &request).await;
        let response = response.map_err(|error| Error::NoClusterService(error.into()))?;
        if response.status.is_success() {
            return Ok(response);
        }
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let message = match body["message"].as_str() {
            Some(message) => message.to_owned(),
            None => {
                format!("{} at {}: {} {}", request.path, response.from, response.status, response.message())
            }
        };
        Err(Error::refused(&response, visible(&message)))
    }

    async fn json<T: DeserializeOwned>(&self, request: HttpRequest) -> client::Result<T> {
        let response = self.send(request).await?;
        serde_json::from_slice(&response.body).map_err(|why| Error::unexpected(&response.from, why))
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> client::Result<T> {
        self.json(HttpRequest::get(path)).await
    }

    pub async fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> anyhow::Result<T> {
        Ok(self.json(HttpRequest::post(path, wire::media::JSON, serde_json::to_vec(body)?.into())).await?)
    }

    pub async fn delete<T: DeserializeOwned>(&self, path: &str) -> client::Result<T> {
        self.json(HttpRequest { method: Method::DELETE, ..HttpRequest::get(path) }).await
    }
}
