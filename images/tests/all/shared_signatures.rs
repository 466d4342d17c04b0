//! Parents pass signatures on, and their children verify them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use images::{
    Digest, ImageId, ImageStore, KnownName, NameLookup, Parent, ParentRequest, Resolution, Served, Tracker,
};

use crate::kit::cosign::{Key, SIGNATURE, SigningRegistry};
use crate::kit::layout::{sha256, tiny_image};
use crate::kit::server::{Response, Server};
use crate::kit::{in_memory, pull, pull_error, with_timeout};
use crate::signatures::trusting;

/// Assigns one parent, and resolves every name to one digest.
struct FixedTracker {
    parent: Option<Parent>,
    digest: Digest,
}

impl Tracker for FixedTracker {
    fn login_key(&self) -> Option<Bytes> {
        Some(Bytes::new())
    }

    fn is_serving(&self) -> bool {
        true
    }

    fn find_parent(&self, _: ParentRequest) -> BoxFuture<'_, Option<Parent>> {
        Box::pin(async { self.parent.clone() })
    }

    fn look_up(&self, name: NameLookup) -> BoxFuture<'_, Option<KnownName>> {
        let resolution = Resolution { tag: name.tag, login: String::new(), resolved_at: 0 };
        Box::pin(async {
            Some(KnownName { digest: self.digest.clone(), resolution, agent: "parent".into() })
        })
    }

    fn pull_finished(&self, _: &ImageId) {}
}

fn serve(store: ImageStore, image: ImageId) -> Server {
    let runtime = tokio::runtime::Handle::current();
    Server::start(move |request| {
        let blob = request.path.split(['/', '?']).nth(4).unwrap().parse().unwrap();
        match runtime.block_on(store.serve(image.clone(), blob, 0)) {
            Served::Missing => Response::new(404, ""),
            Served::Waiting => Response::new(503, ""),
            Served::Content { pieces, .. } => {
                Response::new(200, runtime.block_on(pieces.collect::<Vec<_>>()).concat())
            }
        }
    })
}

async fn wait_for_request(server: &Server, blob: &Digest) {
    while server.count(blob.hex()) == 0 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn peers_forward_signatures_during_and_after_their_pull() {
    testkit::require_root();
    let image = tiny_image("shared");
    let digest = image.digest();
    let layer = sha256(&image.layers[0]);
    let gate = Arc::new(tokio::sync::Mutex::new(()));
    let closed = gate.clone().lock_owned().await;
    let held = layer.to_string();
    let registry =
        SigningRegistry::start_with(move |path| drop(path.ends_with(&held).then(|| gate.blocking_lock())));
    let key = Key::generate();
    registry.change(|content| {
        content.push("v1", &image);
        content.attach(&key, &digest, SIGNATURE);
    });
    let name = registry.server.image("shop/web:v1");
    let dirs = [(); 4].map(|()| in_memory());
    let open = async |dir: &Path, key: &Key, parent: Option<&Server>| {
        let store = ImageStore::open(trusting(dir, &registry, key)).await.unwrap();
        let parent = parent.map(|server| Parent {
            address: server.address.parse().unwrap(),
            hostname: "parent".into(),
            ticket: "ticket".into(),
            tls: None,
            is_certified_by_name: false,
        });
        store.set_tracker(Arc::new(FixedTracker { parent, digest: digest.clone() }));
        store
    };
    let first = open(dirs[0].path(), &key, None).await;
    let parent = serve(
        first.clone(),
        ImageId { repository: registry.server.image("shop/web"), digest: digest.clone() },
    );

    let second = open(dirs[1].path(), &key, Some(&parent)).await;
    let child = async {
        wait_for_request(&registry.server, &layer).await;
        let release = async {
            wait_for_request(&parent, &layer).await;
            drop(closed);
        };
        tokio::join!(pull(&second, &name), release).0.unwrap();
    };
    with_timeout("both pulls", Box::pin(async { tokio::join!(pull(&first, &name), child).0 })).await.unwrap();
    assert_eq!(registry.server.count("/referrers/"), 1);

    let other = open(dirs[2].path(), &Key::generate(), Some(&parent)).await;
    let error = pull_error(&other, &name).await;
    assert!(error.ends_with("has no signature by shop.pub; it has 1 by another key"), "{error}");

    registry.change(|content| content.failing = Some(("/", 503)));
    pull(&open(dirs[3].path(), &key, Some(&parent)).await, &name).await.unwrap();
}
