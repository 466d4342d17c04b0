//! The order in which a command starts and updates the services of a stack: a state machine without I/O.
//!
//! Each service begins as soon as its own needs are met. An app that [writes](writers) to a volume of a job that it waits
//! for stops just before that job runs, and returns if its new version can't follow.
//!
//! ```text
//!   app           Waiting ──▶ Sending ─────────────────▶ Active ──▶ Failed
//!   job           Waiting ──▶ Preparing ──▶ Prepared ──▶ Active ──▶ Failed, Lost
//!                    └────────────┴────────────┴──▶ Withheld
//!
//!   old version   Serving ──▶ Stopping ──▶ Stopped ──▶ Returning ──▶ Settled
//! ```
//!
//! A failure withholds the services that require it. Unless it is excused or optional, it also aborts the command: only
//! those go on that a stopped app needs for its new version.

pub mod graph;
#[cfg(test)]
mod tests;
pub mod writers;

use std::collections::{BTreeMap, BTreeSet};

use compose::stack::{Condition, Need};

use super::planner::job_order::JobOrder;

/// What a command does to a service.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Work {
    /// It meets all conditions once its own needs are met.
    #[default]
    Nothing,
    /// It sends the definition of an app. Marathon holds that back for the dependencies in the same request.
    Deploy,
    /// It starts an app in another way, or follows its start.
    Launch,
    /// It runs a job.
    Run,
}

#[derive(Clone, Debug, Default)]
pub struct Service {
    pub work: Work,
    /// Those on unknown ids are ignored, and so is one of each cycle.
    pub needs: Vec<Need>,
    /// The jobs beside which its old version must not run.
    pub yields_to: BTreeSet<String>,
    /// Whether an interrupted deploy has stopped that version already.
    pub is_stopped: bool,
    /// Whether its failure counts only if a service requires what it has failed to reach.
    pub is_optional: bool,
    /// Whether its failure doesn't abort the command.
    pub is_excused: bool,
    /// Whether it has `post_start` hooks, whose failure leaves it running.
    pub has_post_start: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    Sent(String),
    Prepared(String),
    Stopped(String),
    Returned(String),
    Reached(String, Condition),
    /// An app doesn't reach what was awaited, or a job has ended without success.
    Failed(String),
    /// A job has no result, and may still run.
    Lost(String),
    /// The request to send, prepare, stop or return it has failed. That always aborts the command.
    Refused(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Send these apps in one request.
    Send(Vec<String>),
    /// Report when an app meets the condition, or fails to.
    Await(String, Condition),
    /// Send a job's definition, and pull the images that must be there before these apps stop.
    Prepare { job: String, stopping: Vec<String> },
    /// Stop an app's old version, and wait until it has ended.
    Stop(String),
    /// Run a job. With `reports_start`, a service waits for its start.
    Run { job: String, reports_start: bool },
    /// Start an app's old version again.
    Return(String),
    /// The command goes on without this service, which has failed.
    Tolerate(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Stage {
    Waiting,
    Preparing,
    Prepared,
    Sending,
    Active,
    Failed,
    Lost,
    /// With the failed services for which it would wait.
    Withheld(BTreeSet<usize>),
}

/// The state of an app's old version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Old {
    Serving,
    Stopping,
    Stopped,
    Returning,
    /// It is replaced, or has returned.
    Settled,
}

/// A [`Need`] on the node at an earlier position.
#[derive(Clone, Copy, Debug)]
struct Link {
    node: usize,
    condition: Condition,
    is_required: bool,
}

#[derive(Debug)]
struct Node {
    id: String,
    service: Service,
    links: Vec<Link>,
    /// The positions of [`Service::yields_to`].
    jobs: Vec<usize>,
    /// The apps that yield to it.
    writers: Vec<usize>,
    stage: Stage,
    old: Old,
    reached: Option<Condition>,
    awaited: Option<Condition>,
}

impl Node {
    /// Whether it will reach no further condition.
    fn is_out(&self) -> bool {
        matches!(self.stage, Stage::Failed | Stage::Lost | Stage::Withheld(_))
    }

    fn is_pending(&self) -> bool {
        matches!(self.stage, Stage::Waiting | Stage::Preparing | Stage::Prepared)
    }

    fn is_running_job(&self) -> bool {
        self.service.work == Work::Run && self.stage == Stage::Active && self.reached < Some(Condition::Ready)
    }

    /// Whether Marathon may still hold it back.
    fn is_delegated(&self) -> bool {
        self.service.work == Work::Deploy && self.stage == Stage::Active && self.reached.is_none()
    }
}

#[derive(Debug)]
pub struct Order {
    /// Each comes after those that it needs.
    nodes: Vec<Node>,
    positions: BTreeMap<String, usize>,
    is_aborted: bool,
}

impl Order {
    /// The first [step](Order::step) needs no event.
    pub fn new(mut services: BTreeMap<String, Service>) -> Order {
        // An app's new version must not start before a job that would stop it.
        for service in services.values_mut() {
            for job in &service.yields_to {
                if service.needs.iter().all(|need| need.id != *job) {
                    let condition = Condition::Started;
                    service.needs.push(Need { id: job.clone(), condition, is_required: false });
                }
            }
        }

        let parents: Vec<(&str, Vec<&str>)> = services
            .iter()
            .map(|(id, service)| (id.as_str(), service.needs.iter().map(|need| need.id.as_str()).collect()))
            .collect();
        let JobOrder { sorted, cyclic } = JobOrder::new(&parents);

        let mut order = Order { nodes: Vec::new(), positions: BTreeMap::new(), is_aborted: false };
        for (id, _) in sorted.into_iter().chain(cyclic).map(|index| &parents[index]) {
            order.add(id, services[*id].clone());
        }
        order
    }

    fn add(&mut self, id: &str, service: Service) {
        let link = |need: &Need| {
            let node = *self.positions.get(&need.id)?;
            Some(Link { node, condition: need.condition, is_required: need.is_required })
        };
        let links = service.needs.iter().filter_map(link).collect();
        let jobs: Vec<usize> =
            service.yields_to.iter().filter_map(|job| self.positions.get(job)).copied().collect();

        let position = self.nodes.len();
        for job in &jobs {
            self.nodes[*job].writers.push(position);
        }
        self.positions.insert(id.to_owned(), position);
        self.nodes.push(Node {
            id: id.to_owned(),
            old: if service.is_stopped { Old::Stopped } else { Old::Serving },
            service,
            links,
            jobs,
            writers: Vec::new(),
            stage: Stage::Waiting,
            reached: None,
            awaited: None,
        });
    }

    /// Applies the events of one moment, and begins all that is ready then.
    pub fn step(&mut self, events: Vec<Event>, effects: &mut Vec<Effect>) {
        for event in events {
            self.apply(event, effects);
        }
        while self.withhold() {}

        let mut sent = BTreeSet::new();
        for position in 0..self.nodes.len() {
            self.advance(position, &mut sent, effects);
        }
        if !sent.is_empty() {
            effects.push(Effect::Send(self.ids(sent)));
        }
        self.await_needed(effects);
    }

    /// Whether nothing is left to do or to wait for. Apps without dependents may still be starting.
    pub fn is_finished(&self) -> bool {
        self.nodes.iter().all(|node| {
            let is_busy = node.is_pending() || node.stage == Stage::Sending || node.is_running_job();
            !is_busy && !matches!(node.old, Old::Stopping | Old::Returning)
        })
    }

    pub fn is_aborted(&self) -> bool {
        self.is_aborted
    }

    /// The services that were left as they are, each with the failed ones for which it would wait.
    pub fn withheld(&self) -> BTreeMap<String, Vec<String>> {
        let mut withheld = BTreeMap::new();
        for node in &self.nodes {
            if let Stage::Withheld(causes) = &node.stage {
                withheld.insert(node.id.clone(), self.ids(causes.iter().copied()));
            }
        }
        withheld
    }

    fn ids(&self, positions: impl IntoIterator<Item = usize>) -> Vec<String> {
        positions.into_iter().map(|position| self.nodes[position].id.clone()).collect()
    }

    fn apply(&mut self, event: Event, effects: &mut Vec<Effect>) {
        let (Event::Sent(id)
        | Event::Prepared(id)
        | Event::Stopped(id)
        | Event::Returned(id)
        | Event::Reached(id, _)
        | Event::Failed(id)
        | Event::Lost(id)
        | Event::Refused(id)) = &event;
        let Some(&position) = self.positions.get(id) else { return };
        let node = &mut self.nodes[position];

        match event {
            Event::Stopped(_) => node.old = Old::Stopped,
            Event::Returned(_) => node.old = Old::Settled,
            Event::Refused(_) => {
                // A stop may have arrived without an answer.
                node.old = match node.old {
                    Old::Stopping => Old::Stopped,
                    Old::Returning => Old::Settled,
                    old => old,
                };
                node.stage = Stage::Failed;
                self.is_aborted = true;
            }
            _ if node.is_out() => {}
            Event::Sent(_) => (node.stage, node.old) = (Stage::Active, Old::Settled),
            Event::Prepared(_) => node.stage = Stage::Prepared,
            Event::Reached(_, condition) => node.reached = node.reached.max(Some(condition)),
            Event::Failed(_) => self.fail(position, Stage::Failed, effects),
            Event::Lost(_) => self.fail(position, Stage::Lost, effects),
        }
    }

    fn fail(&mut self, position: usize, stage: Stage, effects: &mut Vec<Effect>) {
        let node = &mut self.nodes[position];
        // A short run may end before its start is seen.
        if node.service.work == Work::Run && stage == Stage::Failed {
            node.reached = Some(Condition::Started);
        }
        node.stage = stage;

        let mut links = self.nodes.iter().flat_map(|dependent| &dependent.links);
        let is_required = links.any(|link| link.node == position && self.is_broken(link));
        let node = &self.nodes[position];
        if node.service.is_optional && !is_required {
            effects.push(Effect::Tolerate(node.id.clone()));
        } else if !node.service.is_excused {
            self.is_aborted = true;
        }
    }

    fn is_met(&self, link: &Link) -> bool {
        self.nodes[link.node].reached >= Some(link.condition)
    }

    /// Whether it is required, and will never be met.
    fn is_broken(&self, link: &Link) -> bool {
        link.is_required && !self.is_met(link) && self.nodes[link.node].is_out()
    }

    /// Whether it may still be met.
    fn is_open(&self, link: &Link) -> bool {
        !self.is_met(link) && !self.nodes[link.node].is_out()
    }

    /// The services that go on after an abort: the apps whose data a job may have changed, and all that they wait for.
    fn committed(&self) -> BTreeSet<usize> {
        let has_run =
            |job: &usize| matches!(self.nodes[*job].stage, Stage::Active | Stage::Failed | Stage::Lost);
        let is_down =
            |node: &Node| matches!(node.old, Old::Stopping | Old::Stopped) && node.jobs.iter().any(has_run);
        let mut unvisited: Vec<usize> =
            (0..self.nodes.len()).filter(|position| is_down(&self.nodes[*position])).collect();

        let mut committed = BTreeSet::new();
        while let Some(position) = unvisited.pop() {
            let node = &self.nodes[position];
            if node.is_pending() && committed.insert(position) {
                unvisited.extend(node.links.iter().map(|link| link.node).chain(node.writers.iter().copied()));
            }
        }
        committed
    }

    /// Gives up the services that can't or needn't begin. Returns whether there were any.
    fn withhold(&mut self) -> bool {
        let committed = if self.is_aborted { Some(self.committed()) } else { None };
        let mut has_changed = false;
        for position in 0..self.nodes.len() {
            let node = &self.nodes[position];
            if !node.is_pending() && !node.is_delegated() {
                continue;
            }

            // A job doesn't convert data for a version that can't start.
            let broken = node.links.iter().filter(|link| self.is_broken(link)).map(|link| link.node);
            let writers = node.writers.iter().copied().filter(|writer| self.nodes[*writer].is_out());
            let obstacles: Vec<usize> = broken.chain(writers).collect();
            let is_abandoned = node.stage == Stage::Waiting
                && committed.as_ref().is_some_and(|committed| !committed.contains(&position));
            if obstacles.is_empty() && !is_abandoned {
                continue;
            }

            let causes = obstacles.into_iter().flat_map(|obstacle| match &self.nodes[obstacle].stage {
                Stage::Withheld(causes) => causes.clone(),
                _ => BTreeSet::from([obstacle]),
            });
            self.nodes[position].stage = Stage::Withheld(causes.collect());
            has_changed = true;
        }
        has_changed
    }

    /// Takes the next step of one service. `sent` has the apps of this moment's request.
    fn advance(&mut self, position: usize, sent: &mut BTreeSet<usize>, effects: &mut Vec<Effect>) {
        let node = &self.nodes[position];
        let may_run =
            |job: &usize| self.nodes[*job].is_running_job() || self.nodes[*job].stage == Stage::Lost;

        if node.stage == Stage::Waiting && self.is_ready(node, sent) {
            self.begin(position, sent, effects);
        } else if node.stage == Stage::Prepared {
            self.make_way(position, effects);
        } else if node.is_out() && node.old == Old::Stopped && !node.jobs.iter().any(may_run) {
            effects.push(Effect::Return(node.id.clone()));
            self.nodes[position].old = Old::Returning;
        }
    }

    fn is_ready(&self, node: &Node, sent: &BTreeSet<usize>) -> bool {
        // Marathon would wait for ever for an optional need, and can't bring an old version back, and goes on after a
        // failed hook.
        let is_left_to_marathon = |link: &Link| {
            link.is_required
                && !self.nodes[link.node].service.has_post_start
                && node.old == Old::Serving
                && sent.contains(&link.node)
                && [node, &self.nodes[link.node]].iter().all(|app| app.service.work == Work::Deploy)
        };
        node.old != Old::Stopping
            && node.links.iter().all(|link| !self.is_open(link) || is_left_to_marathon(link))
    }

    fn begin(&mut self, position: usize, sent: &mut BTreeSet<usize>, effects: &mut Vec<Effect>) {
        let stopping = self.ids(self.serving_writers(position));
        let node = &mut self.nodes[position];
        match node.service.work {
            Work::Nothing => (node.stage, node.reached) = (Stage::Active, Some(Condition::Ready)),
            Work::Deploy | Work::Launch => {
                node.stage = Stage::Sending;
                sent.insert(position);
            }
            Work::Run => {
                node.stage = Stage::Preparing;
                effects.push(Effect::Prepare { job: node.id.clone(), stopping });
            }
        }
    }

    fn serving_writers(&self, job: usize) -> Vec<usize> {
        self.nodes[job]
            .writers
            .iter()
            .copied()
            .filter(|writer| self.nodes[*writer].old == Old::Serving)
            .collect()
    }

    /// Stops the apps that yield to a prepared job, and runs it once they have ended.
    fn make_way(&mut self, job: usize, effects: &mut Vec<Effect>) {
        for writer in self.serving_writers(job) {
            self.nodes[writer].old = Old::Stopping;
            effects.push(Effect::Stop(self.nodes[writer].id.clone()));
        }

        if self.nodes[job].writers.iter().all(|writer| self.nodes[*writer].old == Old::Stopped) {
            let mut links = self.nodes.iter().flat_map(|dependent| &dependent.links);
            let reports_start = links.any(|link| link.node == job && link.condition == Condition::Started);
            self.nodes[job].stage = Stage::Active;
            effects.push(Effect::Run { job: self.nodes[job].id.clone(), reports_start });
        }
    }

    /// Awaits the next condition of each app that a service waits for, also behind one that Marathon holds back.
    fn await_needed(&mut self, effects: &mut Vec<Effect>) {
        let mut needed = BTreeSet::new();
        for position in (0..self.nodes.len()).rev() {
            let node = &self.nodes[position];
            let is_needed = needed.contains(&position);
            if node.stage == Stage::Waiting || (is_needed && node.is_delegated()) {
                needed.extend(node.links.iter().filter(|link| self.is_open(link)).map(|link| link.node));
            }

            let next = if node.reached.is_none() { Condition::Started } else { Condition::Ready };
            let is_active_app = node.stage == Stage::Active && node.service.work != Work::Run;
            if is_needed && is_active_app && node.awaited != Some(next) {
                effects.push(Effect::Await(node.id.clone(), next));
                self.nodes[position].awaited = Some(next);
            }
        }
    }
}
