//! Decides which behaviours each service has. The rest of the translator asks for them by name.
//!
//! An upgrade restarts nothing, so a deployed service goes without the behaviours that were added later, until it changes.
//! Two groups of them came with formats, which labels mark. A new behaviour needs no format, only a row in [`ADDITIONS`].

use std::collections::{BTreeMap, BTreeSet};

use api::definition::Definition;

use super::service::texts;
use super::{Earlier, Options};
use crate::{Node, Project};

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
    /// A tmpfs has its `uid` and `gid`, and with them its `mode`.
    TmpfsOwner,
    /// Without a working directory, the command starts in `/` instead of the sandbox.
    RootWorkdir,
    /// A read-only host path receives the host's later mounts only if its `propagation` asks for them.
    Propagation,
    /// A replica keeps its root filesystem until its definition changes, unless the service is written for Swarm.
    KeptRoot,
    /// A negative `oom_score_adj` counts as 0, instead of leaving the score to the agent.
    LowestOomScore,
    /// Without a reservation or a limit of CPUs, the service requests only a nominal amount.
    NominalCpus,
    /// The service joins the shared networks that its deployed definition doesn't have.
    SharedNetworks,
    /// `apparmor=unconfined` applies.
    AppArmorUnconfined,
    /// A host path with `o: bind` or `create_host_path: false` is never created, and an empty one with `o: bind` is filled.
    BindSources,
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
            | Self::RootWorkdir
            | Self::Propagation
            | Self::KeptRoot
            | Self::LowestOomScore
            | Self::NominalCpus
            | Self::SharedNetworks
            | Self::AppArmorUnconfined
            | Self::BindSources
            | Self::TmpfsOwner
            | Self::ReadOnlyTmpfs => Earlier::SecondFormat,
        }
    }
}

/// By the names of services.
pub type LackingBehaviours = BTreeMap<String, BTreeSet<Behaviour>>;

/// A behaviour that earlier releases lacked, such as a key that they ignored. It changes only the services that ask for it.
pub struct Addition {
    /// What the translator asks for.
    pub behaviour: Behaviour,
    /// Its name in the records of stacks. `None` if every edit that asks for it changes the definition anyway.
    pub name: Option<&'static str>,
    is_requested: fn(&Project, &Node) -> bool,
    is_applied: fn(&Definition) -> bool,
}

/// The behaviours that were added after the last format.
pub const ADDITIONS: [Addition; 11] = [
    Addition {
        behaviour: Behaviour::OpenStdin,
        name: Some("open-stdin"),
        is_requested: |_, service| service.flag("stdin_open"),
        is_applied: |deployed| deployed.label(model::task_input::LABEL.0).is_some(),
    },
    Addition {
        behaviour: Behaviour::ReadOnlyTmpfs,
        name: Some("read-only-tmpfs"),
        is_requested: |_, service| requests_read_only_tmpfs(service),
        is_applied: |deployed| parameter_values(deployed, "tmpfs").any(super::tmpfs::is_read_only),
    },
    Addition {
        behaviour: Behaviour::RootWorkdir,
        name: None,
        is_requested: |_, service| super::process::may_start_in_sandbox(service),
        is_applied: |deployed| deployed.label(api::labels::ROOT_WORKDIR_LABEL).is_some(),
    },
    Addition {
        behaviour: Behaviour::Propagation,
        name: None,
        is_requested: |_, service| service.list("volumes").iter().any(|mount| mount.flag("read_only")),
        is_applied: super::propagation::is_applied,
    },
    Addition {
        behaviour: Behaviour::TmpfsOwner,
        name: Some("tmpfs-owner"),
        is_requested: |_, service| texts(service, "tmpfs").any(|(text, _)| super::tmpfs::has_owner(text)),
        is_applied: |deployed| parameter_values(deployed, "tmpfs").any(super::tmpfs::has_owner),
    },
    Addition {
        behaviour: Behaviour::KeptRoot,
        name: None,
        is_requested: |_, service| super::kept_root::is_requested(service),
        is_applied: super::kept_root::is_applied,
    },
    Addition {
        behaviour: Behaviour::LowestOomScore,
        name: Some("lowest-oom-score"),
        is_requested: |_, service| {
            service.get("oom_score_adj").and_then(Node::as_i64).is_some_and(i64::is_negative)
        },
        is_applied: |deployed| parameter_values(deployed, "oom-score-adj").next().is_some(),
    },
    Addition {
        behaviour: Behaviour::NominalCpus,
        name: None,
        is_requested: |_, service| !super::resources::has_cpus(service),
        is_applied: super::resources::is_nominal,
    },
    Addition {
        behaviour: Behaviour::SharedNetworks,
        name: None,
        is_requested: super::shared_networks::is_requested,
        // What can be joined depends on other stacks, whose changes must not restart the service.
        is_applied: |_| false,
    },
    Addition {
        behaviour: Behaviour::AppArmorUnconfined,
        name: Some("apparmor-unconfined"),
        is_requested: |_, service| {
            texts(service, "security_opt").any(|(text, _)| is_apparmor_unconfined(text))
        },
        is_applied: |deployed| parameter_values(deployed, "security-opt").any(is_apparmor_unconfined),
    },
    Addition {
        behaviour: Behaviour::BindSources,
        name: Some("bind-sources"),
        is_requested: super::bind_sources::is_requested,
        is_applied: super::bind_sources::is_applied,
    },
];

impl Addition {
    /// Whether the service asks for the behaviour, and its deployed definition doesn't have it.
    pub fn is_missing(&self, project: &Project, service: &Node, deployed: &Definition) -> bool {
        (self.is_requested)(project, service) && !(self.is_applied)(deployed)
    }
}

fn parameter_values<'a>(deployed: &'a Definition, key: &'a str) -> impl Iterator<Item = &'a str> {
    let parameters = deployed.parameters().iter().filter(move |parameter| parameter.key.as_str() == key);
    parameters.map(|parameter| parameter.value.as_str())
}

fn is_apparmor_unconfined(option: &str) -> bool {
    option.split_once(['=', ':']) == Some(("apparmor", "unconfined"))
}

fn requests_read_only_tmpfs(service: &Node) -> bool {
    let is_read_only = |mount: &Node| mount.text("type") == Some("tmpfs") && mount.flag("read_only");
    service.list("volumes").iter().any(is_read_only)
        || texts(service, "tmpfs").any(|(text, _)| is_read_only_tmpfs(text))
}

/// Whether a tmpfs of the form `TARGET:OPTIONS` has the option `ro`.
fn is_read_only_tmpfs(tmpfs: &str) -> bool {
    tmpfs.split_once(':').is_some_and(|(_, options)| options.split(',').any(|option| option.trim() == "ro"))
}

/// The behaviours of a service.
pub(super) struct Behaviours {
    format: Option<Earlier>,
    lacking: BTreeSet<Behaviour>,
}

impl Behaviours {
    pub fn decide(service: &str, options: &Options) -> Behaviours {
        Behaviours {
            format: options.earlier.get(service).copied(),
            lacking: options.lacking.get(service).cloned().unwrap_or_default(),
        }
    }

    pub fn has(&self, behaviour: Behaviour) -> bool {
        self.format.is_none_or(|format| format > behaviour.missing_until())
            && !self.lacking.contains(&behaviour)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_lacks_what_came_after_its_format_and_what_the_options_name() {
        let options = Options {
            earlier: [
                ("first".to_owned(), Earlier::FirstFormat),
                ("second".to_owned(), Earlier::SecondFormat),
            ]
            .into(),
            lacking: [("third".to_owned(), [Behaviour::OpenStdin].into())].into(),
            ..Options::default()
        };
        let has = |service: &str| {
            let behaviours = Behaviours::decide(service, &options);
            [Behaviour::Init, Behaviour::OneHost, Behaviour::ReadOnlyTmpfs, Behaviour::OpenStdin]
                .map(|behaviour| behaviours.has(behaviour))
        };
        assert_eq!(has("first"), [false; 4]);
        assert_eq!(has("second"), [true, false, false, false]);
        assert_eq!(has("third"), [true, true, true, false]);
        assert_eq!(has("new"), [true; 4]);
    }
}
