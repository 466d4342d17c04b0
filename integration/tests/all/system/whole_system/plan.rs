//! The steps of a run, chosen by a seed.

use model::random::SeededRng;

use super::clients::Route;
use super::workloads::App;

/// A worker, by what it runs when the step begins.
#[derive(Clone, Copy, Debug)]
pub enum Target {
    HostOf(App),
    /// One without a stateful app, and if possible with a web instance.
    Stateless,
}

/// What the disk with the database holds. Without it, an empty mount point remains.
#[derive(Clone, Copy, Debug)]
pub enum Disk {
    OneVolume,
    AllNamedVolumes,
}

/// A new release of the stack, by what is wrong with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    Good,
    Crash,
    /// It passes its health check, but listens on another port.
    WrongPort,
    /// It has a label for which the ingress would close its route.
    ClosedRoute,
    FailedMigration,
}

/// How the stack returns to the release before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rollback {
    /// `tepui apply --rollback`.
    ByApply,
    WithKilledCli,
    /// The server is killed, and a new leader starts from its state.
    WithFailover,
}

/// A fault of a host that may last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Its agent and its instances have exited, and it doesn't answer.
    Dead,
    /// It reaches no other host, and its instances keep running.
    Silent,
    Deactivated,
    /// The web instances move away. The stateful apps can't, and keep running.
    Drained,
}

/// An operation or a fault. Each fault but that of `Begin` is repaired within its step.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Update,
    ResizeDatabase,
    BrokenUpdate,
    Rollback,
    Release(Release, Rollback),
    Scale(usize),
    ExceedQuota,
    Restart(App),
    RecreateStack,
    StopAndStart,
    Crash(App),
    /// A fault that lasts until the next `Repair`.
    Begin(Fault, Target),
    Repair,
    /// Such a fault, until the cluster has adapted to it.
    Brief(Fault, Target),
    RestoreOldBackup,
    KillServer,
    KillAgent(Target),
    KillInstance(App),
    ShortPartition(Target),
    MasterPartition,
    RemoveAgent(Target),
    ChangeAddress(Target),
    Rename(Target),
    Reinstall(Target),
    DetachDisk(Disk),
    ReadOnlyDisk,
    MoveVolume,
    LoseHost,
    CloneHost,
    RevertVolume,
}

impl Step {
    /// Whether the step begins with an app that waits for the database's memory.
    pub fn has_waiting_app(self) -> bool {
        let releases_room = matches!(
            self,
            Step::RecreateStack
                | Step::StopAndStart
                | Step::RemoveAgent(_)
                | Step::Reinstall(_)
                | Step::MoveVolume
                | Step::LoseHost
        );
        // The backup lacks that app, and a failed disk must be the only reason why `tepui status` fails.
        !releases_room && !matches!(self, Step::RestoreOldBackup | Step::ReadOnlyDisk)
    }

    /// Whether the step resolves the tag of the database's image again, or may lose the only host that has it.
    pub fn needs_registry(self) -> bool {
        matches!(self, Step::RecreateStack | Step::Reinstall(_) | Step::LoseHost)
    }

    /// The routes on which no request may fail: the step stops no instance that serves, and doesn't cut them.
    pub fn hitless_routes(self) -> &'static [Route] {
        match self {
            // The only ingress is on the server.
            Step::KillServer | Step::Release(_, Rollback::WithFailover) => &[Route::Vip],
            Step::BrokenUpdate
            | Step::Release(..)
            | Step::KillAgent(_)
            | Step::MasterPartition
            | Step::CloneHost => &[Route::Vip, Route::Ingress],
            _ => &[],
        }
    }
}

/// Generates a plan with `count` random steps. Two successive seeds have all faults that endanger data. Both stateful apps
/// start on one agent, so its faults hit both kinds of volume. No random step repeats until all have occurred.
pub fn generate(seed: u64, count: usize) -> Vec<Step> {
    let mut random = SeededRng::new(seed);
    let database = Target::HostOf(App::Database);
    let mut steps = Vec::new();
    while steps.len() < count {
        steps.extend(shuffled_deck(&mut random));
    }
    steps.truncate(count);

    steps.extend(match seed % 2 {
        0 => vec![
            Step::DetachDisk(Disk::AllNamedVolumes),
            Step::ChangeAddress(database),
            Step::RemoveAgent(Target::HostOf(App::Archive)),
            Step::RecreateStack,
            Step::Rename(database),
        ],
        _ => vec![Step::DetachDisk(Disk::OneVolume), Step::Reinstall(database)],
    });
    random.shuffle(&mut steps);
    // Late, so that much has happened since the backup.
    steps.insert(steps.len().saturating_sub(pick(&mut random, [0, 1, 3])), Step::RestoreOldBackup);
    // These extra steps come last, because they separate the stateful apps.
    if seed.is_multiple_of(2) {
        steps.push(Step::ReadOnlyDisk);
    }
    steps.extend(match seed % 2 {
        0 => [Step::CloneHost, Step::MoveVolume, Step::LoseHost],
        _ => [Step::LoseHost, Step::MoveVolume, Step::RevertVolume],
    });
    if !seed.is_multiple_of(2) {
        steps.push(Step::ResizeDatabase);
    }
    if testkit::is_soak() {
        steps.extend([Step::RestoreOldBackup, Step::LoseHost, Step::MoveVolume, Step::RestoreOldBackup]);
        steps.push(if seed.is_multiple_of(2) { Step::RevertVolume } else { Step::CloneHost });
    }
    steps.extend(release_steps(seed, &mut random));

    // These come first, while the web app has no more instances than two hosts can update.
    [lasting_steps(seed, &mut random), steps].concat()
}

/// Daily work while a host is lost, and while the database's host takes no new tasks. Two successive seeds have each
/// [`Fault`]. The long form shuffles the work.
fn lasting_steps(seed: u64, random: &mut SeededRng) -> Vec<Step> {
    let database = Target::HostOf(App::Database);
    let web = Step::Crash(App::Web);
    let periods = match seed % 2 {
        0 => [
            (
                Step::Begin(Fault::Silent, database),
                vec![web, Step::KillServer, Step::Restart(App::Web), Step::Scale(2)],
            ),
            (
                Step::Begin(Fault::Drained, database),
                vec![Step::Crash(App::Database), Step::KillServer, Step::Update, Step::Crash(App::Database)],
            ),
        ],
        _ => [
            (
                Step::Begin(Fault::Dead, Target::Stateless),
                vec![
                    Step::KillServer,
                    web,
                    Step::Scale(2),
                    Step::Update,
                    Step::Restart(App::Web),
                    Step::StopAndStart,
                    Step::RecreateStack,
                ],
            ),
            (
                Step::Begin(Fault::Deactivated, database),
                vec![Step::Crash(App::Database), Step::Restart(App::Database)],
            ),
        ],
    };

    let mut steps = Vec::new();
    for (beginning, mut work) in periods {
        if testkit::is_soak() {
            random.shuffle(&mut work);
        }
        steps.push(beginning);
        steps.extend(work);
        steps.push(Step::Repair);
    }
    steps
}

/// Two successive seeds have each kind of bad release and of rollback. The long form also interrupts the rollback of a
/// release whose instances serve.
fn release_steps(seed: u64, random: &mut SeededRng) -> Vec<Step> {
    let mut steps = match seed % 2 {
        0 => vec![
            Step::Release(Release::Crash, Rollback::WithKilledCli),
            Step::Release(Release::ClosedRoute, Rollback::ByApply),
            Step::Release(Release::FailedMigration, Rollback::WithFailover),
        ],
        _ => vec![Step::Release(Release::WrongPort, Rollback::ByApply)],
    };
    if testkit::is_soak() {
        let interrupted = [Rollback::WithKilledCli, Rollback::WithFailover];
        steps.extend(interrupted.map(|rollback| Step::Release(Release::Good, rollback)));
        for release in [Release::Crash, Release::WrongPort, Release::FailedMigration] {
            let rollback = pick(random, [Rollback::ByApply, Rollback::WithKilledCli, Rollback::WithFailover]);
            steps.push(Step::Release(release, rollback));
        }
        random.shuffle(&mut steps);
    }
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
        Step::RestoreOldBackup,
        Step::KillServer,
        Step::MasterPartition,
    ];
    deck.extend(App::STATEFUL.map(Step::Restart));
    deck.extend(App::ALL.map(Step::KillInstance));
    let on_one_agent: [fn(Target) -> Step; 8] = [
        |target| Step::Brief(Fault::Drained, target),
        Step::KillAgent,
        Step::ShortPartition,
        |target| Step::Brief(Fault::Silent, target),
        Step::RemoveAgent,
        Step::ChangeAddress,
        Step::Rename,
        Step::Reinstall,
    ];
    let targets = [Target::HostOf(App::Database), Target::HostOf(App::Archive), Target::Stateless];
    deck.extend(on_one_agent.map(|step| step(pick(random, targets))));
    random.shuffle(&mut deck);
    deck
}
