//! Moves one app or pod between two Marathons, by carrying out the decisions of [`steps`].

mod data;
mod imports;
mod status;
mod steps;
mod watch;

use anyhow::{Context as _, anyhow, bail, ensure};
use api::PathId;
use api::definition::Definition;
use client::room::demand::has_persistent_volumes;
use client::{Deployment, Marathon, Masters, app_path, parse, pod_path};
use command_line::flags::Flags;
use command_line::print::{self, visible};
use http::{Method, StatusCode};
use sdk::http::HttpResponse;
use serde_json::{Value, json};
use status::Status;
use tokio::time::{Instant, sleep};

use super::inspect::set_count;
use super::mounts::Mounts;
use super::old::{Server, successful};
use super::plan::{Entry, Planner};
use super::{POLL_INTERVAL, Pace, Patience, Side};

pub(super) use steps::Record;
use steps::{Data, Handover, Step};
use watch::Watch;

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

struct Observation {
    source: Status,
    target: Status,
    /// A route of the target that doesn't answer, with the cause.
    silent_route: Option<String>,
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
    async fn find(&self, side: Side) -> anyhow::Result<Option<Status>> {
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
    pub async fn move_here(
        &self,
        definition: Definition,
        planner: &Planner<'_>,
        options: Options<'_>,
    ) -> anyhow::Result<()> {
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
            match self.drive(handover, Some(planner), options.pace).await? {
                Outcome::Done => return Ok(print::line(&format!("{}: moved to tepui", self.id))?),
                Outcome::NeedsCopy if !options.starts_empty => {
                    let outdated = Box::pin(data::request(self.id, &record.volumes, options.flags)).await?;
                    let outdated_imports =
                        Box::pin(imports::request(self.id, &record, options.masters)).await?;
                    self.write_record(&Record {
                        data: Data::Requested,
                        outdated,
                        outdated_imports,
                        ..record
                    })
                    .await?;
                    bail!("it is stopped until its data is copied; then repeat this command");
                }
                Outcome::NeedsCopy | Outcome::NeedsAttach => {
                    if !options.starts_empty {
                        Box::pin(imports::require_current(&record, options)).await?;
                        Box::pin(data::attach(self.id, &record, options)).await?;
                    }
                    record.data = Data::Attached;
                    self.write_record(&record).await?;
                    if !options.starts_empty {
                        print::note(format_args!("{}: its data is attached", self.id));
                    }
                }
                // The new instances may have written, and an app that has run here for weeks must not return by itself.
                Outcome::Failed { why, had_source } if !had_source || record.has_data() => {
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
    pub async fn move_back(&self, record: Record, planner: &Planner<'_>, pace: Pace) -> anyhow::Result<()> {
        let stop_first = record.stop_first || pace.stop_first;
        let handover =
            Handover { to: Side::Old, instances: record.instances, stop_first, data: Data::Attached };
        match self.drive(handover, Some(planner), pace).await? {
            // tepui must not start an app whose data it never got.
            Outcome::Failed { why, had_source } if !had_source || !record.is_attached() => {
                bail!("it isn't healthy on the old cluster: {why}")
            }
            Outcome::Failed { why, .. } => return Err(self.undo(handover, pace, &why).await),
            _ if !record.has_data() => {}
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
            self.drive(handover.reversed(), None, pace).await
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
        let mut fields = vec!["instances"];
        if side == Side::New
            && let Some(record) = Record::of(&definition)
        {
            definition
                .set_label(RECORD_LABEL, &json!(Record { is_started: count > 0, ..record }).to_string());
            fields.push("labels");
        }
        set_count(&mut definition, count);
        self.update(side, &definition, &fields, force).await?;
        print::note(format_args!("{}: scaled to {count} on {}", self.id, side.name()));
        Ok(())
    }

    /// Reads both clusters. A target isn't ready before its routes answer.
    async fn observe(&self, to: Side, planner: Option<&Planner<'_>>) -> anyhow::Result<Observation> {
        let source = self.status(to.other()).await?;
        let mut target = self.status(to).await?;
        let mut silent_route = None;
        if target.state.count > 0
            && target.state.is_ready
            && let Some(planner) = planner
        {
            silent_route = planner.find_silent_route(&target.definition).await?;
            target.state.is_ready = silent_route.is_none();
        }
        Ok(Observation { source, target, silent_route })
    }

    /// Takes steps until the handover is complete, has failed, or needs the app's data. The reversal of a failed one has no
    /// `planner`, since nothing may hold it up.
    async fn drive(
        &self,
        handover: Handover,
        planner: Option<&Planner<'_>>,
        pace: Pace,
    ) -> anyhow::Result<Outcome> {
        let mut outage = Patience::default();
        let mut watch: Option<Watch> = None;
        let mut deadline = Instant::now() + pace.timeout;
        let mut had_source = false;
        let mut plan_outage = Patience::default();

        loop {
            let observed = Box::pin(self.observe(handover.to, planner)).await;
            let Some(Observation { source, target, silent_route }) = outage.tolerate(observed)? else {
                sleep(POLL_INTERVAL).await;
                continue;
            };

            had_source |= source.state.count > 0 || target.state.count == 0;
            let watch = watch.get_or_insert_with(|| Watch::new(&target));
            watch.update(&target);
            if let Some(why) = watch.news_of(silent_route.as_deref()) {
                print::note(visible(&format!("{}: {why}; waiting", self.id)));
            }

            let has_settled =
                !had_source || watch.ready_since.is_some_and(|since| since.elapsed() >= pace.settle);
            let is_late = Instant::now() >= deadline;
            match handover.next(source.state, target.state, has_settled) {
                Step::Scale(side, count) => {
                    // Once the source has stopped, only the start of the target ends the outage.
                    if source.state.count > 0
                        && let Some(planner) = planner
                    {
                        let entry =
                            Entry::between(source.definition.clone(), target.definition.clone(), handover.to);
                        let Some(objection) = plan_outage.tolerate(planner.recheck(vec![entry]).await)?
                        else {
                            sleep(POLL_INTERVAL).await;
                            continue;
                        };
                        if let Some(objection) = objection {
                            bail!(objection);
                        }
                    }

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
                        _ => visible(silent_route.as_deref().unwrap_or("not healthy within --timeout")),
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

/// Whether the definition of an app or a pod says that it must never run twice.
pub(super) fn must_stop_first(definition: &Definition) -> bool {
    let json = definition.to_json();
    let strategy = json.get("upgradeStrategy").unwrap_or(&json["scheduling"]["upgrade"]);
    has_persistent_volumes(definition)
        || !Mounts::of(definition).named_volumes.is_empty()
        || strategy["maximumOverCapacity"].as_f64() == Some(0.0)
}

/// The record for an app that has not started on tepui.
fn new_record(old: &Status, options: Options<'_>) -> anyhow::Result<Record> {
    let instances = old.state.count;
    let is_resident = has_persistent_volumes(&old.definition);
    let stop_first = options.pace.stop_first || must_stop_first(&old.definition);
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

    let mut record = Record { instances, stop_first, volumes, ..Record::default() };
    if instances > 0 && !options.starts_empty && !options.is_copied {
        record.imports = Mounts::of(&old.definition).named_volumes;
    }
    if record.has_data() {
        record.data = Data::Old;
    }
    Ok(record)
}
