//! `tepui access check`: shows whether something is allowed, and the rule that decides.

use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command};
use client::{Permissions, view};
use command_line::connection;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, failed};
use command_line::print::{self, visible};
use sdk::http::HttpRequest;
use security::access::Who;
use wire::query::encode;

use super::{parsed, path_argument, path_of, send, sso_groups, who_argument};

model::flags! {
    pub struct CheckFlags {
        master: connection::MasterFlag,
        /// User, role or principal to check against the master's ACL file.
        object: Option<String>,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<CheckFlags>();

pub(super) fn describe(command: Command) -> Command {
    let action = Arg::new("action").required(true).value_name("ACTION");
    let action = action.help("view, edit, admin, or a list of Mesos' ACL files such as run_tasks");
    command
        .about("Show whether something is allowed, and the rule that decides")
        .args([who_argument(), action, path_argument()])
        .after_help("The exit code is 0 if it is allowed, else 1.")
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let check_flags: CheckFlags = flags.typed();
    let who: Who = parsed(matches, "who")?;
    sso_groups::refuse_holder(&who.to_string())?;
    let path = path_of(matches)?;
    let as_json = flags.json()?;
    let action = matches.get_one::<String>("action").map_or("", |text| text.trim());
    let [name, action, path] = [&who.to_string(), action, path.as_str()].map(encode);
    let object = check_flags.object.non_empty().map(|object| format!("&object={}", encode(object)));
    let query = format!("name={name}&action={action}&path={path}{}", object.unwrap_or_default());
    let answer = send(flags, &HttpRequest::get(format!("/access/may?{query}")))?;
    let Permissions { allowed: is_allowed, reason, .. } = view(&answer);
    let verdict = if is_allowed { "yes" } else { "no" };
    let text = format!("{verdict}: {}", visible(reason.as_deref().unwrap_or_default()));
    let json = serde_json::json!({ "allowed": is_allowed, "reason": reason });
    print::result(as_json, &json, &text).map_err(failed)?;
    Ok(if is_allowed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
