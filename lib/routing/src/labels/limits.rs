//! Limits on one app's labels. Hosts multiply with paths and routers share middlewares, so short labels can
//! describe a huge table.

use std::collections::BTreeMap;

use super::{Exposure, Exposures, RouteOptions, marathon_lb, traefik, with_prefix};

/// Maximum total size of the ingress labels' keys and values.
const MAX_LABEL_BYTES: usize = 64 << 10;
/// Maximum number of host and path combinations, and of ports.
pub const MAX_ROUTES: usize = 1000;
/// Maximum number of Traefik routers and frontends.
pub(super) const MAX_ROUTERS: usize = 100;
/// Maximum total size of the routes, each with its path and options.
const MAX_ROUTE_BYTES: usize = 512 << 10;
/// Approximate bytes of an item in a list, besides its text.
const ITEM_BYTES: usize = 24;

/// The message if the labels are too long.
pub(super) fn check_length(labels: &BTreeMap<String, String>) -> Option<String> {
    let prefixes = [marathon_lb::PREFIX, marathon_lb::SERVICE_PORTS, traefik::PREFIX];
    let routing_labels = prefixes.into_iter().flat_map(|prefix| with_prefix(labels, prefix));
    let length: usize = routing_labels.map(|(key, value)| key.len() + value.len()).sum();
    (length > MAX_LABEL_BYTES).then(|| {
        format!("the ingress labels have {length} bytes, and an app may have {MAX_LABEL_BYTES}; shorten them")
    })
}

impl Exposures {
    /// Number of combinations of a host name and a path, and of ports.
    pub fn routes(&self) -> usize {
        self.http.iter().map(Exposure::routes).sum::<usize>() + self.tcp.len()
    }

    /// Adds an exposure, or sets `excess`.
    pub(super) fn add(&mut self, exposure: Exposure) {
        if self.routes() + exposure.routes() > MAX_ROUTES {
            self.exceed(MAX_ROUTES, "routes (host names times paths)");
            return;
        }
        self.http.push(exposure);
        if self.http.iter().map(Exposure::bytes).sum::<usize>() > MAX_ROUTE_BYTES {
            self.exceed(MAX_ROUTE_BYTES, "bytes of routes (each with its path and options)");
        }
    }

    /// Records in `excess` that the labels exceed a limit. Only the first such message is kept.
    pub(super) fn exceed(&mut self, limit: usize, unit: &str) {
        self.excess.get_or_insert_with(|| {
            format!("the ingress labels ask for more than {limit} {unit}, the limit of an app; use wildcards or shorter lists")
        });
    }
}

impl Exposure {
    fn routes(&self) -> usize {
        self.hosts.len() * self.paths.len()
    }

    fn bytes(&self) -> usize {
        self.hosts.len() * self.paths.iter().map(|path| path.text().len()).sum::<usize>()
            + self.options.bytes()
    }
}

impl RouteOptions {
    fn bytes(&self) -> usize {
        let edits = self.request_headers.iter().chain(&self.response_headers);
        let texts = edits.flat_map(|edit| [&edit.name, &edit.value]).chain(&self.stripped);
        let types =
            self.compression.iter().flat_map(|options| options.excluded.iter().chain(&options.included));
        // Routes share the content of their middlewares.
        let items = self.allowed.len() + self.middlewares.len();
        texts.chain(types).map(|text| text.len() + ITEM_BYTES).sum::<usize>() + items * ITEM_BYTES
    }
}
