//! The image registry of `tepui dev`, at the master's port. Like the other servers, it has no authentication.

use std::sync::{Arc, OnceLock};

use client::Master;
use coordination::{FencedStore as _, FileStore, HostPort};
use image_registry::{BoxFuture, Cluster, Scope, Uses};
use sdk::http::HttpClient;
use security::access::AccessPolicy;

use crate::history::{self, Schedulers};

#[derive(Default)]
pub(super) struct Surroundings {
    client: HttpClient,
    /// Set once the master has started.
    pub sources: OnceLock<Sources>,
}

/// Where the uses of images are.
#[derive(Clone)]
pub(super) struct Sources {
    pub master: HostPort,
    pub marathon: Arc<FileStore>,
    pub chronos: Arc<FileStore>,
}

impl Sources {
    pub fn open(work: &std::path::Path, master: HostPort) -> Result<Sources, coordination::FencedStoreError> {
        let open = |name: &str| FileStore::open(&work.join(format!("{name}/{name}.redb"))).map(Arc::new);
        Ok(Sources { master, marathon: open("marathon")?, chronos: open("chronos")? })
    }
}

impl Cluster for Surroundings {
    fn peers(&self) -> Vec<HostPort> {
        Vec::new()
    }

    fn client(&self) -> &HttpClient {
        &self.client
    }

    fn policy(&self) -> Option<AccessPolicy> {
        Some(AccessPolicy::default())
    }

    fn team_deleted_at(&self, _: &str) -> Option<i64> {
        Some(0)
    }

    fn uses(&self, scope: Scope) -> BoxFuture<'_, Option<Uses>> {
        Box::pin(history::find_image_uses(self, scope))
    }
}

impl history::Sources for Surroundings {
    fn master(&self) -> Option<Master> {
        Some(Master::new(&self.client, self.sources.get()?.master.clone()))
    }

    fn schedulers(&self) -> BoxFuture<'_, Option<Schedulers>> {
        Box::pin(async {
            let sources = self.sources.get()?;
            let marathon = sources.marathon.share().read().await.ok()??;
            Some(Schedulers { marathon, chronos: sources.chronos.share().read().await.ok()?? })
        })
    }
}
