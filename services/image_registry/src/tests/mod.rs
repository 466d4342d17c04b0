//! Registries that talk to each other over the loopback interface.

use std::time::Instant;

use axum::Extension;
use http::{Method, StatusCode};
use http_client::{HttpRequest, HttpResponse};
use model::cluster_images::{LIST_PATH, MISSING_PATH, PRUNE_PATH, QUOTA_PATH};
use serde_json::json;
use serving::{HttpFlags, HttpServer, HttpSettings};

use super::*;

mod catch_up;
mod compression;
mod history;
mod viewers;

#[derive(Default)]
struct Surroundings {
    peers: Mutex<Vec<HostPort>>,
    client: HttpClient,
    uses: Mutex<Option<Uses>>,
    team_deleted_at: Mutex<i64>,
    policy: Mutex<Option<AccessPolicy>>,
}

impl Cluster for Surroundings {
    fn peers(&self) -> Vec<HostPort> {
        lock(&self.peers).clone()
    }

    fn client(&self) -> &HttpClient {
        &self.client
    }

    fn policy(&self) -> Option<AccessPolicy> {
        lock(&self.policy).clone()
    }

    fn team_deleted_at(&self, _: &str) -> Option<i64> {
        Some(*lock(&self.team_deleted_at))
    }

    fn uses(&self, _: Scope) -> BoxFuture<'_, Option<Uses>> {
        Box::pin(std::future::ready(lock(&self.uses).clone()))
    }
}

struct Server {
    registry: Arc<Registry>,
    cluster: Arc<Surroundings>,
    http: HttpServer,
    dir: tempfile::TempDir,
}

fn digest(content: &str) -> Digest {
    Digest::of(Algorithm::Sha256, content.as_bytes())
}

fn manifest(blob: &str) -> String {
    let config = json!({"digest": digest(blob), "size": blob.len()});
    json!({"mediaType": "application/vnd.oci.image.manifest.v1+json", "config": config}).to_string()
}

fn connect(servers: &[&Server]) {
    for server in servers {
        let all = servers.iter().map(|other| other.address());
        *lock(&server.cluster.peers) = all.filter(|other| *other != server.address()).collect();
    }
}

#[track_caller]
fn assert_says(response: &HttpResponse, words: &str) {
    assert!(response.message().contains(words), "{} {}", response.status, response.message());
}

impl Server {
    fn start() -> Server {
        Server::start_in(tempfile::tempdir().unwrap())
    }

    fn start_in(dir: tempfile::TempDir) -> Server {
        let cluster = Arc::new(Surroundings::default());
        let registry = Registry::open(dir.path(), cluster.clone()).unwrap();
        let caller = Caller { principal: Some(SERVER_PRINCIPAL.to_owned()), ..Caller::default() };
        let settings = HttpSettings::from_flags(&HttpFlags::default(), 0, "test").unwrap();
        let http = HttpServer::start(settings, registry.routes().layer(Extension(caller))).unwrap();
        Server { registry, cluster, http, dir }
    }

    fn address(&self) -> HostPort {
        HostPort { host: "127.0.0.1".to_owned(), port: self.http.address().port() }
    }

    /// A relative path is below the repository `shop/web`.
    async fn send(&self, method: Method, path: &str, body: &str) -> HttpResponse {
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/v2/shop/web/{path}") };
        let request = HttpRequest { method, body: body.to_owned().into(), ..HttpRequest::get(path) };
        Box::pin(HttpClient::new().send_request(&self.address(), &request)).await.unwrap()
    }

    async fn upload(&self, blob: &str) -> HttpResponse {
        self.send(Method::POST, &format!("blobs/uploads/?digest={}", digest(blob)), blob).await
    }

    async fn push(&self, tag: &str, blob: &str) -> HttpResponse {
        assert_eq!(self.upload(blob).await.status, StatusCode::CREATED);
        self.send(Method::PUT, &format!("manifests/{tag}"), &manifest(blob)).await
    }

    async fn serves(&self, blob: &str) -> bool {
        self.send(Method::GET, &format!("blobs/{}", digest(blob)), "").await.body == blob.as_bytes()
    }

    fn file(&self, blob: &str) -> PathBuf {
        self.registry.blobs.path(&"shop/web".parse::<Repository>().unwrap(), &digest(blob))
    }

    fn run(&self, blob: &str) {
        let mut uses = Uses::default();
        let task = json!({"image": format!("tepui.internal/shop/web@{}", digest(&manifest(blob)))});
        uses.scan("a task", task.to_string().as_bytes());
        *lock(&self.cluster.uses) = Some(uses);
    }
}

#[tokio::test]
async fn acknowledged_push_survives_its_server_and_a_minority_only_serves() {
    let [a, b, c] = [(); 3].map(|()| Server::start());
    connect(&[&a, &b, &c]);
    assert_eq!(a.push("1", "one").await.status, StatusCode::CREATED);
    a.http.stop().await;
    assert!(b.serves("one").await && c.serves("one").await);
    assert_eq!(b.push("1", "two").await.status, StatusCode::CREATED);
    assert_eq!(c.send(Method::GET, "manifests/1", "").await.message(), manifest("two"));
    assert!(c.serves("two").await);
    b.http.stop().await;
    assert_says(&c.push("1", "three").await, "majority");
    let by_digest = format!("manifests/{}", digest(&manifest("two")));
    assert_eq!(c.send(Method::GET, &by_digest, "").await.message(), manifest("two"));
    assert!(c.serves("two").await);
}

#[tokio::test]
async fn new_server_catches_up_and_replaces_a_damaged_blob() {
    let [a, b] = [(); 2].map(|()| Server::start());
    a.push("1", "one").await;
    connect(&[&a, &b]);
    b.registry.refresh().await.unwrap();
    assert_eq!(b.registry.missing().await, ["tepui.internal/shop/web:1"]);
    assert!(b.registry.repair().await.is_none() && b.registry.missing().await.is_empty());
    fs::write(a.file("one"), "owl").unwrap();
    let request = HttpRequest::get(format!("/v2/shop/web/blobs/{}", digest("one")));
    assert!(HttpClient::new().send_request(&a.address(), &request).await.is_err());
    assert!(a.serves("one").await);
}

#[tokio::test]
async fn collection_keeps_what_is_tagged_used_unknown_or_being_pushed() {
    let server = Server::start();
    for blob in ["unused", "found", "used", "tagged"] {
        server.push("1", blob).await;
        fs::File::open(server.file(blob)).unwrap().set_modified(UNIX_EPOCH).unwrap();
    }
    let later = now() + 8 * DAY;
    server.registry.merge(Catalog { uptime: 8 * DAY, ..Catalog::default() }).await.unwrap();
    assert!(!server.registry.collect(later).await, "the schedulers' records can't be read");
    server.run("used");
    assert!(server.registry.collect(now()).await && server.serves("unused").await);

    let found = server.send(Method::HEAD, &format!("blobs/{}", digest("found")), "").await;
    assert_eq!(found.status, StatusCode::OK);
    let garbage = server.registry.catalog().garbage(&Uses::default(), later, |_, _| false);
    assert!(server.registry.collect(later).await);
    server.registry.sweep(now(), None).await.unwrap();
    assert!(!server.file("unused").exists() && server.serves("used").await && server.serves("tagged").await);
    assert_eq!(server.send(Method::PUT, "manifests/2", &manifest("found")).await.status, StatusCode::CREATED);
    // The collection of another server arrives after the push.
    server.registry.merge(garbage).await.unwrap();
    assert!(server.serves("found").await);
}

#[tokio::test]
async fn restored_server_names_its_missing_images_until_they_are_pushed() {
    let lost = Server::start();
    lost.push("1", "one").await;
    let dir = tempfile::tempdir().unwrap();
    restore(dir.path(), read_catalog(lost.dir.path()).unwrap()).unwrap();
    let server = Server::start_in(dir);
    assert!(server.registry.catalog().is_paused(now() + 6 * DAY));
    assert_says(&server.send(Method::GET, MISSING_PATH, "").await, r#"["tepui.internal/shop/web:1"]"#);
    let why = server.registry.repair().await.unwrap();
    let problems = crate::upkeep::describe(&server.registry.missing().await, &why);
    assert_eq!(problems[0].path.as_deref(), Some("/shop"));
    server.registry.merge(Catalog { backed_up: now(), ..Catalog::default() }).await.unwrap();
    let list: serde_json::Value =
        serde_json::from_slice(&server.send(Method::GET, LIST_PATH, "").await.body).unwrap();
    assert_eq!(list["images"][0]["is_backed_up"], false);
    assert_eq!(server.send(Method::HEAD, "manifests/1", "").await.status, StatusCode::NOT_FOUND);
    server.push("1", "one").await;
    assert!(server.registry.missing().await.is_empty());
}

#[tokio::test]
async fn quota_counts_unfinished_uploads_and_is_freed_by_a_removal() {
    let server = Server::start();
    let [first, second] = ["1", "2"].map(|letter| letter.repeat(600 << 10));
    server.send(Method::POST, QUOTA_PATH, r#"{"path": "/shop", "bytes": 1048576}"#).await;
    assert_eq!(server.send(Method::POST, "blobs/uploads/", &first).await.status, StatusCode::ACCEPTED);
    assert_says(&server.upload(&first).await, "quota of 1MB");
    server.registry.expire_uploads(Instant::now() + uploads::UPLOAD_TIMEOUT);
    server.push("1", &first).await;
    assert_says(&server.upload(&second).await, "quota of 1MB");
    server.run(&first);
    assert_says(&server.send(Method::DELETE, "manifests/1", "").await, "a task uses");
    server.run("other");
    server.send(Method::DELETE, "manifests/1", "").await;
    assert_eq!(server.push("2", &second).await.status, StatusCode::CREATED);
}

#[tokio::test]
async fn digest_must_be_right_and_opens_no_other_directory() {
    let server = Server::start();
    let blob = digest("one");
    assert_says(
        &server.send(Method::POST, &format!("blobs/uploads/?digest={blob}"), "two").await,
        "DIGEST_INVALID",
    );
    assert!(!server.file("one").exists());
    server.push("1", "one").await;
    for other in ["/v2/lab/web", "/v2/shop/blog/web"] {
        let mount = format!("{other}/blobs/uploads/?mount={blob}&from=shop/web");
        assert_eq!(server.send(Method::POST, &mount, "").await.status, StatusCode::ACCEPTED);
        assert_says(&server.send(Method::GET, &format!("{other}/blobs/{blob}"), "").await, "BLOB_UNKNOWN");
        assert_says(
            &server.send(Method::PUT, &format!("{other}/manifests/1"), &manifest("one")).await,
            "not uploaded",
        );
    }
    assert_says(&server.send(Method::GET, "/hosts/v2/shop/web/manifests/1", "").await, "only hosts");
}

#[tokio::test]
async fn referrers_and_the_catalog_are_not_found() {
    let server = Server::start();
    server.push("1", "one").await;
    for path in [format!("referrers/{}", digest(&manifest("one"))), "/v2/_catalog".to_owned()] {
        assert_eq!(server.send(Method::GET, &path, "").await.status, StatusCode::NOT_FOUND, "{path}");
    }
}

#[tokio::test]
async fn pushes_to_several_servers_share_one_quota() {
    let [a, b, c] = [(); 3].map(|()| Server::start());
    connect(&[&a, &b, &c]);
    let [first, second] = ["1", "2"].map(|letter| letter.repeat(600 << 10));
    a.send(Method::POST, QUOTA_PATH, r#"{"path": "/shop", "bytes": 1048576}"#).await;
    // All uploads end before any blob is copied.
    for (server, blob) in [(&a, &first), (&b, &second)] {
        assert_eq!(server.upload(blob).await.status, StatusCode::CREATED);
        assert_eq!(server.upload(&manifest(blob)).await.status, StatusCode::CREATED);
    }
    assert_eq!(a.send(Method::PUT, "manifests/1", &manifest(&first)).await.status, StatusCode::CREATED);
    assert_says(&b.send(Method::PUT, "manifests/1", &manifest(&second)).await, "quota of 1MB");
    assert_eq!(c.send(Method::GET, "manifests/1", "").await.message(), manifest(&first));
    b.registry.sweep(now(), None).await.unwrap();
    assert!(!b.file(&second).exists());
}

#[tokio::test]
async fn prune_keeps_used_and_tagged_images_and_other_paths() {
    let server = Server::start();
    for (tag, blob) in [("2", "tagged"), ("1", "old"), ("1", "used"), ("1", "newest")] {
        server.push(tag, blob).await;
    }
    server.upload("stray").await;
    let left_after = async |request: serde_json::Value| {
        server.send(Method::POST, PRUNE_PATH, &request.to_string()).await;
        Vec::from_iter(
            ["old", "stray", "tagged", "used"].into_iter().filter(|blob| server.file(blob).exists()),
        )
    };
    assert_eq!(left_after(json!({"path": "/shop"})).await.len(), 4, "the uses are unknown");
    let pinned = json!({"image": "tepui.internal/shop/web:1", "digest": digest(&manifest("used"))});
    lock(&server.cluster.uses).get_or_insert_default().scan("an app", pinned.to_string().as_bytes());
    assert_eq!(left_after(json!({"path": "/shop", "dry_run": true})).await.len(), 4);
    assert_eq!(left_after(json!({"path": "/sho"})).await.len(), 4);
    assert_eq!(left_after(json!({"path": "/shop"})).await, ["tagged", "used"]);
    assert_eq!(left_after(json!({"path": "/", "all": true})).await, ["used"]);
    assert!(server.serves("newest").await);
}

#[tokio::test]
async fn later_team_of_the_same_name_gets_nothing_from_any_server() {
    let [a, b] = [(); 2].map(|()| Server::start());
    a.push("1", "one").await;
    let deleted = now();
    // The new server copies the image before it learns of the deletion.
    connect(&[&a, &b]);
    assert!(b.serves("one").await);
    for server in [&a, &b] {
        *lock(&server.cluster.team_deleted_at) = deleted;
        for path in ["tags/list", "manifests/1", &format!("blobs/{}", digest("one"))] {
            assert_eq!(server.send(Method::GET, path, "").await.status, StatusCode::NOT_FOUND, "{path}");
        }
        assert_says(&server.send(Method::PUT, "manifests/2", &manifest("one")).await, "not uploaded");
        assert_eq!(server.registry.quota("/shop").unwrap().used, 0);
    }
    assert_eq!(b.push("2", &manifest("one")).await.status, StatusCode::CREATED);
    assert!(!b.serves("one").await, "a manifest as a layer revives nothing");
    assert_eq!(b.push("3", "one").await.status, StatusCode::CREATED);
    assert_says(&a.send(Method::GET, "tags/list", "").await, r#"["2","3"]"#);
}

#[tokio::test]
async fn unused_registry_writes_nothing() {
    let [a, b] = [(); 2].map(|()| Server::start());
    connect(&[&a, &b]);
    a.registry.refresh().await.unwrap();
    assert!(a.registry.collect(now()).await);
    a.registry.sweep(now(), None).await.unwrap();
    assert_eq!(fs::read_dir(a.dir.path()).unwrap().count(), 0);
}
