//! The client of a request, and the part of the state that it may see.

use std::ops::Deref;
use std::sync::Arc;

use security::Caller;
use security::access::Rights;
use serving::files::AttachedPaths;
use serving::metrics::{RateLimiter, Snapshot};
use serving::process_api::MesosProcess;

use super::routes::PROCESS;
use super::{Api, ErrorResponse, attached, metrics};
use crate::logic::View;

/// A view, and the client that gets the answer which is made from it.
#[derive(Debug)]
pub(super) struct ClientView {
    view: Arc<View>,
    pub(super) rights: Rights,
}

impl ClientView {
    pub(super) fn new(view: Arc<View>, rights: Rights) -> ClientView {
        ClientView { view, rights }
    }

    /// Narrows the view to what the client may see. The view stays as it is if `filter` returns `None`.
    pub(super) fn visible(self, filter: fn(&View, &Rights) -> Option<View>) -> ClientView {
        ClientView { view: filter(&self.view, &self.rights).map_or(self.view, Arc::new), ..self }
    }
}

impl Deref for ClientView {
    type Target = View;

    fn deref(&self) -> &View {
        &self.view
    }
}

/// The pages that masters have as well, for one client.
pub(super) struct ClientPages<'a> {
    pub(super) api: &'a Api,
    pub(super) caller: &'a Caller,
}

impl MesosProcess for ClientPages<'_> {
    const NAME: &'static str = PROCESS;

    fn flags(&self) -> &[(String, String)] {
        &self.api.about.config.flags
    }

    fn metrics_rate(&self) -> &RateLimiter {
        &self.api.metrics_rate
    }

    async fn metrics(&self) -> Result<Snapshot, ErrorResponse> {
        let view = self.api.view(self.caller).await?;
        Ok(metrics::snapshot(&self.api.about, &view, &self.api.context))
    }

    async fn attached_paths(&self, path: Option<&str>) -> Result<AttachedPaths, ErrorResponse> {
        match path {
            Some(path) => attached::find(self.api, path, self.caller).await,
            None => attached::all(self.api, self.caller).await,
        }
    }
}
