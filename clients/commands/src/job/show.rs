//! `tepui job show`: shows one job with the result of its last run.

use clap::{ArgMatches, Command};
use client::{History, Job, WithJson, escape};
use command_line::connection::{ChronosClientFlags, Connection};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, TextTable, plain};
use stack::rollout::jobs::{outcome, wait_reason};

use super::list::schedule;
use super::{Named, job_or_service, service_argument};

pub(super) const FLAGS: FlagSet = FlagSet::of::<ChronosClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Show a job with its last and next run")
        .after_help("--json prints its whole definition, which `tepui job create` accepts.")
        .arg(service_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let chronos = Connection::new(flags).chronos()?;
    let Named { job, .. } = job_or_service(flags, matches)?;
    let as_json = flags.json()?;
    run_async(async {
        let definition: WithJson<Job> = chronos.get(&format!("/job/{}", escape(job.as_str()))).await?;
        if as_json {
            return Ok(print::json(&definition.json)?);
        }
        let history = chronos.history(&job).await?;
        Ok(table(&definition, &history).print()?)
    })
}

fn table(job: &Job, history: &History) -> TextTable {
    let last = history.runs.first();
    let command = format!("{} {}", job.command, job.arguments.join(" "));
    let amounts = [("cpus", job.cpus), ("mem", job.mem), ("disk", job.disk)];
    let amounts = amounts.into_iter().filter_map(|(name, amount)| Some(format!("{name}:{}", plain(amount?))));
    let rows = [
        ("state", if job.disabled { "disabled".to_owned() } else { String::new() }),
        ("runs", schedule(job)),
        ("time zone", job.schedule_time_zone.clone()),
        ("image", job.container.image.clone()),
        ("command", command.trim().to_owned()),
        ("resources", amounts.collect::<Vec<_>>().join(" ")),
        ("now", wait_reason(history).unwrap_or_default()),
        ("last run", last.map(|run| format!("{}, due {}", outcome(run), run.due)).unwrap_or_default()),
        ("next run", history.next.clone()),
    ];
    TextTable::of_properties(["JOB", job.name.as_str()], rows)
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_job_is_shown_with_its_runs() {
        let job = json!({
            "name": "nightly", "schedule": "R/2026-01-01T02:30:00Z/P1D", "command": "tar", "arguments": ["-c", "/srv"],
            "cpus": 0.1, "mem": 128.0, "disk": 0, "disabled": false, "container": {"image": "busybox"},
        });
        let history = json!({"next": "2026-01-03", "runs": [{"due": "2026-01-02", "outcome": "succeeded"}]});
        let text = table(&view(&job), &view(&history)).text(usize::MAX);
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
