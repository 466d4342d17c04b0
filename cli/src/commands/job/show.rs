//! `tepui job show`: shows one job with the result of its last run.

use clap::{ArgMatches, Command};
use serde_json::Value;

use super::client::{Chronos, ChronosClientFlags};
use super::history::{outcome, wait_reason};
use super::list::schedule;
use super::{job_argument, job_of};
use crate::api::{escape, list, plain, text};
use crate::context::{CommandResult, run_async};
use crate::flags::{FlagSet, Flags};
use crate::print::{self, TextTable};

pub(super) const FLAGS: FlagSet = FlagSet::of::<ChronosClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Show a job with its last and next run")
        .after_help("--json prints its whole definition, which `tepui job create` takes back.")
        .arg(job_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (chronos, job) = (Chronos::from_flags(flags)?, job_of(matches)?);
    let as_json = flags.json()?;
    run_async(async {
        let definition = chronos.get(&format!("/job/{}", escape(job.as_str()))).await?;
        if as_json {
            return Ok(print::json(&definition)?);
        }
        let history = chronos.history(&job).await?;
        Ok(table(&definition, &history).print()?)
    })
}

fn table(job: &Value, history: &Value) -> TextTable {
    let is = |name: &str| job.get(name) == Some(&Value::Bool(true));
    let last = list(history, "runs").first();
    let arguments = list(job, "arguments").iter().filter_map(Value::as_str);
    let command = std::iter::once(text(job, "command")).chain(arguments).collect::<Vec<_>>().join(" ");
    let amount =
        |name: &str| job.get(name).and_then(Value::as_f64).map(|amount| format!("{name}:{}", plain(amount)));
    let rows = [
        ("state", if is("disabled") { "disabled".to_owned() } else { String::new() }),
        ("runs", schedule(job)),
        ("time zone", text(job, "scheduleTimeZone").to_owned()),
        ("image", job.pointer("/container/image").and_then(Value::as_str).unwrap_or_default().to_owned()),
        ("command", command.trim().to_owned()),
        (
            "resources",
            ["cpus", "mem", "disk"].iter().filter_map(|name| amount(name)).collect::<Vec<_>>().join(" "),
        ),
        ("now", wait_reason(history).unwrap_or_default()),
        (
            "last run",
            last.map(|run| format!("{}, due {}", outcome(run), text(run, "due"))).unwrap_or_default(),
        ),
        ("next run", text(history, "next").to_owned()),
    ];
    TextTable::of_properties(["JOB", text(job, "name")], rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_job_is_shown_with_its_runs() {
        let job = json!({
            "name": "nightly", "schedule": "R/2026-01-01T02:30:00Z/P1D", "command": "tar", "arguments": ["-c", "/srv"],
            "cpus": 0.1, "mem": 128.0, "disk": 0, "disabled": false, "container": {"image": "busybox"},
        });
        let history = json!({"next": "2026-01-03", "runs": [{"due": "2026-01-02", "outcome": "succeeded"}]});
        let text = table(&job, &history).text(usize::MAX);
        let rows: Vec<String> =
            text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(
            rows,
            [
                "JOB nightly",
                "runs R/2026-01-01T02:30:00Z/P1D",
                "image busybox",
                "command tar -c /srv",
                "resources cpus:0.1 mem:128 disk:0",
                "last run succeeded, due 2026-01-02",
                "next run 2026-01-03",
            ]
        );
    }
}
