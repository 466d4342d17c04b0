//! `/api/forward?container_id=…&port=…`: port forwarding. Each request carries one TCP connection to a container.
//!
//! The request's body is the data for the server, and its end closes that direction. The response has the server's data
//! as ProcessIO messages, with heartbeats for proxies, and an empty message closes that direction. The response doesn't
//! end before the request: proxies would take that for an abort, and drop data. Without `port` the request only checks
//! that the client may connect.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;

use bytes::BytesMut;
use http::{Response, StatusCode};
use hyper::body::Body as _;
use model::{ContainerId, error_chain};
use security::Caller;
use serving::audit;
use serving::server::{ConnectionHandle, RequestBody};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use wire::media::{BodyFormat, ContentType};
use wire::query::Query;

use super::super::admission::{NewProcess, admit};
use super::super::checks::FORWARD_ACTIONS;
use super::super::network::{find_target, not_running};
use super::super::{Api, Body, ErrorResponse, bad_request, empty, required};
use super::output::respond;
use crate::service::Output;

/// Size limit of one read.
const BUFFER_SIZE: usize = 32 << 10;

/// Connects a client to a port of a container, if it could run a command there.
pub(in crate::api) async fn forward(
    api: &Api,
    caller: &Caller,
    query: &Query,
    body: RequestBody,
    connection: &ConnectionHandle,
) -> Result<Response<Body>, ErrorResponse> {
    let id = required(query.get("container_id"), "container_id")?;
    audit::set_target(Some(ContainerId::new(id)));

    // A refusal is returned only below, so that its audit entry has a summary, too.
    let permit = api.check_container(caller, &ContainerId::new(id), FORWARD_ACTIONS, None).await;
    let view = api.view(caller).await?;
    if let Some(path) =
        view.workload_of(&view.resolve(&ContainerId::new(id))).and_then(|mut workload| workload.paths.pop())
    {
        let port = query.get("port").and_then(|port| port.parse::<u16>().ok());
        audit::set_summary(
            port.map_or(format!("forward to {path}"), |port| format!("forward to {path}:{port}")),
        );
    }

    let permit = permit?;
    let (container, target) = find_target(api, &view, id)?;
    admit(api, &view, caller, &NewProcess { parent: Some(&container), command: None, is_session: true })?;

    let Some(port) = query.get("port") else { return Ok(empty(StatusCode::OK)) };
    let port: u16 = port.parse().map_err(|_| bad_request("Expecting a port number in 'port'"))?;
    let network = api.context.containers.network().ok_or_else(|| not_running(&container))?;
    let connected = network.connect_to_port(target, port).await;
    // The outer error is a failure to make the attempt. The inner one is the result of connecting.
    let connected = connected
        .map_err(|error| ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, &error_chain(&error)))?;
    let (from_server, to_server) =
        connected.and_then(register).map_err(|error| refusal(port, &error))?.into_split();

    let (client, output) = mpsc::channel(1);
    background::spawn(async move {
        let relay = async { tokio::try_join!(download(from_server, &client), upload(body, to_server)) };
        tokio::select! {
            _ = relay => {}
            () = client.closed() => {}
            _ = permit.revoked() => {}
        }
    });
    Ok(respond(api, BodyFormat::Message(ContentType::Protobuf), output, connection))
}

/// Registers a connected socket with the Tokio runtime, and disables Nagle's algorithm.
fn register(stream: std::net::TcpStream) -> io::Result<TcpStream> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    TcpStream::from_std(stream)
}

fn refusal(port: u16, error: &io::Error) -> ErrorResponse {
    let why = match error.kind() {
        io::ErrorKind::ConnectionRefused => format!("nothing listens on port {port} in the container"),
        _ => format!("failed to connect to port {port} in the container: {error}"),
    };
    ErrorResponse::new(StatusCode::CONFLICT, &why)
}

/// The client has disconnected.
struct ClientGone;

/// Sends the server's data to the client, and then an empty message.
async fn download(mut from_server: OwnedReadHalf, client: &mpsc::Sender<Output>) -> Result<(), ClientGone> {
    loop {
        let mut data = BytesMut::with_capacity(BUFFER_SIZE);
        let has_data = from_server.read_buf(&mut data).await.is_ok_and(|length| length > 0);
        client.send(Output { is_error: false, data: data.freeze() }).await.map_err(|_| ClientGone)?;
        if !has_data {
            return Ok(());
        }
    }
}

/// Sends the client's data to the server, until the body ends or a write fails. Dropping `to_server` closes this direction.
async fn upload(mut body: RequestBody, mut to_server: OwnedWriteHalf) -> Result<(), ClientGone> {
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        if let Ok(data) = frame.map_err(|_| ClientGone)?.into_data()
            && to_server.write_all(&data).await.is_err()
        {
            break;
        }
    }
    Ok(())
}
