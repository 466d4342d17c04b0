//! Peer-to-peer image distribution: agents download blobs from each other, also while the sender is still downloading.
//!
//! The registry decides who may have an image and what a tag means. Other agents only carry bytes, which are verified
//! like those of a registry. A [`Tracker`] assigns each pull a *parent*: an agent that has the image, or asked for it
//! earlier. Only while the registry is down does the tracker also say what a name means. For a digest that the
//! registry refuses or lacks, it says whether the app has pulled that before.

mod body;
mod connection;
mod offer;
mod serve;
mod source;
mod transfer;

pub use serve::Served;

pub(crate) use offer::Offer;
pub(crate) use serve::{recheck, serve};
pub(crate) use source::PeerSource;

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;
use crate::manifest::Platform;
use crate::reference::RegistryRef;
use transfer::Transfer;

/// The request header with the ticket that opens an image's blobs at a parent.
pub const TICKET_HEADER: &str = "tepui-ticket";

/// An image in a repository.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ImageId {
    /// Registry and repository in their canonical form, without a tag.
    pub repository: String,
    /// Digest of the document that a name refers to: an index, or the manifest itself.
    pub digest: Digest,
}

/// Records that the registry has granted access to an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolution {
    /// The tag that referred to the image; empty if it was requested by digest.
    pub tag: String,
    /// Fingerprint of the credentials; empty for anonymous access.
    pub login: String,
    /// Seconds since 1970.
    pub resolved_at: u64,
}

/// An image of which this store can serve layers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedImage {
    /// Repository and digest.
    pub id: ImageId,
    /// Whether the blobs of all its layers are cached.
    pub is_complete: bool,
    /// Newest first.
    pub resolutions: Vec<Resolution>,
    /// Identify the [apps](crate::PullOptions::app) that have pulled it.
    pub app_grants: BTreeSet<String>,
}

/// An agent to download an image from.
#[derive(Debug, Clone)]
pub struct Parent {
    /// Its HTTP API.
    pub address: SocketAddr,
    /// Its host name, for messages.
    pub hostname: String,
    /// Opens the image's blobs at this agent.
    pub ticket: String,
    /// None for plain HTTP.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// Whether its certificate is for the host name rather than the address.
    pub is_certified_by_name: bool,
}

/// A pull's request for a parent.
#[derive(Debug, Clone)]
pub struct ParentRequest {
    /// The image that is being pulled.
    pub image: ImageId,
    /// Whether the registry required credentials for it.
    pub is_private: bool,
    /// Parents that have failed.
    pub not_from: Vec<SocketAddr>,
}

/// A question about a name that its registry doesn't resolve.
#[derive(Debug, Clone)]
pub struct NameLookup {
    /// As in [`ImageId`].
    pub repository: String,
    /// Empty if the name has a digest.
    pub tag: String,
    /// The digest in the name, if any.
    pub digest: Option<Digest>,
    /// Fingerprints of the credentials that the pull would send to the registry and its mirrors, and its app's grant.
    pub logins: Vec<String>,
}

/// What a name meant when another agent last resolved it.
#[derive(Debug, Clone)]
pub struct KnownName {
    /// As in [`ImageId`].
    pub digest: Digest,
    /// The registry's answer to that agent.
    pub resolution: Resolution,
    /// That agent's host name.
    pub agent: String,
}

/// Knows which agent has or pulls which image. Its answers must come within seconds.
pub trait Tracker: Send + Sync {
    /// The cluster's key for fingerprints of credentials, which is empty if there is none. `None` while the tracker is
    /// unavailable: pulls then use only registries.
    fn login_key(&self) -> Option<Bytes>;

    /// Whether this store caches blobs and serves them.
    fn is_serving(&self) -> bool;

    /// Assigns a parent; `None` stands for the registry.
    fn find_parent(&self, request: ParentRequest) -> BoxFuture<'_, Option<Parent>>;

    /// The newest resolution of a name that was anonymous or used one of the given credentials. Otherwise a
    /// matching grant, as a resolution with that login.
    fn look_up(&self, name: NameLookup) -> BoxFuture<'_, Option<KnownName>>;

    /// Reports that the last pull of an image has finished, failed or was cancelled.
    fn pull_finished(&self, image: &ImageId);

    /// Reports that a stored image was granted to another app.
    fn grants_changed(&self) {}
}

/// Compressed bytes of layers, since the store was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Received from registries and mirrors.
    pub from_registries: u64,
    /// Received from other agents.
    pub from_agents: u64,
    /// Sent to other agents.
    pub to_agents: u64,
}

/// The platform for which this host pulls images, such as `linux/amd64`.
pub fn host_platform() -> String {
    Platform::host().to_string()
}

/// A store's part in the distribution.
#[derive(Default)]
pub(crate) struct Peers {
    pub(crate) tracker: OnceLock<Arc<dyn Tracker>>,
    /// Images that are being pulled.
    transfers: Mutex<HashMap<ImageId, Weak<Transfer>>>,
    from_registries: AtomicU64,
    from_agents: AtomicU64,
    to_agents: AtomicU64,
}

impl Peers {
    pub(crate) fn count_received(&self, bytes: u64, is_from_agent: bool) {
        let counter = if is_from_agent { &self.from_agents } else { &self.from_registries };
        counter.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn traffic(&self) -> Traffic {
        Traffic {
            from_registries: self.from_registries.load(Ordering::Relaxed),
            from_agents: self.from_agents.load(Ordering::Relaxed),
            to_agents: self.to_agents.load(Ordering::Relaxed),
        }
    }
}

/// The name under which an image's signature is served beside its blobs. No content has this digest.
pub(crate) fn signature_blob() -> Digest {
    format!("sha256:{}", "0".repeat(64)).parse().expect("64 zeros are a valid digest")
}

/// The repository of a name, as in [`ImageId`].
pub(crate) fn repository_of(name: &RegistryRef) -> String {
    format!("{}/{}", name.registry, name.repository)
}
