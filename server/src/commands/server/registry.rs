//! Connects the image registry to its server: the other servers, the grants, and the images in use.

use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use client::Master;
use cluster::{Handle, Membership};
use coordination::{HostPort, StoreContents};
use image_registry::{BoxFuture, Cluster, Registry, Scope, Uses};
use sdk::http::HttpClient;
use security::access::AccessPolicy;

use super::stores::{Component, Stores};
use crate::history::{Schedulers, Sources, find_image_uses};

/// Opens this server's registry. At its first start beside other servers, it has yet to catch up with them. Blocks.
pub(super) fn open(
    membership: &Membership,
    surroundings: Arc<Surroundings>,
) -> anyhow::Result<Arc<Registry>> {
    let Membership { layout, address, view, .. } = membership;
    let dir = layout.image_registry(&view.id);
    let failure = || format!("failed to open {}", dir.display());
    if view.servers.len() > 1 && view.server(*address).is_some_and(|server| !server.has_started) {
        image_registry::mark_new(&dir).with_context(failure)?;
    }
    Registry::open(&dir, surroundings).with_context(failure)
}

pub(super) struct Surroundings {
    /// Set as soon as the cluster service has started with the registry's routes.
    pub handle: OnceLock<Handle>,
    pub stores: Stores,
}

impl Surroundings {
    /// The current records of a component's store; `None` if they can't be read.
    async fn read(&self, component: Component) -> Option<StoreContents> {
        self.stores.reader(component).await.ok()?.read().await.ok()?
    }
}

impl Sources for Surroundings {
    fn master(&self) -> Option<Master> {
        let leader = self.handle.wait().detector().leader().borrow().clone()?;
        Some(Master::new(self.client(), leader.address))
    }

    fn schedulers(&self) -> BoxFuture<'_, Option<Schedulers>> {
        Box::pin(async {
            let marathon = self.read(Component::Marathon).await?;
            Some(Schedulers { marathon, chronos: self.read(Component::Chronos).await? })
        })
    }
}

impl Cluster for Surroundings {
    fn peers(&self) -> Vec<HostPort> {
        let handle = self.handle.wait();
        handle.peers().into_iter().map(|peer| authority::host_port(peer, handle.ports().cluster)).collect()
    }

    fn client(&self) -> &HttpClient {
        self.handle.wait().client()
    }

    fn policy(&self) -> Option<AccessPolicy> {
        self.handle.wait().current_policy()
    }

    fn team_deleted_at(&self, name: &str) -> Option<i64> {
        let grants =
            self.policy().map(|policy| policy.grants).or_else(|| self.handle.wait().stored_grants())?;
        // 0 means that no deletion is recorded; `None` above, that the grants are unknown.
        Some(grants.deleted_teams.get(name).copied().unwrap_or_default())
    }

    fn uses(&self, scope: Scope) -> BoxFuture<'_, Option<Uses>> {
        Box::pin(find_image_uses(self, scope))
    }
}
