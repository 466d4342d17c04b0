//! Workload policies: what the containers at a path may do.
//!
//! The policies are part of the [`AccessRecord`], so master, agents and schedulers all have a copy. The policy at the
//! longest path that covers a workload applies to it. Workloads without a policy are unrestricted.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{AccessRecord, Path};

/// Maximum number of networks that a policy lists.
const MAX_NETWORKS: usize = 16;

/// Something that the restricted policy forbids, and that an admin can allow.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "&'static str")]
pub enum Rule {
    /// A command without an image, which sees the host's files.
    NoImage,
    /// The host's user ids instead of a user namespace.
    HostUsers,
    HostNetwork,
    /// Volumes and fetches from the host's files.
    HostPaths,
    /// Capabilities beyond the default ones.
    Capabilities,
    /// Privileged mode, devices, the host's PID or IPC namespace, and no seccomp filter.
    Privileged,
    /// Networks that the policy doesn't list, including the bridge network.
    OtherNetworks,
    /// Fetches, pulls and health checks that reach the agent's loopback interface or its other addresses.
    AgentLoopback,
    /// Connections to other teams' containers, and to the ports of agents and masters.
    ClusterAccess,
    /// Usage that no quota covers: memory beyond the request, and most ports of an agent.
    BeyondQuota,
}

impl Rule {
    pub const ALL: [Rule; 10] = [
        Rule::NoImage,
        Rule::HostUsers,
        Rule::HostNetwork,
        Rule::HostPaths,
        Rule::Capabilities,
        Rule::Privileged,
        Rule::OtherNetworks,
        Rule::AgentLoopback,
        Rule::ClusterAccess,
        Rule::BeyondQuota,
    ];

    /// The rules with any of which this one lets workloads take over their agent.
    pub fn takeover_partners(self) -> &'static [Rule] {
        const WITH_HOST_USERS: &[Rule] =
            &[Rule::NoImage, Rule::HostPaths, Rule::Capabilities, Rule::Privileged];
        match self {
            Rule::HostUsers => WITH_HOST_USERS,
            _ if WITH_HOST_USERS.contains(&self) => &[Rule::HostUsers],
            _ => &[],
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Rule::NoImage => "no-image",
            Rule::HostUsers => "host-users",
            Rule::HostNetwork => "host-network",
            Rule::HostPaths => "host-paths",
            Rule::Capabilities => "capabilities",
            Rule::Privileged => "privileged",
            Rule::OtherNetworks => "other-networks",
            Rule::AgentLoopback => "agent-loopback",
            Rule::ClusterAccess => "cluster-access",
            Rule::BeyondQuota => "beyond-quota",
        }
    }
}

impl FromStr for Rule {
    type Err = String;

    fn from_str(text: &str) -> Result<Rule, String> {
        let name = text.trim().replace('_', "-");
        Rule::ALL.into_iter().find(|rule| rule.as_str().eq_ignore_ascii_case(&name)).ok_or_else(|| {
            let rules = Rule::ALL.map(Rule::as_str).join(", ");
            format!("'{}' is not a rule of workload policies; the rules are {rules}", text.escape_debug())
        })
    }
}

impl TryFrom<String> for Rule {
    type Error = String;

    fn try_from(text: String) -> Result<Rule, String> {
        text.parse()
    }
}

impl From<Rule> for &'static str {
    fn from(rule: Rule) -> &'static str {
        rule.as_str()
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The stored policy of a path. The default is `restricted`: every rule is in force.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkloadPolicy {
    /// The rules that an admin has relaxed.
    pub allow: BTreeSet<Rule>,
    /// The overlay networks that workloads may join. Those that name no network get the first one.
    pub networks: Vec<String>,
    /// The Mesos role, with the roles below it, in which workloads must run so that its quota covers them.
    pub role: Option<String>,
}

impl WorkloadPolicy {
    /// Two allowed rules that together let workloads take over their agent.
    pub fn takeover_rules(&self) -> Option<(Rule, Rule)> {
        self.allow.iter().find_map(|rule| {
            let partner = rule.takeover_partners().iter().find(|partner| self.allow.contains(partner))?;
            Some((*rule, *partner))
        })
    }

    /// Validates a policy that an admin sets.
    pub(super) fn validate(&self) -> Result<(), String> {
        if self.networks.len() > MAX_NETWORKS {
            return Err(format!("A workload policy lists at most {MAX_NETWORKS} networks"));
        }
        for (index, name) in self.networks.iter().enumerate() {
            model::networks::check_name(name)?;
            if self.networks[..index].contains(name) {
                return Err(format!("The network {name} is listed twice"));
            }
        }
        match self.role.as_deref() {
            Some("*") => {
                Err("The role * can't have a quota; give the policy another role, or none".to_owned())
            }
            Some(role) => model::Role::new(role).map(drop).map_err(|why| why.to_string()),
            None => Ok(()),
        }
    }
}

/// A policy with the path where it is set: the key `policy` of `GET /access/may`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PathPolicy {
    pub path: Path,
    #[serde(flatten)]
    pub policy: WorkloadPolicy,
}

impl PathPolicy {
    pub fn restrictions(&self) -> Restrictions<'_> {
        Restrictions { path: &self.path, policy: &self.policy }
    }
}

impl From<Restrictions<'_>> for PathPolicy {
    fn from(restrictions: Restrictions<'_>) -> PathPolicy {
        PathPolicy { path: restrictions.path.clone(), policy: restrictions.policy.clone() }
    }
}

/// The policy that applies to a workload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Restrictions<'a> {
    /// Where the policy is set: the workload's path or one above it.
    pub path: &'a Path,
    pub policy: &'a WorkloadPolicy,
}

/// Error: a workload breaks a rule of its policy.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "{what}, which the workload policy of {path} forbids (rule {rule}). {risk}An admin of the cluster can change that: \
     tepui policy set {path} --allow={rule}",
    risk = describe_risk(*.rule)
)]
pub struct Violation {
    pub rule: Rule,
    /// Where the policy is set.
    pub path: Path,
    /// The offending behaviour, as a clause: `the container uses the host's network`.
    pub what: String,
}

/// A sentence for the admin who is asked to allow a rule, if that can lead to a takeover.
fn describe_risk(rule: Rule) -> String {
    let partners: Vec<&str> = rule.takeover_partners().iter().map(|partner| partner.as_str()).collect();
    if partners.is_empty() {
        return String::new();
    }
    format!(
        "With {} too, that rule makes editors root on the agents, so prefer changing the workload. ",
        partners.join(" or ")
    )
}

/// Error: a workload is outside the role of its policy, so the role's quota wouldn't cover it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the workload policy of {path} requires the role {required} or one below it, not '{role}', so that its quota \
     applies. Use that role; an admin of the cluster can change it: tepui policy set {path} --role=ROLE"
)]
pub struct WrongRole {
    /// Where the policy is set.
    pub path: Path,
    pub required: String,
    pub role: String,
}

/// Error: a workload joins a network of another top-level path. The owner isn't named.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the network {network} belongs to another team. Use another network; an admin of the cluster can share this one: \
     tepui policy set {path} --networks=…,{network}"
)]
pub struct ForeignNetwork {
    pub network: String,
    /// The workload's top-level path.
    pub path: Path,
}

impl AccessRecord {
    /// Requires that a workload at `path` may join a network. A network that policies list belongs to their top-level
    /// paths, even if the workload has no policy or one that allows other networks.
    pub fn check_network(&self, path: &Path, network: &str) -> Result<(), ForeignNetwork> {
        let listing =
            self.policies.iter().filter(|(_, policy)| policy.networks.iter().any(|name| name == network));
        let mut owners = listing.map(|(at, _)| at.top_level()).peekable();
        if owners.peek().is_none() || owners.any(|owner| owner.covers(path)) {
            return Ok(());
        }
        Err(ForeignNetwork { network: network.to_owned(), path: path.top_level() })
    }

    /// The policy for workloads at a path, if there is one.
    pub fn restrictions_at(&self, path: &Path) -> Option<Restrictions<'_>> {
        // A path sorts after all paths above it.
        let (path, policy) = self.policies.range(..=path).rev().find(|(at, _)| at.covers(path))?;
        Some(Restrictions { path, policy })
    }
}

impl Restrictions<'_> {
    pub fn allows(&self, rule: Rule) -> bool {
        self.policy.allow.contains(&rule)
    }

    /// Requires that a Mesos role is the policy's role or below it, if the policy has one.
    pub fn check_role(&self, role: &str) -> Result<(), WrongRole> {
        let Some(required) = &self.policy.role else { return Ok(()) };
        if role.strip_prefix(required).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
            return Ok(());
        }
        Err(WrongRole { path: self.path.clone(), required: required.clone(), role: role.to_owned() })
    }

    /// Fails with a [`Violation`] unless the policy allows `rule`. `what` describes the offending behaviour, as a clause.
    pub fn require(&self, rule: Rule, what: impl fmt::Display) -> Result<(), Violation> {
        if self.allows(rule) {
            return Ok(());
        }
        Err(Violation { rule, path: self.path.clone(), what: what.to_string() })
    }
}
