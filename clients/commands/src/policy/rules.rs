//! The arguments `--allow` and `--deny` of `tepui policy set` and `tepui team`.

use std::collections::BTreeSet;

use clap::{Arg, ArgMatches};
use command_line::flags::repeatable;
use command_line::invocation::{CommandError, usage};
use security::access::{Rule, WorkloadPolicy};

use super::{cell, items};

pub const HELP: &str = "A policy applies at its path and below, and forbids all of these unless --allow names the rule:\n  \
    no-image        commands without an image, which see the host's files\n  \
    host-users      the host's user ids instead of a user namespace\n  \
    host-network    the host's network\n  \
    host-paths      volumes and fetches from the host's files\n  \
    capabilities    capabilities beyond the default ones\n  \
    privileged      privileged mode, the host's PID or IPC namespace, raised priorities\n  \
    other-networks  networks that the policy doesn't list, including the bridge network\n  \
    agent-loopback  fetches and pulls from the agent's own addresses\n  \
    cluster-access  connections to other teams, and to the ports of agents and masters\n  \
    beyond-quota    memory beyond the request, most ports of an agent, many nested containers";

pub fn arguments() -> [Arg; 2] {
    [
        repeatable(
            "allow",
            "RULES",
            "Rules to relax, comma-separated, such as host-network,capabilities; or all",
        ),
        repeatable("deny", "RULES", "Rules to enforce again, comma-separated; or all"),
    ]
}

/// Rules to relax and to enforce. The others stay as they are.
pub struct RuleChanges {
    pub allow: BTreeSet<Rule>,
    pub deny: BTreeSet<Rule>,
}

impl RuleChanges {
    pub fn parse(matches: &ArgMatches) -> Result<RuleChanges, CommandError> {
        let rules = |name| -> Result<BTreeSet<Rule>, CommandError> {
            let names = items(matches, name).unwrap_or_default();
            if names == ["all"] {
                return Ok(Rule::ALL.into());
            }
            names.iter().map(|name| name.parse().map_err(usage)).collect()
        };
        let changes = RuleChanges { allow: rules("allow")?, deny: rules("deny")? };
        match changes.allow.intersection(&changes.deny).next() {
            Some(rule) => Err(usage(format!("both --allow and --deny name the rule {rule}"))),
            None => Ok(changes),
        }
    }

    pub fn apply(&self, policy: &mut WorkloadPolicy) {
        // Set union, then set difference.
        policy.allow = &(&policy.allow | &self.allow) - &self.deny;
    }
}

pub fn summary(policy: &WorkloadPolicy) -> String {
    if policy.allow.is_empty() {
        "restricted".to_owned()
    } else {
        format!("restricted except {}", cell(&policy.allow))
    }
}
