//! `tepui quota …`: manages guarantees, limits and weights of roles, one file for each command.

mod delete;
mod list;
mod set;

use anyhow::bail;
use api::ErrorCode;
use clap::{Arg, ArgMatches, Command};
use client::{Master, json_request};
use command_line::group::{self, Member, members};
use command_line::invocation::{CommandError, CommandResult, Invocation, usage};
use command_line::print::visible;
use http::StatusCode;
use model::Role;
use model::overview::{NamedAmounts, RoleRow, amounts_text};
use serde_json::{Value, json};

pub(super) use set::LimitChanges;

const COMMANDS: &[Member] = members![list, set, delete];

pub fn describe(command: Command) -> Command {
    group::describe(command, "Set and list the guarantees, limits and weights of roles", COMMANDS)
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    group::run(invocation, matches, COMMANDS)
}

fn role_argument() -> Arg {
    Arg::new("role").required(true).value_name("ROLE").help("Name of the role")
}

fn role_of(matches: &ArgMatches) -> Result<Role, CommandError> {
    let name = matches.get_one::<String>("role").map_or("", String::as_str);
    Role::new(name.trim()).map_err(|bad| usage(bad.to_string()))
}

/// Sends an operator call. If the master refuses it, the error is its message, with the flags that help.
async fn call(master: &Master, call: &Value) -> anyhow::Result<()> {
    let answer = master.request(&json_request("/api/v1", call)).await?;
    let message = visible(&answer.message());
    match answer.status {
        status if status.is_success() => Ok(()),
        _ if client::error_code(&answer) == Some(ErrorCode::SubroleQuotaDisabled) => {
            bail!("a subrole can have quota only if the master runs with --quota_for_subroles")
        }
        StatusCode::BAD_REQUEST => {
            let message = message.trim_start_matches("Invalid QuotaConfig: ");
            bail!(
                "{}",
                message.replace("(use 'force' flag to bypass this check)", "(--force sets it anyway)")
            )
        }
        status => bail!("the master at {} refuses: {status} {message}", answer.from),
    }
}

pub(super) async fn remove_quota(master: &Master, role: &Role) -> anyhow::Result<()> {
    call(master, &json!({"type": "REMOVE_QUOTA", "remove_quota": {"role": role.as_str()}})).await
}

async fn set_weight(master: &Master, role: &Role, weight: f64) -> anyhow::Result<()> {
    let infos = json!([{"role": role.as_str(), "weight": weight}]);
    call(master, &json!({"type": "UPDATE_WEIGHTS", "update_weights": {"weight_infos": infos}})).await
}

fn summary(row: &RoleRow) -> String {
    let part = |kind: &str, amounts: &NamedAmounts| {
        if amounts.is_empty() { format!("no {kind}") } else { format!("{kind} {}", amounts_text(amounts)) }
    };
    let (guarantee, limit) = (part("guarantee", &row.guarantee), part("limit", &row.limit));
    format!("{}: {guarantee}; {limit}; weight {}", visible(&row.name), row.weight)
}
