//! The settings that `tepui team create` and `tepui team update` have in common.

use std::collections::BTreeSet;

use clap::{Arg, ArgMatches};
use client::Master;
use command_line::flags::{all_values, repeatable};
use command_line::invocation::{CommandError, usage};
use model::Role;
use model::flags::Setting;
use security::access::{AccessRecord, TeamChange, TeamSettings, Who};

use crate::access::sso_groups;
use crate::policy::items;
use crate::policy::rules::{self, RuleChanges};
use crate::quota::LimitChanges;

pub(super) fn arguments() -> impl Iterator<Item = Arg> {
    let quota = "Maximum resources that the team may use and reserve, such as cpus:4,mem:8GiB,disk:100GiB";
    let admins = "All members who may also manage the team's members and tokens, comma-separated";
    [repeatable("admins", "NAMES", admins), repeatable("quota", "AMOUNTS", quota)]
        .into_iter()
        .chain(rules::arguments())
}

/// The names in an argument such as `--members`; none if it isn't given.
pub(super) fn members(
    matches: &ArgMatches,
    argument: &str,
) -> Result<Option<BTreeSet<String>>, CommandError> {
    // Earlier versions stored `group:NAME` as a member, so it can still be removed.
    if argument != "remove" {
        let role = if argument == "admins" { "admin" } else { "edit" };
        let path = format!("/{}", super::name_of(matches)?);
        for name in items(matches, argument).iter().flatten() {
            sso_groups::refuse_member(name, role, &path)?;
        }
    }
    let member = |name: String| match name.parse().map_err(usage)? {
        Who::Name(name) if argument != "remove" && name.contains([' ', ';']) => {
            Err(usage(format!("--{argument}: separate the names in '{name}' with commas")))
        }
        Who::Name(name) => Ok(name),
        other => Err(usage(format!("{other} can't be a member: members must be user names"))),
    };
    items(matches, argument).map(|names| names.into_iter().map(member).collect()).transpose()
}

pub(super) struct Settings {
    pub(super) team: TeamSettings,
    force: bool,
    quota: LimitChanges,
}

impl Settings {
    pub(super) fn parse(force: &Setting<bool>, matches: &ArgMatches) -> Result<Settings, CommandError> {
        let name = super::name_of(matches)?.to_owned();
        let RuleChanges { allow, deny } = RuleChanges::parse(matches)?;
        let admins = members(matches, "admins")?;
        let mut team = TeamSettings { name, admins, allow, deny, ..TeamSettings::default() };
        let quota = LimitChanges::parse("quota", &all_values(matches, "quota"))?;
        quota.add_to(&mut team);
        Ok(Settings { team, force: force.get()?, quota })
    }

    /// The grants that this kind of change would lead to. `None` if it is invalid, which the master then reports.
    pub(super) fn preview(
        &self,
        grants: &AccessRecord,
        kind: fn(TeamSettings) -> TeamChange,
    ) -> Option<AccessRecord> {
        let mut draft = grants.clone();
        draft.apply_team(&kind(self.team.clone()), model::Timestamp::ZERO).ok()?;
        Some(draft)
    }

    /// Sends the settings as this kind of change, and returns the new grants.
    pub(super) async fn submit(
        &self,
        master: &Master,
        kind: fn(TeamSettings) -> TeamChange,
    ) -> anyhow::Result<AccessRecord> {
        if !self.force {
            self.quota.check(master, &Role::new(&self.team.name)?).await?;
            // The disk quota is in MiB; an inner `None` would remove it.
            if let Some(Some(limit)) = self.team.quota.get("disk")
                && let Some(stored) = super::fetch_storage(master).await?.stored_bytes.remove(&self.team.name)
                && stored as f64 > limit * f64::from(1 << 20)
            {
                anyhow::bail!(
                    "the team stores {}, so with this disk quota its tasks couldn't write or start; give --force to set it anyway",
                    command_line::print::bytes(stored)
                );
            }
        }
        super::submit(master, &kind(self.team.clone()), self.force).await
    }
}
