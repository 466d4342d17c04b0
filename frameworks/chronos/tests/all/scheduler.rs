//! A scheduler's logic with a simulated disk, clock and master, which the tests control.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronos::api::Refusal;
use chronos::api::schema::{Defaults, read_job};
use chronos::logic::{
    Effect, Event, HistoryEntry, JobName, JobState, Launch, NoticeKind, Outcome, Request, RequestError,
    Settings, State, StoredState, Time, View,
};
use model::resources::parse;
use model::{AgentId, FrameworkId, Instant, Moment, OfferId, Role, TaskId, TaskState, Timestamp};
use scheduling::{Agent, Offer, RestorePoint, Status};
use serde_json::{Value, json};

/// 2026-07-01T10:00:00Z, a Wednesday.
pub const START: i64 = 1_782_900_000_000;

pub struct Scheduler {
    state: State,
    pub settings: Settings,
    /// Milliseconds since the epoch.
    pub now: i64,
    /// Only [`Scheduler::wait`] advances the monotonic clock.
    instant: Instant,
    disk: BTreeMap<String, Vec<u8>>,
    epoch: u64,
    last_id: u64,
    /// Notifications to the owners of jobs.
    pub told: Vec<String>,
}

impl Scheduler {
    /// A leader that has a session with the master.
    pub fn new() -> Scheduler {
        Scheduler::with(Settings::default())
    }

    pub fn with(settings: Settings) -> Scheduler {
        let mut this = Scheduler {
            state: State::new(settings.clone()),
            settings,
            now: START,
            instant: Instant::from_micros(1 << 52),
            disk: BTreeMap::new(),
            epoch: 0,
            last_id: 0,
            told: Vec::new(),
        };
        this.fail_over();
        this
    }

    /// The process fails, and another one leads with the stored records.
    pub fn fail_over(&mut self) -> Vec<Effect> {
        self.epoch += 1;
        let records = self.disk.iter().map(|(key, content)| (key.as_str(), content.as_slice()));
        let stored = StoredState::read(self.epoch, records).unwrap();
        self.state = State::new(self.settings.clone());
        let mut effects = self.step(Event::Elected(Box::new(stored)));
        effects.extend(self.step(Event::Subscribed(FrameworkId::new("F"))));
        effects
    }

    /// Replaces a text in the stored records, as if another host had written them.
    pub fn edit_records(&mut self, old: &str, new: &str) {
        for content in self.disk.values_mut() {
            *content = str::from_utf8(content).unwrap().replace(old, new).into_bytes();
        }
    }

    /// `tepui restore` has written a backup without jobs.
    pub fn restore_empty_backup(&mut self) {
        self.epoch += 1;
        let point = RestorePoint { epoch: self.epoch, backup_millis: START };
        self.disk = BTreeMap::from([(RestorePoint::KEY.to_owned(), scheduling::records::encode(&point))]);
        self.fail_over();
    }

    /// `tepui restore --rehearsal` has written a backup of the current records.
    pub fn rehearse(&mut self) {
        self.settings.is_rehearsal = true;
        self.restore();
    }

    /// `tepui restore` has written a backup of the current records.
    pub fn restore(&mut self) {
        self.epoch += 1;
        let point = RestorePoint { epoch: self.epoch, backup_millis: self.now };
        self.disk.insert(RestorePoint::KEY.to_owned(), scheduling::records::encode(&point));
        self.fail_over();
    }

    pub fn step(&mut self, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        let now = Moment { instant: self.instant, wall: Timestamp::from_micros(self.now * 1000) };
        self.state.step(now, event, &mut effects);
        for effect in &effects {
            match effect {
                Effect::Store(change) => match change.content() {
                    Some(content) => drop(self.disk.insert(change.key(), content)),
                    None => drop(self.disk.remove(&change.key())),
                },
                Effect::Publish(notice) => self.told.push(told(&notice.job, &notice.kind)),
                _ => {}
            }
        }
        effects
    }

    /// Lets time pass in steps of a second, as the service does.
    pub fn wait(&mut self, seconds: i64) -> Vec<Effect> {
        let mut effects = Vec::new();
        for _ in 0..seconds {
            self.now += 1000;
            self.instant = self.instant + std::time::Duration::from_secs(1);
            effects.extend(self.step(Event::Tick));
        }
        effects
    }

    pub fn view(&self) -> View {
        self.state.view()
    }

    pub fn request(&mut self, request: Request) -> (Result<(), RequestError>, Vec<Effect>) {
        self.last_id += 1;
        let effects = self.step(Event::Request(self.last_id, request));
        let answer = effects.iter().find_map(|effect| match effect {
            Effect::Respond(id, answer) if *id == self.last_id => Some(answer.clone()),
            _ => None,
        });
        (answer.unwrap(), effects)
    }

    /// Creates or replaces a job that runs `true`, with these fields.
    pub fn put(&mut self, name: &str, fields: Value) -> Vec<Effect> {
        let mut body = json!({"name": name, "command": "true", "retries": 0});
        let more = fields.as_object().unwrap().clone();
        body.as_object_mut().unwrap().extend(more);
        self.send(&body).unwrap()
    }

    /// Sends a definition unchanged.
    pub fn send(&mut self, body: &Value) -> Result<Vec<Effect>, Refusal> {
        let (name, definition) = read_job(body, &Defaults::default(), Time::from_millis(self.now))?;
        let (answer, effects) = self.request(Request::Put(name, Box::new(definition)));
        answer.map_err(Refusal::from)?;
        Ok(effects)
    }

    /// The API's response about a job.
    pub fn show(&self, name: &str) -> Value {
        self.view().job_json(&job(name), &self.job(name))
    }

    pub fn job(&self, name: &str) -> Arc<JobState> {
        self.view().jobs.get(name).unwrap().clone()
    }

    /// Outcomes of a job, the oldest first: `succeeded`, `missed 3: no agent had room for it`.
    pub fn outcomes(&self, name: &str) -> Vec<String> {
        let mut all: Vec<String> = self.job(name).outcomes().map(outcome).collect();
        all.reverse();
        all
    }

    /// An agent in rack `r1` offers room for many tasks.
    pub fn offer(&mut self) -> Vec<Launch> {
        launches(&self.send_offer("cpus:8;mem:8000;disk:8000;ports:[8080-8081]"))
    }

    pub fn send_offer(&mut self, resources: &str) -> Vec<Effect> {
        self.send_offers(&["S1"], resources)
    }

    /// Sends an offer with these resources from each agent.
    pub fn send_offers(&mut self, agents: &[&str], resources: &str) -> Vec<Effect> {
        let offers = agents.iter().map(|agent| self.one_offer(agent, resources)).collect();
        self.step(Event::Offers(offers))
    }

    pub fn one_offer(&mut self, agent: &str, resources: &str) -> Offer {
        self.last_id += 1;
        let agent = Agent {
            id: AgentId::new(agent),
            host: "a1.example.org".to_owned(),
            region: None,
            zone: None,
            attributes: [("rack".to_owned(), "r1".to_owned())].into(),
        };
        Offer {
            id: OfferId::new(format!("O{}", self.last_id)),
            agent: Arc::new(agent),
            role: "*".to_owned(),
            resources: parse(resources, &Role::star()).unwrap(),
            maintenance: None,
        }
    }

    /// Offers enough resources, and expects one launch.
    #[track_caller]
    pub fn launch(&mut self) -> Launch {
        let mut launches = self.offer();
        assert_eq!(launches.len(), 1, "{launches:?}");
        launches.remove(0)
    }

    pub fn report(&mut self, task: &TaskId, state: TaskState) -> Vec<Effect> {
        self.report_with(task, state, false)
    }

    pub fn report_with(&mut self, task: &TaskId, state: TaskState, is_agent_gone: bool) -> Vec<Effect> {
        self.step(Event::Status(Status {
            task: task.clone(),
            agent: Some(AgentId::new("S1")),
            state,
            is_agent_gone,
            is_interrupted: false,
            is_oom_kill: false,
            is_refused: false,
            post_start: None,
            facts: None,
            healthy: None,
            message: String::new(),
            networks: Vec::new(),
            acknowledge: vec![1],
        }))
    }

    /// Expects a run, which starts and succeeds.
    #[track_caller]
    pub fn run(&mut self) {
        let launch = self.launch();
        self.report(&launch.task, TaskState::Running);
        self.report(&launch.task, TaskState::Finished);
    }
}

pub fn job(name: &str) -> JobName {
    JobName::new(name).unwrap()
}

fn outcome(entry: &HistoryEntry) -> String {
    match entry.outcome {
        Outcome::Missed(reason) => format!("missed {}: {}", entry.count, reason.text()),
        other => format!("{other:?}").to_lowercase(),
    }
}

fn told(job: &JobName, kind: &NoticeKind) -> String {
    let what = match kind {
        NoticeKind::Failed(_) => "failed",
        NoticeKind::Lost(_) => "lost",
        NoticeKind::Missed(..) => "missed",
        NoticeKind::Disabled(_) => "disabled",
        NoticeKind::Finished => "finished",
        NoticeKind::Deleted => "deleted",
    };
    format!("{job} {what}")
}

pub fn launches(effects: &[Effect]) -> Vec<Launch> {
    let accepted = effects.iter().filter_map(|effect| match effect {
        Effect::Accept { launches, .. } => Some(launches.clone()),
        _ => None,
    });
    accepted.flatten().collect()
}

pub fn kills(effects: &[Effect]) -> Vec<TaskId> {
    let killed = effects.iter().filter_map(|effect| match effect {
        Effect::Kill { task, .. } => Some(task.clone()),
        _ => None,
    });
    killed.collect()
}

pub fn minutes(count: u64) -> Duration {
    Duration::from_secs(60 * count)
}
