//! A scheduler that keeps working during all faults: it follows the leaders, launches on every offer, acknowledges
//! updates, reconciles its tasks, and records everything that it receives.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use integration::Scheduler;
use integration::client::{Next, Request};
use integration::eventually::default_timeout;
use integration::scheduler::PATH;
use integration::task::{framework, is_terminal, scalar, shell};
use serde_json::{Value, json};

/// Timeout for a master's response during faults, before another master is tried.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit of one round, so that other schedulers get their turn.
const ROUND_LIMIT: Duration = Duration::from_millis(300);
/// How long a call can wait in the socket of a stopped master.
const UNANSWERED_CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Filter in seconds for the rest of an offer, which sets the pace of the launches.
const REFUSE_SECONDS: f64 = 4.0;
/// Interval between reconciliations of all tasks.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(3);
/// This many tasks, the first ones, run during the whole test.
const PERSISTENT_TASKS: usize = 10;

/// The kind of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Finishes,
    Fails,
    /// Runs until it is killed.
    Lasts,
}

impl Kind {
    fn command(self) -> &'static str {
        match self {
            Kind::Finishes => "echo begun; exec sleep 0.3",
            Kind::Fails => "echo begun; exit 3",
            Kind::Lasts => "echo begun; exec sleep 100000",
        }
    }

    /// Its final state, if it was started.
    pub fn end(self) -> &'static str {
        match self {
            Kind::Finishes => "TASK_FINISHED",
            Kind::Fails => "TASK_FAILED",
            Kind::Lasts => "TASK_KILLED",
        }
    }
}

/// The scheduler's record of a task.
#[derive(Clone, Debug)]
pub struct TaskRecord {
    pub kind: Kind,
    agent: Value,
    /// If the launch was sent without waiting for a response: the stream on which it was sent, and when.
    unanswered: Option<(String, Instant)>,
    /// The last state that was received.
    pub state: String,
    /// All final states that were received.
    pub final_states: BTreeSet<String>,
    /// Updates with a final state that needed an acknowledgement, each once however often it arrived.
    pub final_updates: BTreeSet<String>,
    /// All events of the task for error messages, without repetitions.
    pub events: Vec<String>,
}

/// The scheduler.
pub struct ChaosScheduler {
    client: Scheduler,
    pub records: BTreeMap<String, TaskRecord>,
    /// Tasks whose launch a master refused.
    pub refused: BTreeSet<String>,
    /// Number of events with offers so far.
    pub offer_events: usize,
    /// Whether offers are kept for later or are no longer wanted.
    pub holding: bool,
    /// Timeout for a response.
    response_timeout: Duration,
    last_reconciliation: Instant,
}

/// The wall-clock time in microseconds since 1970, as in the logs.
pub fn now_micros() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_micros()).unwrap_or(u64::MAX)
}

impl ChaosScheduler {
    #[track_caller]
    pub fn subscribe(leader: SocketAddr) -> ChaosScheduler {
        let mut info = framework();
        // Longer than any fault.
        info["failover_timeout"] = json!(86400.0);
        let mut client = Scheduler::subscribe(leader, info);
        client.acknowledging = false;
        ChaosScheduler {
            client,
            records: BTreeMap::new(),
            refused: BTreeSet::new(),
            offer_events: 0,
            holding: false,
            response_timeout: default_timeout(),
            last_reconciliation: Instant::now(),
        }
    }

    /// Its framework's id.
    pub fn id(&self) -> String {
        self.client.id().to_owned()
    }

    /// Does one round of work: follows the leader, handles events, reconciles and launches.
    #[track_caller]
    pub fn drive(&mut self, leader: Option<SocketAddr>) {
        if let Some(leader) = leader
            && (!self.client.is_connected() || self.client.master() != leader)
        {
            self.client.try_subscribe(leader, self.response_timeout);
            self.last_reconciliation = Instant::now();
            self.reconcile();
        }
        let start = Instant::now();
        self.handle_events(start);
        if self.last_reconciliation.elapsed() > RECONCILE_INTERVAL {
            self.reconcile();
        }
        while !self.holding && start.elapsed() < ROUND_LIMIT && self.client.is_connected() {
            let Some(offer) = self.client.take_offer() else { return };
            self.launch(&offer);
        }
    }

    fn launch(&mut self, offer: &Value) {
        let (name, call) = self.acceptance(offer);
        // Without a response it is unknown whether the task is launched.
        if self.call(call).is_some_and(|status| status != 202) {
            self.records.remove(&name);
            self.refused.insert(name);
        }
    }

    /// Sends a call and returns the status code. Disconnects from a master that doesn't respond. Lost calls are
    /// repeated later.
    fn call(&mut self, call: Value) -> Option<u16> {
        if !self.client.is_connected() {
            return None;
        }
        let reply = self.client.try_call(call, self.response_timeout);
        if reply.is_err() {
            self.client.disconnect();
        }
        reply.ok().map(|reply| reply.status)
    }

    /// Number of offers that it holds.
    pub fn offers(&self) -> usize {
        self.client.offers()
    }

    /// Launches tasks on all offers that it holds, without waiting for the responses.
    pub fn launch_without_waiting(&mut self) {
        while let Some(offer) = self.client.take_offer() {
            let (name, mut call) = self.acceptance(&offer);
            call["framework_id"] = json!({"value": self.client.id()});
            let (to, stream) = (self.client.master(), self.client.stream_id().to_owned());
            if let Some(record) = self.records.get_mut(&name) {
                record.unanswered = Some((stream.clone(), Instant::now()));
            }
            std::thread::spawn(move || {
                let request = Request::post(PATH, &call)
                    .header("Mesos-Stream-Id", stream)
                    .timeout(UNANSWERED_CALL_TIMEOUT);
                // The call may be answered, refused, or cut off.
                let _ = request.send(to);
            });
        }
    }

    /// Makes a task for an offer: its name and the call that launches it.
    fn acceptance(&mut self, offer: &Value) -> (String, Value) {
        let number = self.records.len() + self.refused.len();
        let kind = match number {
            number if number < PERSISTENT_TASKS || number % 8 == 0 => Kind::Lasts,
            number if number % 8 == 1 => Kind::Fails,
            _ => Kind::Finishes,
        };
        let name = format!("t{number}");
        // So small that the long-running tasks of an hour fit into the agents.
        let mut task = json!({
            "name": name, "task_id": {"value": name}, "agent_id": offer["agent_id"],
            "resources": [scalar("cpus", 0.05), scalar("mem", 32.0)],
        });
        task["command"] = shell(kind.command());
        let record = TaskRecord {
            kind,
            agent: offer["agent_id"].clone(),
            unanswered: None,
            state: String::new(),
            final_states: BTreeSet::new(),
            final_updates: BTreeSet::new(),
            events: Vec::new(),
        };
        self.records.insert(name.clone(), record);
        let call = json!({"type": "ACCEPT", "accept": {
            "offer_ids": [offer["id"]],
            "operations": [{"type": "LAUNCH", "launch": {"task_infos": [task]}}],
            "filters": {"refuse_seconds": REFUSE_SECONDS},
        }});
        (name, call)
    }

    #[track_caller]
    fn handle_events(&mut self, start: Instant) {
        while self.client.is_connected() && start.elapsed() < ROUND_LIMIT {
            match self.client.next(Duration::ZERO) {
                Next::Record(event) => {
                    // The important parts are recorded for each task. In an hour there are millions of events.
                    self.client.seen.clear();
                    self.record_event(&event);
                }
                Next::Timeout => return,
                Next::End => self.client.disconnect(),
            }
        }
    }

    #[track_caller]
    fn record_event(&mut self, event: &Value) {
        assert_ne!(event["type"], "ERROR", "{event}");
        if event["type"] == "OFFERS" {
            self.offer_events += 1;
        }
        let status = &event["update"]["status"];
        let (Some(task), Some(state)) = (status["task_id"]["value"].as_str(), status["state"].as_str())
        else {
            return;
        };
        let known = self.records.get_mut(task);
        assert!(known.is_some(), "an update of an unknown task: {status}");
        if let Some(record) = known {
            state.clone_into(&mut record.state);
            let reason = format!("{} {}", status["source"], status["reason"]);
            let event = format!("{state} {reason} {} {}", status["message"], status["uuid"]);
            if record.events.last() != Some(&event) {
                record.events.push(event);
            }
            if is_terminal(state) {
                record.final_states.insert(state.to_owned());
                record.final_updates.extend(status["uuid"].as_str().map(str::to_owned));
            }
        }
        if status.get("uuid").is_some() {
            let acknowledge = json!({"type": "ACKNOWLEDGE", "acknowledge": {
                "agent_id": status["agent_id"], "task_id": status["task_id"], "uuid": status["uuid"],
            }});
            // If the acknowledgement is lost, the update is sent again.
            self.call(acknowledge);
        }
    }

    /// Reconciles all tasks whose end isn't known, except those whose launch may still lie in the socket of a stopped
    /// master that continues later: calls on different connections have no order, so the answer that there is no such
    /// task could come too early. After a new subscription such launches are refused, so their tasks are included.
    fn reconcile(&mut self) {
        self.last_reconciliation = Instant::now();
        let stream = self.client.stream_id();
        let unanswered = |record: &TaskRecord| {
            record
                .unanswered
                .as_ref()
                .is_some_and(|(on, since)| on == stream && since.elapsed() < UNANSWERED_CALL_TIMEOUT * 2)
        };
        let open =
            self.records.iter().filter(|(_, record)| record.final_states.is_empty() && !unanswered(record));
        let open = open.map(|(name, record)| json!({"task_id": {"value": name}, "agent_id": record.agent}));
        let call = json!({"type": "RECONCILE", "reconcile": {"tasks": open.collect::<Vec<Value>>()}});
        // If no task is named, the call reconciles all tasks of the framework, which is just as good.
        self.call(call);
    }

    /// Kills the newest long-running task, but none of the first ones.
    pub fn kill_one(&mut self) {
        let name = (PERSISTENT_TASKS..self.records.len()).rev().map(|number| format!("t{number}"));
        let lasts = |record: &TaskRecord| record.kind == Kind::Lasts && record.state == "TASK_RUNNING";
        let found = name.into_iter().find(|name| self.records.get(name).is_some_and(lasts));
        found.into_iter().for_each(|name| self.kill(&name));
    }

    /// Kills all tasks that haven't ended.
    pub fn kill_all(&mut self) {
        let running = self.records.iter().filter(|(_, record)| record.final_states.is_empty());
        let running: Vec<String> = running.map(|(name, _)| name.clone()).collect();
        running.iter().for_each(|name| self.kill(name));
    }

    fn kill(&mut self, name: &str) {
        let agent = &self.records[name].agent;
        let call = json!({"type": "KILL", "kill": {"task_id": {"value": name}, "agent_id": agent}});
        self.call(call);
    }

    /// Tasks that must run during the whole test.
    pub fn persistent_tasks(&self) -> Vec<String> {
        (0..PERSISTENT_TASKS).map(|number| format!("t{number}")).collect()
    }

    /// Those tasks that don't run yet.
    pub fn not_running(&self) -> Vec<String> {
        let runs =
            |task: &String| self.records.get(task).is_some_and(|record| record.state == "TASK_RUNNING");
        self.persistent_tasks().into_iter().filter(|task| !runs(task)).collect()
    }

    /// Tasks that have neither ended nor are long-running tasks that run.
    pub fn unfinished(&self) -> Vec<String> {
        let settled = |record: &TaskRecord| {
            !record.final_states.is_empty() || record.kind == Kind::Lasts && record.state == "TASK_RUNNING"
        };
        let open = self.records.iter().filter(|(_, record)| !settled(record));
        open.map(|(name, record)| format!("{name} {record:?}")).collect()
    }

    /// Tasks whose end isn't known.
    pub fn without_end(&self) -> Vec<String> {
        let open = self.records.iter().filter(|(_, record)| record.final_states.is_empty());
        open.map(|(name, record)| format!("{name} {record:?}")).collect()
    }

    /// Sets the timeout for a time with faults.
    pub fn expect_faults(&mut self) {
        self.response_timeout = RESPONSE_TIMEOUT;
    }

    /// Sets the timeout for the time after the last fault, and no longer wants offers.
    pub fn finish(&mut self) {
        self.holding = true;
        self.response_timeout = default_timeout();
        self.call(json!({"type": "SUPPRESS"}));
    }
}
