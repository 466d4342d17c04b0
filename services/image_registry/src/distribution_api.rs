//! The OCI distribution API: ping, blobs, uploads, manifests and tags. Pushing needs the role `edit` at a repository's
//! directory. Downloading needs `view`, or `edit` for a project's mounted files. Agents may download everything, and check
//! the path of each workload themselves.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{any, get};
use axum::{Extension, Router};
use http::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, LINK, LOCATION, RANGE,
    X_CONTENT_TYPE_OPTIONS,
};
use http::request::Parts;
use http::response::Builder;
use http::{HeaderName, Method, StatusCode};
use images::Digest;
use model::cluster_images::{CHUNK_ENCODING, HOST, MAX_MANIFEST_BYTES, Repository};
use security::access::Action;
use security::{Caller, TlsPeer};
use serde_json::json;
use serving::server::ConnectionHandle;
use serving::{Json, audit};
use wire::query::{Query, decode};

use crate::Registry;
use crate::blobs::Partial;
use crate::error::{Error, Result, invalid};

const DIGEST_HEADER: &str = "docker-content-digest";
const BLOB_TYPE: &str = "application/octet-stream";

pub(crate) fn routes() -> Router<Arc<Registry>> {
    Router::new()
        .route("/v2/", get(ping))
        .route("/v2/{*path}", any(of_user))
        .route("/hosts/v2/{*path}", get(of_host))
}

async fn ping() -> Response {
    ([("docker-distribution-api-version", "registry/2.0")], Json(json!({}))).into_response()
}

/// Handles a user's request below `/v2/`, after checking the role at the repository's directory.
async fn of_user(
    State(registry): State<Arc<Registry>>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Result<Response> {
    let (head, body) = request.into_parts();
    let call = Call::parse(registry, head)?;
    let is_read = call.head.method.is_safe() && call.kind != Kind::Upload;
    let (action, attempt) = match call.kind {
        // A blob is served only for a repository that lists it, so no other name leads to these files.
        Kind::Blob | Kind::Manifest if is_read && call.repository.has_project_files() => {
            (Action::EditApp, "read these mounted files")
        }
        _ if is_read => (Action::ViewApp, "read this image"),
        Kind::Manifest if call.head.method == http::Method::DELETE => (Action::EditApp, "delete this image"),
        _ => (Action::EditApp, "push this image"),
    };
    audit::set_target([format!("/{}", call.repository)]);
    audit::add_paths([security::access::Path::of(&call.repository.to_string())]);
    call.registry.require(&caller, action, &call.repository.directory(), attempt).await?;
    if call.kind == Kind::Upload {
        // The audit log records only the manifest, which stands for the whole push.
        audit::set_is_change(false);
    }
    Box::pin(call.answer(body)).await
}

/// Handles a download below `/hosts/v2/`, for which a host certificate is enough.
async fn of_host(
    State(registry): State<Arc<Registry>>,
    client: ConnectionHandle,
    request: Request,
) -> Result<Response> {
    let (head, body) = request.into_parts();
    let call = Call::parse(registry, head)?;
    if !matches!(client.tls_peer(), TlsPeer::Certified(_)) || call.kind == Kind::Upload {
        return Err(Error::Denied("only hosts of the cluster may download here".to_owned()));
    }
    // Any name will do: `None` means that the deleted teams, whose images must stay hidden, are unknown.
    if call.registry.cluster.team_deleted_at("").is_none() {
        return Err(Error::Unavailable("no master has sent the teams".to_owned()));
    }
    Box::pin(call.answer(body)).await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Upload,
    Blob,
    Manifest,
    Tags,
}

struct Call {
    registry: Arc<Registry>,
    head: Parts,
    query: Query,
    repository: Repository,
    kind: Kind,
    /// The last segment of the path: a digest, a tag, or the id of an upload.
    item: String,
}

fn status(status: StatusCode) -> Builder {
    http::Response::builder().status(status)
}

fn empty(response: Builder) -> Result<Response> {
    response.body(Body::empty()).map_err(invalid)
}

/// The head of a response with users' content, which browsers must not interpret.
fn content(digest: &Digest, media_type: &str, length: u64) -> Builder {
    status(StatusCode::OK)
        .header(DIGEST_HEADER, digest.to_string())
        .header(CONTENT_TYPE, media_type)
        .header(X_CONTENT_TYPE_OPTIONS, "nosniff")
        .header(CONTENT_LENGTH, length)
}

impl Call {
    fn parse(registry: Arc<Registry>, head: Parts) -> Result<Call> {
        let path = decode(head.uri.path(), false).unwrap_or_default();
        let (_, path) = path.split_once("/v2/").unwrap_or_default();
        let (rest, item) = path.rsplit_once('/').unwrap_or_default();
        let kinds = [
            ("/blobs/uploads", Kind::Upload),
            ("/blobs", Kind::Blob),
            ("/manifests", Kind::Manifest),
            ("/tags", Kind::Tags),
        ];
        let matched = kinds.into_iter().find_map(|(suffix, kind)| Some((rest.strip_suffix(suffix)?, kind)));
        // The referrers API is unsupported too: after a 404, clients keep their list under a tag.
        let (name, kind) = matched.ok_or(Error::Unsupported)?;
        let repository = name.parse::<Repository>().map_err(invalid)?;
        let query = Query::parse(head.uri.query().unwrap_or_default());
        Ok(Call { registry, head, query, repository, kind, item: item.to_owned() })
    }

    fn header(&self, name: HeaderName) -> &str {
        self.head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    async fn answer(&self, body: Body) -> Result<Response> {
        let Call { registry, repository, item, .. } = self;
        match (self.kind, self.head.method.as_str()) {
            (Kind::Blob, "HEAD") => self.find_blob().await,
            (Kind::Blob, "GET") => self.send_blob().await,
            // A request to mount a blob begins an upload too. HEAD finds those of the same directory.
            (Kind::Upload, "POST") => {
                let size = self.query.get("size").and_then(|size| size.parse().ok()).unwrap_or(0);
                self.upload(registry.begin_upload(repository.clone(), size).await?, body).await
            }
            (Kind::Upload, "PATCH" | "PUT") => self.upload(registry.resume(repository, item)?, body).await,
            (Kind::Upload, "GET") => self.suspend(registry.resume(repository, item)?, StatusCode::NO_CONTENT),
            // Resuming takes the upload out of the waiting ones, and dropping it deletes its file.
            (Kind::Upload, "DELETE") => {
                registry.resume(repository, item)?;
                empty(status(StatusCode::NO_CONTENT))
            }
            (Kind::Manifest, "GET" | "HEAD") => self.send_manifest().await,
            (Kind::Manifest, "PUT") => {
                let bytes = to_bytes(body, MAX_MANIFEST_BYTES).await.map_err(|_| {
                    Error::BadManifest(format!(
                        "it is incomplete, or has more than {MAX_MANIFEST_BYTES} bytes"
                    ))
                })?;
                let digest = registry.put_image(repository, item, self.header(CONTENT_TYPE), bytes).await?;
                self.created("manifests", &digest)
            }
            (Kind::Manifest, "DELETE") => {
                registry.remove_image(repository, item).await?;
                empty(status(StatusCode::ACCEPTED))
            }
            (Kind::Tags, "GET") if item == "list" => {
                registry.refresh().await?;
                self.send_tags()
            }
            _ => Err(Error::Unsupported),
        }
    }

    fn created(&self, kind: &str, digest: &Digest) -> Result<Response> {
        let location = format!("/v2/{}/{kind}/{digest}", self.repository);
        empty(
            status(StatusCode::CREATED).header(LOCATION, location).header(DIGEST_HEADER, digest.to_string()),
        )
    }

    /// Keeps an upload for its next request, and responds with its location and the range received so far.
    fn suspend(&self, partial: Partial, code: StatusCode) -> Result<Response> {
        let response = status(code)
            .header(LOCATION, format!("/v2/{}/blobs/uploads/{}", self.repository, partial.id()))
            .header("docker-upload-uuid", partial.id())
            .header(ACCEPT_ENCODING, CHUNK_ENCODING)
            .header(RANGE, format!("0-{}", partial.size().saturating_sub(1)));
        self.registry.suspend(partial);
        empty(response)
    }

    /// Appends the body to an upload. A PUT, or a `digest` in the query, completes it; otherwise it is suspended.
    async fn upload(&self, partial: Partial, body: Body) -> Result<Response> {
        let start =
            self.header(CONTENT_RANGE).split_once('-').and_then(|(start, _)| start.parse::<u64>().ok());
        if start.is_some_and(|start| start != partial.size()) {
            return self.suspend(partial, StatusCode::RANGE_NOT_SATISFIABLE);
        }
        // Other encodings are ignored, so such a body is stored only if it has the digest as it is.
        let partial = if self.header(CONTENT_ENCODING).eq_ignore_ascii_case(CHUNK_ENCODING) {
            self.registry.receive_compressed(partial, body).await?
        } else {
            self.registry.receive(partial, body).await?
        };
        if self.head.method != Method::PUT && self.query.get("digest").is_none() {
            return self.suspend(partial, StatusCode::ACCEPTED);
        }
        let digest = self.query.get("digest").unwrap_or_default().parse::<Digest>().map_err(invalid)?;
        self.registry.finish_upload(partial, digest.clone()).await?;
        self.created("blobs", &digest)
    }

    /// Answers HEAD for a blob. One that exists is kept for the push, since the client won't upload it.
    async fn find_blob(&self) -> Result<Response> {
        let digest = self.item.parse::<Digest>().map_err(invalid)?;
        let (repository, blob_digest) = (self.repository.clone(), digest.clone());
        let claim = move |registry: &Registry| {
            // A truncated file must be uploaded again.
            let listed = registry.listed_size(&repository, &blob_digest);
            let size = registry
                .claim(&repository, &blob_digest)
                .filter(|size| listed.is_none_or(|listed| listed == *size));
            if size.is_some() {
                registry.blobs.mark_awaited(&repository, &blob_digest);
            }
            size.ok_or(Error::NoBlob(blob_digest))
        };
        let size = self.registry.blocking(claim).await?;
        empty(content(&digest, BLOB_TYPE, size))
    }

    async fn send_blob(&self) -> Result<Response> {
        let Call { registry, repository, .. } = self;
        let digest = self.item.parse::<Digest>().map_err(invalid)?;
        if registry.listed_size(repository, &digest).is_none() {
            registry.refresh().await?;
        }
        let Some(size) = registry.listed_size(repository, &digest) else { return Err(Error::NoBlob(digest)) };
        self.send(digest, BLOB_TYPE, size).await
    }

    async fn send_manifest(&self) -> Result<Response> {
        let (digest, image) = self.registry.find_image(&self.repository, &self.item).await?;
        let size = image.blobs.get(&digest).copied().unwrap_or_default();
        self.send(digest, &image.media_type, size).await
    }

    /// Streams a blob or manifest, fetching it from another server if needed. Only ranges like `bytes=N-` are honoured.
    async fn send(&self, digest: Digest, media_type: &str, size: u64) -> Result<Response> {
        let range = self.header(RANGE).strip_prefix("bytes=").and_then(|range| range.strip_suffix('-'));
        let offset: u64 = range.and_then(|offset| offset.parse().ok()).unwrap_or(0);
        if offset >= size.max(1) {
            return Err(Error::Range(size));
        }
        self.registry.ensure(&self.repository, &digest, size).await?;
        let (repository, blob_digest) = (self.repository.clone(), digest.clone());
        let reader = self
            .registry
            .blocking(move |registry| registry.blobs.read(&repository, blob_digest, offset))
            .await?;
        let mut response = content(&digest, media_type, size - offset);
        if offset > 0 {
            let range = format!("bytes {offset}-{}/{size}", size - 1);
            response = response.status(StatusCode::PARTIAL_CONTENT).header(CONTENT_RANGE, range);
        }
        response.body(reader.into_body()).map_err(invalid)
    }

    fn send_tags(&self) -> Result<Response> {
        let Call { registry, repository, query, .. } = self;
        let catalog = registry.catalog();
        let last = query.get("last").unwrap_or_default();
        let records = registry.visible(&catalog, repository);
        if records.live().next().is_none() {
            return Err(Error::NoManifest(format!("{HOST}/{repository}")));
        }
        let mut rest = records.tags.iter().filter(|(name, tag)| name.as_str() > last && tag.is_live());
        let count = query.get("n").and_then(|count| count.parse().ok()).unwrap_or(usize::MAX);
        let tags: Vec<&String> = rest.by_ref().take(count).map(|(name, _)| name).collect();
        let mut response = status(StatusCode::OK).header(CONTENT_TYPE, wire::media::JSON);
        // If more tags follow, link to the next page.
        if let Some(last) = rest.next().and(tags.last()) {
            response = response
                .header(LINK, format!("</v2/{repository}/tags/list?n={count}&last={last}>; rel=\"next\""));
        }
        response.body(Body::from(json!({"name": repository, "tags": tags}).to_string())).map_err(invalid)
    }
}
