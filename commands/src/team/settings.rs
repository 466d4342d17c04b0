//! The settings that `tepui team create` and `tepui team update` have in common.

use std::collections::BTreeSet;

use clap::{Arg, ArgMatches};
use client::Master;
use command_line::flags::{all_values, repeatable};
use command_line::invocation::{CommandError, usage};
use model::Role;
use model::flags::Setting;
use security::access::{AccessChange, AccessRecord, Path, Who, WorkloadPolicy};

use crate::policy::rules::{self, RuleChanges};
use crate::policy::{change, items};
use crate::quota::LimitChanges;

pub(super) fn arguments() -> impl Iterator<Item = Arg> {
    let quota = "Maximum resources that the team may use and reserve, such as cpus:4,mem:8GiB,disk:100GiB";
    std::iter::once(repeatable("quota", "AMOUNTS", quota)).chain(rules::arguments())
}

/// The names in an argument such as `--members`; none if it isn't given.
pub(super) fn members(
    matches: &ArgMatches,
    argument: &str,
) -> Result<Option<BTreeSet<String>>, CommandError> {
    let member = |name: String| match name.parse().map_err(usage)? {
        Who::Name(name) if argument != "remove" && name.contains([' ', ';']) => {
            Err(usage(format!("--{argument}: separate the names in '{name}' with commas")))
        }
        Who::Name(name) => Ok(name),
        other => Err(usage(format!("{other} can't be a member: members must be user names"))),
    };
    items(matches, argument).map(|names| names.into_iter().map(member).collect()).transpose()
}

pub(super) struct Settings<'a> {
    pub(super) name: &'a str,
    pub(super) force: bool,
    quota: LimitChanges,
    pub(super) rules: RuleChanges,
}

impl<'a> Settings<'a> {
    pub(super) fn parse(
        force: &Setting<bool>,
        matches: &'a ArgMatches,
    ) -> Result<Settings<'a>, CommandError> {
        Ok(Settings {
            name: super::name_of(matches)?,
            force: force.get()?,
            quota: LimitChanges::parse("quota", &all_values(matches, "quota"))?,
            rules: RuleChanges::parse(matches)?,
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.quota.is_empty() && self.rules.is_empty()
    }

    pub(super) async fn set_quota(&self, master: &Master) -> anyhow::Result<()> {
        if self.quota.is_empty() {
            return Ok(());
        }
        self.quota.apply(master, &Role::new(self.name)?, self.force).await
    }

    /// Stores the team's policy with the changed rules, and returns the new grants.
    pub(super) async fn set_policy(
        &self,
        master: &Master,
        mut policy: WorkloadPolicy,
    ) -> anyhow::Result<AccessRecord> {
        self.rules.apply(&mut policy);
        change(master, &AccessChange::Policy { path: Path::of(self.name), policy: Some(policy) }, false).await
    }
}
