//! Carries a TCP connection to a port of a container, through its agent's `/api/forward`.

use anyhow::{Context as _, bail};
use client::escape;
use command_line::print::visible;
use http::StatusCode;
use hyper::body::Bytes;
use sdk::http::HttpRequest;
use sdk::streaming::StreamingResponse;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use wire::v1::ContainerId;

use super::{ContainerClient, MAX_MESSAGE, OutputReader, START_TIMEOUT};

const CONTENT_TYPE: &str = "application/octet-stream";
/// Size limit of one read.
const BUFFER_SIZE: usize = 32 << 10;

/// An open connection to a server in a container.
pub struct Forward {
    to_server: mpsc::Sender<Bytes>,
    from_server: OutputReader,
}

impl ContainerClient {
    /// Fails if the agent would refuse connections to the container.
    pub async fn check_forward(&self, id: &ContainerId) -> anyhow::Result<()> {
        let response = self.agent.open(&request(id, "")).await?;
        self.accepted(response).await.map(drop)
    }

    /// Connects to a port of a container.
    pub async fn forward(&self, id: &ContainerId, port: u16) -> anyhow::Result<Forward> {
        let (to_server, body) = mpsc::channel(2);
        let request = request(id, &format!("&port={port}"));
        let response = tokio::time::timeout(START_TIMEOUT, self.agent.upload(&request, body)).await;
        let response = response.with_context(|| format!("agent {} does not answer", self.agent))??;
        let from_server = OutputReader::new(self.agent.to_string(), self.accepted(response).await?);
        Ok(Forward { to_server, from_server })
    }

    /// Passes a 200 response through, and turns any other into an error with the agent's message.
    async fn accepted(&self, response: StreamingResponse) -> anyhow::Result<StreamingResponse> {
        if response.status == StatusCode::OK {
            return Ok(response);
        }
        let response = response.into_whole(MAX_MESSAGE).await?;
        client::Error::check_route(&response, "port forwarding")?;

        let agent = &self.agent;
        match response.status {
            StatusCode::CONFLICT => bail!(visible(&response.message())),
            status => bail!("agent {agent}: {} ({})", visible(&response.message()), status.as_u16()),
        }
    }
}

fn request(id: &ContainerId, more_query: &str) -> HttpRequest {
    let path = format!("/api/forward?container_id={}{more_query}", escape(&id.value));
    HttpRequest::post(path, CONTENT_TYPE, Bytes::new())
}

impl Forward {
    /// Copies data in both directions, until both are closed or the client is gone.
    pub async fn relay(self, mut client: TcpStream) -> anyhow::Result<()> {
        let Forward { to_server, mut from_server } = self;
        let (mut from_client, mut to_client) = client.split();

        let upload = async move {
            loop {
                let mut data = Vec::with_capacity(BUFFER_SIZE);
                let Ok(length) = from_client.read_buf(&mut data).await else { return };
                if length == 0 || to_server.send(data.into()).await.is_err() {
                    break;
                }
            }
            // The end of the request closes this direction. The server's data may still be on its way.
            drop(to_server);
            // Never finishes, so that the `select!` below keeps downloading.
            std::future::pending::<()>().await;
        };

        let download = async {
            while let Some(part) = from_server.next().await? {
                if part.data.is_empty() {
                    // An empty part is the server's EOF. The response stays open until the client's EOF, or until
                    // the server is gone.
                    let _ = to_client.shutdown().await;
                    while let Ok(Some(_)) = from_server.next().await {}
                    break;
                }
                if to_client.write_all(&part.data).await.is_err() {
                    break;
                }
            }
            anyhow::Ok(())
        };

        tokio::select! {
            () = upload => Ok(()),
            downloaded = download => downloaded,
        }
    }
}
