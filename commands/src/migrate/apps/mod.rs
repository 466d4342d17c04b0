//! Moves one app or pod between two Marathons, by carrying out the decisions of [`steps`].

mod data;
mod status;
mod steps;

use anyhow::{Context as _, anyhow, bail, ensure};
use api::PathId;
use api::definition::Definition;
use client::{Deployment, Marathon, Masters, app_path, parse, pod_path};
use command_line::flags::Flags;
use command_line::print::{self, visible};
use http::{Method, StatusCode};
use sdk::http::HttpResponse;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::exported::has_persistent_volumes;
use super::inspect::set_count;
use super::old::{Server, successful};
use super::{POLL_INTERVAL, Pace, Patience, Side};
use status::Status;
pub(super) use steps::Record;
use steps::{Data, Handover, Step};

/// The label of a moved app with its [`Record`].
pub(super) const RECORD_LABEL: &str = "tepui.migration";
/// The number of failed tasks after which a start has failed. Apps often crash once while they wait for others.
const MAX_FAILURES: u32 = 3;

pub(super) enum MarathonApi<'a> {
    Old(&'a Server),
    New(&'a Marathon),
}

/// An app or a pod on both clusters.
pub(super) struct AppPair<'a> {
    pub id: &'a PathId,
    pub is_pod: bool,
    pub old: MarathonApi<'a>,
    pub new: MarathonApi<'a>,
}

#[derive(Clone, Copy)]
pub(super) struct Options<'a> {
    pub flags: &'a Flags,
    pub masters: &'a Masters,
    pub pace: Pace,
    pub starts_empty: bool,
    pub is_copied: bool,
}

/// Why [`AppPair::drive`] has returned.
enum Outcome {
    Done,
    NeedsCopy,
    NeedsAttach,
    /// The target doesn't become ready. `had_source` says that this command has found the source running, or has
    /// started the target.
    Failed {
        why: String,
        had_source: bool,
    },
}

impl AppPair<'_> {
    async fn send(
        &self,
        side: Side,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> anyhow::Result<HttpResponse> {
        match if side == Side::Old { &self.old } else { &self.new } {
            MarathonApi::Old(server) => server.send(method, path, body).await,
            MarathonApi::New(marathon) => Ok(marathon.0.send(method, path, body).await?),
        }
    }

    fn path(&self) -> String {
        if self.is_pod { pod_path(self.id) } else { app_path(self.id) }
    }

    /// The status of the app or pod on one cluster; `None` if it doesn't exist there.
    pub async fn find(&self, side: Side) -> anyhow::Result<Option<Status>> {
        let path = self.path() + if self.is_pod { "::status" } else { "" };
        let response = self.send(side, Method::GET, &path, None).await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let json: Value = parse(&successful(response)?.body).unwrap_or_default();
        let mut deployments: Vec<Deployment> = Vec::new();
        if json["app"]["deployments"].get(0).is_some() {
            deployments =
                parse(&successful(self.send(side, Method::GET, "/v2/deployments", None).await?)?.body)?;
        }
        let status = Status::read(self.id, &json, &deployments);
        status.map(Some).with_context(|| format!("{} gives an unexpected response to {path}", side.name()))
    }

    async fn status(&self, side: Side) -> anyhow::Result<Status> {
        self.find(side).await?.with_context(|| format!("it no longer exists on {}", side.name()))
    }

    /// Sends the changed `fields` of an app. Marathon: a pod has no partial updates.
    async fn update(
        &self,
        side: Side,
        definition: &Definition,
        fields: &[&str],
        force: bool,
    ) -> anyhow::Result<()> {
        let whole = definition.to_json();
        let body = if self.is_pod {
            whole
        } else {
            fields.iter().map(|field| (*field, whole[field].clone())).collect()
        };
        let path = format!("{}?force={force}", self.path());
        successful(self.send(side, Method::PUT, &path, Some(&body)).await?).map(drop)
    }

    /// Stores the record in the app's label on tepui.
    async fn write_record(&self, record: &Record) -> anyhow::Result<()> {
        let mut definition = self.status(Side::New).await?.definition;
        definition.set_label(RECORD_LABEL, &json!(record).to_string());
        self.update(Side::New, &definition, &["labels"], true).await
    }

    /// Moves the app to tepui, with its data. `definition` is created unless tepui has the app already.
    pub async fn move_here(&self, definition: Definition, options: Options<'_>) -> anyhow::Result<()> {
        let mut record = self.prepare(definition, options).await?;
        if record.is_started && self.status(Side::New).await?.state.count == 0 {
            return Ok(print::line(&format!("{}: moved to tepui, and stopped there since", self.id))?);
        }
        loop {
            let handover = Handover {
                to: Side::New,
                instances: record.instances,
                stop_first: record.stop_first || options.pace.stop_first,
                data: record.data,
            };
            match self.drive(handover, options.pace).await? {
                Outcome::Done => return Ok(print::line(&format!("{}: moved to tepui", self.id))?),
                Outcome::NeedsCopy if !options.starts_empty => {
                    let outdated = Box::pin(data::request(self.id, &record.volumes, options.flags)).await?;
                    self.write_record(&Record { data: Data::Requested, outdated, ..record }).await?;
                    bail!("it is stopped until its data is copied; then repeat this command");
                }
                Outcome::NeedsCopy | Outcome::NeedsAttach => {
                    if !options.starts_empty {
                        Box::pin(data::attach(self.id, &record, options)).await?;
                    }
                    record.data = Data::Attached;
                    self.write_record(&record).await?;
                    if !options.starts_empty {
                        print::note(format_args!("{}: its data is attached", self.id));
                    }
                }
                // The new instances may have written, and an app that has run here for weeks must not return by itself.
                Outcome::Failed { why, had_source } if !had_source || !record.volumes.is_empty() => {
                    bail!(
                        "it isn't healthy on tepui: {why}; fix it here, or return it with `tepui migrate back`"
                    )
                }
                Outcome::Failed { why, .. } => return Err(self.undo(handover, options.pace, &why).await),
            }
        }
    }

    /// Makes sure that tepui has the app with a current record, before anything is scaled.
    async fn prepare(&self, mut definition: Definition, options: Options<'_>) -> anyhow::Result<Record> {
        let old = self.status(Side::Old).await?;
        let new = self.find(Side::New).await?;
        let stored_record = new.as_ref().and_then(Status::record);
        if let Some(new) = &new {
            match stored_record.clone() {
                // The move has begun, so its record must be kept.
                Some(record) if old.state.count == 0 || new.state.count > 0 => return Ok(record),
                _ => ensure!(
                    new.state.count == 0,
                    "it runs on tepui already, but not by a move; scale it to 0 there first"
                ),
            }
        }
        ensure!(
            !old.is_deploying || old.state.count == 0 || options.pace.is_forced,
            "a deployment on the old cluster is changing it; wait for that, or cancel it with --force"
        );
        let record = new_record(&old, options)?;
        if !record.volumes.is_empty() {
            Box::pin(data::require_permission(&options.masters.leader().await?)).await?;
        }
        if new.is_none() {
            set_count(&mut definition, 0);
            definition.set_label(RECORD_LABEL, &json!(record).to_string());
            let list = if self.is_pod { "/v2/pods" } else { "/v2/apps" };
            successful(self.send(Side::New, Method::POST, list, Some(&definition.to_json())).await?)?;
            print::note(format_args!("{}: created on tepui, stopped", self.id));
        } else if stored_record.as_ref() != Some(&record) {
            self.write_record(&record).await?;
        }
        Ok(record)
    }

    /// Returns the app to the old cluster. If it fails there, it is started on tepui again where that is safe.
    pub async fn move_back(&self, record: Record, pace: Pace) -> anyhow::Result<()> {
        let stop_first = record.stop_first || pace.stop_first;
        let handover =
            Handover { to: Side::Old, instances: record.instances, stop_first, data: Data::Attached };
        match self.drive(handover, pace).await? {
            // tepui must not start an app whose data it never got.
            Outcome::Failed { why, had_source } if !had_source || !record.is_attached() => {
                bail!("it isn't healthy on the old cluster: {why}")
            }
            Outcome::Failed { why, .. } => return Err(self.undo(handover, pace, &why).await),
            _ if record.volumes.is_empty() => {}
            _ => self.write_record(&Record { data: Data::Old, is_started: false, ..record }).await?,
        }
        Ok(print::line(&format!("{}: back on the old cluster", self.id))?)
    }

    /// Stops the failed target and starts the source again. Returns the error that ends the command.
    async fn undo(&self, handover: Handover, pace: Pace, why: &str) -> anyhow::Error {
        let failure = format!("it failed on {}: {why}", handover.to.name());
        print::note(format_args!("{}: {failure}", self.id));
        let source = handover.to.other().name();
        // Scaling is forced, because the failed deployment is still in progress.
        let reversal = async {
            self.scale(handover.to, self.status(handover.to).await?.definition, 0, true).await?;
            self.drive(handover.reversed(), pace).await
        };
        match reversal.await {
            Ok(Outcome::Failed { why, .. }) => {
                anyhow!("{failure}; and it isn't healthy on {source} either: {why}")
            }
            Ok(_) => anyhow!("{failure}; it runs on {source} as before"),
            Err(error) => anyhow!("{failure}; and it could not be returned to {source}: {error:#}"),
        }
    }

    /// Sets the number of instances on one cluster. On tepui the same request updates `is_started` in the record.
    async fn scale(
        &self,
        side: Side,
        mut definition: Definition,
        count: u32,
        force: bool,
    ) -> anyhow::Result<()> {
        set_count(&mut definition, count);
        let mut fields = vec!["instances"];
        if side == Side::New
            && let Some(record) = Record::of(&definition)
        {
            definition
                .set_label(RECORD_LABEL, &json!(Record { is_started: count > 0, ..record }).to_string());
            fields.push("labels");
        }
        self.update(side, &definition, &fields, force).await?;
        print::note(format_args!("{}: scaled to {count} on {}", self.id, side.name()));
        Ok(())
    }

    /// Takes steps until the handover is complete, has failed, or needs the app's data.
    async fn drive(&self, handover: Handover, pace: Pace) -> anyhow::Result<Outcome> {
        let mut outage = Patience::default();
        let mut watch: Option<Watch> = None;
        let mut deadline = Instant::now() + pace.timeout;
        let mut had_source = false;
        loop {
            let statuses = async {
                anyhow::Ok((self.status(handover.to.other()).await?, self.status(handover.to).await?))
            };
            let Some((source, target)) = outage.tolerate(statuses.await)? else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            had_source |= source.state.count > 0 || target.state.count == 0;
            let watch = watch.get_or_insert_with(|| Watch::new(&target));
            watch.update(&target);
            let has_settled =
                !had_source || watch.ready_since.is_some_and(|since| since.elapsed() >= pace.settle);
            let is_late = Instant::now() >= deadline;
            match handover.next(source.state, target.state, has_settled) {
                Step::Scale(side, count) => {
                    let definition = if side == handover.to { target.definition } else { source.definition };
                    // The old cluster is forced only on request, because its deployments may be other people's.
                    self.scale(side, definition, count, side == Side::New || pace.is_forced).await?;
                    deadline = Instant::now() + pace.timeout;
                    continue;
                }
                Step::AwaitStop(side) => ensure!(
                    !is_late,
                    "its tasks on {} have not stopped within --timeout, or are unreachable; repeat this command once \
                     they are gone",
                    side.name()
                ),
                Step::AwaitReady if watch.failures >= MAX_FAILURES || (is_late && !target.state.is_ready) => {
                    let why = match &target.last_failure {
                        Some(failure) if watch.failures > 0 => visible(&failure.text),
                        _ => "not healthy within --timeout".to_owned(),
                    };
                    return Ok(Outcome::Failed { why, had_source });
                }
                Step::AwaitReady => {}
                Step::RequestCopy => return Ok(Outcome::NeedsCopy),
                Step::Attach => return Ok(Outcome::NeedsAttach),
                Step::Done => return Ok(Outcome::Done),
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The record for an app that has not started on tepui.
fn new_record(old: &Status, options: Options<'_>) -> anyhow::Result<Record> {
    let instances = old.state.count;
    let strategy = old.definition.app().and_then(|app| app.upgrade_strategy.get());
    let json = old.definition.to_json();
    let over_capacity = match strategy {
        Some(strategy) => strategy.maximum_over_capacity.get().and_then(serde_json::Number::as_f64),
        None => json.pointer("/scheduling/upgrade/maximumOverCapacity").and_then(Value::as_f64),
    };
    let is_resident = has_persistent_volumes(&old.definition);
    let has_volumes = is_resident || !old.definition.named_volumes().is_empty();
    let stop_first = options.pace.stop_first || has_volumes || over_capacity == Some(0.0);
    let mut volumes = if options.starts_empty { Vec::new() } else { old.volumes.clone() };
    if is_resident && !options.starts_empty {
        let mut kinds =
            old.definition.volumes().iter().filter_map(|volume| volume.persistent.get()?.unknown.as_ref());
        ensure!(
            !kinds.any(|keys| keys["type"] == "mount"),
            "a volume on a mount disk can't be attached; give --empty, and use `tepui volume import`"
        );
        let listed_count = volumes.len();
        ensure!(
            listed_count >= instances as usize,
            "the old Marathon lists volumes for only {listed_count} of its {instances} instances; scale it down there, or give \
             --empty"
        );
        // The surplus volume sets belong to instances that were scaled down, and could be started in place of the current ones.
        if instances > 0 {
            for id in volumes.split_off(instances as usize).into_iter().flat_map(|set| set.ids) {
                print::note(visible(&format!(
                    "{id} belongs to no running instance, and stays on the old cluster"
                )));
            }
        }
    }
    let data = if volumes.is_empty() { Data::Attached } else { Data::Old };
    Ok(Record { instances, stop_first, volumes, data, ..Record::default() })
}

/// Follows the health of the target.
struct Watch {
    last_failure: Option<status::Failure>,
    failures: u32,
    ready_since: Option<Instant>,
}

impl Watch {
    fn new(target: &Status) -> Watch {
        Watch { last_failure: target.last_failure.clone(), failures: 0, ready_since: None }
    }

    /// Counts a new failure, and tracks since when the target has been ready without one.
    fn update(&mut self, target: &Status) {
        let has_failed = target.last_failure.is_some() && target.last_failure != self.last_failure;
        if has_failed {
            self.last_failure.clone_from(&target.last_failure);
            self.failures += 1;
        }
        if has_failed || target.state.count == 0 || !target.state.is_ready {
            self.ready_since = None;
        } else {
            self.ready_since.get_or_insert_with(Instant::now);
        }
    }
}
