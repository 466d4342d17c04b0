//! A seeded simulation of upgrades. Random projects get deploys and rollbacks whose effects complete in any order, fail,
//! and are interrupted. `SIM_SEEDS` sets the number of seeds, and `SIM_SEED` selects one.

use compose::Location;
use compose::stack::Object;
use model::random::SeededRng;

use super::super::graph::Check;
use super::*;
use crate::logic::definitions::native::typed;
use crate::logic::planner::snapshot::{Deployed, Key, Snapshot};

const DEFAULT_SEEDS: u64 = 300;
const VOLUMES: [&[&str]; 5] = [&[], &["a"], &["a"], &["a", "b"], &["b:ro"]];

#[derive(Clone, PartialEq, Eq, Debug)]
enum Version {
    Old,
    /// For these jobs.
    Stopped(Vec<String>),
    New,
}

struct Member {
    id: String,
    volumes: &'static [&'static str],
    needs: Vec<Need>,
    is_changed: bool,
    starts_first: bool,
    /// Of an app.
    version: Version,
    /// Of a job.
    is_defined: bool,
    is_running: bool,
    has_succeeded: bool,
}

impl Member {
    fn is_job(&self) -> bool {
        !self.id.starts_with('/')
    }

    fn definition(&self) -> Value {
        let definition = workload(&self.id, self.volumes);
        if self.starts_first { start_first(definition) } else { definition }
    }

    fn deployed(&self) -> Value {
        let Version::Stopped(jobs) = &self.version else { return self.definition() };
        stopped_for(self.definition(), &Vec::from_iter(jobs.iter().map(String::as_str)))
    }

    fn action(&self, is_rollback: bool) -> Action {
        match &self.version {
            _ if self.is_job() && is_rollback => Action::Keep,
            _ if self.is_job() && self.is_changed && !self.is_defined => update("cmd"),
            _ if self.is_job() && !self.has_succeeded => Action::Rerun,
            Version::Stopped(_) if is_rollback => update("instances"),
            Version::New if is_rollback => update("cmd"),
            Version::Old | Version::Stopped(_) if self.is_changed && !is_rollback && !self.is_job() => {
                update("cmd")
            }
            _ => Action::Keep,
        }
    }
}

struct World {
    random: SeededRng,
    members: BTreeMap<String, Member>,
    /// Each app with a job beside which its old version must not run.
    conflicts: BTreeSet<(String, String)>,
    /// What has happened in any seed.
    seen: BTreeSet<&'static str>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = SeededRng::new(seed);
        let mut members: BTreeMap<String, Member> = BTreeMap::new();
        let mut prerequisites: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for _ in 0..2 + random.below(7) {
            let name = format!("s{}-{}", random.below(10), members.len());
            let id = if random.below(5) < 2 { name } else { format!("/shop/{name}") };
            let mut needs = Vec::new();
            let mut all = BTreeSet::new();
            for other in members.keys() {
                if random.below(5) < 2 {
                    let condition = if random.below(3) == 0 { Condition::Started } else { Condition::Ready };
                    needs.push(Need { id: other.clone(), condition, is_required: random.below(6) > 0 });
                    all.extend(prerequisites[other].iter().chain([other]).cloned());
                }
            }

            let member = Member {
                id: id.clone(),
                volumes: VOLUMES[random.below(5) as usize],
                needs,
                is_changed: random.below(4) > 0,
                starts_first: random.below(6) == 0,
                version: Version::Old,
                is_defined: false,
                is_running: false,
                has_succeeded: true,
            };
            prerequisites.insert(id.clone(), all);
            members.insert(id, member);
        }

        let mut conflicts = BTreeSet::new();
        for app in members.values().filter(|app| !app.is_job() && app.is_changed && !app.starts_first) {
            for job in prerequisites[&app.id].iter().map(|id| &members[id]).filter(|job| job.is_job()) {
                if job.volumes.iter().any(|volume| app.volumes.contains(&&volume[..1])) {
                    conflicts.insert((app.id.clone(), job.id.clone()));
                }
            }
        }
        World { random, members, conflicts, seen: BTreeSet::new() }
    }

    fn plan(&self, is_rollback: bool) -> Plan {
        let mut plan = Plan { is_compose: true, is_rollback, ..Plan::default() };
        let mut deployed = Snapshot::default();
        "shop".clone_into(&mut plan.stack.name);
        for member in self.members.values() {
            let kind = if member.is_job() { Kind::Job } else { Kind::App };
            plan.stack.objects.push(Object {
                kind,
                id: member.id.clone(),
                definition: typed(kind, &member.definition()),
                // A rollback is planned without the one-shot jobs.
                one_shot: member.is_job() && !is_rollback,
                location: Location::default(),
            });
            plan.actions.push(member.action(is_rollback));
            plan.stack.needs.insert(member.id.clone(), member.needs.clone());
            let definition = typed(kind, &member.deployed());
            deployed.objects.insert(Key::new(kind, &member.id), Deployed { definition, volumes: None });
        }
        plan.writers = writers::find(&plan, &deployed);
        plan
    }

    fn member(&mut self, id: &str) -> &mut Member {
        self.members.get_mut(id).unwrap()
    }

    fn start_old_version(&mut self, app: &str) {
        if matches!(self.members[app].version, Version::Stopped(_)) {
            for (_, job) in self.conflicts.iter().filter(|(writer, _)| writer == app) {
                assert!(!self.members[job].is_running, "the old {app} starts while {job} runs");
            }
        }
        self.member(app).version = Version::Old;
    }

    fn start_job(&mut self, job: &str) {
        for (app, _) in self.conflicts.iter().filter(|(_, other)| other == job) {
            assert_ne!(self.members[app].version, Version::Old, "{job} starts beside the old {app}");
        }
        let member = self.member(job);
        (member.is_running, member.has_succeeded) = (true, false);
    }
}

/// One deploy or rollback.
struct Command<'a> {
    world: &'a mut World,
    plan: Plan,
    graph: Graph,
    /// One in this many effects fails; none with 0.
    failure_rate: u64,
    /// The effects that haven't completed. A run stays among them until it has ended.
    pending: Vec<Effect>,
    /// The request that has sent each app.
    requests: BTreeMap<String, Vec<String>>,
    prepared: BTreeSet<String>,
    begun: BTreeSet<String>,
    reached: BTreeMap<String, Condition>,
    failed: BTreeSet<String>,
    /// Whether something has failed in a way that may leave a service stopped.
    is_uncertain: bool,
}

impl Command<'_> {
    fn fails(&mut self) -> bool {
        self.failure_rate > 0 && self.world.random.below(self.failure_rate) == 0
    }

    /// Whether a need is met, as far as the command has been told.
    fn is_met(&self, need: &Need) -> bool {
        if self.graph.services[&need.id].work == Work::Nothing {
            return self.world.members[&need.id]
                .needs
                .iter()
                .all(|need| !need.is_required || self.is_met(need));
        }
        self.reached.get(&need.id) >= Some(&need.condition)
    }

    /// Whether Marathon holds an app back for another of its request.
    fn is_held(&self, app: &str) -> bool {
        self.world.members[app]
            .needs
            .iter()
            .any(|need| self.requests[app].contains(&need.id) && !self.is_met(need))
    }

    /// Checks that an effect is due.
    fn check(&mut self, effect: &Effect, order: &Order) {
        let (ids, request) = match effect {
            Effect::Send(apps) => (apps.clone(), &apps[..]),
            Effect::Prepare { job, .. } if !self.graph.checks.contains_key(job) => {
                (vec![job.clone()], &[][..])
            }
            Effect::Stop(app) => {
                let mut jobs = self.world.conflicts.iter().filter(|(writer, _)| writer == app);
                return assert!(
                    jobs.any(|(_, job)| self.prepared.contains(job)),
                    "{app} stops without a reason"
                );
            }
            _ => return,
        };

        let withheld = order.withheld();
        for id in ids {
            assert!(self.begun.insert(id.clone()), "{id} begins twice");
            for need in &self.world.members[&id].needs {
                let is_over = self.failed.contains(&need.id) || withheld.contains_key(&need.id);
                let is_excused = if need.is_required { request.contains(&need.id) } else { is_over };
                assert!(self.is_met(need) || is_excused, "{id} begins before {need:?}");
            }
            self.requests.insert(id, request.to_vec());
        }
    }

    /// Checks that nothing waits for more than its own needs.
    fn check_eagerness(&self) {
        for (id, service) in self.graph.services.iter().filter(|(_, service)| service.work != Work::Nothing) {
            let is_free = service.needs.iter().all(|need| self.is_fully_met(need))
                && service.yields_to.iter().all(|job| self.reached.contains_key(job));
            assert!(
                !is_free || self.begun.contains(id) || self.graph.checks.contains_key(id),
                "{id} waits for nothing"
            );
        }
    }

    fn is_fully_met(&self, need: &Need) -> bool {
        let service = &self.graph.services[&need.id];
        if service.work == Work::Nothing {
            return service.needs.iter().all(|need| self.is_fully_met(need));
        }
        self.is_met(need)
    }

    /// Lets an effect take its next step. Returns its events, and whether it is complete.
    fn perform(&mut self, effect: &Effect) -> (Vec<Event>, bool) {
        let is_refused = self.fails() && self.fails();
        self.is_uncertain |= is_refused;
        let request = |id: &String, event: fn(String) -> Event| {
            if is_refused { Event::Refused(id.clone()) } else { event(id.clone()) }
        };

        let events = match effect {
            Effect::Send(apps) => {
                for app in apps {
                    match (is_refused, self.plan.is_rollback) {
                        (true, _) => {}
                        (false, true) => self.world.start_old_version(app),
                        (false, false) => self.world.member(app).version = Version::New,
                    }
                }
                apps.iter().map(|app| request(app, Event::Sent)).collect()
            }
            Effect::Await(app, _) if self.is_held(app) => return (Vec::new(), false),
            Effect::Await(app, _) if self.fails() => vec![Event::Failed(app.clone())],
            Effect::Await(app, condition) => vec![Event::Reached(app.clone(), *condition)],
            Effect::Prepare { job, .. } => {
                if let Some(member) =
                    self.world.members.get_mut(job).filter(|job| job.is_changed && !job.is_defined)
                {
                    (member.is_defined, member.has_succeeded) = (!is_refused, false);
                }
                vec![request(job, Event::Prepared)]
            }
            Effect::Stop(app) => {
                let writer = self.plan.writers.iter().find(|writer| writer.successor == *app).unwrap();
                self.world.member(app).version = Version::Stopped(writer.jobs.iter().cloned().collect());
                vec![request(app, Event::Stopped)]
            }
            Effect::Return(app) => return self.bring_back(app, request(app, Event::Returned)),
            Effect::Run { job, reports_start } => return self.run(job, *reports_start, is_refused),
            Effect::Tolerate(_) => Vec::new(),
        };
        (events, true)
    }

    fn bring_back(&mut self, app: &str, answer: Event) -> (Vec<Event>, bool) {
        // As in the product, it first waits for the earlier runs of its jobs.
        let writer = self.plan.writers.iter().find(|writer| writer.successor == app).unwrap();
        for (job, _) in writer.interrupted.iter().flatten().filter(|(job, _)| writer.jobs.contains(*job)) {
            self.world.member(job).is_running = false;
        }

        if matches!(answer, Event::Returned(_)) {
            assert!(matches!(self.world.members[app].version, Version::Stopped(_)), "{app} isn't stopped");
            self.world.start_old_version(app);
            self.world.seen.insert("return");
        }
        (vec![answer], true)
    }

    fn run(&mut self, id: &str, reports_start: bool, is_lost: bool) -> (Vec<Event>, bool) {
        if let Some(Check::Idle(job)) = self.graph.checks.get(id) {
            if !is_lost && std::mem::take(&mut self.world.member(job.id()).is_running) {
                self.world.seen.insert("earlier run");
            }
        } else if self.prepared.remove(id) {
            self.world.start_job(id);
            let started = reports_start.then(|| Event::Reached(id.to_owned(), Condition::Started));
            return (started.into_iter().collect(), false);
        } else if !is_lost {
            let has_failed = self.fails();
            let member = self.world.member(id);
            (member.is_running, member.has_succeeded) = (false, !has_failed);
            if has_failed {
                return (vec![Event::Failed(id.to_owned())], true);
            }
        }

        let id = id.to_owned();
        (vec![if is_lost { Event::Lost(id) } else { Event::Reached(id, Condition::Ready) }], true)
    }

    fn record(&mut self, event: &Event) {
        match event {
            Event::Prepared(job) => drop(self.prepared.insert(job.clone())),
            Event::Reached(id, condition) => drop(self.reached.insert(id.clone(), *condition)),
            Event::Failed(id) | Event::Lost(id) | Event::Refused(id) => {
                if matches!(event, Event::Failed(_)) && self.graph.services[id].work == Work::Run {
                    self.reached.insert(id.clone(), Condition::Started);
                }
                self.failed.insert(id.clone());
            }
            _ => {}
        }
    }

    /// Runs until it has finished, or for this number of turns.
    fn carry_out(&mut self, turns: u64) -> Option<Order> {
        let mut order = Order::new(self.graph.services.clone());
        let mut events = Vec::new();
        for _ in 0..turns {
            let mut effects = Vec::new();
            events.iter().for_each(|event| self.record(event));
            order.step(std::mem::take(&mut events), &mut effects);
            effects.iter().for_each(|effect| self.check(effect, &order));
            self.pending.extend(effects);
            if self.failed.is_empty() {
                self.check_eagerness();
            }
            if order.is_finished() {
                return Some(order);
            }

            assert!(!self.pending.is_empty(), "stuck: {order:#?}");
            self.world.random.shuffle(&mut self.pending);
            let count = self.pending.len().min(1 + self.world.random.below(2) as usize);
            for effect in self.pending.split_off(self.pending.len() - count) {
                let (answers, is_complete) = self.perform(&effect);
                events.extend(answers);
                if !is_complete {
                    self.pending.push(effect);
                }
            }
        }
        None
    }
}

/// Runs a command, which `is_calm` if nothing fails or interrupts it.
fn simulate(world: &mut World, is_rollback: bool, is_calm: bool) {
    let plan = world.plan(is_rollback);
    let graph = Graph::new(&plan, &[], Wait::Works, !is_rollback && world.random.below(2) == 0);
    let is_interrupted = !is_calm && world.random.below(2) == 0;
    let turns = if is_interrupted { world.random.below(16) } else { 10_000 };
    let mut command = Command {
        failure_rate: if is_calm { 0 } else { [0, 4, 10][world.random.below(3) as usize] },
        world,
        plan,
        graph,
        pending: Vec::new(),
        requests: BTreeMap::new(),
        prepared: BTreeSet::new(),
        begun: BTreeSet::new(),
        reached: BTreeMap::new(),
        failed: BTreeSet::new(),
        is_uncertain: false,
    };

    let Some(order) = command.carry_out(turns) else { return assert!(is_interrupted, "it doesn't end") };
    if command.failed.is_empty() {
        assert!(!order.is_aborted() && order.withheld().is_empty());
    }
    for member in command.world.members.values() {
        let is_stopped = matches!(member.version, Version::Stopped(_));
        assert!(!is_stopped || command.is_uncertain, "{} stays stopped", member.id);
        if command.failed.is_empty() {
            assert!(matches!(member.action(is_rollback), Action::Keep), "{} is left out", member.id);
        }
    }
}

#[test]
#[expect(clippy::print_stdout, reason = "the output of a failed test names its seed")]
fn an_old_version_never_runs_beside_its_migration_and_never_stays_stopped() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seeds =
        number("SIM_SEED").map_or(0..number("SIM_SEEDS").unwrap_or(DEFAULT_SEEDS), |seed| seed..seed + 1);
    let mut seen = BTreeSet::new();
    for seed in seeds.clone() {
        println!("SIM_SEED={seed}");
        let mut world = World::new(seed);
        for _ in 0..=world.random.below(3) {
            simulate(&mut world, false, false);
        }

        let is_rollback = world.random.below(2) == 0;
        simulate(&mut world, is_rollback, false);
        simulate(&mut world, is_rollback, true);
        seen.extend(world.seen);
    }
    assert!(seen.len() == 2 || seeds.count() == 1, "only this has ever happened: {seen:?}");
}
