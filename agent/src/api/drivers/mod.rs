//! Executors on libmesos: their messages become the calls of `/api/v1/executor`, with the same clients admitted and the
//! same checks. The crate [`libmesos`] describes the protocol.
//!
//! The driver can't send a token, so `--authenticate_http_executors` refuses it. Updates and messages count only from
//! the process that has registered, and a run takes one registration.

mod address;
mod events;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use background::JoinSet;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use libmesos::executor::{FromExecutor, reconnect, shutdown};
use libmesos::{Connector, Envelope, Message, Peer, Warnings};
use locking::lock;
use model::{ExecutorId, FrameworkId};
use security::TlsError;
use serving::server::{ConnectionHandle, RequestBody};
use wire::v1::executor::call::Subscribe;

use super::executor::{ParsedCall, parse};
use super::routes::{PROCESS, Route};
use super::{Api, Body, ErrorResponse, bad_request, empty};
use crate::config::Config;
use crate::logic::{Event, ExecutorStage, RunId, RunName};
use crate::service::{CallRefusal, ExecutorCall};
use address::DriverAddress;
pub(crate) use address::NetworkPort;

/// Maximum time that a registration waits for the agent's recovery. The driver doesn't retry.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Drivers {
    is_enabled: bool,
    connector: Connector,
    /// The registered driver of each run.
    registered: Mutex<BTreeMap<Arc<RunId>, DriverAddress>>,
    warnings: Warnings,
}

impl Drivers {
    pub(crate) fn load(config: &Config) -> Result<Drivers, TlsError> {
        let is_enabled = config.executors.accepts_libmesos;
        let tls = if is_enabled { config.tls.as_ref() } else { None };
        Ok(Drivers {
            is_enabled,
            connector: Connector::load(tls)?,
            registered: Mutex::default(),
            warnings: Warnings::default(),
        })
    }
}

/// Marks a run as having a driver until it is dropped.
struct Registration {
    api: Arc<Api>,
    run: Arc<RunId>,
    driver: DriverAddress,
}

impl Drop for Registration {
    fn drop(&mut self) {
        lock(&self.api.drivers.registered).remove(&self.run);
    }
}

impl Api {
    /// Handles a request on a port of the agent: a message of libmesos here, any other one by `otherwise`. Not `async`,
    /// since a message must be recognised before the server reads on.
    pub(crate) fn handle_on_port<F: Future<Output = Response<Body>>>(
        self: &Arc<Self>,
        request: Request<RequestBody>,
        connection: ConnectionHandle,
        otherwise: fn(Arc<Api>, Request<RequestBody>, ConnectionHandle) -> F,
    ) -> impl Future<Output = Response<Body>> + use<F> {
        let api = self.clone();
        let envelope = Envelope::receive(&request, &connection);
        async move {
            let Some(envelope) = envelope else { return otherwise(api, request, connection).await };
            Box::pin(handle(&api, &envelope, request, connection)).await.unwrap_or_else(Into::into)
        }
    }

    /// Asks the drivers of recovered executors to register again. Then reloads changed certificates, and never returns.
    pub(crate) async fn reconnect_drivers(self: Arc<Self>) {
        let is_recovered = self.about.recovery.clone().wait_for(Option::is_some).await.is_ok();
        let view =
            if is_recovered && self.drivers.is_enabled { self.context.reader.view().await } else { None };
        let mut requests = JoinSet::new();
        let executors = view.iter().flat_map(|view| view.executors());
        for executor in executors.filter(|executor| executor.stage != ExecutorStage::Ended) {
            let api = self.clone();
            let run = executor.run.clone();
            requests.spawn(async move {
                let Some(driver) = DriverAddress::load(&api.context.paths, &run).await else { return };
                if let Err(why) = send(&api, &driver, &reconnect((&run.agent).into())).await {
                    api.drivers.warnings.warn(&driver.peer, format!("executor '{}': {why}", run.executor));
                }
            });
        }
        drop(view);
        requests.join_all().await;
        self.drivers.connector.watch_files().await;
    }
}

/// Handles a message. Drivers ignore responses, so the reason of each refusal is logged.
async fn handle(
    api: &Arc<Api>,
    envelope: &Envelope,
    request: Request<RequestBody>,
    connection: ConnectionHandle,
) -> Result<Response<Body>, ErrorResponse> {
    let refuse = |status, why| {
        api.drivers.warnings.warn(connection.peer().ip(), why);
        ErrorResponse::new(status, why)
    };

    if !api.drivers.is_enabled {
        return Err(refuse(StatusCode::NOT_FOUND, "This agent was started with --no-libmesos"));
    }
    if envelope.receiver != PROCESS {
        return Err(refuse(StatusCode::NOT_FOUND, "The message is not addressed to the agent"));
    }

    // A firewall rule against executors is one against drivers, too.
    api.admit(&request, Some(Route::Executor), None, &connection)?;
    let client = api.context.executor_access.admit(request.headers(), connection.peer().ip()).await;
    let client = client.inspect_err(|_| {
        let why = "refused a message: drivers must run on this host, and can't send the token that \
                   --authenticate_http_executors requires";
        api.drivers.warnings.warn(connection.peer().ip(), why);
    })?;

    let peer = Peer::of(request.headers(), &connection).map_err(bad_request)?;
    let port = request.extensions().get::<NetworkPort>().cloned();
    let driver = DriverAddress::new(peer, port, &api.about);
    let body = api.executor_bodies.read(request).await?;

    let call = |framework: FrameworkId, executor: ExecutorId| {
        let container = client.container(&framework, &executor);
        ExecutorCall { framework, executor, container, event: None }
    };
    match on_message(api, &driver, &envelope.name, body, call).await {
        // The driver treats a closed connection as the agent's exit.
        Ok(()) => connection.keep_when_idle(),
        Err(why) => api.drivers.warnings.warn(&driver.peer, format!("dropped {}: {why}", envelope.name)),
    }

    // Mesos: 202 for every message to a known process.
    Ok(empty(StatusCode::ACCEPTED))
}

/// Decodes and applies a driver's message. `new_call` builds a call without an event; the error says why it was dropped.
async fn on_message(
    api: &Arc<Api>,
    driver: &DriverAddress,
    name: &str,
    body: Bytes,
    new_call: impl FnOnce(FrameworkId, ExecutorId) -> ExecutorCall,
) -> Result<(), String> {
    let FromExecutor { call: message, is_again } = FromExecutor::decode(name, body)?;
    let call = new_call((&message.framework_id).into(), (&message.executor_id).into());

    match parse(message, &call.framework, &call.executor)? {
        ParsedCall::Subscribe(unacknowledged) => {
            // If the recovery doesn't finish in time, `find_run` reports the error.
            let mut recovery = api.about.recovery.clone();
            let _ = tokio::time::timeout(RECOVERY_TIMEOUT, recovery.wait_for(Option::is_some)).await.is_ok();

            let run = find_run(api, &call).await?;
            let Err(why) = register(api, driver, call, run, unacknowledged, is_again).await else {
                return Ok(());
            };

            // Mesos: an executor that is unknown, or registers twice, is shut down.
            send(api, driver, &shutdown()).await?;
            Err(why)
        }
        ParsedCall::Report(event) => {
            let run = find_run(api, &call).await?;
            let run = run.filter(|run| lock(&api.drivers.registered).get(run) == Some(driver));
            let run = run.ok_or("it doesn't come from the registered driver")?;
            let container = call.container.clone().or(Some(run.container.clone()));
            apply(api, ExecutorCall { container, event: Some(event), ..call }).await
        }
        ParsedCall::Heartbeat | ParsedCall::Unknown => Ok(()),
    }
}

/// The newest run of the executor in a call.
async fn find_run(api: &Api, call: &ExecutorCall) -> Result<Option<Arc<RunId>>, String> {
    api.need_recovered().map_err(|_| "the agent has not finished its recovery")?;
    let framework = call.framework.clone();
    let executor = call.executor.clone();
    let name = RunName { agent: None, framework, executor, container: None };
    api.context.reader.find_run(name).await.ok_or_else(|| "the agent is shutting down".to_owned())
}

/// Connects back to a driver, subscribes it as the executor of `run`, and spawns the task that forwards its events.
/// A repeated re-registration of the same driver succeeds without any effect.
async fn register(
    api: &Arc<Api>,
    driver: &DriverAddress,
    call: ExecutorCall,
    run: Option<Arc<RunId>>,
    unacknowledged: Box<Subscribe>,
    is_reregistration: bool,
) -> Result<(), String> {
    let run = run.filter(|run| call.container.as_ref().is_none_or(|container| *container == run.container));
    let run =
        run.ok_or_else(|| format!("the sender is not the executor '{}' of this agent", call.executor))?;
    if is_reregistration && DriverAddress::load(&api.context.paths, &run).await.as_ref() != Some(driver) {
        return Err(format!("another driver was registered for executor '{}'", call.executor));
    }

    // Connect before subscribing, so that a driver that can't be reached changes nothing.
    let link = driver.connect(api).await?;
    {
        let mut registered = lock(&api.drivers.registered);
        match registered.get(&run) {
            Some(existing) if existing == driver && is_reregistration => return Ok(()),
            Some(_) => return Err(format!("executor '{}' is registered already", call.executor)),
            None => registered.insert(run.clone(), driver.clone()),
        };
    }

    let container = Some(run.container.clone());
    let registration = Registration { api: api.clone(), run, driver: driver.clone() };
    let outgoing = ConnectionHandle::outgoing(driver.peer.reply_address());
    let events = api.context.executors.open(outgoing.clone());
    let framework = call.framework.clone();
    let executor = call.executor.clone();
    let event =
        Some(Event::ExecutorSubscribed { connection: events.id, framework, executor, unacknowledged });
    apply(api, ExecutorCall { container, event, ..call }).await?;

    background::spawn(events::forward(registration, link, events, outgoing, is_reregistration));
    Ok(())
}

/// Passes an executor's call to the event loop, without addresses that it may not report, and waits for the verdict.
async fn apply(api: &Api, call: ExecutorCall) -> Result<(), String> {
    let call = super::admission::without_foreign_addresses(api, call).await;
    api.context.reader.call(call).await.ok_or("the agent is shutting down")?.map_err(
        |refusal| match refusal {
            CallRefusal::Call(why) => why.to_string(),
            CallRefusal::OtherExecutor => "the sender is another executor".to_owned(),
        },
    )
}

/// Sends one message on its own connection.
async fn send(api: &Api, driver: &DriverAddress, message: &Message) -> Result<(), String> {
    driver.connect(api).await?.send_last(message).await.map_err(|why| why.to_string())
}
