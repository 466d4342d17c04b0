//! `tepui explain`: shows for each agent the first thing that prevents an offer to a role or a framework.

use std::collections::BTreeSet;

use anyhow::bail;
use clap::{Arg, ArgMatches, Command};
use client::{FrameworkList, escape};
use command_line::connection::{self, with_master};
use command_line::flags::FlagSet;
use command_line::invocation::{CommandResult, Invocation, finish};
use command_line::logging::Level;
use command_line::print::{self, TextTable, visible};
use model::overview::OfferExplanation;
use model::text::nearest;
use serde_json::json;

use super::role::fetch_all;

model::flags! {
    pub struct ExplainFlags {
        master: connection::MasterFlag,
        /// Treat the name as a role, even if a framework has the same name.
        as_role: bool,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

const FLAGS: FlagSet = FlagSet::of::<ExplainFlags>();

pub fn describe(command: Command) -> Command {
    let subject = Arg::new("subject").required(true).value_name("ROLE|FRAMEWORK");
    FLAGS
        .add_to(command.about("Show for each agent why a role or a framework gets no offer"))
        .after_help("For an app that doesn't start, begin with `tepui app explain APP`.")
        .arg(subject.help("A role, or the name or id of a framework"))
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    let explain_flags: ExplainFlags = flags.typed();
    let name = matches.get_one::<String>("subject").map_or("", String::as_str).trim();
    let (as_role, as_json) = (explain_flags.as_role.get()?, flags.json()?);
    let mut explanation: OfferExplanation = with_master(&flags, async |master| {
        let roles = fetch_all(&master).await?.roles;
        let roles: Vec<&str> = roles.iter().map(|role| role.name.as_str()).collect();
        let page: FrameworkList = master.get("/overview/frameworks").await?;
        let frameworks: Vec<(&str, &str)> = if as_role {
            Vec::new()
        } else {
            page.frameworks.iter().map(|framework| (framework.id.as_str(), framework.name.as_str())).collect()
        };
        let path = format!("/overview/offers?{}", query(name, &roles, &frameworks)?);
        Ok(master.get(&path).await?)
    })?;
    explanation.agents.sort_by(|a, b| (&a.hostname, &a.agent_id).cmp(&(&b.hostname, &b.agent_id)));
    finish(if as_json { print::json(&json!(explanation)) } else { show(&explanation) })
}

/// The query parameter that selects `name`: a framework if one has this id or name, or else a role.
/// `frameworks` holds pairs of id and name.
fn query(name: &str, roles: &[&str], frameworks: &[(&str, &str)]) -> anyhow::Result<String> {
    let matching = frameworks.iter().filter(|(id, framework_name)| *id == name || *framework_name == name);
    let shown = visible(name);
    match matching.map(|(id, _)| *id).collect::<Vec<_>>().as_slice() {
        [id] => Ok(format!("framework_id={}", escape(id))),
        [] if roles.contains(&name) => Ok(format!("role={}", escape(name))),
        [] => {
            let names = roles.iter().copied().chain(frameworks.iter().map(|(_, name)| *name));
            let hint = nearest(name, names).map(|near| format!("did you mean {}? ", visible(near)));
            let hint = hint.unwrap_or_default();
            bail!(
                "no role or framework is named '{shown}'; {hint}see `tepui role list` and `tepui frameworks list`, \
                 or for an app `tepui app explain APP`"
            )
        }
        ids => bail!(
            "several frameworks are named '{shown}'; give one of their ids: {}",
            visible(&ids.join(", "))
        ),
    }
}

fn show(explanation: &OfferExplanation) -> std::io::Result<()> {
    print::line(&visible(&explanation.subject))?;
    for note in &explanation.notes {
        print::line(&visible(note))?;
    }
    if explanation.agents.is_empty() {
        return Ok(());
    }
    // Agents on one host are told apart by their ids.
    let hosts: BTreeSet<_> = explanation.agents.iter().map(|row| (&row.hostname, &row.agent_id)).collect();
    let has_shared_host = hosts.iter().zip(hosts.iter().skip(1)).any(|(host, next)| host.0 == next.0);
    let mut table = TextTable::new(&["AGENT", "ROLE", "OBSTACLE", "DETAILS"]).with_whole_last_column();
    for row in &explanation.agents {
        let id_suffix = row.agent_id.rsplit('-').next().unwrap_or_default();
        let agent =
            if has_shared_host { format!("{} ({id_suffix})", row.hostname) } else { row.hostname.clone() };
        table.row([agent, row.role.clone(), row.obstacle.clone(), row.message.clone()]);
    }
    table.print()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_among_frameworks_and_roles() {
        let frameworks = [("F1", "marathon"), ("F2", "spark"), ("F3", "spark")];
        let query =
            |name| query(name, &["a&b", "marathon"], &frameworks).unwrap_or_else(|why| why.to_string());
        assert_eq!(
            ["marathon", "F3", "a&b"].map(query),
            ["framework_id=F1", "framework_id=F3", "role=a%26b"]
        );
        assert!(
            query("spark").ends_with("ids: F2, F3") && query("marahton").contains("did you mean marathon?")
        );
    }
}
