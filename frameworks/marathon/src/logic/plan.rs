//! Decides for one app which instances to kill and how many to launch.
//!
//! The decision depends only on the present state, not on earlier steps, so no step can be lost.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use api::Version;

use super::spec::{KillSelection, Spec, UpgradeStrategy};

/// Whether an instance serves the app's users, as far as is known. Instances are killed in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Availability {
    Down,
    /// Running, but still on trial (see `trial`), or its checks haven't passed yet, or fail without being a reason to
    /// kill it.
    Starting,
    /// Its health checks fail. The checks themselves may be broken.
    Unhealthy,
    /// It may serve, but no status has arrived in this session.
    Unknown,
    Serving,
}

/// An instance as [`plan`] sees it.
#[derive(Clone, Debug)]
pub struct InstanceView {
    pub availability: Availability,
    /// Whether it has the config of the active goal.
    pub up_to_date: bool,
    /// It is up to date, but leaves its agent: it is killed once `count` others serve.
    pub moving: bool,
    /// It is outdated, but stays until its agent can launch the active goal, and its open ports are known.
    pub is_kept: bool,
    pub stopping: bool,
    pub reachable: bool,
    /// It is lost, and no longer counts for its app; see `losses`.
    pub is_given_up: bool,
    /// A status has arrived in this session.
    pub is_confirmed: bool,
    pub launched: Version,
    /// Its replica number if it has files to lose, and otherwise 0. Docker: the highest numbers are removed first.
    pub number: u32,
    /// Number of its group for GROUP_BY: instances with the same number share a value.
    pub group: usize,
}

/// The decision. Instances are identified by their index in the list.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Plan {
    /// Instances to kill, the most urgent first.
    pub kill: Vec<usize>,
    pub launch: u32,
    /// Further launches beside instances that drain. If no agent has room for them, nothing is missing.
    pub early_launch: u32,
    /// The instances match the goal: there is nothing to do and nothing to wait for.
    pub converged: bool,
}

/// The goal that the instances are compared with.
#[derive(Clone, Copy, Debug)]
pub struct PlanGoal<'a> {
    pub count: u32,
    pub spec: &'a Spec,
    /// An old instance stops before a new one starts: the app runs on every agent, or instances have chosen addresses.
    pub in_place: bool,
    /// Old instances that drain don't hold back their successors, up to this many instances above `count`.
    pub overlap: u32,
}

impl PlanGoal<'_> {
    /// Like [`update_bounds`], but an in-place update has no extra instances, and may always stop one.
    fn capacity_bounds(&self) -> (u32, u32) {
        let (floor, ceiling) = update_bounds(self.count, self.spec);
        if self.in_place { (floor.min(self.count.saturating_sub(1)), self.count) } else { (floor, ceiling) }
    }
}

/// Like [`capacity_bounds`], but a batch size in the labels comes first. Unlike a share, it stays right after scaling.
pub fn update_bounds(count: u32, spec: &Spec) -> (u32, u32) {
    let options = spec.options();
    let batch = match options.update_parallelism {
        None => return capacity_bounds(count, &spec.upgrade_strategy),
        // A parallelism of 0 replaces all instances at once.
        Some(0) => count,
        Some(batch) => batch.min(count),
    };
    if options.stops_first.unwrap_or(count <= 1) {
        (count - batch, count)
    } else {
        (count, count.saturating_add(batch))
    }
}

/// The minimum number of serving instances and the maximum number of instances during a rolling update.
pub fn capacity_bounds(count: u32, strategy: &UpgradeStrategy) -> (u32, u32) {
    let floor = strategy.minimum_health_capacity.of_rounded_up(count);
    let ceiling = count.saturating_add(strategy.maximum_over_capacity.of_rounded_down(count));
    // Like the original Marathon, allow one instance above the floor. Otherwise nothing could be replaced.
    (floor, ceiling.max(floor.saturating_add(1)))
}

/// Counts instances by availability, without those being killed.
struct Budget {
    floor: usize,
    relaxed_floor: usize,
    serving: usize,
    unhealthy: usize,
    starting: usize,
}

impl Budget {
    fn new(count: u32, floor: u32, instances: &[InstanceView]) -> Budget {
        let number_of =
            |availability| instances.iter().filter(|i| !i.stopping && i.availability == availability).count();
        Budget {
            floor: floor as usize,
            // If too few instances pass their checks, the checks may be broken. Unhealthy instances then count towards a
            // relaxed floor, which allows one kill at a time. Starting ones count only when a starting one is to be killed.
            relaxed_floor: floor.min(count.saturating_sub(1)) as usize,
            serving: number_of(Availability::Serving),
            unhealthy: number_of(Availability::Unhealthy),
            starting: number_of(Availability::Starting),
        }
    }

    /// Removes a moving instance from the budget if the app doesn't need it. A move is no reason to have fewer
    /// instances.
    fn allows_move(&mut self, availability: Availability, count: usize) -> bool {
        match availability {
            Availability::Serving if self.serving <= count => false,
            Availability::Starting | Availability::Unknown if self.serving < count => false,
            availability => self.allows(availability),
        }
    }

    /// Removes an instance from the budget if enough others remain. All kills share this budget, whatever their reason.
    fn allows(&mut self, availability: Availability) -> bool {
        let enough = self.serving >= self.floor;
        match availability {
            Availability::Down => true,
            Availability::Unknown => enough,
            Availability::Unhealthy if enough || self.serving + self.unhealthy > self.relaxed_floor => {
                self.unhealthy -= 1;
                true
            }
            Availability::Starting
                if enough || self.serving + self.unhealthy + self.starting > self.relaxed_floor =>
            {
                self.starting -= 1;
                true
            }
            Availability::Serving if self.serving > self.floor => {
                self.serving -= 1;
                true
            }
            Availability::Starting | Availability::Unhealthy | Availability::Serving => false,
        }
    }
}

/// Compares an app's instances with its goal.
pub fn plan(goal: PlanGoal<'_>, instances: &[InstanceView]) -> Plan {
    let PlanGoal { count, spec, .. } = goal;
    let (floor, ceiling) = goal.capacity_bounds();
    let replacing = instances.iter().any(|i| (!i.up_to_date || i.moving) && !i.is_given_up);
    let ceiling = if replacing { ceiling } else { count };

    let mut keep = current_instances(spec, instances);
    let surplus = keep.split_off(surplus_start(&keep, count, instances));
    let mut kill = kill_candidates(spec, instances, &keep, surplus);

    let mut budget = Budget::new(count, floor, instances);
    kill.retain(|i| budget.allows(instances[*i].availability));
    let mut moving: Vec<usize> = (0..instances.len()).filter(|i| instances[*i].moving).collect();
    moving.sort_by_key(|i| (instances[*i].availability, Reverse(age_key(spec, instances, *i))));
    kill.extend(moving.iter().filter(|i| budget.allows_move(instances[**i].availability, count as usize)));

    let mut is_killed = vec![false; instances.len()];
    for i in &kill {
        is_killed[*i] = true;
    }
    let to_u32 = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let kept = to_u32(keep.iter().filter(|i| !is_killed[**i]).count());
    // The agent of an unconfirmed instance may be back.
    let present = to_u32(instances.iter().filter(|i| !i.is_given_up || !i.is_confirmed).count());
    let launches_below = |ceiling: u32| count.saturating_sub(kept).min(ceiling.saturating_sub(present));
    let launch = launches_below(ceiling);

    let is_draining = |(i, view): &(usize, &InstanceView)| {
        !view.up_to_date && view.reachable && (view.stopping || is_killed[*i])
    };
    let draining = to_u32(instances.iter().enumerate().filter(is_draining).count());
    let overlap =
        if ceiling > count { draining.min(goal.overlap.saturating_sub(ceiling - count)) } else { 0 };
    let early_launch = launches_below(ceiling.saturating_add(overlap)) - launch;

    let is_gone = |i: &InstanceView| i.is_given_up || (i.stopping && !i.reachable);
    let serves_goal =
        |i: &InstanceView| i.up_to_date && !i.stopping && i.availability == Availability::Serving;
    // A deployment doesn't wait for instances that have no place to move to.
    let is_complete = kept + to_u32(moving.len()) == count;
    let converged = kill.is_empty() && is_complete && instances.iter().all(|i| is_gone(i) || serves_goal(i));
    Plan { kill, launch, early_launch, converged }
}

/// The position in `current` from which instances are surplus: after `count` confirmed ones. An unconfirmed instance may be
/// lost, so no other is killed in its favour.
fn surplus_start(current: &[usize], count: u32, instances: &[InstanceView]) -> usize {
    let mut confirmed = 0;
    for (position, i) in current.iter().enumerate() {
        if confirmed == count {
            return position;
        }
        confirmed += u32::from(instances[*i].is_confirmed);
    }
    current.len()
}

/// Orders equally available instances by number and `killSelection`: the one with the smallest key is kept longest.
fn age_key(spec: &Spec, instances: &[InstanceView], i: usize) -> (u32, i64, usize) {
    match spec.kill_selection {
        KillSelection::YoungestFirst => (instances[i].number, instances[i].launched.millis(), i),
        KillSelection::OldestFirst => (instances[i].number, -instances[i].launched.millis(), i),
    }
}

/// The indices of the instances that count towards the goal, those to keep longest first.
fn current_instances(spec: &Spec, instances: &[InstanceView]) -> Vec<usize> {
    let is_current =
        |view: &InstanceView| view.up_to_date && !view.moving && !view.stopping && !view.is_given_up;
    let mut current: Vec<usize> = (0..instances.len()).filter(|i| is_current(&instances[*i])).collect();
    // The order in which statuses arrive after a failover must not decide which replica loses its files.
    let presumed = |view: &InstanceView| match view.availability {
        Availability::Unknown if view.number > 0 => Availability::Serving,
        availability => availability,
    };
    current.sort_by_key(|i| (Reverse(presumed(&instances[*i])), age_key(spec, instances, *i)));
    spread(&mut current, instances);
    // Marathon: unreachable instances are scaled away first.
    current.sort_by_key(|i| !instances[*i].reachable);
    current
}

/// The surplus, outdated and unhealthy instances, in the order in which they are killed: the least available first, and
/// among equals the surplus from its end, then the others by age.
fn kill_candidates(
    spec: &Spec,
    instances: &[InstanceView],
    keep: &[usize],
    surplus: Vec<usize>,
) -> Vec<usize> {
    let is_replaceable = |view: &InstanceView| !view.up_to_date && !view.stopping && !view.is_kept;
    let outdated = (0..instances.len()).filter(|i| is_replaceable(&instances[*i]));
    let unhealthy = keep.iter().copied().filter(|i| instances[*i].availability == Availability::Unhealthy);
    let surplus_count = surplus.len();
    let mut kill = surplus;
    kill.reverse();
    kill.extend(outdated.chain(unhealthy));
    kill[surplus_count..].sort_by_key(|i| Reverse(age_key(spec, instances, *i)));
    // This sort is stable, so it keeps the order above among equals.
    kill.sort_by_key(|i| instances[*i].availability);
    kill
}

/// Orders equally available instances so that the first of each group comes before the second ones, and so on: the
/// instances that stay are spread evenly.
fn spread(keep: &mut [usize], instances: &[InstanceView]) {
    if keep.iter().all(|i| instances[*i].group == 0) {
        return;
    }
    let mut seen: BTreeMap<usize, usize> = BTreeMap::new();
    let mut rank = vec![0; instances.len()];
    for i in keep.iter() {
        let seen_in_group = seen.entry(instances[*i].group).or_default();
        rank[*i] = *seen_in_group;
        *seen_in_group += 1;
    }
    keep.sort_by_key(|i| (Reverse(instances[*i].availability), rank[*i]));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::spec::Share;

    /// Each letter is an instance: `S` serving, `-` not started, `r` running but not checked yet, `i` unhealthy,
    /// `?` unknown, `x` stopping, `w` lost and awaited, `u` given up, `U` the same but unconfirmed, `M` serving and moving. Instances after `|` have an old
    /// config.
    fn views(instances: &str) -> Vec<InstanceView> {
        let (new, old) = instances.split_once('|').unwrap_or((instances, ""));
        let view = |(n, (letter, up_to_date)): (usize, (char, bool))| InstanceView {
            availability: match letter {
                'S' | 'M' => Availability::Serving,
                'i' => Availability::Unhealthy,
                'r' => Availability::Starting,
                '?' => Availability::Unknown,
                _ => Availability::Down,
            },
            up_to_date,
            moving: letter == 'M',
            is_kept: false,
            stopping: letter == 'x',
            reachable: !matches!(letter, 'w' | 'u' | 'U'),
            is_given_up: matches!(letter, 'u' | 'U'),
            is_confirmed: !matches!(letter, '?' | 'U'),
            launched: Version::from_millis(i64::try_from(n).unwrap()),
            number: 0,
            group: 0,
        };
        let letters = new.chars().map(|c| (c, true)).chain(old.chars().map(|c| (c, false)));
        letters.enumerate().map(view).collect()
    }

    fn spec(min: u32, over: u32) -> Spec {
        let upgrade_strategy = UpgradeStrategy {
            minimum_health_capacity: Share::percent(min),
            maximum_over_capacity: Share::percent(over),
        };
        Spec { upgrade_strategy, ..Spec::default() }
    }

    /// `expect` is (kills, launches).
    fn check(count: u32, (min, over): (u32, u32), instances: &str, expect: (usize, u32)) {
        let wanted = PlanGoal { count, spec: &spec(min, over), in_place: false, overlap: 0 };
        let plan = plan(wanted, &views(instances));
        assert_eq!((plan.kill.len(), plan.launch), expect, "{count} {min}/{over} {instances}");
    }

    #[test]
    fn in_place_update_stops_old_instances_first() {
        let check = |min, instances: &str, expect: (usize, u32)| {
            let plan = plan(
                PlanGoal { count: 4, spec: &spec(min, 100), in_place: true, overlap: 0 },
                &views(instances),
            );
            assert_eq!((plan.kill.len(), plan.launch), expect, "{min} {instances}");
        };
        check(100, "|SSSS", (1, 0));
        check(100, "|SSSx", (0, 0));
        check(100, "|SSS", (0, 1));
        check(50, "|SSSS", (2, 0));
        check(100, "SSu", (0, 2));
        let single = PlanGoal { count: 1, spec: &spec(100, 100), in_place: true, overlap: 0 };
        assert_eq!(plan(single, &views("|S")).kill, [0]);
        assert_eq!((plan(single, &views("|x")).launch, plan(single, &views("")).launch), (0, 1));
    }

    #[test]
    fn upgrades_follow_the_strategy() {
        // minimumHealthCapacity 1, maximumOverCapacity 1 (the default): launch all new instances, then kill one old
        // instance for each new one that serves.
        check(4, (100, 100), "|SSSS", (0, 4));
        check(4, (100, 100), "S---|SSSS", (1, 0));
        // 0/0: kill all old instances first.
        check(4, (0, 0), "|SSSS", (4, 0));
        check(4, (0, 0), "|xxxx", (0, 0));
        check(4, (0, 0), "", (0, 4));
        // 0/1: kill and launch at once.
        check(4, (0, 100), "|SSSS", (4, 4));
        // 1/0: one extra instance, since nothing could be replaced otherwise.
        check(4, (100, 0), "|SSSS", (0, 1));
        check(4, (100, 0), "S|SSSS", (1, 0));
        check(4, (50, 50), "|SSSS", (2, 2));
        check(1, (50, 0), "|S", (0, 1));
        // An old instance that doesn't serve can be killed at once.
        check(4, (100, 0), "|SSS-", (1, 1));
    }

    #[test]
    fn plan_scales_and_replaces_lost_or_unhealthy_instances() {
        check(6, (100, 100), "SSSS", (0, 2));
        check(2, (100, 100), "SSSS", (2, 0));
        check(0, (100, 100), "SS?-", (4, 0));
        // A lost instance that was replaced doesn't count, and goes first when it returns.
        check(2, (100, 100), "Su", (0, 1));
        check(2, (100, 100), "SSu", (0, 0));
        // Unhealthy instances are replaced one at a time unless the floor allows more.
        check(4, (100, 100), "SSSi", (1, 0));
        check(4, (100, 100), "iiii", (1, 0));
        check(4, (50, 0), "iiii", (2, 0));
        check(4, (100, 100), "iii-", (0, 0));
        check(4, (100, 100), "iiir", (0, 0));
        check(4, (100, 100), "iiiS", (1, 0));
        check(4, (100, 100), "rrrr", (0, 0));
        // While all checks fail, a change doesn't kill new instances that never became healthy all at once.
        check(4, (100, 100), "|rrrr", (1, 4));
    }

    #[test]
    fn migrating_instances_stop_after_their_replacements_serve() {
        check(2, (0, 100), "SM", (0, 1));
        check(2, (0, 100), "SMr", (0, 0));
        check(2, (0, 100), "SMS", (1, 0));
        check(4, (100, 0), "SMMM", (0, 1));
        check(1, (100, 100), "MMM", (2, 0));
    }

    #[test]
    fn possibly_serving_instances_are_kept_after_failover() {
        check(4, (100, 100), "????|????", (0, 0));
        check(2, (100, 100), "????", (0, 0));
        check(2, (100, 100), "SS??", (2, 0));
    }

    #[test]
    fn only_confirmed_instances_make_others_surplus() {
        for instances in ["??", "?r", "?-", "US"] {
            check(1, (0, 0), instances, (0, 0));
        }
        check(1, (0, 0), "?SS", (2, 0));

        let goal = PlanGoal { count: 1, spec: &spec(0, 0), in_place: false, overlap: 0 };
        let mut replicas = views("?S");
        replicas.iter_mut().for_each(|replica| replica.number = 1);
        assert!(plan(goal, &replicas).kill.is_empty());
        assert_eq!(plan(goal, &views("w-")).kill, [0]);
    }

    #[test]
    fn awaited_and_unconfirmed_instances_count_against_launches() {
        for (instances, launches) in [("?", 0), ("w", 0), ("U", 0), ("u", 1)] {
            check(1, (0, 0), instances, (0, launches));
        }
    }

    #[test]
    fn kill_selection_picks_youngest_or_oldest_first() {
        let kill = |kill_selection, instances: &str| {
            let spec = Spec { kill_selection, ..spec(100, 100) };
            plan(PlanGoal { count: 2, spec: &spec, in_place: false, overlap: 0 }, &views(instances)).kill
        };
        assert_eq!(kill(KillSelection::YoungestFirst, "SSSS"), [3, 2]);
        assert_eq!(kill(KillSelection::OldestFirst, "SSSS"), [0, 1]);
        // Instances that don't serve are killed first.
        assert_eq!(kill(KillSelection::YoungestFirst, "-SSS"), [0, 3]);
        assert_eq!(kill(KillSelection::OldestFirst, "SS|SS"), [2, 3]);
    }

    #[test]
    fn scale_down_keeps_instances_evenly_spread() {
        let mut instances = views("SSSSSS");
        for (instance, group) in instances.iter_mut().zip([1, 1, 1, 1, 2, 3]) {
            instance.group = group;
        }
        let killed =
            plan(PlanGoal { count: 4, spec: &spec(0, 0), in_place: false, overlap: 0 }, &instances).kill;
        assert_eq!(killed, [3, 2], "of the largest group, the youngest first");
    }
}
