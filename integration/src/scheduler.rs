//! A scheduler for tests: it sends calls to `/api/v1/scheduler` in JSON and keeps the events that it receives.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::client::{Next, Reply, Request, Stream};
use crate::eventually::default_timeout;
use crate::task::is_terminal;
use crate::{OrFail, eventually};

pub const PATH: &str = "/api/v1/scheduler";

/// A subscribed framework. Dropping it only closes its stream.
#[derive(Debug)]
pub struct Scheduler {
    master: SocketAddr,
    path: &'static str,
    info: Value,
    /// The header `Authorization` of all calls.
    authorization: Option<String>,
    stream_id: String,
    stream: Option<Stream>,
    offers: Vec<Value>,
    /// All events so far except heartbeats.
    pub seen: Vec<Value>,
    /// Whether status updates are acknowledged when they arrive. True at first.
    pub acknowledging: bool,
}

impl Scheduler {
    /// Subscribes and waits for SUBSCRIBED.
    #[track_caller]
    pub fn subscribe(master: SocketAddr, info: Value) -> Scheduler {
        Scheduler::subscribe_at((master, PATH), info)
    }

    /// The same with another path of the API.
    #[track_caller]
    pub fn subscribe_at((master, path): (SocketAddr, &'static str), info: Value) -> Scheduler {
        Scheduler::connect(master, path, info, None)
    }

    /// Subscribes with the value of an `Authorization` header.
    #[track_caller]
    pub fn subscribe_as(master: SocketAddr, info: Value, authorization: String) -> Scheduler {
        Scheduler::connect(master, PATH, info, Some(authorization))
    }

    #[track_caller]
    fn connect(
        master: SocketAddr,
        path: &'static str,
        info: Value,
        authorization: Option<String>,
    ) -> Scheduler {
        let mut scheduler = Scheduler {
            master,
            path,
            info,
            authorization,
            stream_id: String::new(),
            stream: None,
            offers: Vec::new(),
            seen: Vec::new(),
            acknowledging: true,
        };
        scheduler.resubscribe();
        scheduler
    }

    /// Subscribes again, with the framework's id if it has one. Repeats that until the master accepts.
    #[track_caller]
    pub fn resubscribe(&mut self) {
        self.disconnect();
        let call = self.subscription();
        let (reply, stream) = eventually("the master takes a subscription", || {
            let (reply, stream) = self.request(&call).stream(self.master).ok()?;
            assert!([200, 503].contains(&reply.status), "{} {}", reply.status, reply.text());
            Some((reply, stream?))
        });
        self.set_stream(&reply, stream);
        let id = self.wait("SUBSCRIBED", framework_id);
        self.check_id(id);
    }

    fn request(&self, call: &Value) -> Request<'static> {
        let request = Request::post(self.path, call);
        self.authorization.iter().fold(request, |request, value| request.header("Authorization", value))
    }

    fn subscription(&self) -> Value {
        let mut call = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": self.info}});
        if let Some(id) = self.info.get("id") {
            call["framework_id"] = id.clone();
        }
        call
    }

    #[track_caller]
    fn set_stream(&mut self, reply: &Reply, stream: Stream) {
        self.stream_id = reply.header("mesos-stream-id").or_fail("Mesos-Stream-Id").to_owned();
        self.stream = Some(stream);
    }

    #[track_caller]
    fn check_id(&mut self, id: Value) {
        assert!(self.info.get("id").is_none_or(|known_id| *known_id == id), "another framework id: {id}");
        self.info["id"] = id;
    }

    /// Tries once to subscribe to a master, with the framework's id. Returns whether that succeeded within the limit.
    #[track_caller]
    pub fn try_subscribe(&mut self, master: SocketAddr, limit: Duration) -> bool {
        self.disconnect();
        self.master = master;
        let request = self.request(&self.subscription()).timeout(limit);
        let Ok((reply, Some(stream))) = request.stream(master) else { return false };
        self.set_stream(&reply, stream);
        while let Next::Record(event) = self.next(limit) {
            if let Some(id) = framework_id(&event) {
                self.check_id(id);
                return true;
            }
        }
        self.disconnect();
        false
    }

    /// Subscribes to another master, with the framework's id.
    #[track_caller]
    pub fn move_to(&mut self, master: SocketAddr) {
        self.master = master;
        self.resubscribe();
    }

    /// Closes the stream. The framework stays registered.
    pub fn disconnect(&mut self) {
        self.stream = None;
        self.offers.clear();
    }

    /// Whether it has a stream, as far as the scheduler knows.
    pub fn is_connected(&self) -> bool {
        self.stream.is_some()
    }

    /// The master of the last subscription.
    pub fn master(&self) -> SocketAddr {
        self.master
    }

    /// Its framework id.
    pub fn id(&self) -> &str {
        self.info["id"]["value"].as_str().unwrap_or_default()
    }

    /// The id of its stream.
    pub fn stream_id(&self) -> &str {
        &self.stream_id
    }

    /// Sends a call with framework id and stream id added.
    #[track_caller]
    pub fn call(&self, call: Value) -> Reply {
        let what = format!("sending {}", call["type"]);
        self.try_call(call, default_timeout()).or_fail(what)
    }

    /// Sends a call to a master that may not respond.
    ///
    /// # Errors
    /// No response arrives within the limit.
    pub fn try_call(&self, mut call: Value, limit: Duration) -> io::Result<Reply> {
        call["framework_id"] = self.info["id"].clone();
        let request = self.request(&call).header("Mesos-Stream-Id", self.stream_id.as_str());
        request.timeout(limit).send(self.master)
    }

    /// Sends a call and requires that the master accepts it.
    #[track_caller]
    pub fn send(&self, call: Value) {
        self.call(call).expect(202);
    }

    /// The next event, or none after `limit`. Acknowledges status updates and skips heartbeats.
    #[track_caller]
    pub fn next(&mut self, limit: Duration) -> Next {
        let start = Instant::now();
        loop {
            let stream = self.stream.as_ref().or_fail("a stream");
            let next = stream.next(limit.saturating_sub(start.elapsed()));
            let Next::Record(event) = &next else { return next };
            if event["type"] == "HEARTBEAT" {
                continue;
            }
            self.seen.push(event.clone());
            for offer in event["offers"]["offers"].as_array().into_iter().flatten() {
                self.offers.push(offer.clone());
            }
            if let Some(rescind) = event.get("rescind") {
                self.offers.retain(|offer| offer["id"] != rescind["offer_id"]);
            }
            let status = &event["update"]["status"];
            if self.acknowledging && status.get("uuid").is_some() {
                self.acknowledge(status);
            }
            return next;
        }
    }

    /// Waits for an event for which `wanted` returns a value.
    #[track_caller]
    pub fn wait<T>(&mut self, what: &str, mut wanted: impl FnMut(&Value) -> Option<T>) -> T {
        let start = Instant::now();
        loop {
            match self.next(default_timeout().saturating_sub(start.elapsed())) {
                Next::Record(event) => {
                    if let Some(found) = wanted(&event) {
                        return found;
                    }
                }
                other => panic!("waiting for {what}: {other:?} after\n{}", self.event_log()),
            }
        }
    }

    /// Checks for a while that no events arrive except offers and rescinded offers, whose timing depends on the
    /// allocator.
    #[track_caller]
    pub fn assert_no_events(&mut self, span: Duration) {
        let start = Instant::now();
        loop {
            match self.next(span.saturating_sub(start.elapsed())) {
                Next::Record(event) if ["OFFERS", "RESCIND"].iter().any(|kind| event["type"] == *kind) => {}
                Next::Timeout => return,
                other => panic!("{other:?} after\n{}", self.event_log()),
            }
        }
    }

    /// All events so far, for the message of a failed test.
    fn event_log(&self) -> String {
        self.seen.iter().map(|event| format!("{event}\n")).collect()
    }

    /// Acknowledges a status.
    #[track_caller]
    pub fn acknowledge(&self, status: &Value) {
        self.send(json!({"type": "ACKNOWLEDGE", "acknowledge": {
            "agent_id": status["agent_id"], "task_id": status["task_id"], "uuid": status["uuid"],
        }}));
    }

    /// An offer that has arrived and was neither used nor rescinded, if there is one.
    pub fn take_offer(&mut self) -> Option<Value> {
        (!self.offers.is_empty()).then(|| self.offers.remove(0))
    }

    /// Number of offers that were neither used nor rescinded.
    pub fn offers(&self) -> usize {
        self.offers.len()
    }

    /// Waits for an offer that was neither used nor rescinded.
    #[track_caller]
    pub fn offer(&mut self) -> Value {
        while let Next::Record(_) = self.next(Duration::ZERO) {}
        while self.offers.is_empty() {
            self.wait("an offer", |event| event.get("offers").map(|_| ()));
        }
        self.offers.remove(0)
    }

    /// Launches tasks on an offer. The rest of the offer is returned to the master at once.
    #[track_caller]
    pub fn launch(&mut self, offer: &Value, tasks: Vec<Value>) {
        self.accept(offer, json!({"type": "LAUNCH", "launch": {"task_infos": tasks}}));
    }

    /// Launches tasks as a group, in an executor of the agent's.
    #[track_caller]
    pub fn launch_group(&mut self, offer: &Value, executor: &Value, tasks: Vec<Value>) {
        let group = json!({"executor": executor, "task_group": {"tasks": tasks}});
        self.accept(offer, json!({"type": "LAUNCH_GROUP", "launch_group": group}));
    }

    #[track_caller]
    fn accept(&mut self, offer: &Value, operation: Value) {
        self.send(json!({"type": "ACCEPT", "accept": {
            "offer_ids": [offer["id"]],
            "operations": [operation],
            "filters": {"refuse_seconds": 0.0},
        }}));
    }

    /// Launches one task on the next offer and suppresses further offers, so that other frameworks get the rest.
    #[track_caller]
    pub fn start_and_suppress(&mut self, task: impl FnOnce(&Value) -> Value) {
        let offer = self.offer();
        self.send(json!({"type": "SUPPRESS"}));
        let task = task(&offer);
        self.launch(&offer, vec![task]);
    }

    /// Launches one task on the next offer.
    #[track_caller]
    pub fn start(&mut self, task: impl FnOnce(&Value) -> Value) {
        let offer = self.offer();
        let task = task(&offer);
        self.launch(&offer, vec![task]);
    }

    /// Waits for an update of a task in that state.
    #[track_caller]
    pub fn wait_for(&mut self, task: &str, state: &str) -> Value {
        self.wait(&format!("{task} in {state}"), |event| {
            let status = &event["update"]["status"];
            (status["task_id"]["value"] == task && status["state"] == state).then(|| status.clone())
        })
    }

    /// Waits for the end of a task and returns its last status, which may have arrived already.
    #[track_caller]
    pub fn wait_for_end(&mut self, task: &str) -> Value {
        self.wait_for_status(&format!("the end of {task}"), task, is_terminal)
    }

    /// Waits until a task runs. The update may have arrived already.
    #[track_caller]
    pub fn wait_for_running(&mut self, task: &str) -> Value {
        self.wait_for_status(&format!("the start of {task}"), task, |state| state == "TASK_RUNNING")
    }

    #[track_caller]
    fn wait_for_status(&mut self, what: &str, task: &str, wanted: impl Fn(&str) -> bool) -> Value {
        let matching = |event: &Value| {
            let status = &event["update"]["status"];
            let matching =
                status["task_id"]["value"] == task && status["state"].as_str().is_some_and(&wanted);
            matching.then(|| status.clone())
        };
        match self.seen.iter().find_map(matching) {
            Some(status) => status,
            None => self.wait(what, matching),
        }
    }

    /// Sends a KILL call for a task.
    #[track_caller]
    pub fn kill(&mut self, task: &str) {
        self.send(json!({"type": "KILL", "kill": {"task_id": {"value": task}}}));
    }

    /// The states of a task in order, each update once however often it arrived. Answers to reconciliation don't count.
    pub fn states(&self, task: &str) -> Vec<String> {
        let mut known = BTreeSet::new();
        let statuses = self.seen.iter().map(|event| &event["update"]["status"]);
        let task_statuses = statuses.filter(|status| status["task_id"]["value"] == task);
        let matching = task_statuses
            .filter(|status| status.get("uuid").is_some() || status["reason"] != "REASON_RECONCILIATION");
        let fresh =
            matching.filter(|status| status.get("uuid").is_none_or(|uuid| known.insert(uuid.to_string())));
        fresh.filter_map(|status| status["state"].as_str().map(str::to_owned)).collect()
    }

    /// Number of updates that reported the end of a task.
    pub fn count_ends(&self, task: &str) -> usize {
        self.states(task).iter().filter(|state| is_terminal(state)).count()
    }
}

/// The framework's id, if this is the event of a subscription.
#[track_caller]
fn framework_id(event: &Value) -> Option<Value> {
    assert_ne!(event["type"], "ERROR", "{event}");
    event["subscribed"].get("framework_id").cloned()
}
