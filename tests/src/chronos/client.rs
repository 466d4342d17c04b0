//! An API client that keeps changing jobs.

use std::collections::BTreeMap;

use ::chronos::api::schema::{Defaults, read_job};
use ::chronos::logic::{Event, JobName, Request};
use serde_json::{Value, json};

use super::lasting::PINNED_HOST;
use super::{ChronosEvent, Simulation};
use crate::framework::simulation::Simulation as _;

/// Jobs are numbered from 1, and depend only on jobs with lower numbers.
const JOB_COUNT: usize = 6;
/// In seeds with lasting faults, this job runs on one host only.
const PINNED_JOB: usize = 1;

#[derive(Default)]
pub(super) struct Client {
    last_request: u64,
    /// Requests to run a job, and the number of requested runs on disk before each.
    runs: BTreeMap<u64, (JobName, usize)>,
}

fn name(number: usize) -> JobName {
    JobName::new(&format!("job{number}")).expect("this is a name")
}

impl Simulation {
    pub(super) fn client_request(&mut self) {
        if !self.is_chaotic && !self.lasting.is_working {
            return;
        }
        self.schedule_within(60_000, ChronosEvent::ClientRequest);
        let number = 1 + self.world.pick(JOB_COUNT);
        let job = name(number);
        let request = match (self.below(12), self.shown(&job)) {
            (0, Some(_)) => Request::Delete(job, None),
            (1..4, Some(_)) => Request::Run(job, None),
            (4, Some(_)) => Request::KillTasks(job, None),
            (5, Some(mut shown)) => {
                shown["disabled"] = json!(shown["disabled"] != true);
                self.put(&shown)
            }
            (6..9, Some(mut shown)) => {
                shown["retries"] = json!(self.below(3));
                self.put(&shown)
            }
            _ => {
                let definition = self.random_job(number);
                self.put(&definition)
            }
        };
        self.log(|| format!("request: {request:?}"));
        self.client.last_request += 1;
        let (leader, id) = (self.store.epoch, self.client.last_request);
        if let Request::Run(job, _) = &request {
            self.client.runs.insert(id, (job.clone(), self.checks.requests(job)));
        }
        self.deliver(leader, Event::Request(id, request));
    }

    /// A job as the leader's API shows it.
    fn shown(&self, name: &JobName) -> Option<Value> {
        let view = self.processes.get(&self.store.epoch)?.state.view();
        let job = view.jobs.get(name)?;
        Some(view.job_json(name, job))
    }

    fn put(&self, definition: &Value) -> Request {
        let now = self.clock(self.store.epoch).wall.into();
        let (name, definition) = read_job(definition, &Defaults::default(), now).expect("it is valid");
        Request::Put(name, Box::new(definition))
    }

    fn random_job(&mut self, number: usize) -> Value {
        let mut parents: Vec<JobName> = Vec::new();
        for earlier in 1..number {
            if self.percent(33) {
                parents.push(name(earlier));
            }
        }
        let parents: Vec<&str> =
            parents.iter().filter(|name| self.store.jobs.contains_key(*name)).map(JobName::as_str).collect();
        let mut job = json!({
            "name": name(number).as_str(),
            "command": "run",
            "retries": self.below(3),
            "concurrent": number.is_multiple_of(2),
        });
        if number > 3 && !parents.is_empty() {
            job["parents"] = json!(parents);
            return job;
        }
        let start = self.time() + std::time::Duration::from_secs(self.one_of(&[0, 60, 300]));
        let is_pinned = self.lasting.is_enabled && number == PINNED_JOB;
        if is_pinned {
            job["constraints"] = json!([["hostname", "EQUALS", format!("host{PINNED_HOST}")]]);
        }
        // The windows of the pinned job are short, since its descendants wait for them.
        let (schedule, zone) = match self.below(if is_pinned { 3 } else { 7 }) {
            0 => (format!("R/{start}/PT20S"), ""),
            1 => (format!("R/{start}/PT45S"), ""),
            2 => (format!("R/{start}/PT1M"), ""),
            3 => (format!("R5/{start}/PT1M"), ""),
            4 => (format!("R/{start}/PT3M"), "Europe/Berlin"),
            // Every few minutes, or only at certain hours. The difference shows when the local time changes.
            5 => ("*/2 * * * *".to_owned(), "Europe/Berlin"),
            _ => ("*/3 1-3,10 * * *".to_owned(), "Europe/Berlin"),
        };
        (job["schedule"], job["scheduleTimeZone"]) = (json!(schedule), json!(zone));
        if let Some(epsilon) = self.one_of(&[None, None, Some("PT10S"), Some("PT30S"), Some("PT100S")]) {
            job["epsilon"] = json!(epsilon);
        }
        if let Some(lost_after) = self.one_of(&[None, Some("PT1M"), Some("PT5M")]) {
            job["lostAfter"] = json!(lost_after);
        }
        job
    }

    /// Checks that an accepted request to run a job is on disk.
    pub(super) fn on_response(&mut self, request: u64, is_accepted: bool) {
        self.log(|| format!("response to {request}: {is_accepted}"));
        let Some((job, known)) = self.client.runs.remove(&request) else { return };
        if is_accepted && self.store.jobs.contains_key(&job) && self.checks.requests(&job) <= known {
            self.fail(format!("request {request} was accepted, but isn't on disk"));
        }
    }
}
