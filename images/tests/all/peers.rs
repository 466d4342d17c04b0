//! One store's side of peer-to-peer distribution: what it serves, what it caches, and when it asks the tracker for a name.
//! The exchange between agents is tested in `integration`.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _};
use images::{
    DockerConfig, ImageId, ImageStore, KnownName, NameLookup, NoProgress, Parent, ParentRequest, PrunePolicy,
    PullOptions, Served, Tracker,
};

use crate::kit::layout::{BuiltImage, sha256, tiny_image};
use crate::kit::server::{Response, Server, valid_response};
use crate::kit::{open, pull, pull_with, with_timeout};

/// The tracker of a cluster without other agents.
#[derive(Default)]
struct Alone {
    lookups: AtomicUsize,
}

impl Tracker for Alone {
    fn login_key(&self) -> Option<Bytes> {
        Some("key".into())
    }

    fn is_serving(&self) -> bool {
        true
    }

    fn find_parent(&self, _: ParentRequest) -> BoxFuture<'_, Option<Parent>> {
        async { None }.boxed()
    }

    fn look_up(&self, _: NameLookup) -> BoxFuture<'_, Option<KnownName>> {
        self.lookups.fetch_add(1, Ordering::Relaxed);
        async { None }.boxed()
    }

    fn pull_finished(&self, _: &ImageId) {}
}

async fn open_with_tracker(root: &Path) -> (ImageStore, Arc<Alone>) {
    let store = open(root).await;
    let tracker = Arc::new(Alone::default());
    store.set_tracker(tracker.clone());
    (store, tracker)
}

/// The content of a blob from an offset on; none if it isn't served.
async fn served(store: &ImageStore, image: &ImageId, blob: &[u8], from: u64) -> Option<Vec<u8>> {
    let Served::Content { pieces, .. } = store.serve(image.clone(), sha256(blob), from).await else {
        return None;
    };
    Some(pieces.collect::<Vec<Bytes>>().await.concat())
}

fn id(server: &Server, repository: &str, image: &BuiltImage) -> ImageId {
    ImageId { repository: server.image(repository), digest: image.digest() }
}

#[tokio::test]
#[ignore = "needs root"]
async fn private_blob_is_not_served_via_another_image_that_lists_it() {
    let image = tiny_image("private");
    let layer = &image.layers[0];
    let served_image = image.clone();
    let server = Server::start(move |request| {
        let is_team = request.path.starts_with("/v2/team/");
        if is_team && request.authorization.is_none() {
            Response::new(401, "").header("WWW-Authenticate", "Basic")
        } else if !is_team && request.path.ends_with(&sha256(&served_image.layers[0]).to_string()) {
            // HEAD fails at once, while GET waits for the error's text, which keeps the pull in progress.
            Response { stall_after: Some(0), ..Response::new(400, "no") }
        } else {
            valid_response(&served_image, request)
        }
    });
    let place = tempfile::tempdir().unwrap();
    let (store, _) = open_with_tracker(place.path()).await;
    let secret = DockerConfig::parse(&format!(r#"{{"auths":{{"{}":{{"auth":"YTph"}}}}}}"#, server.address));
    let options = PullOptions { secret: Some(secret.unwrap()), ..PullOptions::default() };
    store.pull(&store.name(&server.image("team/app")).unwrap(), options, Arc::new(NoProgress)).await.unwrap();
    let private = id(&server, "team/app", &image);
    assert_eq!(served(&store, &private, layer, 5).await.as_deref(), Some(&layer[5..]));
    let shared = store.shared_images(10).unwrap();
    assert!(shared[0].id == private && shared[0].is_complete && !shared[0].resolutions[0].login.is_empty());

    let foreign = id(&server, "copy", &image);
    let requests = async {
        while served(&store, &foreign, &image.config, 0).await.is_none() {
            tokio::task::yield_now().await;
        }
        store.serve(foreign.clone(), sha256(layer), 0).await
    };
    let name = server.image("copy");
    tokio::select! {
        pulled = pull(&store, &name) => panic!("{pulled:?}"),
        answer = with_timeout("the pull offers its documents", requests) => assert!(matches!(answer, Served::Waiting)),
    }
    assert_eq!(served(&store, &foreign, layer, 0).await, None);
}

#[tokio::test]
#[ignore = "needs root"]
async fn cached_blobs_are_evicted_lru_and_before_images() {
    let place = tempfile::tempdir().unwrap();
    let (store, _) = open_with_tracker(place.path()).await;
    let mut all = Vec::new();
    for content in ["one", "two"] {
        let image = tiny_image(content);
        let served = image.clone();
        let server = Server::start(move |request| valid_response(&served, request));
        pull(&store, &server.image("app")).await.unwrap();
        let layer = place.path().join("layers/sha256").join(image.diff_ids[0].hex());
        let blob =
            std::fs::File::open(layer.join(format!("blob-{}", sha256(&image.layers[0]).hex()))).unwrap();
        blob.set_modified(SystemTime::now() - Duration::from_secs(60)).unwrap();
        all.push((id(&server, "app", &image), image.layers[0].clone()));
    }
    let (first, blob) = &all[0];
    assert!(served(&store, first, blob, 0).await.is_some());
    assert_eq!(served(&store, first, &all[1].1, 0).await, None, "a blob of another image");
    let size = blob.len() as u64;
    assert_eq!(store.trim_blobs(size).unwrap(), size);
    let shared = store.shared_images(10).unwrap();
    assert!(shared.len() == 1 && shared[0].id == *first, "{shared:?}");
    assert!(store.verify(false).await.unwrap().problems.is_empty());

    let keep = store.list().unwrap().iter().map(|image| store.name(&image.name).unwrap()).collect();
    let policy = PrunePolicy { keep, ..PrunePolicy::default() };
    store.prune(PrunePolicy { headroom: Some(1.0), ..policy.clone() }).await.unwrap();
    assert!(served(&store, first, blob, 0).await.is_some(), "the headroom spares the blobs of kept images");

    let unneeded = PrunePolicy { headroom: Some(1.0), dry_run: true, ..PrunePolicy::default() };
    assert_eq!(store.prune(unneeded).await.unwrap().partial_bytes, size);

    let report = store.prune(PrunePolicy { bytes: 1, ..policy }).await.unwrap();
    assert_eq!((report.partial_bytes, report.layers), (size, 0));
    assert_eq!(served(&store, first, blob, 0).await, None);
}

#[tokio::test]
async fn tracker_resolves_tags_only_during_a_registry_outage() {
    let place = tempfile::tempdir().unwrap();
    let (store, tracker) = open_with_tracker(place.path()).await;
    for (status, force, is_asked) in [
        (503, false, true),
        (429, false, true),
        (503, true, false),
        (401, false, false),
        (403, false, false),
        (404, false, false),
    ] {
        let server = Server::start(move |_| Response::new(status, ""));
        pull_with(&store, &server.image("app"), force).await.unwrap_err();
        assert_eq!(tracker.lookups.swap(0, Ordering::Relaxed) > 0, is_asked, "{status}, {force}");
    }
}
