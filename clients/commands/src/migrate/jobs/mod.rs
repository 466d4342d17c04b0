//! Hands a family of jobs from one Chronos to another, by carrying out the decisions of [`steps`].

mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use api::definition::{Definition, JobDefinition};
use client::Chronos;
use command_line::print::{self, visible};
use http::{Method, StatusCode};
use jiff::Timestamp;
use sdk::http::HttpResponse;
use serde_json::Value;
use stack::logic::planner::job_order::JobOrder;
use steps::{Interval, Pair, State, Step};
use tokio::time::{Instant, sleep};

use super::old::{Server, successful};
use super::plan::{Entry, Planner};
use super::{POLL_INTERVAL, Patience, Side};

/// Ends the description of a job that a move has disabled.
const MARK: &str = "[disabled by tepui migrate]";
const CHRONOS_2: &str = "/scheduler";
const CHRONOS_3: &str = "/v1/scheduler";

pub(super) enum ChronosApi<'a> {
    /// With the prefix of its routes.
    Old(&'a Server, &'static str),
    New(&'a Chronos),
}

pub(super) struct JobSides<'a> {
    pub old: ChronosApi<'a>,
    pub new: ChronosApi<'a>,
}

/// A job as one Chronos reports it.
struct ObservedJob {
    definition: JobDefinition,
    state: State,
}

/// A job of a family that is being moved, on the side that it leaves and on the other one.
struct MovingJob<'a> {
    name: &'a str,
    source: &'a ObservedJob,
    /// None until the job is created there.
    target: Option<&'a ObservedJob>,
}

impl MovingJob<'_> {
    fn states(&self) -> Pair {
        Pair { source: self.source.state, target: self.target.map(|target| target.state) }
    }

    fn entry(&self, to: Side) -> Option<Entry> {
        let source = Definition::Job(self.source.definition.clone().into());
        let target = Definition::Job(self.target?.definition.clone().into());
        Some(Entry::between(source, target, to))
    }

    fn note(&self, text: &str) {
        print::note(format_args!("{}: {text}", visible(self.name)));
    }
}

/// Reads a response to `/jobs` in any common encoding.
pub(super) fn read_list(bytes: &[u8]) -> anyhow::Result<Vec<JobDefinition>> {
    let values = api::read_values(bytes).map_err(|why| anyhow!("{why}"))?;
    let items = values
        .into_iter()
        .flat_map(|value| if let Value::Array(items) = value { items } else { vec![value] });
    let jobs: Vec<JobDefinition> = items.map(of_response).collect();
    ensure!(
        jobs.iter().all(|job| job.name.is_set()),
        "expected a list of jobs, as /v1/scheduler/jobs returns it"
    );
    Ok(jobs)
}

/// Converts a job from a response into a definition that can be sent.
/// Chronos: responses have both `uris` and `fetch`, but a request may have only one.
pub(super) fn of_response(mut job: Value) -> JobDefinition {
    if job["fetch"].as_array().is_some_and(|list| !list.is_empty())
        && let Value::Object(fields) = &mut job
    {
        fields.remove("uris");
    }
    JobDefinition::from_json(&job)
}

/// Sorts jobs so that each comes after its parents.
pub(super) fn parents_first(jobs: Vec<JobDefinition>) -> Vec<JobDefinition> {
    let names: Vec<String> = jobs.iter().map(|job| job.name.text()).collect();
    let parents = jobs.iter().map(|job| job.parents.items().iter().map(String::as_str).collect());
    let links: Vec<(&str, Vec<&str>)> = names.iter().map(String::as_str).zip(parents).collect();
    let JobOrder { sorted, cyclic } = JobOrder::new(&links);
    let mut unsorted: Vec<Option<JobDefinition>> = jobs.into_iter().map(Some).collect();
    // Jobs that depend on each other come last. Chronos refuses them with a reason.
    sorted.into_iter().chain(cyclic).filter_map(|position| unsorted[position].take()).collect()
}

/// The route that takes a job.
pub(super) fn route(job: &JobDefinition) -> &'static str {
    if job.parents.items().is_empty() { "/iso8601" } else { "/dependency" }
}

impl<'a> ChronosApi<'a> {
    /// Detects the route prefix of the old Chronos, trying version 3 and then 2. A URL of a page gets the empty prefix.
    pub async fn old(server: &'a Server) -> anyhow::Result<ChronosApi<'a>> {
        if server.names_page() {
            return Ok(ChronosApi::Old(server, ""));
        }
        let status = server.send(Method::GET, &format!("{CHRONOS_3}/graph/csv"), None).await?.status;
        if status != StatusCode::NOT_FOUND {
            return Ok(ChronosApi::Old(server, CHRONOS_3));
        }
        let response = server.send(Method::GET, &format!("{CHRONOS_2}/graph/csv"), None).await?;
        ensure!(response.status != StatusCode::NOT_FOUND, "{} has no Chronos at this URL", response.from);
        Ok(ChronosApi::Old(server, CHRONOS_2))
    }

    fn is_version_2(&self) -> bool {
        matches!(self, ChronosApi::Old(_, CHRONOS_2))
    }

    /// Sends a request and fails on an error status. With the empty prefix the URL names the page, and `path` is ignored.
    async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> anyhow::Result<HttpResponse> {
        match self {
            ChronosApi::Old(server, "") => successful(server.send(method, "", body).await?),
            ChronosApi::Old(server, prefix) => {
                successful(server.send(method, &format!("{prefix}{path}"), body).await?)
            }
            ChronosApi::New(chronos) => Ok(chronos.send(method, path, body).await?),
        }
    }

    pub async fn list(&self) -> anyhow::Result<Vec<JobDefinition>> {
        read_list(&self.send(Method::GET, "/jobs", None).await?.body)
    }

    async fn put(&self, job: &JobDefinition, query: &str) -> anyhow::Result<()> {
        // Chronos 2 updates with PUT.
        let method = if self.is_version_2() { Method::PUT } else { Method::POST };
        self.send(method, &format!("{}{query}", route(job)), Some(&job.to_json())).await.map(drop)
    }

    /// The jobs by their names, each with its state.
    async fn observe(&self) -> anyhow::Result<BTreeMap<String, ObservedJob>> {
        // The list is read before the graph, so a run that starts in between counts as busy, or as about to run.
        let jobs = self.list().await?;
        let graph = self.send(Method::GET, "/graph/csv", None).await?.body;
        let graph = String::from_utf8_lossy(&graph);
        // Chronos: the lines are `node,NAME,LAST RESULT,STATE`.
        let nodes = graph.lines().filter_map(|line| line.trim().strip_prefix("node,")?.split_once(','));
        let busy: BTreeSet<&str> =
            nodes.filter(|(_, rest)| !rest.ends_with(",idle")).map(|(name, _)| name).collect();
        let now = Timestamp::now();
        let observe = |job: JobDefinition| {
            let is_enabled = job.disabled.get() != Some(&true);
            let is_due = is_enabled
                && interval(&job).is_some_and(|interval| interval.is_about_to_run(now, self.is_version_2()));
            let is_busy = is_due || busy.contains(job.name.as_str());
            let state = State { is_enabled, is_marked: is_marked(&job), is_busy };
            (job.name.text(), ObservedJob { definition: job, state })
        };
        Ok(jobs.into_iter().map(observe).collect())
    }
}

/// Whether a move has disabled the job.
pub(super) fn is_marked(job: &JobDefinition) -> bool {
    job.description.as_str().ends_with(MARK)
}

/// The next run of an enabled job with a schedule.
pub(super) fn next_run(job: &JobDefinition) -> Option<Timestamp> {
    if job.disabled.get() == Some(&true) { None } else { Some(interval(job)?.next.timestamp()) }
}

fn interval(job: &JobDefinition) -> Option<Interval> {
    Interval::parse(job.schedule.as_str(), job.time_zone.as_str())
}

/// A copy of the job that is enabled or disabled, with or without [`MARK`] in its description.
fn switched(job: &JobDefinition, is_enabled: bool, is_marked: bool) -> JobDefinition {
    let text = job.description.as_str();
    let unmarked = text.strip_suffix(MARK).map_or(text, str::trim_end);
    let description =
        if is_marked { format!("{unmarked} {MARK}").trim_start().to_owned() } else { unmarked.to_owned() };
    JobDefinition { disabled: (!is_enabled).into(), description: description.into(), ..job.clone() }
}

/// The target, enabled. It takes over the source's schedule unless its own is further on.
fn resumed(target: &JobDefinition, source: &JobDefinition) -> JobDefinition {
    let mut job = switched(target, true, false);
    if interval(source).zip(interval(target)).is_some_and(|(source, target)| source.next >= target.next) {
        job.schedule = source.schedule.clone();
        job.time_zone = source.time_zone.clone();
    }
    job
}

impl JobSides<'_> {
    fn side(&self, side: Side) -> &ChronosApi<'_> {
        if side == Side::Old { &self.old } else { &self.new }
    }

    /// Moves a family of jobs, given parents first, to the side `to`. A job that tepui lacks is created from `definitions`.
    pub async fn hand_over(
        &self,
        family: &[String],
        to: Side,
        definitions: &[Definition],
        planner: &Planner<'_>,
        timeout: Duration,
    ) -> anyhow::Result<()> {
        let source = self.side(to.other());
        let target = self.side(to);
        let deadline = Instant::now() + timeout;
        let mut outage = Patience::default();
        let mut has_waited = false;
        let mut is_rechecked = false;
        let mut plan_outage = Patience::default();

        loop {
            let observed = async { anyhow::Ok((target.observe().await?, source.observe().await?)) };
            let Some((targets, sources)) = outage.tolerate(observed.await)? else {
                sleep(POLL_INTERVAL).await;
                continue;
            };

            let jobs = moving_jobs(family, &sources, &targets, to)?;
            let pairs: Vec<Pair> = jobs.iter().map(MovingJob::states).collect();
            let is_held = pairs.iter().any(|pair| pair.source.is_marked && !pair.source.is_enabled);
            match steps::next(&pairs) {
                Step::Prepare { index, is_marked } => {
                    let job = &jobs[index];
                    let name = job.name;
                    let definition = match job.target {
                        Some(existing) => &existing.definition,
                        None => {
                            find_job(definitions, name).with_context(|| format!("{name} no longer exists"))?
                        }
                    };
                    target
                        .put(&switched(definition, false, is_marked), "")
                        .await
                        .with_context(|| visible(name))?;
                    job.note(&format!("prepared on {}, disabled", to.name()));
                }
                Step::AwaitIdle(index) if Instant::now() >= deadline => {
                    let held = if is_held { ", and jobs of its family stay disabled until then" } else { "" };
                    bail!(
                        "{} was not idle within --timeout; repeat this command{held}",
                        visible(jobs[index].name)
                    );
                }
                Step::AwaitIdle(index) => {
                    is_rechecked = false;
                    if !has_waited {
                        jobs[index].note("waiting until no run is due or in progress");
                        has_waited = true;
                    }
                    sleep(POLL_INTERVAL).await;
                }
                // The jobs are observed again afterwards, since a run may have become due.
                Step::Disable(_) if !is_rechecked && !is_held => {
                    let entries = jobs.iter().filter_map(|job| job.entry(to)).collect();
                    match plan_outage.tolerate(planner.recheck(entries).await)? {
                        Some(Some(objection)) => bail!(objection),
                        Some(None) => is_rechecked = true,
                        None => sleep(POLL_INTERVAL).await,
                    }
                }
                Step::Disable(index) => {
                    let job = &jobs[index];
                    source.put(&switched(&job.source.definition, false, true), "").await?;
                    job.note(&format!("disabled on {}", to.other().name()));
                }
                Step::Enable(index) => {
                    let job = &jobs[index];
                    let prepared = job.target.unwrap_or(job.source);
                    // The original Chronos always starts an overdue run, and ignores `resume`.
                    target
                        .put(&resumed(&prepared.definition, &job.source.definition), "?resume=true")
                        .await?;
                    job.note(&format!("enabled on {}", to.name()));
                }
                Step::Done => {
                    let place = if to == Side::New { "moved to tepui" } else { "back on the old cluster" };
                    for name in family {
                        let result = if sources.contains_key(name) { place } else { "was not moved" };
                        print::line(&format!("{}: {result}", visible(name)))?;
                    }
                    return Ok(());
                }
            }
        }
    }
}

/// The jobs of a family that the source has: a move that was interrupted early has created only some of them.
/// Fails if the source lacks one that waits, disabled, on the side `to`.
fn moving_jobs<'a>(
    family: &'a [String],
    sources: &'a BTreeMap<String, ObservedJob>,
    targets: &'a BTreeMap<String, ObservedJob>,
    to: Side,
) -> anyhow::Result<Vec<MovingJob<'a>>> {
    let mut jobs = Vec::new();
    for name in family {
        let target = targets.get(name);
        if let Some(source) = sources.get(name) {
            jobs.push(MovingJob { name, source, target });
        } else if target.is_some_and(|target| target.state.is_marked && !target.state.is_enabled) {
            bail!(
                "{} has no job {} that you may see; if it was deleted there, enable it on {} by hand",
                to.other().name(),
                visible(name),
                to.name()
            );
        }
    }
    Ok(jobs)
}

fn find_job<'a>(definitions: &'a [Definition], name: &str) -> Option<&'a JobDefinition> {
    definitions.iter().filter_map(Definition::job).find(|job| job.name.as_str() == name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parent_jobs_come_first() {
        let names = |jobs: Value| {
            let jobs = parents_first(read_list(jobs.to_string().as_bytes()).unwrap());
            jobs.iter().map(|job| job.name.text()).collect::<String>()
        };
        let chain = json!([{"name": "c", "parents": ["b", "elsewhere"]}, {"name": "b", "parents": ["a"]}, {"name": "a"}]);
        assert_eq!(names(chain), "abc");
        assert_eq!(names(json!([{"name": "a", "parents": ["b"]}, {"name": "b", "parents": ["a"]}])), "ab");
    }

    #[test]
    fn a_resumed_job_has_its_own_description_and_the_later_schedule() {
        let job = |day: u8| {
            let schedule = format!("R{}/2030-01-0{day}T00:00:00Z/P1D", 9 - day);
            JobDefinition::from_json(
                &json!({"description": "nightly", "schedule": schedule, "disabled": false}),
            )
        };
        let held = |day| switched(&switched(&job(day), false, true), false, true);
        assert_eq!(held(1).description.as_str(), "nightly [disabled by tepui migrate]");
        assert_eq!(resumed(&held(1), &held(5)), job(5));
        assert_eq!(resumed(&held(5), &held(1)), job(5));
    }
}
