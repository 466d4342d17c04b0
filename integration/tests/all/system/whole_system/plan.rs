//! The steps of a run: a short fixed plan, or a random one from a seed.

use model::random::SeededRng;

use super::clients::Route;
use super::workloads::App;

/// A worker, by what it runs when the step begins.
#[derive(Clone, Copy, Debug)]
pub enum Target {
    HostOf(App),
    /// One without a stateful app.
    Stateless,
}

/// An operation or a fault. Each fault is repaired within its step.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Update,
    BrokenUpdate,
    Rollback,
    Scale(usize),
    ExceedQuota,
    Restart(App),
    RecreateStack,
    Drain(Target),
    BackupAndRestore,
    KillServer,
    KillAgent(Target),
    KillInstance(App),
    ShortPartition(Target),
    LongPartition(Target),
    MasterPartition,
    RemoveAgent(Target),
    ChangeAddress(Target),
}

impl Step {
    /// The routes on which no request may fail: the step stops no instance that serves, and doesn't cut them.
    pub fn hitless_routes(self) -> &'static [Route] {
        match self {
            Step::BrokenUpdate | Step::KillAgent(_) | Step::MasterPartition => &[Route::Vip, Route::Ingress],
            Step::BackupAndRestore | Step::KillServer => &[Route::Vip],
            _ => &[],
        }
    }
}

/// The plan of CI. Both stateful apps start on one agent, so its faults hit both kinds of volume.
pub const SHORT: &[Step] = &[
    Step::Update,
    Step::KillAgent(Target::HostOf(App::Database)),
    Step::LongPartition(Target::HostOf(App::Database)),
    Step::KillServer,
    Step::ChangeAddress(Target::HostOf(App::Database)),
    Step::RemoveAgent(Target::HostOf(App::Archive)),
    Step::RecreateStack,
    Step::BackupAndRestore,
];

/// Generates a plan. In every plan an agent with data returns from being unreachable, and one rejoins after it was
/// removed. No other kind of step repeats until all have occurred.
pub fn generate(seed: u64, count: usize) -> Vec<Step> {
    let mut random = SeededRng::new(seed);
    let mut steps = vec![
        Step::LongPartition(Target::HostOf(App::Database)),
        Step::RemoveAgent(Target::HostOf(App::Archive)),
    ];
    while steps.len() < count {
        steps.extend(shuffled_deck(&mut random));
    }
    steps.truncate(count);
    random.shuffle(&mut steps);
    steps
}

fn pick<T: Copy>(random: &mut SeededRng, mut choices: [T; 3]) -> T {
    random.shuffle(&mut choices);
    choices[0]
}

fn shuffled_deck(random: &mut SeededRng) -> Vec<Step> {
    let mut deck = vec![
        Step::Update,
        Step::BrokenUpdate,
        Step::Rollback,
        Step::Scale(pick(random, [1, 2, 4])),
        Step::ExceedQuota,
        Step::RecreateStack,
        Step::BackupAndRestore,
        Step::KillServer,
        Step::MasterPartition,
    ];
    deck.extend(App::STATEFUL.map(Step::Restart));
    deck.extend(App::ALL.map(Step::KillInstance));
    let on_one_agent: [fn(Target) -> Step; 6] = [
        Step::Drain,
        Step::KillAgent,
        Step::ShortPartition,
        Step::LongPartition,
        Step::RemoveAgent,
        Step::ChangeAddress,
    ];
    let targets = [Target::HostOf(App::Database), Target::HostOf(App::Archive), Target::Stateless];
    deck.extend(on_one_agent.map(|step| step(pick(random, targets))));
    random.shuffle(&mut deck);
    deck
}
