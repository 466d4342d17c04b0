//! `tepui compose ps`: lists the instances of a project's services, in Docker's terms.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal as _;

use api::JobName;
use api::definition::Definition;
use api::labels::HEALTH_RETRIES_LABEL;
use clap::{Arg, ArgMatches, Command};
use client::stack_apps::{ports_of, replica_name, replicas, stop_change, stopped_count};
use client::{App, HealthResult, History, Instance, Task, WithJson};
use command_line::flags::{FlagSet, Flags, all_values, repeatable};
use command_line::invocation::{CommandError, CommandResult, finish};
use command_line::print::{self, TextTable, visible};
use compose::Options;
use compose::translate::ids;
use model::flags::invalid_flag;
use serde::Serialize;
use serde_json::json;
use stack::Clients;
use stack::progress::warn_if_unknown;
use stack::read::agents::silent_agents;
use stack::read::outages::Unconfirmed;

use super::project::Scope;
use super::services::{Services, job_name};
use super::template::Template;
use super::{boolean, is_json, redundant, services_argument, switch, with_clients};
use crate::run::outcome::parse_code;
use crate::stack::ServerFlags;

pub(super) const FLAGS: FlagSet = FlagSet::of::<ServerFlags>();

const STATES: [&str; 7] = ["created", "running", "paused", "restarting", "removing", "exited", "dead"];
/// Docker: the default of `healthcheck.retries`.
const DEFAULT_RETRIES: u64 = 3;

/// An instance, or a service without any. The keys of its JSON are Docker Compose's, and `Host`.
#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Row {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub project: String,
    pub service: String,
    pub image: String,
    pub state: &'static str,
    pub health: &'static str,
    pub exit_code: i32,
    /// The code of the last exit, even if the service has been restarted since.
    #[serde(skip)]
    pub last_exit: Option<i32>,
    pub status: String,
    pub host: String,
    #[serde(skip)]
    pub agent: String,
    pub ports: String,
    #[serde(skip)]
    pub is_stand_in: bool,
}

impl Row {
    /// The row of a service that is still waiting for an instance. `id` is its app id or job name.
    fn new(scope: &Scope, id: &str, image: Option<&str>) -> Row {
        let service = scope.name_of(id);
        Row {
            name: replica_name(&service, 1),
            project: scope.stack.clone(),
            service,
            image: image.and_then(|image| image.split('@').next()).unwrap_or_default().to_owned(),
            state: "created",
            status: "Waiting".to_owned(),
            ..Row::default()
        }
    }

    /// Marks the row as exited, with the code found in `message`. The code of a failure is at least 1.
    fn exited(self, message: &str, has_failed: bool) -> Row {
        let exit_code = parse_code(message).unwrap_or_default().max(has_failed.into());
        Row {
            state: "exited",
            exit_code,
            last_exit: Some(exit_code),
            status: format!("Exited ({exit_code})"),
            ..self
        }
    }

    fn with_instance(mut self, app: &WithJson<App>, instance: &Instance) -> Row {
        let ports: Vec<String> = ports_of(app, Some(instance)).iter().map(ToString::to_string).collect();
        self = Row { id: instance.id.clone(), host: instance.host.clone(), ports: ports.join(", "), ..self };
        self.agent.clone_from(&instance.slave_id);
        let Ok(started) = instance.started_at.parse::<jiff::Timestamp>() else {
            return Row { status: "Starting".to_owned(), ..self };
        };
        if !instance.is_running() {
            let is_stopping = instance.state == "TASK_KILLING";
            let (state, status) =
                if is_stopping { ("removing", "Stopping") } else { ("dead", "Unreachable") };
            return Row { state, status: status.to_owned(), ..self };
        }
        let health = if app.health_checks.is_empty() { "" } else { health(app, instance) };
        let age = model::time::short_duration(
            jiff::Timestamp::now().duration_since(started).as_secs().try_into().unwrap_or(0),
        );
        let mut status = if health.is_empty() { format!("Up {age}") } else { format!("Up {age} ({health})") };
        if app.progress.awaiting_ports.contains(&instance.id) {
            status.push_str(", gets no requests until its port is open");
        }
        Row { state: "running", health, status, ..self }
    }
}

/// The number of failures in a row that make an instance unhealthy.
fn retries(app: &WithJson<App>) -> u64 {
    let kills_after =
        app.json["healthChecks"][0]["maxConsecutiveFailures"].as_u64().filter(|count| *count > 0);
    let labeled = || app.labels.get(HEALTH_RETRIES_LABEL)?.as_str()?.trim().parse().ok();
    kills_after.or_else(labeled).unwrap_or(DEFAULT_RETRIES)
}

/// Docker: failures change an instance's health only once they have used up the retries.
fn health(app: &WithJson<App>, instance: &Instance) -> &'static str {
    let results = &instance.health_check_results;
    let is_unhealthy = |result: &HealthResult| {
        // After a failover, Marathon knows only that the last check failed.
        let is_count_unknown = result.last_failure.is_none();
        result.alive != Some(true) && (is_count_unknown || result.consecutive_failures >= retries(app).max(1))
    };
    let has_passed = |result: &HealthResult| result.alive == Some(true) || result.last_success.is_some();
    if results.iter().any(is_unhealthy) {
        "unhealthy"
    } else if !results.is_empty() && results.iter().all(has_passed) {
        "healthy"
    } else {
        "starting"
    }
}

/// One row for each instance of an app, running or finished, and one more if the app lacks instances or is stopped.
pub(super) fn app_rows(scope: &Scope, app: &WithJson<App>) -> Vec<Row> {
    let failure = app.last_task_failure.as_ref().filter(|failure| app.is_current(&failure.version));
    let last_exit = failure.map(|failure| parse_code(&failure.message).unwrap_or(1));
    let base = Row { last_exit, ..Row::new(scope, &app.id, app.image()) };
    let mut rows: Vec<Row> =
        replicas(app).into_iter().map(|instance| base.clone().with_instance(app, instance)).collect();

    let progress = &app.progress;
    if rows.len() as u64 + progress.finished < app.instances {
        rows.push(match last_exit {
            Some(exit_code) => {
                Row { state: "restarting", exit_code, status: format!("Restarting ({exit_code})"), ..base }
            }
            None => base,
        });
    } else if progress.finished > 0 {
        let row = base.exited(&progress.exit_message, progress.failed > 0);
        rows.extend((0..progress.finished).map(|_| row.clone()));
    } else if rows.is_empty() && (stopped_count(app).is_some() || stop_change(app).is_none()) {
        let status = if stopped_count(app).is_some() { "Stopped" } else { "Scaled to 0" };
        rows.push(Row { state: "exited", status: status.to_owned(), last_exit: None, ..base });
    }

    if progress.rolled_back.is_some() {
        for row in &mut rows {
            row.status.push_str(", update rolled back");
        }
    }
    rows
}

/// Names and sorts the rows of a service by the indexes of their tasks. A row without one gets the lowest free index.
fn numbered(rows: Vec<Row>, tasks: &BTreeMap<usize, &Task>) -> Vec<Row> {
    let indexes: BTreeMap<&str, usize> =
        tasks.iter().map(|(index, task)| (task.id.as_str(), *index)).collect();
    let taken: BTreeSet<usize> =
        rows.iter().filter_map(|row| indexes.get(row.id.as_str()).copied()).collect();
    let mut free = (1..=rows.len()).filter(|index| !taken.contains(index));

    let mut sorted = BTreeMap::new();
    for row in rows {
        let index = indexes.get(row.id.as_str()).copied().or_else(|| free.next()).unwrap_or_default();
        sorted.insert(index, Row { name: replica_name(&row.service, index), ..row });
    }
    sorted.into_values().collect()
}

/// Fills in `base` from the job's latest run. It stays unchanged if the job is waiting or has never run.
fn job_row(base: Row, history: &History) -> Row {
    if history.waiting.is_some() {
        return base;
    }
    let Some(run) = history.runs.first() else { return base };
    let task = run.task.clone().unwrap_or_default();
    let row = Row { id: task.id, host: task.host, ..base };
    match run.outcome.as_str() {
        "waiting" => row,
        "running" => Row { state: "running", status: "Up".to_owned(), ..row },
        outcome => row.exited(&run.message, outcome != "succeeded"),
    }
}

/// Adapts a [`job_row`] to a scheduled service, which hasn't exited as long as it has a next run.
fn scheduled_row(row: Row, history: &History, is_stopped: bool) -> Row {
    let is_due = history.waiting.is_some();
    if row.state == "running" || (is_due && !is_stopped) {
        return row;
    }
    if is_stopped {
        return Row { state: "exited", status: "Stopped".to_owned(), ..row };
    }

    let last = history.runs.first().map(|run| format!(", last run {}", run.outcome)).unwrap_or_default();
    let status = format!("Scheduled for {}{last}", history.next);
    Row { id: String::new(), state: "created", status, last_exit: None, ..row }
}

/// A row for each stand-in of an app. It has no number, since it is not a replica.
fn stand_in_rows(scope: &Scope, app: &WithJson<App>) -> Vec<Row> {
    let base = Row::new(scope, &app.id, app.image());
    let rows = app.progress.stand_ins.iter().map(|stand_in| Row {
        id: stand_in.id.clone(),
        name: format!("{}-stand-in", base.service),
        state: if stand_in.is_serving { "running" } else { "created" },
        status: format!("Stand-in that {}", stand_in.describe()),
        host: stand_in.host.clone(),
        is_stand_in: true,
        ..base.clone()
    });
    rows.collect()
}

pub(super) async fn rows(clients: &Clients, scope: &Scope) -> anyhow::Result<Vec<Row>> {
    let mut rows = rows_with_stand_ins(clients, scope).await?;
    rows.retain(|row| !row.is_stand_in);
    Ok(rows)
}

async fn rows_with_stand_ins(clients: &Clients, scope: &Scope) -> anyhow::Result<Vec<Row>> {
    let Services(stack::rollout::stopping::Workloads { apps, jobs }) =
        Services::fetch(clients, scope).await?;
    let all_tasks = Box::pin(clients.master.tasks()).await?;
    let mut tasks = scope.tasks(&all_tasks);

    let mut rows = Vec::new();
    for app in &apps {
        let active = super::replica::replicas(&tasks.remove(&scope.name_of(&app.id)).unwrap_or_default());
        rows.extend(numbered(app_rows(scope, app), &active));
        rows.extend(stand_in_rows(scope, app));
    }
    for job in &jobs {
        let name = JobName::new(job_name(job)).map_err(anyhow::Error::msg)?;
        let history = clients.chronos.history(&name).await?;
        let job = Definition::of_job(job);
        let row = job_row(Row::new(scope, name.as_str(), Some(job.image())), &history);
        rows.push(if job.is_scheduled_service() {
            scheduled_row(row, &history, job.is_stopped())
        } else {
            row
        });
    }
    rows.sort_by(|a, b| a.service.cmp(&b.service));
    Ok(rows)
}

pub(super) fn describe(command: Command) -> Command {
    let format = Arg::new("format").long("format").value_name("FORMAT").default_value("table");
    command
        .about("List the instances of services, with their health and ports")
        .after_help("`tepui app explain SERVICE` says why a service waits or restarts.")
        .arg(switch("all", "Include stopped and finished services").short('a'))
        .arg(switch("quiet", "Print only the ids of tasks").short('q'))
        .arg(switch("services", "Print only the names of services"))
        .arg(
            repeatable("status", "STATE", "List only instances in this state; repeatable")
                .value_parser(STATES),
        )
        .arg(repeatable("filter", "status=STATE", "The same as --status"))
        .arg(boolean("orphans").help("With false, leave out the services that aren't active in the files"))
        .args(redundant(["no_trunc"]))
        .arg(format.help("table, json, or a template such as 'table {{.Name}}\\t{{.Status}}'"))
        .arg(services_argument())
}

/// The states that `--status` and `--filter` ask for.
fn read_states(matches: &ArgMatches) -> Result<Vec<String>, CommandError> {
    let mut states = all_values(matches, "status");
    for filter in all_values(matches, "filter") {
        let state = filter.strip_prefix("status=").filter(|state| STATES.contains(state));
        let expected = format!("expected status={}", STATES.join("|"));
        states.push(state.ok_or_else(|| invalid_flag("filter", &filter, &expected))?.to_owned());
    }
    Ok(states)
}

fn read_template(matches: &ArgMatches) -> Result<Option<Template>, CommandError> {
    let format = matches.get_one::<String>("format").map_or("", String::as_str);
    if ["", "table", "json"].contains(&format) {
        return Ok(None);
    }

    let template = Template::parse(format, &json!(Row::default()));
    Ok(Some(template.map_err(|why| invalid_flag("format", format, &why))?))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let states = read_states(matches)?;
    let template = read_template(matches)?;
    let mut scope = Scope::read(matches, options)?;
    if matches.get_one::<bool>("orphans") == Some(&false) {
        scope = scope.only_active();
    }

    let mut rows = with_clients(flags, async |clients| {
        scope.check_origin(&clients.master).await?;
        let mut rows = rows_with_stand_ins(clients, &scope).await?;
        Box::pin(mark_unreachable(clients, &scope, &mut rows)).await;
        Ok(rows)
    })?;
    if rows.is_empty() && scope.selected.is_empty() && std::io::stderr().is_terminal() {
        print::note(format_args!(
            "{}: not deployed; `tepui compose ls` lists the stacks, and -p selects one",
            visible(&scope.stack)
        ));
    }

    if states.is_empty() {
        rows.retain(|row| row.state != "exited" || matches.get_flag("all"));
    } else {
        rows.retain(|row| states.iter().any(|state| state == row.state));
    }
    print_rows(rows, matches, template)
}

/// Marks the instances on agents that don't respond, and the services that lack an instance which may still run on one.
/// Their scheduler learns of that only after the master's timeout, and then hides them.
async fn mark_unreachable(clients: &Clients, scope: &Scope, rows: &mut [Row]) {
    let silent = warn_if_unknown("the states of the agents", silent_agents(&clients.master).await);
    let Some(silent) = silent.filter(|agents| !agents.is_empty()) else { return };
    let unconfirmed = Box::pin(Unconfirmed::fetch(&clients.marathon, &clients.master)).await;
    let unconfirmed = warn_if_unknown("the instances on unreachable agents", unconfirmed).unwrap_or_default();

    for row in rows {
        if let Some(agent) = silent.get(&row.agent) {
            row.state = "dead";
            row.health = "";
            row.status = format!("Unreachable ({})", agent.problem);
        } else if row.id.is_empty() {
            let [app, _] = ids(&scope.stack, &row.service);
            for holder in unconfirmed.holders(&app) {
                row.status.push_str(&format!(", may still run on {}", holder.host));
            }
        }
    }
}

/// Prints the rows in the form that the flags ask for.
fn print_rows(rows: Vec<Row>, matches: &ArgMatches, template: Option<Template>) -> CommandResult {
    let lines: Vec<String> = if matches.get_flag("services") {
        rows.iter().map(|row| visible(&row.service)).collect::<BTreeSet<_>>().into_iter().collect()
    } else if matches.get_flag("quiet") {
        rows.iter().filter(|row| !row.id.is_empty()).map(|row| visible(&row.id)).collect()
    } else if let Some(template) = template {
        template.render(&Vec::from_iter(rows.iter().map(|row| json!(row))))
    } else if is_json(matches) {
        // Compose: one object per line.
        rows.iter().map(|row| json!(row).to_string()).collect()
    } else {
        let mut table = TextTable::new(&["NAME", "STATUS", "HOST", "PORTS", "IMAGE"]);
        for row in rows {
            table.row([row.name, row.status, row.host, row.ports, row.image]);
        }
        return finish(table.print());
    };
    finish(lines.iter().try_for_each(|line| print::line(line)))
}

#[cfg(test)]
mod tests {
    use client::AppProgress;
    use client::stack_apps::STOPPED_LABEL;

    use super::*;

    #[test]
    fn a_scheduled_service_is_listed_between_its_runs() {
        for (outcome, is_stopped, expected) in [
            ("failed", false, ["created", "Scheduled for noon, last run failed"]),
            ("running", false, ["running", "Up"]),
            ("succeeded", true, ["exited", "Stopped"]),
        ] {
            let history: History = client::view(&json!({"next": "noon", "runs": [{"outcome": outcome}]}));
            let row = scheduled_row(job_row(Row::default(), &history), &history, is_stopped);
            assert_eq!([row.state, row.status.as_str()], expected);
        }
    }

    #[test]
    fn a_replica_that_is_down_keeps_its_name() {
        let app = json!({"id": "web", "instances": 2, "tasks": [{"id": "b"}]});
        let second: Task = client::view(&json!({"id": "b"}));
        let rows = numbered(app_rows(&Scope::default(), &client::view(&app)), &[(2, &second)].into());
        let names: Vec<_> = rows.iter().map(|row| (row.name.as_str(), row.id.as_str())).collect();
        assert_eq!(names, [("web-1", ""), ("web-2", "b")]);
    }

    #[test]
    fn an_instance_that_awaits_its_port_is_marked() {
        let task = |id| json!({"id": id, "state": "TASK_RUNNING", "startedAt": "2020-01-01T00:00:00Z"});
        let app = json!({"instances": 1, "tasks": [task("a"), task("b")], "progress": AppProgress { awaiting_ports: vec!["b".into()], ..AppProgress::default() }});
        let rows = app_rows(&Scope::default(), &client::view(&app));
        let is_marked = |row: &Row| row.status.starts_with("Up ") && row.status.contains("gets no requests");
        assert_eq!(rows.iter().map(is_marked).collect::<Vec<_>>(), [false, true]);
    }

    #[test]
    fn an_instance_is_unhealthy_only_after_its_retries() {
        let failed = |count: u64| json!({"alive": false, "consecutiveFailures": count, "lastFailure": "t"});
        let mut failed_after_success = failed(4);
        failed_after_success["lastSuccess"] = json!("t");
        for (result, kills_after, expected) in [
            (failed(0), 0, "starting"),
            (failed(4), 0, "starting"),
            (failed(5), 0, "unhealthy"),
            (failed(2), 2, "unhealthy"),
            (failed_after_success, 0, "healthy"),
            (json!({"alive": true}), 0, "healthy"),
            (json!({"alive": false, "consecutiveFailures": 1}), 0, "unhealthy"),
        ] {
            let checks = json!([{"maxConsecutiveFailures": kills_after}]);
            let app = json!({"healthChecks": checks, "labels": {HEALTH_RETRIES_LABEL: "5"}});
            let instance = json!({"healthCheckResults": [result]});
            assert_eq!(health(&client::view(&app), &client::view(&instance)), expected, "{instance}");
        }
    }

    #[test]
    fn a_service_without_instances_has_a_row_that_says_why() {
        let message = "Command terminated with signal Killed";
        for (app, expected) in [
            (json!({"instances": 1}), "Waiting"),
            (json!({"instances": 1, "lastTaskFailure": {"message": message}}), "Restarting (137)"),
            (
                json!({"instances": 1, "progress": AppProgress { finished: 1, ..AppProgress::default() }}),
                "Exited (0)",
            ),
            (
                json!({"instances": 1, "progress": AppProgress { finished: 1, failed: 1, ..AppProgress::default() }}),
                "Exited (1)",
            ),
            (json!({"instances": 0, "labels": {STOPPED_LABEL: "2"}}), "Stopped"),
            (
                json!({"instances": 2, "progress": AppProgress { finished: 2, ..AppProgress::default() }}),
                "Exited (0)Exited (0)",
            ),
            (json!({"instances": 0}), "Scaled to 0"),
        ] {
            let rows = app_rows(&Scope::default(), &client::view(&app));
            assert_eq!(rows.into_iter().map(|row| row.status).collect::<String>(), expected);
        }
    }
}
