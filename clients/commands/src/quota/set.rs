//! `tepui quota set`: changes the guarantee, the limit or the weight of a role.

use anyhow::bail;
use clap::{ArgMatches, Command};
use client::Master;
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags, all_values, repeatable};
use command_line::invocation::{CommandResult, finish, usage};
use command_line::print::{self, visible};
use model::Role;
use model::flags::{BadFlag, invalid_flag};
use model::overview::{NamedAmounts, RoleRow, amount_text};
use model::size::parse_megabytes;
use model::text::nearest;
use security::access::TeamSettings;
use serde_json::{Map, Value, json};

use super::{call, role_argument, role_of, set_weight, summary};
use crate::role::fetch_one;

model::flags! {
    pub struct SetFlags {
        master: connection::MasterFlag,
        /// Weight of the role, above 0. Weight 2 gets twice the share of weight 1.
        weight: Option<String>,
        /// Also set a limit below the role's use, guarantees beyond the cluster's resources, and resources that no
        /// agent has.
        force: bool,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<SetFlags>();

/// Resources that any cluster may have quota for.
const USUAL_NAMES: [&str; 4] = ["cpus", "mem", "disk", "gpus"];

/// A change of a guarantee or a limit.
#[derive(Debug, PartialEq)]
enum Change {
    Set(String, f64),
    Remove(String),
    RemoveAll,
}

/// Changes of a role's limits, for `tepui team`.
pub struct LimitChanges(Vec<Change>);

impl LimitChanges {
    pub fn parse(flag: &str, values: &[String]) -> Result<LimitChanges, BadFlag> {
        changes(flag, values).map(LimitChanges)
    }

    /// Refuses resources that no agent has.
    pub async fn check(&self, master: &Master, role: &Role) -> anyhow::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        // The second value of `fetch_one` is the cluster's capacity.
        check_names(self.0.iter(), &fetch_one(master, role).await?.1)
    }

    /// Writes the changes into a team's settings, where `None` as an amount removes that limit.
    pub fn add_to(&self, team: &mut TeamSettings) {
        for change in &self.0 {
            match change {
                Change::Set(name, amount) => drop(team.quota.insert(name.clone(), Some(*amount))),
                Change::Remove(name) => drop(team.quota.insert(name.clone(), None)),
                Change::RemoveAll => {
                    team.quota.clear();
                    team.clear_quota = true;
                }
            }
        }
    }
}

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Change the guarantee, the limit or the weight of a role")
        .after_help(
            "Resources that aren't named keep their amounts. `mem:none` removes one, and `none` all of them.",
        )
        .arg(role_argument())
        .arg(repeatable(
            "guarantee",
            "AMOUNTS",
            "Resources that are kept free for the role, such as cpus:4,mem:8GiB",
        ))
        .arg(repeatable(
            "limit",
            "AMOUNTS",
            "Maximum resources that the role may use, such as cpus:16,mem:32GiB,disk:1TiB",
        ))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let set_flags: SetFlags = flags.typed();
    let (role, force, as_json) = (role_of(matches)?, set_flags.force.get()?, flags.json()?);
    let guarantee = changes("guarantee", &all_values(matches, "guarantee"))?;
    let limit = changes("limit", &all_values(matches, "limit"))?;
    let weight = set_flags.weight.text().map(weight).transpose()?;
    let has_quota = !(guarantee.is_empty() && limit.is_empty());
    if !has_quota && weight.is_none() {
        return Err(usage(
            "nothing to set: give --guarantee, --limit or --weight, such as --limit=cpus:4,mem:8GiB",
        ));
    }

    let row = with_master(flags, async |master| {
        let (mut row, capacity) = fetch_one(&master, &role).await?;
        if has_quota {
            if !force {
                check_names(guarantee.iter().chain(&limit), &capacity)?;
            }
            apply(&mut row.guarantee, &guarantee);
            apply(&mut row.limit, &limit);
            call(&master, &update(&row, force)?).await?;
        }
        if let Some(weight) = weight {
            set_weight(&master, &role, weight).await?;
        }
        Ok(fetch_one(&master, &role).await?.0)
    })?;
    finish(print::result(as_json, &json!(row), &summary(&row)))
}

fn weight(text: &str) -> Result<f64, BadFlag> {
    let weight = text.trim().parse::<f64>().ok().filter(|weight| *weight > 0.0 && weight.is_finite());
    weight.ok_or_else(|| invalid_flag("weight", text, "expected a number above 0, such as 2 or 0.5"))
}

/// Parses the values of `--guarantee` or `--limit`.
fn changes(flag: &str, values: &[String]) -> Result<Vec<Change>, BadFlag> {
    let items = values.iter().flat_map(|value| value.trim().trim_end_matches([',', ';']).split([',', ';']));
    items.map(|item| parse_change(flag, item.trim())).collect()
}

/// Parses one item, such as `cpus:4`, `mem:none` or `none`.
fn parse_change(flag: &str, item: &str) -> Result<Change, BadFlag> {
    if item.eq_ignore_ascii_case("none") {
        return Ok(Change::RemoveAll);
    }
    let Some((name, value)) = item.split_once([':', '=']) else {
        return Err(invalid_flag(flag, item, "expected amounts such as cpus:4,mem:8GiB"));
    };

    let name = match name.trim().to_ascii_lowercase().as_str() {
        "cpu" | "cpus" => "cpus",
        "mem" | "memory" => "mem",
        "disk" => "disk",
        "gpu" | "gpus" => "gpus",
        _ => name.trim(),
    };

    let value = value.trim();
    if value.eq_ignore_ascii_case("none") || value.eq_ignore_ascii_case("unlimited") {
        return Ok(Change::Remove(name.to_owned()));
    }

    let (amount, expected) = match name {
        "mem" | "disk" => (parse_megabytes(value), "expected MiB, or a size such as 512MiB or 1.5GiB"),
        _ => (value.parse::<f64>().ok(), "expected a number, such as 0.5"),
    };
    match amount {
        Some(amount) if amount.is_finite() && amount >= 0.0 => Ok(Change::Set(name.to_owned(), amount)),
        _ => Err(invalid_flag(flag, item, expected)),
    }
}

/// Refuses a resource that no agent has, because a misspelled limit would limit nothing.
fn check_names<'a>(changes: impl Iterator<Item = &'a Change>, capacity: &NamedAmounts) -> anyhow::Result<()> {
    let known = || USUAL_NAMES.into_iter().chain(capacity.keys().map(String::as_str));
    for change in changes {
        if let Change::Set(name, _) = change
            && !known().any(|known| known == name)
        {
            let hint = nearest(name, known()).map(|near| format!("did you mean {}? ", visible(near)));
            let (name, hint) = (visible(name), hint.unwrap_or_default());
            bail!("no agent has a scalar resource '{name}'; {hint}--force sets it anyway");
        }
    }
    Ok(())
}

fn apply(amounts: &mut NamedAmounts, changes: &[Change]) {
    for change in changes {
        match change {
            Change::Set(name, amount) => drop(amounts.insert(name.clone(), *amount)),
            Change::Remove(name) => drop(amounts.remove(name)),
            Change::RemoveAll => amounts.clear(),
        }
    }
}

/// The `UPDATE_QUOTA` call for the row's guarantees and limits. Fails if a guarantee exceeds its limit.
fn update(row: &RoleRow, force: bool) -> anyhow::Result<Value> {
    for (name, guarantee) in &row.guarantee {
        if let Some(limit) = row.limit.get(name).filter(|limit| *limit < guarantee) {
            let (guarantee, limit) = (amount_text(name, *guarantee), amount_text(name, *limit));
            bail!("the guarantee of {guarantee} would exceed the limit of {limit}; change both");
        }
    }
    let scalars = |amounts: &NamedAmounts| -> Map<String, Value> {
        amounts.iter().map(|(name, value)| (name.clone(), json!({"value": value}))).collect()
    };
    let config =
        json!({"role": row.name, "guarantees": scalars(&row.guarantee), "limits": scalars(&row.limit)});
    Ok(json!({"type": "UPDATE_QUOTA", "update_quota": {"force": force, "quota_configs": [config]}}))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(text: &str) -> Result<String, BadFlag> {
        let mut amounts = NamedAmounts::from([("gpus".to_owned(), 1.0)]);
        apply(&mut amounts, &changes("limit", &[text.to_owned()])?);
        Ok(model::overview::amounts_text(&amounts))
    }

    #[test]
    fn quota_amounts_accept_units_and_keep_other_resources() {
        for (text, expected) in [
            ("cpus:0.5,mem:1.5GiB", "0.5 cpus, 1.5 GiB mem, 1 gpus"),
            (" CPU = 2 ; Memory: 512 ; disk:2 t;", "2 cpus, 512 MiB mem, 2 TiB disk, 1 gpus"),
            ("gpus:none,Fpga:0", "0 Fpga"),
            ("none,mem:64M", "64 MiB mem"),
        ] {
            assert_eq!(changed(text).unwrap(), expected);
        }
        for wrong in ["", "4", "cpus:-1", "cpus:2G", "cpus:1,5", "mem:1X", "mem:GiB", "cpus:inf"] {
            assert!(changed(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn misspelled_resources_are_refused() {
        let capacity = NamedAmounts::from([("fpgas".to_owned(), 2.0)]);
        let check = |text: &str| check_names(changes("limit", &[text.to_owned()]).unwrap().iter(), &capacity);
        assert!(check("gpus:1,fpgas:1,old:none").is_ok());
        assert!(check("cups:1").unwrap_err().to_string().contains("did you mean cpus?"));
    }
}
