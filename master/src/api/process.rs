//! Metrics, flags and files of this master, for the pages and calls that agents have as well.

use std::sync::Arc;

use http::StatusCode;
use serving::clock;
use serving::files::AttachedPaths;
use serving::metrics::{PROMETHEUS, RateLimiter, Snapshot};
use serving::process_api::MesosProcess;

use super::{Api, ErrorResponse, HttpResult, blocking, with_type};
use crate::metrics::{self, MetricInputs};
use crate::server_info::ServerInfo;
use crate::view::View;

impl MesosProcess for Api {
    const NAME: &'static str = "master";

    fn flags(&self) -> &[(String, String)] {
        &self.about.config.flags
    }

    fn metrics_rate(&self) -> &RateLimiter {
        &self.metrics_rate
    }

    /// Cluster metrics are included only while this master leads.
    async fn metrics(&self) -> Result<Snapshot, ErrorResponse> {
        let inputs = MetricInputs {
            now: clock::now(),
            is_leading: *self.leading.borrow(),
            queued: self.handle.queued(),
            cache_hits: self.cache.hits(),
            service_metrics: Arc::clone(self.handle.service_metrics()),
        };
        if !inputs.is_leading {
            return Ok(metrics::snapshot(&self.about, &inputs, None));
        }
        let work = move |about: &ServerInfo, view: &View| metrics::snapshot(about, &inputs, Some(view));
        // Keeps the snapshot and drops the encoder's permit.
        Ok(self.read_view(&self.small_encoders, work).await?.1)
    }

    async fn attached_paths(&self, _path: Option<&str>) -> Result<AttachedPaths, ErrorResponse> {
        let about = self.about.clone();
        blocking(move || about.files()).await
    }
}

/// Handles `/metrics`, for Prometheus.
pub async fn prometheus(api: &Api) -> HttpResult {
    let text = api.metrics().await?.prometheus(metrics::DESCRIPTIONS);
    Ok(with_type(StatusCode::OK, PROMETHEUS, text.into()))
}
