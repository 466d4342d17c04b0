//! The steps of a run, generated from a seed.

use model::random::SeededRng;

use super::workloads::App;

/// An agent, relative to the one that has the database when the step begins.
#[derive(Clone, Copy, Debug)]
pub enum Target {
    Database,
    Next,
    Previous,
}

/// An operation or a fault. Each fault is repaired within its step.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Update,
    BrokenUpdate,
    Rollback,
    Scale(usize),
    ExceedQuota,
    RestartDatabase,
    Drain(Target),
    BackupAndRestore,
    KillMaster,
    KillMarathon,
    KillGateway,
    KillDns,
    KillAgent(Target),
    KillInstance(App),
    ShortPartition(Target),
    LongPartition(Target),
    MasterPartition,
    MarkGone(Target),
    ChangeAddress(Target),
}

impl Step {
    /// Whether no request may fail: the step stops no instance that serves, and cuts no path that clients use.
    pub fn is_hitless(self) -> bool {
        matches!(
            self,
            Step::BrokenUpdate
                | Step::BackupAndRestore
                | Step::KillMaster
                | Step::KillMarathon
                | Step::KillDns
                | Step::KillAgent(_)
                | Step::MasterPartition
        )
    }
}

/// Generates a plan. In every plan the database's agent returns from being unreachable, and rejoins after it was marked
/// gone. No other kind of step repeats until all have occurred.
pub fn generate(seed: u64, count: usize) -> Vec<Step> {
    let mut random = SeededRng::new(seed);
    let mut steps = vec![Step::LongPartition(Target::Database), Step::MarkGone(Target::Database)];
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
        Step::RestartDatabase,
        Step::BackupAndRestore,
        Step::KillMaster,
        Step::KillMarathon,
        Step::KillGateway,
        Step::KillDns,
        Step::KillInstance(App::Web),
        Step::KillInstance(App::Database),
        Step::MasterPartition,
    ];
    let on_one_agent: [fn(Target) -> Step; 6] = [
        Step::Drain,
        Step::KillAgent,
        Step::ShortPartition,
        Step::LongPartition,
        Step::MarkGone,
        Step::ChangeAddress,
    ];
    deck.extend(
        on_one_agent.map(|step| step(pick(random, [Target::Database, Target::Next, Target::Previous]))),
    );
    random.shuffle(&mut deck);
    deck
}
