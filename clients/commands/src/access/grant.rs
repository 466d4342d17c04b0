//! `tepui access grant`: gives a role at a path.

use std::collections::BTreeSet;

use clap::{ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, block_on, failed, usage};
use command_line::{connection, print};
use sdk::http::HttpRequest;
use security::access::{AccessChange, AccessRecord, Grant, Who};
use serde_json::json;

use super::job_guard::JobGuard;
use super::{
    ForceFlag, apply, parsed, path_argument, path_of, report_policy, role_argument, send, sso_groups,
    who_argument,
};

model::flags! {
    pub struct GrantFlags {
        master: connection::MasterFlag,
        /// For team:NAME, names to add to the team, comma-separated.
        members: Option<String>,
        /// Exempt the path from the workload policy that it would get. Its editors are then root on the agents.
        unrestricted: bool,
        force: ForceFlag,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<GrantFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Grant a role at a path, replacing any existing role there").args([
        who_argument(),
        role_argument(),
        path_argument(),
    ])
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let grant_flags: GrantFlags = flags.typed();
    let grant =
        Grant { who: parsed(matches, "who")?, role: parsed(matches, "role")?, path: path_of(matches)? };
    sso_groups::refuse_holder(&grant.who.to_string())?;

    if let Some(members) = grant_flags.members.non_empty() {
        let Who::Team(name) = grant.who.clone() else {
            return Err(usage(format!("--members is for teams; write team:{}", grant.who)));
        };
        let add: BTreeSet<String> =
            members.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect();
        for member in &add {
            sso_groups::refuse_member(member, &grant.role.to_string(), grant.path.as_str())?;
        }

        send(
            flags,
            &client::json_request(
                "/access",
                &json!(AccessChange::Team { name, add, remove: BTreeSet::new() }),
            ),
        )?;
    }

    let old_grants: AccessRecord = client::view(&send(flags, &HttpRequest::get("/access"))?);
    let path = grant.path.clone();
    // The exemption must be in place before the grant, which would otherwise give the path a workload policy.
    let is_exempt = grant_flags.unrestricted.get()? && !path.is_root();
    if is_exempt {
        if let Some(policy) = old_grants.restrictions_at(&path) {
            return Err(usage(format!(
                "the workload policy of {0} applies to all grants there; lift it with `tepui policy set {0} \
                 --unrestricted`",
                policy.path
            )));
        }
        send(flags, &client::json_request("/access", &json!(AccessChange::Unrestricted { path })))?;
    } else {
        let jobs = JobGuard::new(flags)?;
        block_on(async { jobs.check(&old_grants, &grant).await.map_err(failed) })?;
    }

    let warning = mistyped_holder(&old_grants, &grant.who);
    let success_text = format!("granted: {grant}");
    let code = apply(flags, &AccessChange::Grant(grant.clone()), &success_text)?;

    if !is_exempt {
        report_policy(flags, &old_grants, &grant)?;
    }
    if let Some(warning) = warning {
        print::note(print::visible(&warning));
    }
    Ok(code)
}

/// A warning about an unknown team or user that resembles a known one. It may still be an SSO group or a future user.
fn mistyped_holder(grants: &AccessRecord, who: &Who) -> Option<String> {
    let meant = match who {
        Who::Team(name) => {
            let known = grants.teams.keys().chain(grants.team_records.keys()).map(String::as_str);
            Who::Team(model::text::nearest(name, known)?.to_owned())
        }
        Who::Name(name) => {
            // Users match only if they differ in case. An exact match wins, and causes no warning.
            let known = grants.roles_by_name().into_keys().filter(|known| known.eq_ignore_ascii_case(name));
            Who::Name(known.max_by_key(|known| known == name)?)
        }
        Who::Everyone => return None,
    };
    (meant != *who).then(|| format!("warning: {who} is not known yet; did you mean {meant}?"))
}
