//! Request and response of the master's `POST /images/pull`, which pulls an image on agents ahead of their tasks.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::overview::or_default;

/// The master's route.
pub const ROUTE: &str = "/images/pull";
/// The entry of `agents` that selects all registered agents.
pub const ALL_AGENTS: &str = "all";
/// The label with which an app or a service turns digests off.
pub const PIN_LABEL: &str = "TEPUI_PIN_IMAGES";
/// The field of an app or pod with its [`ResolvedImages`]. Responses have it only on request.
pub const RESOLVED_FIELD: &str = "resolvedImages";
/// Maximum number of unfinished pulls of one top-level path, in the master and on each agent.
pub const MAX_PULLS: usize = 1000;

/// State of a pull on one agent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PullState {
    /// The pull is in progress.
    #[default]
    Pulling,
    /// The image is in the agent's store. Reported once: the next request starts another pull.
    Present,
    /// The pull has failed. Reported once, too.
    Failed,
    /// The agent is unknown, disconnected or silent.
    Unreachable,
    /// The agent's version pulls images only for tasks.
    #[serde(other)]
    Unsupported,
}

crate::answers! {
    /// A request, which the client repeats for the agents that are still pulling.
    #[derive(PartialEq, Eq)]
    struct PullRequest {
        /// The name as in a task.
        image: String,
        /// Whether agents ask the registry even if they have the image.
        force: bool,
        /// Path of the secret with the registry credentials.
        secret: Option<String>,
        /// The path whose permissions, secrets and workload policy apply.
        path: String,
        /// Ids or host names, or [`ALL_AGENTS`]. Without any, the response has only the holders.
        agents: Vec<String>,
        /// Whether the name is only resolved, by one of `agents` if possible. The response is a [`Resolution`].
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        resolve_only: bool,
        /// Whether that agent reports its own copy of the tag, and asks the registry only if it has none.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        prefer_stored: bool,
    }

    /// The response to a request with `resolve_only`.
    struct Resolution {
        image: Option<ImageInfo>,
        /// Why there is no image, or why it is an agent's copy instead of the registry's. Empty if no agent can
        /// resolve names.
        message: String,
        /// Whether the registry gave no answer, as opposed to a refusal.
        is_outage: bool,
        /// Whether the time for the lookup ran out. A pull waits longer.
        is_timeout: bool,
        /// Whether the registry wants other credentials.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        is_unauthorized: bool,
    }

    /// The state of the pull at the time of the request.
    struct PullResponse {
        agents: Vec<AgentPull>,
        /// Ids of other agents that have an image of this name.
        holders: Vec<String>,
    }

    /// The pull on one agent.
    struct AgentPull {
        id: String,
        hostname: String,
        state: PullState,
        /// Bytes downloaded so far.
        bytes: u64,
        /// Size of the layers that the agent lacked; 0 while that is unknown.
        total_bytes: u64,
        /// Why the agent doesn't get the image.
        #[serde(skip_serializing_if = "String::is_empty")]
        message: String,
        /// Whether that is the lack of valid credentials.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        is_unauthorized: bool,
        /// Host of the agent that sent the layers; empty for the registry.
        #[serde(skip_serializing_if = "String::is_empty")]
        source: String,
    }

    /// Progress of the pull of one image on several agents.
    struct PullSummary {
        image: String,
        /// Number of agents that don't have the image yet.
        waiting: usize,
        agents: usize,
        /// Mean progress of the waiting agents.
        percent: u64,
    }
}

/// The image that a name refers to, and what its configuration declares.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageInfo {
    /// Of its index, or else of its manifest. Empty for an image that isn't pinned.
    pub digest: String,
    /// Such as `linux/amd64`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub platform: String,
    /// VOLUME.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// HEALTHCHECK.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<ImageHealthcheck>,
    /// STOPSIGNAL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<String>,
    /// The lowest TCP ports of EXPOSE, sorted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<u16>,
}

/// An image's HEALTHCHECK as Docker stores it: times are nanoseconds, and 0 means the default.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[allow(missing_docs)]
pub struct ImageHealthcheck {
    /// `NONE`, or `CMD` or `CMD-SHELL` with the command.
    pub test: Vec<String>,
    pub interval: u64,
    pub timeout: u64,
    pub start_period: u64,
    pub start_interval: u64,
    pub retries: u32,
}

impl ImageInfo {
    /// Maximum size of its JSON.
    pub const MAX_BYTES: usize = 32 * 1024;

    /// Appends this image's digest to `name`, as `repository:tag@digest`. A name that can't be pinned is returned unchanged.
    pub fn pin(&self, name: &str) -> String {
        if self.digest.is_empty() || !is_tag(name) {
            return name.to_owned();
        }
        // A colon before the last slash belongs to the registry's port.
        let has_tag = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
        format!("{name}{}@{}", if has_tag { "" } else { ":latest" }, self.digest)
    }
}

/// The images of a definition, by their names in it.
pub type ResolvedImages = BTreeMap<String, ImageInfo>;

/// The image that a workload gets after a [`Resolution`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ImageChoice {
    /// None if nothing is known.
    pub image: Option<ImageInfo>,
    /// Whether it differs from a current image.
    pub is_moved: bool,
    /// Whether the registry or the agent has refused the name.
    pub is_refused: bool,
    /// A sentence for the user.
    pub warning: Option<String>,
}

impl Resolution {
    /// Chooses between the resolved image and the workload's `current` image of that name. Only an answer of the registry,
    /// which has an empty `message`, replaces the current image; an agent's stored copy doesn't.
    pub fn choose(self, name: &str, current: Option<ImageInfo>) -> ImageChoice {
        let Resolution { image, message, is_outage, .. } = self;
        let is_refused = image.is_none() && !message.is_empty() && !is_outage;
        let digest_differs =
            image.as_ref().zip(current.as_ref()).is_some_and(|(new, old)| new.digest != old.digest);
        let is_moved = digest_differs && message.is_empty();
        let image = if is_moved { image } else { current.or(image) };
        let warning = (!message.is_empty()).then(|| match &image {
            Some(image) if !is_refused => {
                format!("using {}, which may be outdated: {message}", image.pin(name))
            }
            _ => format!("can't look up the image {name}: {message}"),
        });
        ImageChoice { image, is_moved, is_refused, warning }
    }
}

/// Whether a name refers to a tag in a registry, which can move.
pub fn is_tag(name: &str) -> bool {
    !is_local(name) && !name.contains('@')
}

/// Whether a name is that of a file on the agent.
pub fn is_local(name: &str) -> bool {
    ["oci:", "oci-archive:", "docker-archive:"].iter().any(|prefix| name.starts_with(prefix))
}

/// Whether a fetched file may put a Docker configuration into the sandbox, by its URI and `output_file`.
pub fn may_hold_credentials(uri: &str, output_file: Option<&str>) -> bool {
    const ENDS: [&str; 10] =
        [".dockercfg", ".docker/config.json", ".tar", ".tgz", ".gz", ".tbz2", ".bz2", ".txz", ".xz", ".zip"];
    output_file.into_iter().chain([uri]).any(|name| ENDS.iter().any(|end| name.trim().ends_with(end)))
}

/// A name without its digest.
pub fn unpinned(name: &str) -> &str {
    match name.split_once('@') {
        Some((without_digest, _)) if !is_local(name) => without_digest,
        _ => name,
    }
}

/// The digest in `pinned`, if that is the result of [`ImageInfo::pin`] for the tag `name`.
pub fn digest_for<'a>(name: &str, pinned: &'a str) -> Option<&'a str> {
    if !is_tag(name) {
        return None;
    }
    let (tag, digest) = pinned.split_once('@')?;
    (tag == name || tag.strip_suffix(":latest") == Some(name)).then_some(digest)
}

impl AgentPull {
    /// The downloaded share of the image, from 0 to 100.
    pub fn percent(&self) -> u64 {
        self.bytes.saturating_mul(100).checked_div(self.total_bytes).unwrap_or_default().min(100)
    }
}

impl PullSummary {
    /// Summarizes the unfinished pulls in `waiting`. `agents` is the total number of agents.
    pub fn new<'a>(image: &str, agents: usize, waiting: impl Iterator<Item = &'a AgentPull>) -> PullSummary {
        let (waiting, sum) =
            waiting.fold((0_usize, 0_u64), |(count, sum), pull| (count + 1, sum + pull.percent()));
        PullSummary { image: image.to_owned(), waiting, agents, percent: sum / waiting.max(1) as u64 }
    }

    /// Rounds the progress down to tens, for output that prints each change.
    #[must_use]
    pub fn rounded(self) -> PullSummary {
        PullSummary { percent: self.percent / 10 * 10, ..self }
    }
}

impl fmt::Display for PullSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PullSummary { image, waiting, agents, percent } = self;
        let noun = if *agents == 1 { "agent" } else { "agents" };
        write!(f, "waiting for {image} on {waiting} of {agents} {noun}, {percent} %")
    }
}
