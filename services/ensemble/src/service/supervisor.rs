//! Keeps a ZooKeeper server running: decides when it may start, writes its configuration, monitors it and
//! restarts it.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordination::HostPort;
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;

use super::MemberState;
use super::data_dir::{Contents, DataDir};
use super::java::{self, Exit, JavaProcess};
use super::probe::{self, Probe};
use super::waiting::{self, WaitingListener};
use crate::administrator;
use crate::config::{Config, find_this_host};
use crate::installation::Installation;
use crate::logic::admission::{self, Admission, StartState};
use crate::logic::answers::{FAILED, Waiting};
use crate::logic::health::{STARTING, disk_problem};
use crate::logic::{Answer, HealthMonitor, Membership, Mode, Observation, Peer, RestartDelay, Server};

/// Probe interval for a serving server.
const WATCH_INTERVAL: Duration = Duration::from_secs(5);
/// Probe interval while the server is not serving, and for its peers before it starts.
const START_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between write probes, which only the leader runs.
const WRITE_TEST_INTERVAL: Duration = Duration::from_secs(10);

/// JVM options for all servers. Vote retries back off to two seconds instead of a minute, so that servers
/// find each other quickly after a long outage.
pub(crate) const OPTIONS: [&str; 4] = [
    "-XX:+ExitOnOutOfMemoryError",
    "-Dorg.slf4j.simpleLogger.showShortLogName=true",
    "-Dorg.slf4j.simpleLogger.showThreadName=false",
    "-Dzookeeper.fastleader.maxNotificationInterval=2000",
];

pub(super) struct Supervisor {
    config: Config,
    probe: Probe,
    directory: Arc<DataDir>,
    state: watch::Sender<MemberState>,
    /// Time of the last write probe.
    last_write_test: Option<Instant>,
}

/// Why monitoring of a server stopped.
enum End {
    Exited(Exit),
    /// It must be restarted, for this reason.
    Unhealthy(String),
}

impl Supervisor {
    pub(super) fn new(
        config: Config,
        directory: Arc<DataDir>,
        state: watch::Sender<MemberState>,
    ) -> Supervisor {
        Supervisor {
            probe: Probe { tls: config.tls.clone() },
            config,
            directory,
            state,
            last_write_test: None,
        }
    }

    /// Runs the server until `stop` completes.
    pub(super) async fn run(mut self, mut stop: oneshot::Receiver<()>) {
        let mut delay = RestartDelay::default();
        loop {
            let started = tokio::select! {
                _ = &mut stop => return,
                started = self.start() => started,
            };

            // Run the server until it fails; the result is the delay before the restart.
            let pause = match started {
                Ok(mut process) => {
                    let end = tokio::select! {
                        _ = &mut stop => None,
                        end = self.watch(&mut process) => Some(end),
                    };

                    let uptime = process.uptime();
                    process.stop().await;
                    let Some(end) = end else { return };
                    self.handle_end(end).await;
                    delay.after(uptime)
                }
                Err(error) => {
                    self.report(None, Some(format!("ZooKeeper can't be started: {error}")));
                    delay.after(Duration::ZERO)
                }
            };

            tokio::select! {
                _ = &mut stop => return,
                () = self.explain_failure(pause) => {}
            }
            self.state.send_modify(|state| state.restarts += 1);
        }
    }

    /// Answers probes with the cause of the last failure, for the time of `pause`.
    async fn explain_failure(&self, pause: Duration) {
        let directory = self.directory.clone();
        let free_bytes = blocking(move || Ok(directory.free_bytes())).await.unwrap_or_default();
        let problem = disk_problem(free_bytes).or_else(|| self.state.borrow().problem.clone());
        let answer = format!("{FAILED}{}", problem.as_deref().unwrap_or(STARTING));
        // A port that is in use is reported by the next start.
        let listener = WaitingListener::open(self.config.client, self.config.tls.clone(), answer).await;
        sleep(pause).await;
        if let Ok(listener) = listener {
            listener.close().await;
        }
    }

    /// Starts the server as soon as that is safe.
    async fn start(&self) -> io::Result<JavaProcess> {
        let installation = Installation::find(self.config.java.as_deref(), self.config.zookeeper.as_deref());
        let Installation { java, class_path } = installation.map_err(io::Error::other)?;

        let (id, members) = self.admit().await?;
        self.state.send_modify(|state| (state.id, state.members) = (id, members.clone()));

        let (directory, settings, client) =
            (self.directory.clone(), self.config.settings.clone(), self.config.client);
        let is_single = members.servers.len() == 1;
        let (configuration, credentials) = blocking(move || {
            let configuration = directory.write_configuration(id, &members, &settings, client)?;
            Ok((configuration, administrator::read_or_create(directory.path())?))
        })
        .await?;

        let mut options: Vec<String> = OPTIONS.iter().map(|option| (*option).to_owned()).collect();
        if !is_single {
            // A server without data doesn't vote, see `logic/admission.rs`.
            options.push("-Dzookeeper.db.autocreate=false".to_owned());
            let hash = administrator::hash(&credentials);
            options.push(format!("-Dzookeeper.DigestAuthenticationProvider.superDigest={hash}"));
        }
        options.extend(self.config.java_options.iter().cloned());

        let command = java::command(&java, &class_path, &options, &configuration);
        tracing::info!(id, address = %client, configuration = %configuration.display(), "starting ZooKeeper");
        JavaProcess::start(command, Some(self.config.log_level)).await
    }

    async fn contents(&self) -> io::Result<Contents> {
        let (directory, ports) = (self.directory.clone(), self.config.ports);
        blocking(move || Ok(directory.contents(ports))).await
    }

    /// Waits until the server may start, and returns its number and the members.
    async fn admit(&self) -> io::Result<(u8, Membership)> {
        let contents = self.contents().await?;
        let listed = &self.config.members;

        if contents.has_data {
            let id = contents.id.unwrap_or(self.config.id);
            match &contents.members {
                Some(members) if members.server(id).is_some() => {
                    if !members.has_hosts_of(listed) && !self.config.is_managed {
                        let (committed, configured) = (members.list(), listed.list());
                        tracing::warn!(
                            "the ensemble's members are {committed}, not {configured}; correct --servers"
                        );
                    }
                    return Ok((id, members.clone()));
                }
                // This server was replaced, so it waits like one that has lost its data.
                Some(_) => {}
                None if id == self.config.id => return Ok((id, listed.clone())),
                None => {
                    let why = format!(
                        "{} has the data of server {id}, but this host is server {} in --servers; list the servers in the order \
                         of their numbers, or choose another --data_dir",
                        self.directory.path().display(),
                        self.config.id
                    );
                    return Err(io::Error::other(why));
                }
            }
        } else if listed.servers.len() == 1 && !contents.was_member {
            return Ok((self.config.id, listed.clone()));
        }

        let start_state = match (contents.was_member, contents.is_ready) {
            (true, _) => StartState::Lost,
            (false, true) => StartState::Ready,
            (false, false) => StartState::Empty,
        };
        self.wait_for_others(start_state).await
    }

    /// Waits until the others let a server without data start.
    async fn wait_for_others(&self, mut start_state: StartState) -> io::Result<(u8, Membership)> {
        let own_id = self.config.id;
        let listed = &self.config.members;
        let answer_text = |start_state: StartState, reason: &str| {
            Waiting { start_state, servers: waiting::describe(listed), reason: reason.to_owned() }.text()
        };
        let first_answer = answer_text(start_state, "it is querying the other servers");
        let listener =
            WaitingListener::open(self.config.client, self.config.tls.clone(), first_answer).await?;

        let admitted = loop {
            let reason = match admission::decide(
                start_state,
                &waiting::query_peers(&self.probe, own_id, listed).await,
            ) {
                Admission::Begin => break (own_id, listed.clone()),
                Admission::Join => match self.find_membership().await {
                    Ok(admitted) => break admitted,
                    Err(reason) => reason,
                },
                Admission::Prepare => {
                    self.mark_ready(true).await?;
                    start_state = StartState::Ready;
                    "the other servers are getting ready".to_owned()
                }
                Admission::Wait(reason) => reason,
            };

            listener.publish(answer_text(start_state, &reason));
            self.report(None, Some(reason));
            sleep(START_INTERVAL).await;
        };

        listener.close().await;
        Ok(admitted)
    }

    async fn mark_ready(&self, is_ready: bool) -> io::Result<()> {
        let directory = self.directory.clone();
        blocking(move || directory.mark_ready(is_ready)).await
    }

    /// Finds this server among the members of an ensemble that serves.
    async fn find_membership(&self) -> Result<(u8, Membership), String> {
        let own_id = self.config.id;
        let listed = &self.config.members;
        // A server that joins must no longer be able to bootstrap.
        self.mark_ready(false).await.map_err(|error| error.to_string())?;

        let agreed = waiting::agreed_members(&self.probe, own_id, listed).await;
        if self.config.is_managed {
            let members = agreed.filter(|members| members.server(own_id).is_some());
            return Ok((own_id, members.ok_or("the other servers have not added it to the ensemble yet")?));
        }
        let Some(members) = agreed else {
            return Ok((own_id, listed.clone()));
        };

        let host = listed.server(own_id).map(|server| (server.host.clone(), server.ports.election));
        let (host, port) = host.unwrap_or_default();
        let is_same =
            |server: &&Server| server.host.eq_ignore_ascii_case(&host) && server.ports.election == port;
        let member_id = members.servers.iter().find(is_same).map(|server| server.id);
        if let Some(id) = member_id {
            return Ok((id, members));
        }

        // No member has the host and port from `--servers`, so search by this host's names and addresses.
        let copy = members.clone();
        let found_id = blocking(move || Ok(find_this_host(&copy).ok().map(|server| server.id))).await;
        match found_id.ok().flatten() {
            Some(id) => Ok((id, members)),
            None => Err(format!(
                "this host is not a member of the ensemble, which has {}; to replace a member with it, run \
                 `tepui ensemble replace OLD {host}` on another member's host",
                members.list()
            )),
        }
    }

    /// Monitors a server until it exits or must be restarted.
    async fn watch(&mut self, process: &mut JavaProcess) -> End {
        let (mut monitor, start) = (HealthMonitor::default(), Instant::now());
        let mut serves = false;
        loop {
            let pause = if serves { WATCH_INTERVAL } else { START_INTERVAL };
            let observation = async {
                sleep(pause).await;
                self.observe(start).await
            };
            let observation = tokio::select! {
                exit = process.ended() => return End::Exited(exit),
                observation = observation => observation,
            };
            serves = observation.mode.is_some();
            let verdict = monitor.observe(&observation);
            self.report(observation.mode, verdict.problem.or_else(|| self.replaced()));
            if let Some(reason) = verdict.restart {
                return End::Unhealthy(reason);
            }
        }
    }

    /// Probes the local server, and publishes a newer member list from its files. `started` is when its process started.
    async fn observe(&mut self, started: Instant) -> Observation {
        let address = self.own_address();
        let answer = self.probe.status(&address).await;
        let is_refusing = answer == Some(Answer::Refused);
        let mode = match &answer {
            // A server that refuses new connections still serves its open ones, so it keeps its last mode.
            Some(Answer::Refused) => self.state.borrow().mode,
            other => other.as_ref().and_then(Answer::statistics).map(|statistics| statistics.mode),
        };

        let (directory, ports) = (self.directory.clone(), self.config.ports);
        let disk = blocking(move || Ok((directory.free_bytes(), directory.contents(ports).members))).await;
        let (free_bytes, members) = disk.unwrap_or_default();
        if let Some(members) = members {
            self.state.send_if_modified(|state| {
                let is_newer = members.version > state.members.version;
                if is_newer {
                    state.members = members;
                }
                is_newer
            });
        }

        let mut observation = Observation {
            answers: answer.is_some(),
            is_refusing,
            mode,
            free_bytes,
            ..Observation::default()
        };
        let is_due = self.last_write_test.is_none_or(|last| last.elapsed() >= WRITE_TEST_INTERVAL);
        if mode.is_some_and(Mode::leads) && is_due {
            observation.has_majority = self.has_majority().await;
            observation.accepts_writes = self.probe.accepts_writes(&address).await;
            self.last_write_test = Some(Instant::now());
        } else {
            observation.has_majority = mode.is_some_and(Mode::leads);
        }

        Observation { uptime: started.elapsed(), ..observation }
    }

    /// Returns the address of the local server. A replacement server has its address in the member list.
    fn own_address(&self) -> HostPort {
        let state = self.state.borrow();
        match state.members.server(state.id).filter(|server| server.client_host.is_some()) {
            Some(server) => probe::address_of(server),
            None => local(self.config.client),
        }
    }

    /// Whether this leader and its followers are a majority.
    async fn has_majority(&self) -> bool {
        let (own_id, members) = {
            let state = self.state.borrow();
            (state.id, state.members.clone())
        };
        let others = members.servers.iter().filter(|server| server.id != own_id && server.votes).collect();
        let answers = self.probe.statuses(others).await;
        let follows = |answer: &Option<Answer>| {
            let statistics = answer.as_ref().and_then(Answer::statistics);
            statistics.is_some_and(|statistics| statistics.mode == Mode::Follower)
        };
        answers.iter().filter(|(_, answer)| follows(answer)).count() + 1 >= members.majority()
    }

    /// The problem of a server that was replaced by another one.
    fn replaced(&self) -> Option<String> {
        let state = self.state.borrow();
        let is_member = state.members.server(state.id).is_some();
        (!is_member)
            .then(|| format!("this server was replaced: the members are {}; stop it", state.members.list()))
    }

    /// Logs why a server stopped. Moves corrupt data aside if the peers can supply a copy.
    async fn handle_end(&self, end: End) {
        let exit = match end {
            End::Unhealthy(reason) => {
                tracing::warn!("restarting ZooKeeper: {reason}");
                self.report(None, Some(STARTING.to_owned()));
                return;
            }
            End::Exited(exit) => exit,
        };

        tracing::error!("ZooKeeper has exited ({}); starting it again", exit.description);
        let is_disk_error =
            ["No space left", "Permission denied"].iter().any(|why| exit.description.contains(*why));
        if !exit.is_data_damaged || is_disk_error {
            self.report(None, Some(format!("ZooKeeper has exited: {}", exit.description)));
            return;
        }

        let (own_id, members) = {
            let state = self.state.borrow();
            (state.id, state.members.clone())
        };
        let others = waiting::query_peers(&self.probe, own_id, &members).await;
        if !others.iter().any(|(_, peer)| *peer == Peer::Serving) {
            let why = "its data is damaged, and no other servers have it now; if they can't be started either, restore a \
                       backup (tepui ensemble restore)";
            self.report(None, Some(why.to_owned()));
            return;
        }

        let directory = self.directory.clone();
        match blocking(move || directory.move_data_aside()).await {
            Ok(aside) => tracing::warn!(
                "the data was damaged and is now in {}; syncing from the other servers",
                aside.display()
            ),
            Err(error) => {
                self.report(None, Some(format!("its data is damaged, and can't be moved away: {error}")));
            }
        }
    }

    /// Publishes the state, and logs what has changed.
    fn report(&self, mode: Option<Mode>, problem: Option<String>) {
        self.state.send_if_modified(|state| {
            if let Some(mode) = mode.filter(|mode| state.mode != Some(*mode)) {
                tracing::info!(mode = mode.name(), "ZooKeeper serves");
            }
            let is_logged = |text: &&String| state.problem.as_ref() != Some(*text) && *text != STARTING;
            if let Some(problem) = problem.as_ref().filter(is_logged) {
                tracing::warn!("ZooKeeper on this host: {problem}");
            }
            let is_new = (state.mode, &state.problem) != (mode, &problem);
            (state.mode, state.problem) = (mode, problem);
            is_new
        });
    }
}

/// Runs file I/O on a blocking thread.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    background::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Turns a listen address into one to connect to: a wildcard becomes loopback.
fn local(client: SocketAddr) -> HostPort {
    let ip: IpAddr = match client.ip() {
        ip if !ip.is_unspecified() => ip,
        IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    };
    HostPort { host: ip.to_string(), port: client.port() }
}
