//! `tepui compose wait`: waits until the containers of services have exited.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use clap::{ArgMatches, Command};
use client::Outage;
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use command_line::print::{self, visible};
use compose::Options;
use stack::Clients;

use super::project::Scope;
use super::ps::{self, Row};
use super::{services_argument, switch, with_clients};
use crate::stack::delete::{self, Request};

pub(super) use super::ps::FLAGS;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// For a service that was stopped or removed, whose own code Marathon doesn't keep. It is that of SIGTERM.
const STOPPED_CODE: i32 = 143;

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Wait until services exit, and exit with the highest of their codes")
        .arg(switch("down_project", "Run `down` afterwards"))
        .arg(services_argument().num_args(1..).required(true).help("Names of services"))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let scope = Scope::read(matches, options)?;
    let code = with_clients(flags, async |clients| wait(clients, &scope).await)?;

    if matches.get_flag("down_project") {
        let result = delete::execute(flags, options.clone(), Request::default())?;
        if result != ExitCode::SUCCESS {
            return Ok(result);
        }
    }
    Ok(ExitCode::from(code))
}

async fn wait(clients: &Clients, scope: &Scope) -> anyhow::Result<u8> {
    scope.check_origin(&clients.master).await?;
    let mut rows = Box::pin(ps::rows(clients, scope)).await?;
    if let Some(name) = scope.selected.iter().find(|name| rows.iter().all(|row| row.service != **name)) {
        bail!("{} is not deployed; `tepui compose -p {} up -d` creates it", visible(name), scope.stack);
    }

    let mut pending: BTreeMap<&String, Awaited> =
        scope.selected.iter().map(|name| (name, Awaited::default())).collect();
    let mut highest = 0;
    let mut outage = Outage::default();
    loop {
        for (name, mut awaited) in std::mem::take(&mut pending) {
            let service_rows: Vec<&Row> = rows.iter().filter(|row| row.service == *name).collect();
            if let Some(code) = awaited.observe(&service_rows) {
                // A closed pipe must not hide the code.
                let _ = print::line(&format!("{}: exited with code {code}", visible(name)));
                highest = highest.max(u8::try_from(code).unwrap_or(1));
            } else {
                pending.insert(name, awaited);
            }
        }
        if pending.is_empty() {
            return Ok(highest);
        }

        tokio::time::sleep(POLL_INTERVAL).await;
        if let Some(newer) = outage.tolerate(Box::pin(ps::rows(clients, scope)).await)? {
            rows = newer;
        }
    }
}

/// The first tasks that a service was seen with. Docker: their exit ends the wait, even if they are restarted.
#[derive(Default)]
struct Awaited(BTreeSet<String>);

impl Awaited {
    /// The service's exit code, once the wait is over.
    fn observe(&mut self, rows: &[&Row]) -> Option<i32> {
        if rows.iter().all(|row| matches!(row.state, "exited" | "restarting")) {
            return Some(rows.iter().filter_map(|row| row.last_exit).max().unwrap_or(STOPPED_CODE));
        }

        let tasks: BTreeSet<String> =
            rows.iter().map(|row| row.id.clone()).filter(|id| !id.is_empty()).collect();
        if self.0.is_empty() {
            self.0 = tasks;
        } else if self.0.is_disjoint(&tasks) {
            return rows.iter().map(|row| row.last_exit.unwrap_or(row.exit_code)).max();
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use client::AppProgress;
    use serde_json::{Value, json};

    use super::*;

    fn observe(awaited: &mut Awaited, app: &Value) -> Option<i32> {
        let rows = ps::app_rows(&Scope::default(), &client::view(app));
        awaited.observe(&rows.iter().collect::<Vec<_>>())
    }

    #[test]
    fn an_exit_ends_the_wait_and_an_earlier_failure_does_not() {
        let failure = json!({"message": "Command terminated with signal Killed"});
        let running = |id: &str| json!({"instances": 1, "tasks": [{"id": id}], "lastTaskFailure": failure});
        for (next, expected) in [
            (running("first"), None),
            (running("second"), Some(137)),
            (json!({"instances": 1, "lastTaskFailure": failure}), Some(137)),
            (
                json!({"instances": 1, "lastTaskFailure": failure, "progress": AppProgress { finished: 1, ..AppProgress::default() }}),
                Some(0),
            ),
            (json!({"instances": 0, "lastTaskFailure": failure}), Some(STOPPED_CODE)),
        ] {
            let mut awaited = Awaited::default();
            assert_eq!(observe(&mut awaited, &json!({"instances": 1})), None);
            assert_eq!(observe(&mut awaited, &running("first")), None);
            assert_eq!(observe(&mut awaited, &next), expected, "{next}");
        }
    }
}
