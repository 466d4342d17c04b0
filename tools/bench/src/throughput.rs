//! Benchmark: containers per second, each with `/bin/true`, twenty at a time. Once by the runtime alone, and once as
//! tasks through one agent, from the start to TASK_FINISHED.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use coordination::Standalone;
use model::{Resources, Role};
use sdk::launch::{self, TaskDescription};
use sdk::scheduler::SchedulerEvent;
use sdk::{Client, Notification, Scheduler, SessionOptions};
use wire::media::ContentType;
use wire::v1::scheduler::{Event, event};
use wire::v1::{FrameworkInfo, Offer, TaskState};

use crate::cluster::{Cluster, busybox_layout, is_terminal, tail_logs, wait_until};
use crate::container::{CGROUPS_ROOT, root_file_system, run_container, spec, warm_runtime};
use crate::figures::Figures;

const MAX_RUNNING: usize = 20;
const WARM_UP: usize = 40;
const TASKS: usize = 600;

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let took = launches(dir.path())?;
    figures.note("launches, 20 at a time", &format!("{:.2}/s", TASKS as f64 / took.as_secs_f64()));
    let image = busybox_layout(dir.path())?;
    let cluster = Cluster::start(dir.path())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let took = runtime.block_on(measure(&cluster, &image)).with_context(|| tail_logs(dir.path()))?;
    figures.note(
        "tasks through one agent, 20 at a time",
        &format!("{:.2}/s", TASKS as f64 / took.as_secs_f64()),
    );
    figures.time("600 tasks through one agent", took, Duration::from_secs(8));
    wait_until("the last keeper to end", || cluster.keepers().is_empty())
}

/// Time for all containers without master and agent.
fn launches(dir: &std::path::Path) -> Result<Duration> {
    let root = dir.join("rootfs");
    root_file_system(&root)?;
    let runtime = warm_runtime(dir)?;
    run_container(&runtime, &spec("warm-up".to_owned(), &root)?)?;

    let next = AtomicUsize::new(0);
    let work = || -> Result<()> {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= TASKS {
                return Ok(());
            }
            run_container(&runtime, &spec(format!("bench-{number}"), &root)?)?;
        }
    };

    let since = Instant::now();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..MAX_RUNNING).map(|_| scope.spawn(work)).collect();
        let panicked = |_| anyhow!("a thread that starts containers has panicked");
        threads.into_iter().try_for_each(|thread| thread.join().map_err(panicked)?)
    })?;
    let took = since.elapsed();

    runtime.host().layout.remove_root(CGROUPS_ROOT)?;
    Ok(took)
}

async fn measure(cluster: &Cluster, image: &str) -> Result<Duration> {
    let detector = Standalone::at(format!("127.0.0.1:{}", cluster.master_port).parse()?);
    let info = FrameworkInfo { user: "root".into(), name: "bench".into(), ..Default::default() };
    let client = Client::new(sdk::http::HttpClient::new(), ContentType::Protobuf);
    let scheduler = Scheduler::start(&detector, client, SessionOptions::new(info, 1));
    let task_resources = model::resources::parse("cpus:0.1;mem:32", &Role::star())?;
    let mut load = Load {
        scheduler,
        image: image.to_owned(),
        task_resources,
        launched: 0,
        running: 0,
        ended: 0,
        since: None,
    };
    tokio::time::timeout(Duration::from_secs(300), load.run()).await?
}

/// A framework that always runs as many tasks as allowed.
struct Load {
    scheduler: Scheduler,
    image: String,
    task_resources: Resources,
    launched: usize,
    running: usize,
    ended: usize,
    since: Option<Instant>,
}

impl Load {
    /// Time for all tasks after the warm-up.
    async fn run(&mut self) -> Result<Duration> {
        while let Some(event) = self.scheduler.next().await {
            match event {
                SchedulerEvent::Notice(Notification::Event(event)) => self.handle_event(*event).await?,
                SchedulerEvent::Notice(Notification::Failed { why }) => bail!("the session failed: {why}"),
                SchedulerEvent::Refused { error, .. } => bail!("a call was refused: {error}"),
                SchedulerEvent::Notice(_) => {}
            }
            if self.ended == WARM_UP {
                self.since.get_or_insert_with(Instant::now);
            }
            if self.ended == WARM_UP + TASKS {
                return self.since.map(|since| since.elapsed()).context("no warm-up");
            }
        }
        bail!("the session ended")
    }

    async fn handle_event(&mut self, event: Event) -> Result<()> {
        match event.r#type() {
            event::Type::Offers => {
                for offer in event.offers.unwrap_or_default().offers {
                    self.on_offer(&offer).await?;
                }
            }
            event::Type::Update => {
                let Some(update) = event.update else { return Ok(()) };
                self.scheduler.acknowledge(&update.status).await;
                if is_terminal(update.status.state) {
                    if update.status.state() != TaskState::TaskFinished {
                        bail!("a task ended {}", update.status.message());
                    }
                    self.running -= 1;
                    self.ended += 1;
                }
            }
            _ => {}
        }
        Ok(())
    }

    async fn on_offer(&mut self, offer: &Offer) -> Result<()> {
        let mut offered = Resources::from_wire(&offer.resources)?;
        let room = (MAX_RUNNING - self.running).min(WARM_UP + TASKS - self.launched);
        let mut tasks = Vec::new();
        for _ in 0..room {
            let Some(given) = sdk::fit::pick(&offered, &self.task_resources) else { break };
            ensure!(offered.try_subtract(&given), "more was picked than offered");
            let task = TaskDescription {
                id: format!("task-{}", self.launched),
                name: "bench".into(),
                command: launch::Command::Program(vec!["/bin/true".to_owned()]),
                image: Some(self.image.clone()),
                resources: self.task_resources.clone(),
                ..TaskDescription::default()
            };
            tasks.push(task.into_task_info(&offer.agent_id, &given));
            self.launched += 1;
            self.running += 1;
        }
        self.scheduler.call(launch::accept(offer, tasks)).await;
        Ok(())
    }
}
