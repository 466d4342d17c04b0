//! What a user relies on.
//!
//! Always: no acknowledged line is lost, the database has one writer, and it stays on its volume.
//!
//! Eventually: the wanted instances run; DNS, the VIPs on every host and the gateway lead to exactly those that serve;
//! and `tepui app explain` and the console are green only if requests succeed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use integration::client::get;
use integration::eventually;
use serde_json::{Value, json};

use super::Run;
use super::cluster::{CONSOLE, INGRESS, System, WORKERS, hostname};
use super::workloads::{App, BROKEN_VERSION, INITIAL_INSTANCES, INITIAL_VERSION, Identity, Instance, scan};

const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Requests per instance in a sample of a load balancer.
const SAMPLES: usize = 8;

/// The state that the steps so far must lead to.
pub struct Expected {
    /// Number of web instances.
    pub instances: usize,
    /// Version of the web instances.
    pub version: String,
    pub is_deployment_stuck: bool,
    /// An agent without web instances.
    pub drained: Option<usize>,
    /// An agent whose host reaches no other host.
    pub isolated: Option<usize>,
    /// An agent that was marked gone and has not rejoined.
    pub gone: Option<usize>,
    pub is_master_isolated: bool,
    /// The database's volume; none while it may start on a new one.
    pub volume: Option<String>,
    pub given_up_volumes: Vec<String>,
    /// Files in the volumes of other apps.
    pub kept_files: Vec<PathBuf>,
}

impl Default for Expected {
    fn default() -> Expected {
        Expected {
            instances: INITIAL_INSTANCES,
            version: INITIAL_VERSION.to_owned(),
            is_deployment_stuck: false,
            drained: None,
            isolated: None,
            gone: None,
            is_master_isolated: false,
            volume: None,
            given_up_volumes: Vec::new(),
            kept_files: Vec::new(),
        }
    }
}

/// The error describes what has not converged yet.
type Check = Result<(), String>;

fn compare<T: Debug + PartialEq>(what: &str, found: &T, expected: &T) -> Check {
    if found == expected { Ok(()) } else { Err(format!("{what}: found {found:?}, expected {expected:?}")) }
}

impl Run {
    /// Waits until all eventual invariants hold at once, and asserts the others meanwhile.
    #[track_caller]
    pub fn converge(&mut self) {
        let start = Instant::now();
        let lines_before = self.clients.acknowledged().len();
        loop {
            let mut serving = scan(&self.system);
            serving.retain(|instance| instance.identity.version != BROKEN_VERSION);
            self.assert_same_volume(&serving);
            self.assert_data_is_kept();
            let Err(violation) = self.check(&serving, lines_before) else { return };
            let timeout = testkit::timeout(CONVERGENCE_TIMEOUT);
            assert!(
                start.elapsed() < timeout,
                "not within {timeout:?}: {violation}\ninstances: {serving:#?}"
            );
            thread::park_timeout(POLL_INTERVAL);
        }
    }

    fn assert_same_volume(&mut self, serving: &[Instance]) {
        for database in serving.iter().filter(|instance| instance.identity.app == App::Database) {
            let volume = &database.identity.volume;
            let is_stale = self.expected.given_up_volumes.contains(volume);
            assert!(!is_stale, "the database has returned to a volume that was given up: {database:?}");
            let expected = self.expected.volume.get_or_insert_with(|| volume.clone());
            assert_eq!(volume, expected, "the database has changed its volume");
        }
    }

    fn assert_data_is_kept(&self) {
        // Before the files are read, which only grow.
        let acknowledged = self.clients.acknowledged();
        let read = |file: PathBuf| fs::read_to_string(file).unwrap_or_default();
        let files = volume_directories(&self.system).into_iter();
        let files: Vec<_> =
            files.map(|volume| (read(volume.join("name")), read(volume.join("lines")))).collect();
        let volumes: BTreeMap<&str, BTreeSet<&str>> =
            files.iter().map(|(name, lines)| (name.as_str(), lines.lines().collect())).collect();
        for (name, lines) in &volumes {
            assert!(!lines.contains("second writer"), "two instances had the volume {name} at once");
        }
        for line in &acknowledged {
            let lines = volumes.get(line.writer.volume.as_str());
            let is_kept = lines.is_some_and(|lines| lines.contains(line.number.to_string().as_str()));
            assert!(is_kept, "an acknowledged line is lost: {line:?}");
        }
        let mut writers: Vec<&str> = acknowledged.iter().map(|line| line.writer.task.as_str()).collect();
        writers.dedup();
        assert_eq!(writers.len(), BTreeSet::from_iter(&writers).len(), "writers alternate: {writers:?}");
        let mut used: Vec<&String> = acknowledged.iter().map(|line| &line.writer.volume).collect();
        used.dedup();
        let is_in_order = used.iter().zip(&self.expected.given_up_volumes).all(|(used, old)| *used == old);
        let is_allowed = is_in_order && used.len() <= self.expected.given_up_volumes.len() + 1;
        assert!(
            is_allowed,
            "lines went to {used:?}, but only {:?} were given up",
            self.expected.given_up_volumes
        );
        for file in &self.expected.kept_files {
            assert!(file.exists(), "{} was deleted", file.display());
        }
    }

    fn check(&self, serving: &[Instance], lines_before: usize) -> Check {
        self.check_agents()?;
        for app in App::ALL {
            let mut instances: Vec<&Instance> =
                serving.iter().filter(|one| one.identity.app == app).collect();
            self.check_instances(app, &instances)?;
            instances.retain(|instance| Some(instance.agent) != self.expected.isolated);
            if instances.is_empty() {
                // The last known endpoints may stay (fail static), but requests can't succeed.
                compare(
                    &format!("{} is down; `app explain` is green", app.id()),
                    &self.is_green(app),
                    &false,
                )?;
                compare(&format!("{} is down; the console is green", app.id()), &is_console_green(), &false)?;
                continue;
            }
            self.check_load_balancers(app, &instances)?;
            self.check_dns(app, &instances)?;
            if app == App::Database && self.clients.acknowledged().len() == lines_before {
                return Err("the database acknowledges no lines".to_owned());
            }
        }
        Ok(())
    }

    fn is_connected(&self, agent: usize) -> bool {
        ![self.expected.isolated, self.expected.gone].contains(&Some(agent))
    }

    fn check_agents(&self) -> Check {
        if self.expected.is_master_isolated || self.expected.drained.is_some() {
            return Ok(());
        }
        let expected = (0..=WORKERS).filter(|agent| self.is_connected(*agent));
        let expected: BTreeSet<_> = expected.map(|agent| (hostname(agent), true)).collect();
        compare("active agents", &self.system.registered_agents().into_iter().collect(), &expected)
    }

    fn check_instances(&self, app: App, instances: &[&Instance]) -> Check {
        let expected = &self.expected;
        let versions: Vec<&str> = instances.iter().map(|one| one.identity.version.as_str()).collect();
        let wanted =
            if app == App::Web { vec![expected.version.as_str(); expected.instances] } else { vec![""] };
        compare(&format!("versions of the instances of {}", app.id()), &versions, &wanted)?;
        if app == App::Web && instances.iter().any(|instance| Some(instance.agent) == expected.drained) {
            return Err("a web instance runs on the drained agent".to_owned());
        }
        if expected.is_deployment_stuck {
            return Ok(());
        }
        let shown = self.system.marathon.app(&app.id()[1..]);
        compare(&format!("deployments of {}", app.id()), &shown["deployments"], &json!([]))?;
        if expected.isolated.is_some() || expected.is_master_isolated {
            return Ok(());
        }
        compare(&format!("healthy instances of {}", app.id()), &shown["tasksHealthy"], &json!(wanted.len()))
    }

    fn check_load_balancers(&self, app: App, instances: &[&Instance]) -> Check {
        let expected: BTreeSet<String> = instances.iter().map(|one| one.identity.task.clone()).collect();
        let sample = |to: SocketAddr| -> Result<BTreeSet<String>, String> {
            let send = |_| Identity::fetch(&app.request("GET", "/"), to).map(|identity| identity.task);
            (0..SAMPLES * instances.len()).map(send).collect()
        };
        let expected = Ok(expected);
        for agent in (0..=WORKERS).filter(|agent| self.is_connected(*agent)) {
            let found = self.system.hosts[agent].run(|| sample(app.vip()));
            compare(&format!("the VIP of {} on {}", app.id(), hostname(agent)), &found, &expected)?;
        }
        compare(&format!("the gateway for {}", app.id()), &sample(INGRESS), &expected)
    }

    fn check_dns(&self, app: App, instances: &[&Instance]) -> Check {
        let service = format!("_{}-shop._tcp.marathon.mesos", app.name());
        let records = get(self.system.dns.http(), &format!("/v1/services/{service}")).json();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let records = records.as_array().into_iter().flatten();
        let found = records.map(|record| format!("{}:{}", text(&record["ip"]), text(&record["port"])));
        let expected: BTreeSet<String> = instances.iter().map(|one| one.address.to_string()).collect();
        compare(&format!("SRV records of {service}"), &found.collect(), &expected)?;

        let name = format!("{}.shop.marathon.mesos", app.name());
        let found = self.system.dns.dig(&name).lines().map(str::to_owned).collect();
        let expected: BTreeSet<String> = instances.iter().map(|one| one.address.ip().to_string()).collect();
        compare(&format!("A records of {name}"), &found, &expected)
    }

    pub fn explain(&self, app: App) -> String {
        self.system.app_command(&["explain", &app.id()]).expect(0).stdout
    }

    fn is_green(&self, app: App) -> bool {
        let wanted = if app == App::Web { self.expected.instances } else { 1 };
        self.explain(app).contains(&format!("nothing waits, {wanted} of {wanted} instances run"))
    }

    /// Shows that the test recognizes green, so that its absence during an outage means something.
    pub fn wait_until_green(&self) {
        eventually("`app explain` and the console are green", || {
            (App::ALL.into_iter().all(|app| self.is_green(app)) && is_console_green()).then_some(())
        });
    }
}

fn is_console_green() -> bool {
    get(CONSOLE, "/ui/cluster").expect(200).text().contains("Everything runs as it should")
}

/// The directories of all persistent volumes that are not in the trash.
pub fn volume_directories(system: &System) -> Vec<PathBuf> {
    let list =
        |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let roles = system.agents.iter().flat_map(|agent| list(&agent.work_dir().join("volumes/roles")));
    roles.flat_map(|role| list(&role)).collect()
}
