//! The calls between servers, both sides: they exchange catalogs, and fetch blobs from each other.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use background::JoinSet;
use coordination::HostPort;
use http_client::streaming::StreamingResponse;
use http_client::{HttpClient, HttpRequest};
use images::Digest;
use locking::lock;
use model::cluster_images::Repository;
use security::Caller;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use serving::Json;
use tokio::time::timeout;

use crate::blobs::Partial;
use crate::buffer::FOR_WRITES;
use crate::catalog::{Catalog, Image};
use crate::catch_up::is_quorum;
use crate::error::{Error, Result, invalid};
use crate::uploads::WRITE_BYTES;
use crate::{Registry, is_server, now};

const CATALOG_PATH: &str = "/registry/catalog";
const MERGE_PATH: &str = "/registry/merge";
const COPY_PATH: &str = "/registry/copy";
const BLOB_PATH: &str = "/registry/blob";
const DISCARD_PATH: &str = "/registry/discard";
/// Accompanies the catalog of a server that has not caught up.
const CATCHING_UP_HEADER: &str = "tepui-catching-up";
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
const COPY_TIMEOUT: Duration = Duration::from_secs(1500);
const MAX_MESSAGE_BYTES: usize = 256 << 20;

/// A lock for each blob that is being fetched.
pub(crate) type Fetches = Mutex<BTreeMap<PathBuf, Weak<tokio::sync::Mutex<()>>>>;

pub(crate) fn routes() -> Router<Arc<Registry>> {
    Router::new()
        .route(CATALOG_PATH, get(send_catalog))
        .route(MERGE_PATH, post(merge))
        .route(COPY_PATH, post(copy))
        .route(BLOB_PATH, post(send_blob))
        .route(DISCARD_PATH, post(discard))
        .route_layer(from_fn(authorize))
}

async fn authorize(Extension(caller): Extension<Caller>, request: Request, next: Next) -> Result<Response> {
    if !is_server(&caller) {
        return Err(Error::Denied("only servers may make this call".to_owned()));
    }
    // The server that has received the push audits it.
    serving::audit::set_is_change(false);
    Ok(next.run(request).await)
}

async fn read<T: DeserializeOwned>(body: Body) -> Result<T> {
    serde_json::from_slice(&to_bytes(body, MAX_MESSAGE_BYTES).await.map_err(invalid)?).map_err(invalid)
}

/// Responds with null if the query is the digest of this catalog.
async fn send_catalog(State(registry): State<Arc<Registry>>, uri: http::Uri) -> Response {
    // Read before the catalog, which otherwise could be from before the server caught up.
    let has_caught_up = registry.has_caught_up();
    let (catalog, digest) = lock(&registry.stored).clone();
    let mut response =
        Json((uri.query() != Some(digest.hex())).then(|| Catalog::clone(&catalog))).into_response();
    if !has_caught_up {
        response.headers_mut().insert(CATCHING_UP_HEADER, http::HeaderValue::from_static("true"));
    }
    response
}

async fn discard(State(registry): State<Arc<Registry>>, body: Body) -> Result<()> {
    // The blobs of an image that this server has missed must stay.
    registry.refresh().await?;
    registry.sweep(now(), read(body).await?).await
}

async fn merge(State(registry): State<Arc<Registry>>, body: Body) -> Result<()> {
    registry.merge(read(body).await?).await
}

/// Fetches an image's missing blobs at another server's request, making room if needed, and resets the age of all.
async fn copy(State(registry): State<Arc<Registry>>, body: Body) -> Result<()> {
    let (repository, image): (Repository, Image) = read(body).await?;
    for attempt in 0.. {
        let Err(error) = registry.complete(&repository, &image).await else { break };
        let missing =
            image.blobs.iter().filter(|(digest, size)| !registry.blobs.has(&repository, digest, **size));
        let bytes = missing.map(|(_, size)| size).sum();
        registry.recover(error, &repository.top_level(), bytes, attempt).await?;
    }
    let renew = move |registry: &Registry| {
        let missing =
            image.blobs.into_keys().find(|digest| registry.blobs.renew(&repository, digest).is_none());
        missing.map_or(Ok(()), |digest| Err(Error::NoBlob(digest)))
    };
    registry.blocking(renew).await
}

async fn send_blob(State(registry): State<Arc<Registry>>, body: Body) -> Result<Body> {
    let (repository, digest): (Repository, Digest) = read(body).await?;
    Ok(registry.blocking(move |registry| registry.blobs.read(&repository, digest, 0)).await?.into_body())
}

fn request(path: &str, body: &Value) -> HttpRequest {
    let post = HttpRequest::post(path, wire::media::JSON, body.to_string().into());
    HttpRequest { timeout: CALL_TIMEOUT, limit: MAX_MESSAGE_BYTES, ..post }
}

/// How another server has answered a call.
enum Answer {
    Counts,
    /// With a catalog that may be incomplete, from this host.
    CatchingUp(String),
}

/// Makes a call, and merges the catalog in its response if there is one.
async fn call(
    registry: Arc<Registry>,
    peer: HostPort,
    request: HttpRequest,
) -> std::result::Result<Answer, String> {
    let host = &peer.host;
    let response = Box::pin(registry.cluster.client().send_request(&peer, &request)).await;
    let response = response.map_err(|_| format!("{host} doesn't answer"))?;

    if !response.status.is_success() {
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        return Err(match body["message"].as_str() {
            _ if response.status == http::StatusCode::NOT_FOUND && body["errors"].is_null() => {
                format!("{host} needs an upgrade")
            }
            Some(message) => format!("{host}: {message}"),
            None => format!("{host} responds with {}", response.status),
        });
    }

    if request.path.starts_with(CATALOG_PATH) {
        let catalog: Option<Catalog> =
            serde_json::from_slice(&response.body).map_err(|why| format!("{host}: {why}"))?;
        if let Some(catalog) = catalog {
            registry.merge(catalog).await.map_err(|error| error.to_string())?;
        }
    }

    let is_catching_up = response.headers.contains_key(CATCHING_UP_HEADER);
    Ok(if is_catching_up { Answer::CatchingUp(host.clone()) } else { Answer::Counts })
}

async fn open(client: HttpClient, peer: HostPort, request: HttpRequest) -> Option<StreamingResponse> {
    let response = timeout(CALL_TIMEOUT, client.open(&peer, &request)).await.ok()?.ok()?;
    response.status.is_success().then_some(response)
}

impl Registry {
    /// Calls all other servers, and returns once they are a quorum with this one. The remaining calls go on.
    async fn call_majority(self: &Arc<Self>, request: HttpRequest) -> Result<()> {
        let mut calls = JoinSet::new();
        for peer in self.cluster.peers() {
            calls.spawn(call(self.clone(), peer, request.clone()));
        }

        let mut caught_up = usize::from(self.has_caught_up());
        let mut silent = calls.len();
        let mut failures = Vec::new();
        while !is_quorum(caught_up, silent) {
            match calls.join_next().await {
                Some(Ok(Ok(answer))) => {
                    silent -= 1;
                    match answer {
                        Answer::Counts => caught_up += 1,
                        Answer::CatchingUp(host) => failures.push(format!("{host} has not caught up")),
                    }
                }
                Some(Ok(Err(why))) => failures.push(why),
                Some(Err(error)) => failures.push(error.to_string()),
                None => {
                    failures.sort();
                    if !self.has_caught_up() {
                        failures.push("this server has not caught up".to_owned());
                    }
                    let why = failures.join(", and ");
                    return Err(Error::Unavailable(format!(
                        "this needs a majority of the servers, but {why}"
                    )));
                }
            }
        }

        calls.detach_all();
        Ok(())
    }

    /// Learns all acknowledged changes.
    pub(crate) async fn refresh(self: &Arc<Self>) -> Result<()> {
        let local_digest = lock(&self.stored).1.clone();
        let get = HttpRequest::get(format!("{CATALOG_PATH}?{}", local_digest.hex()));
        self.call_majority(HttpRequest { timeout: CALL_TIMEOUT, limit: MAX_MESSAGE_BYTES, ..get }).await?;
        self.mark_caught_up().await
    }

    /// Frees the room of deleted images at once, and that of unfinished pushes below `path`.
    pub(crate) async fn discard(self: &Arc<Self>, path: Option<String>) -> Result<()> {
        let message = request(DISCARD_PATH, &json!(path));
        self.sweep(now(), path).await?;
        self.call_majority(message).await
    }

    /// Writes a change to a majority of the servers. After a failure it may still take effect.
    pub(crate) async fn commit(self: &Arc<Self>, change: Catalog) -> Result<()> {
        let message = request(MERGE_PATH, &json!(change));
        self.call_majority(message).await?;
        self.merge(change).await
    }

    /// Has the other servers fetch the blobs of an image.
    pub(crate) async fn replicate(self: &Arc<Self>, repository: &Repository, image: &Image) -> Result<()> {
        let message = request(COPY_PATH, &json!([repository, image]));
        self.call_majority(HttpRequest { timeout: COPY_TIMEOUT, ..message }).await
    }

    /// Fetches the blobs of an image that this server lacks.
    pub(crate) async fn complete(self: &Arc<Self>, repository: &Repository, image: &Image) -> Result<()> {
        for (digest, size) in &image.blobs {
            self.ensure(repository, digest, *size).await?;
        }
        Ok(())
    }

    /// Fetches a blob unless this server has it. The fetch continues if the client gives up.
    pub(crate) async fn ensure(
        self: &Arc<Self>,
        repository: &Repository,
        digest: &Digest,
        size: u64,
    ) -> Result<()> {
        if self.blobs.has(repository, digest, size) {
            return Ok(());
        }
        let fetching = background::spawn(self.clone().fetch(repository.clone(), digest.clone(), size));
        fetching.await.map_err(std::io::Error::other)?
    }

    /// The lock that concurrent fetches of one blob share. It is forgotten once nobody uses it.
    fn fetch_lock(&self, file: PathBuf) -> Arc<tokio::sync::Mutex<()>> {
        let mut fetches = lock(&self.fetches);
        fetches.retain(|_, turn| turn.strong_count() > 0);
        let turn = fetches.get(&file).and_then(Weak::upgrade).unwrap_or_default();
        fetches.insert(file, Arc::downgrade(&turn));
        turn
    }

    /// Downloads a blob from the first other server that has an intact copy.
    async fn fetch(self: Arc<Self>, repository: Repository, digest: Digest, size: u64) -> Result<()> {
        let turn = self.fetch_lock(self.blobs.path(&repository, &digest));
        let _turn = turn.lock().await;
        if self.blobs.has(&repository, &digest, size) {
            return Ok(());
        }
        self.blobs.require_room(size)?;
        // All peers are asked in parallel, so that a dead server causes no delay.
        let message = request(BLOB_PATH, &json!([repository, digest]));
        let mut offers = JoinSet::new();
        for peer in self.cluster.peers() {
            offers.spawn(open(self.cluster.client().clone(), peer, message.clone()));
        }
        while let Some(offer) = offers.join_next().await {
            let Ok(Some(response)) = offer else { continue };
            let Some(partial) = self.download(repository.clone(), response, size).await? else { continue };
            match self.finish_copy(partial, digest.clone()).await {
                Err(Error::WrongDigest { .. }) => {}
                stored => return stored,
            }
        }
        Err(Error::NoBlob(digest))
    }

    /// Stores a fetched or restored blob with the time of its push, so that it stays hidden from a later team of that name.
    pub(crate) async fn finish_copy(self: &Arc<Self>, partial: Partial, digest: Digest) -> Result<()> {
        let catalog = self.catalog();
        let users = catalog
            .records(&partial.repository)
            .live()
            .filter(|(_, entry)| entry.value.blobs.contains_key(&digest));
        let pushed = users.map(|(_, entry)| entry.stamp).max();
        self.blocking(move |registry| {
            if pushed.is_none() {
                registry.blobs.mark_awaited(&partial.repository, &digest);
            }
            registry.blobs.finish(partial, digest, pushed.unwrap_or_else(now))
        })
        .await
    }

    /// Writes `size` bytes of a response into a partial blob. `None` if the other server stops sending.
    async fn download(
        self: &Arc<Self>,
        repository: Repository,
        mut response: StreamingResponse,
        size: u64,
    ) -> Result<Option<Partial>> {
        let mut partial = self.blocking(move |registry| Ok(registry.blobs.begin(repository)?)).await?;
        while partial.size() < size {
            let mut buffer = FOR_WRITES.take();
            while buffer.bytes.len() < WRITE_BYTES && partial.size() + (buffer.bytes.len() as u64) < size {
                let Ok(Ok(Some(piece))) = timeout(CALL_TIMEOUT, response.next()).await else {
                    return Ok(None);
                };
                buffer.bytes.extend_from_slice(&piece);
            }
            let write = move |registry: &Registry| -> Result<Partial> {
                registry.blobs.require_room(0)?;
                partial.write(&buffer.bytes)?;
                Ok(partial)
            };
            partial = self.blocking(write).await?;
        }
        Ok(Some(partial))
    }
}
