//! Decides which behaviours each service has. The rest of the translator asks for them by name.
//!
//! An upgrade restarts nothing, so a deployed service goes without the behaviours that were added later, until it changes.

use super::{Earlier, Options};

/// A part of the translation that some deployed services lack.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Behaviour {
    /// The image's HEALTHCHECK applies.
    ImageHealthcheck,
    /// Anonymous volumes and the image's VOLUMEs keep their data.
    AnonymousVolumes,
    /// `restart`, `restart_policy`, `update_config` and the conditions of `depends_on` apply.
    Lifecycle,
    /// The number of replicas affects nothing else in the definition, so scaling restarts nothing.
    StableScaling,
    /// Names are resolved at 127.0.0.11, which forwards to the servers in `dns`.
    EmbeddedDns,
    /// Agents forward published ports to the replicas, instead of each replica taking a host port.
    PublishedPorts,
    /// `init` applies.
    Init,
    /// The project's directories follow edits, may be large, and are read-only with `ro`.
    ProjectDirectories,
    /// The service shares an agent with the services that use the same host.
    OneHost,
    /// An unhealthy container keeps running, unless the service is written for Swarm.
    KeepsUnhealthy,
    /// Subnets of networks and `ipv4_address` apply.
    StaticAddresses,
    /// Mounted files and secrets have their owner and mode.
    FileOwners,
    /// A single file of the project can be mounted writable.
    WritableFiles,
    /// `stdin_open` applies.
    OpenStdin,
    /// A tmpfs can be read-only.
    ReadOnlyTmpfs,
}

impl Behaviour {
    /// The newest format that lacks it.
    fn missing_until(self) -> Earlier {
        match self {
            Self::ImageHealthcheck
            | Self::AnonymousVolumes
            | Self::Lifecycle
            | Self::StableScaling
            | Self::EmbeddedDns
            | Self::PublishedPorts
            | Self::Init
            | Self::ProjectDirectories => Earlier::FirstFormat,
            Self::OneHost
            | Self::KeepsUnhealthy
            | Self::StaticAddresses
            | Self::FileOwners
            | Self::WritableFiles
            | Self::OpenStdin
            | Self::ReadOnlyTmpfs => Earlier::SecondFormat,
        }
    }
}

/// The behaviours of a service.
pub(super) struct Behaviours {
    format: Option<Earlier>,
}

impl Behaviours {
    pub fn decide(service: &str, options: &Options) -> Behaviours {
        Behaviours { format: options.earlier.get(service).copied() }
    }

    pub fn has(&self, behaviour: Behaviour) -> bool {
        self.format.is_none_or(|format| format > behaviour.missing_until())
    }

    /// The labels by which the next `up` recognizes the format.
    pub fn labels(&self) -> &'static [(&'static str, &'static str)] {
        const FORMAT: (&str, &str) = (api::labels::STACK_FORMAT_LABEL, "2");
        match self.format {
            Some(Earlier::FirstFormat) => &[],
            Some(Earlier::SecondFormat) => &[FORMAT],
            None => &[FORMAT, (model::services::ONE_HOST_LABEL, "true")],
        }
    }
}
