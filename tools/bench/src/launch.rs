//! Benchmark of a task's launch from ACCEPT to TASK_RUNNING for a cached image, through a real master and agent. Also
//! measures the memory of a keeper, an agent and a master, and the cost of a seccomp profile.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use coordination::Standalone;
use integration::docker;
use model::Role;
use sdk::launch::{self, TaskDescription};
use sdk::scheduler::SchedulerEvent;
use sdk::{Client, Notification, Scheduler, SessionOptions};
use wire::media::ContentType;
use wire::v1::scheduler::{Event, event};
use wire::v1::{FrameworkInfo, Offer, SeccompInfo, TaskState, TaskStatus};

use crate::cluster::{Cluster, busybox_layout, is_terminal, private_mb, tail_logs, wait_until};
use crate::figures::{Figures, Limits, millis, percentile};

const TASKS: usize = 100;
const WARM_UP: usize = 5;

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let image = busybox_layout(dir.path())?;
    let cluster = Cluster::start(dir.path())?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(measure(&cluster, &image, None));
    let (times, keeper) = outcome.with_context(|| tail_logs(dir.path()))?;

    figures.time(
        "ACCEPT to TASK_RUNNING, cached image: p50",
        percentile(&times, 50),
        Duration::from_millis(12),
    );
    figures.note("ACCEPT to TASK_RUNNING, cached image: p99", &millis(percentile(&times, 99)));
    figures.size("private memory of a keeper", keeper, " MB", 0.7);

    wait_until("the last keeper to end", || cluster.keepers().is_empty())?;
    for (name, process, bound) in [("agent", &cluster.agent, 13.0), ("master", &cluster.master, 7.0)] {
        figures.size(
            &format!("anonymous memory of the {name}, idle after the tasks"),
            process.anonymous_mb()?,
            " MB",
            bound,
        );
        figures.note("its resident memory, with code", &format!("{:.0} MB", process.resident_mb()?));
    }
    Ok(())
}

/// Starts tasks with Docker's default profile and with the built-in filter in turns.
pub fn run_with_profile(figures: &mut Figures) -> Result<()> {
    if !docker::is_installed() {
        figures.note("a seccomp profile", "skipped: Docker's is not installed");
        return Ok(());
    }

    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let image = busybox_layout(dir.path())?;
    let profiles = format!("--seccomp_config_dir={}", docker::seccomp_profiles().display());
    let agent_flags = [profiles, "--allow_privileged".to_owned(), "--resources=cpus:16;mem:8192".to_owned()];
    let cluster =
        Cluster::start_with_flags(dir.path(), &["--allocation_interval=50ms".to_owned()], &agent_flags)?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(measure(&cluster, &image, Some("default.json")));
    let (times, _) = outcome.with_context(|| tail_logs(dir.path()))?;

    let median = |turn: usize| percentile(&Vec::from_iter(times.iter().copied().skip(turn).step_by(2)), 50);
    let (with, without) = (median(0), median(1));
    figures.note(
        "ACCEPT to TASK_RUNNING with a seccomp profile",
        &format!("{}; without: {}", millis(with), millis(without)),
    );
    figures.at_most(
        "with / without a seccomp profile",
        with.div_duration_f64(without),
        Limits { aim: 1.1, bound: 1.3 },
    );
    Ok(())
}

/// A framework that runs one task at a time.
struct Bench {
    scheduler: Scheduler,
    image: String,
    /// The seccomp profile of every second task, beginning with the first measured one.
    profile: Option<&'static str>,
    launched: usize,
    sent: Option<Instant>,
    times: Vec<Duration>,
}

async fn measure(
    cluster: &Cluster,
    image: &str,
    profile: Option<&'static str>,
) -> Result<(Vec<Duration>, f64)> {
    let detector = Standalone::at(format!("127.0.0.1:{}", cluster.master_port).parse()?);
    let info = FrameworkInfo { user: "root".into(), name: "bench".into(), ..Default::default() };
    let client = Client::new(sdk::http::HttpClient::new(), ContentType::Protobuf);
    let scheduler = Scheduler::start(&detector, client, SessionOptions::new(info, 1));
    let mut bench =
        Bench { scheduler, image: image.to_owned(), profile, launched: 0, sent: None, times: Vec::new() };
    let keeper = tokio::time::timeout(Duration::from_secs(120), bench.run_tasks(cluster)).await??;
    Ok((bench.times.split_off(WARM_UP), keeper))
}

impl Bench {
    /// Runs all tasks, then one more that sleeps while its keeper is measured. Returns the keeper's memory in MB.
    async fn run_tasks(&mut self, cluster: &Cluster) -> Result<f64> {
        let mut keeper = BTreeMap::new();
        while let Some(event) = self.scheduler.next().await {
            let event = match event {
                SchedulerEvent::Notice(Notification::Event(event)) => event,
                SchedulerEvent::Notice(Notification::Failed { why }) => bail!("the session failed: {why}"),
                SchedulerEvent::Refused { error, .. } => bail!("a call was refused: {error}"),
                SchedulerEvent::Notice(_) => continue,
            };
            if let Some(status) = self.handle_event(*event).await? {
                if status.state() == TaskState::TaskRunning && self.launched > WARM_UP + TASKS {
                    for pid in cluster.keepers() {
                        keeper.insert(pid, private_mb(pid)?);
                    }
                    self.scheduler.call(launch::kill(status.task_id, status.agent_id, None)).await;
                }
                if self.launched > WARM_UP + TASKS && is_terminal(status.state) {
                    return keeper.values().copied().reduce(f64::max).context("no keeper was seen");
                }
            }
        }
        bail!("the session ended")
    }

    async fn handle_event(&mut self, event: Event) -> Result<Option<TaskStatus>> {
        match event.r#type() {
            event::Type::Offers => {
                for offer in event.offers.unwrap_or_default().offers {
                    self.on_offer(&offer).await?;
                }
            }
            event::Type::Update => {
                let Some(update) = event.update else { return Ok(None) };
                self.on_update(&update.status).await?;
                return Ok(Some(update.status));
            }
            _ => {}
        }
        Ok(None)
    }

    async fn on_offer(&mut self, offer: &Offer) -> Result<()> {
        if self.sent.is_some() || self.launched > WARM_UP + TASKS {
            self.scheduler.call(launch::decline(vec![offer.id.clone()], Duration::ZERO)).await;
            return Ok(());
        }
        let seconds = if self.launched == WARM_UP + TASKS { "60" } else { "0" };
        let task = TaskDescription {
            id: format!("task-{}", self.launched),
            name: "bench".into(),
            command: launch::Command::Program(["/bin/sleep", seconds].map(str::to_owned).to_vec()),
            image: Some(self.image.clone()),
            resources: model::resources::parse("cpus:0.1;mem:32", &Role::star())?,
            ..TaskDescription::default()
        };
        let offered = model::Resources::from_wire(&offer.resources)?;
        let given = sdk::fit::pick(&offered, &task.resources).context("the agent offers too little")?;
        let mut task = task.into_task_info(&offer.agent_id, &given);
        if let Some(profile) = self.profile
            && self.launched % 2 == WARM_UP % 2
        {
            let seccomp = SeccompInfo { profile_name: Some(profile.to_owned()), unconfined: None };
            task.container.get_or_insert_default().linux_info.get_or_insert_default().seccomp = Some(seccomp);
        }

        self.launched += 1;
        self.sent = Some(Instant::now());
        self.scheduler.call(launch::accept(offer, vec![task])).await;
        Ok(())
    }

    async fn on_update(&mut self, status: &TaskStatus) -> Result<()> {
        self.scheduler.acknowledge(status).await;
        match status.state() {
            TaskState::TaskRunning => self.times.extend(self.sent.map(|sent| sent.elapsed())),
            TaskState::TaskFinished => self.sent = None,
            TaskState::TaskFailed | TaskState::TaskError | TaskState::TaskLost => {
                bail!("a task ended {}: {}", status.state().as_str_name(), status.message());
            }
            _ => {}
        }
        Ok(())
    }
}
