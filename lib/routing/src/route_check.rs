//! `POST /ingress/check` of a gateway: what its ingress does with the routes in some labels, or would do with them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub const ROUTE_CHECK_PATH: &str = "/ingress/check";

/// The request. The response is a list of [`CheckedRoute`]s.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RouteCheck {
    /// The path of an app or pod, which need not exist.
    pub app: String,
    /// The labels of one of its tasks.
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedRoute {
    /// `shop.example/api` or `port 10000`.
    pub name: String,
    /// The route is also for HTTPS, and has a valid certificate other than one of the cluster's CA.
    #[serde(default)]
    pub has_certificate: bool,
    #[serde(flatten)]
    pub state: RouteState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum RouteState {
    /// The route is open, and its instances accept the ingress' connections.
    Answering,
    /// The ingress serves it once the app works.
    Silent { cause: String },
    /// It leads to another app, which is named if the user may see it.
    Taken { app: Option<String> },
    /// The port is not in `--ingress_tcp_ports`.
    PortNotAllowed { has_host_name: bool },
    /// Another program listens on the port.
    PortInUse,
    /// The route is not for this ingress, which has this `--ingress_group`.
    OtherGroup { group: String },
    /// The ingress has no port for HTTP or HTTPS.
    NoListener,
}
