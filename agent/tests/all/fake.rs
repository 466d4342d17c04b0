//! A fake container runtime, controlled by tests.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use agent::logic::{ContainerExit, ContainerState, Event, ExitStatus, KillCause, Launch, RunId, RunningTask};
use agent::service::{MemoryStore, Parts, Paths, start_with};
use agent::{
    Config, ContainerMetrics, Containerizer, EventSink, ImageCache, ImagePull, InputEnd, JoinError, Joined,
    JoinedProcess, KillRequest, Pending, Running,
};
use model::ContainerId;
use model::flags::FlagGroup as _;
use runtime::Exit;
use runtime::protocol::JoinRequest;
use rustix::pipe::{PipeFlags, pipe_with};
use tokio::sync::{Barrier, mpsc, oneshot};

use crate::common::{TestMaster, eventually};

/// Records calls; the test sends the events.
#[derive(Default)]
pub struct FakeContainerizer {
    pub launched: Mutex<Vec<(Launch, EventSink)>>,
    pub calls: Mutex<Vec<String>>,
    pub found: Mutex<BTreeMap<ContainerId, ContainerState>>,
    pub statistics: Mutex<Option<runtime::Statistics>>,
    /// If set, statistics are returned only after this many requests have arrived.
    pub together: Mutex<Option<Arc<Barrier>>>,
    pub metrics: Mutex<ContainerMetrics>,
    /// If set, the recovery waits for this.
    pub recovers: Mutex<Option<oneshot::Receiver<()>>>,
    /// Commands that joined a container.
    pub joined: Mutex<Vec<FakeCommand>>,
}

/// A fake command that joined a container.
pub struct FakeCommand {
    pub request: JoinRequest,
    pub stdin: File,
    pub stdout: File,
    pub stderr: File,
    pub signals: mpsc::UnboundedReceiver<i32>,
    pub end: oneshot::Sender<Exit>,
}

struct FakeProcess {
    signals: mpsc::UnboundedSender<i32>,
    ended: oneshot::Receiver<Exit>,
}

impl JoinedProcess for FakeProcess {
    fn signal(&mut self, signal: i32) -> Pending<'_, ()> {
        let _ = self.signals.send(signal);
        Box::pin(async {})
    }

    fn ended(&mut self) -> Pending<'_, Exit> {
        Box::pin(async move { (&mut self.ended).await.unwrap_or(Exit::Signal(9)) })
    }
}

impl FakeContainerizer {
    fn call(&self, line: String) {
        self.calls.lock().unwrap().push(line);
    }

    fn has_launched(&self, container: &ContainerId) -> bool {
        self.launched.lock().unwrap().iter().any(|(launch, _)| launch.run.container == *container)
    }

    /// Waits for the launch with this number.
    pub async fn launched(&self, n: usize) -> (Launch, EventSink) {
        eventually("a launch", async || self.launched.lock().unwrap().len() > n).await;
        self.launched.lock().unwrap()[n].clone()
    }

    /// Waits for a command that joins a container.
    pub async fn joined(&self) -> FakeCommand {
        eventually("a command that joins", async || !self.joined.lock().unwrap().is_empty()).await;
        self.joined.lock().unwrap().remove(0)
    }

    /// Starts the container of the launch with this number.
    pub async fn start(&self, n: usize) -> ContainerId {
        let (launch, reports) = self.launched(n).await;
        let container = launch.run.container.clone();
        reports.send(Event::ContainerPrepared { container: container.clone() });
        reports.send(Event::ContainerStarted { container: container.clone(), pid: 42 });
        container
    }

    pub async fn exit(&self, n: usize, code: i32) {
        let (launch, reports) = self.launched(n).await;
        let exit = ContainerExit { status: ExitStatus::Code(code), shortage: None, killed: None };
        reports.send(Event::ContainerExited { container: launch.run.container.clone(), exit });
    }
}

impl Containerizer for FakeContainerizer {
    fn recover(&self) -> Pending<'_, Result<BTreeMap<ContainerId, ContainerState>, String>> {
        let found = self.found.lock().unwrap().clone();
        let held = self.recovers.lock().unwrap().take();
        Box::pin(async move {
            if let Some(held) = held {
                held.await.unwrap();
            }
            Ok(found)
        })
    }

    fn launch(&self, launch: Launch, reports: EventSink) {
        self.launched.lock().unwrap().push((launch, reports));
    }

    fn reattach(&self, run: Arc<RunId>, _: Option<RunningTask>, reports: EventSink) {
        self.call(format!("reattach {}", run.task));
        reports.send(Event::ContainerStarted { container: run.container.clone(), pid: 42 });
    }

    fn kill(&self, container: &ContainerId, KillRequest { grace, .. }: KillRequest) {
        self.call(format!("kill {grace:?}"));
        let launched = self.launched.lock().unwrap();
        let reports = launched.iter().find(|(launch, _)| launch.run.container == *container);
        if let Some((_, reports)) = reports {
            let exit = ContainerExit {
                status: ExitStatus::Signal(15),
                shortage: None,
                killed: Some(KillCause::Requested),
            };
            reports.send(Event::ContainerExited { container: container.clone(), exit });
        }
    }

    fn resize(&self, _: &ContainerId, _: &model::Resources, _: &BTreeMap<String, wire::v1::value::Scalar>) {}

    fn destroy(&self, _: &ContainerId) {
        self.call("destroy".to_owned());
    }

    fn release(&self, container: &ContainerId) {
        self.call(format!("release {container}"));
    }

    fn delete_sandbox(&self, container: &ContainerId) {
        self.call(format!("delete sandbox of {container}"));
    }

    fn raise_memory_limit(&self, _: &ContainerId, bytes: u64) -> Pending<'_, Result<(), JoinError>> {
        self.call(format!("memory {bytes}"));
        Box::pin(async { Ok(()) })
    }

    fn signal(&self, _: &ContainerId, signal: i32) -> Pending<'_, Result<(), JoinError>> {
        self.call(format!("signal {signal}"));
        Box::pin(async { Ok(()) })
    }

    fn statistics(&self, _: &ContainerId) -> Pending<'_, Option<runtime::Statistics>> {
        let statistics = self.statistics.lock().unwrap().clone();
        let together = self.together.lock().unwrap().clone();
        Box::pin(async move {
            if let Some(together) = together {
                together.wait().await;
            }
            statistics
        })
    }

    fn close_input(&self, _: &ContainerId) -> Pending<'_, Result<(), JoinError>> {
        Box::pin(async { Ok(()) })
    }

    fn open_input(&self, container: &ContainerId) -> Pending<'_, Result<InputEnd, JoinError>> {
        let refused = JoinError::Refused("It reads nothing".to_owned());
        let error = if self.has_launched(container) { refused } else { JoinError::NotRunning };
        Box::pin(async { Err(error) })
    }

    fn join(&self, container: &ContainerId, request: JoinRequest) -> Pending<'_, Result<Joined, JoinError>> {
        if !self.has_launched(container) {
            return Box::pin(async { Err(JoinError::NotRunning) });
        }
        let [(stdin, input), (output, stdout), (errors, stderr)] =
            [(); 3].map(|()| pipe_with(PipeFlags::CLOEXEC).unwrap());
        let ((signals, signals_out), (end, ended)) = (mpsc::unbounded_channel(), oneshot::channel());
        self.joined.lock().unwrap().push(FakeCommand {
            request,
            stdin: stdin.into(),
            stdout: stdout.into(),
            stderr: stderr.into(),
            signals: signals_out,
            end,
        });
        let process = Box::new(FakeProcess { signals, ended });
        Box::pin(async { Ok(Joined { pid: 43, ends: vec![input, output, errors], process }) })
    }

    fn gpus(&self) -> Pending<'_, BTreeMap<ContainerId, Vec<String>>> {
        Box::pin(async { BTreeMap::new() })
    }

    fn metrics(&self) -> ContainerMetrics {
        self.metrics.lock().unwrap().clone()
    }

    fn network(&self) -> Option<&network::NetworkManager> {
        None
    }

    fn delete_root(&self, root: String) {
        self.call(format!("delete root {root}"));
    }

    fn wait_for_removals(&self) -> Pending<'_, ()> {
        Box::pin(async {})
    }
}

impl ImageCache for FakeContainerizer {
    fn prune(&self, excluded: Vec<String>) -> Pending<'_, Result<(), String>> {
        self.call(format!("prune but {excluded:?}"));
        Box::pin(async { Ok(()) })
    }

    fn pulls(&self) -> Vec<ImagePull> {
        Vec::new()
    }
}

/// An agent with fake containers and a test master.
pub struct TestAgent {
    pub dir: tempfile::TempDir,
    pub fake: Arc<FakeContainerizer>,
    pub store: MemoryStore,
    pub master: TestMaster,
}

impl TestAgent {
    pub async fn new() -> TestAgent {
        TestAgent {
            dir: tempfile::tempdir().unwrap(),
            fake: Arc::default(),
            store: MemoryStore::default(),
            master: TestMaster::start().await,
        }
    }

    pub fn config_with(&self, more: &[(&str, &str)]) -> Config {
        let mut flags = agent::Flags::defaults();
        flags.set("work_dir", self.work_dir().to_str().unwrap());
        flags.set("port", "0");
        flags.set("registration_backoff_factor", "10ms");
        flags.set("resources", "cpus:4;mem:1024;disk:100;ports:[31000-31009];cpus(web):2");
        flags.set("attributes", "rack:r1;level:3");
        flags.set("hostname", "host-a");
        more.iter().for_each(|(name, value)| flags.set(name, *value));
        Config::from_flags(&flags).unwrap()
    }

    pub fn work_dir(&self) -> PathBuf {
        self.dir.path().join("work")
    }

    pub fn paths(&self) -> Paths {
        Paths::new(self.work_dir())
    }

    pub async fn agent(&self) -> Running {
        self.agent_with(&[]).await
    }

    pub async fn agent_with(&self, flags: &[(&str, &str)]) -> Running {
        std::fs::create_dir_all(self.work_dir()).unwrap();
        let parts = Parts {
            containers: self.fake.clone(),
            images: self.fake.clone(),
            store: Box::new(self.store.clone()),
        };
        let mut config = self.config_with(flags);
        // The same port at each start, because with another one it would be a different agent.
        config.listen.advertise_port = Some(5051);
        start_with(config, self.master.detector(), parts).await.unwrap()
    }
}
