//! Benchmark of the allocator's rounds. The master's allocator runs in this process, as in Mesos' own benchmarks, so
//! the figures leave out the making and sending of offers. `masters` measures whole rounds of real masters, which
//! are compared with Mesos and the last release. They use the first layout of roles, and the others are compared with that.
//!
//! A debug build uses a twentieth of the sizes, since it only shows that the benchmark works.

mod masters;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use master::allocator::{
    AgentState, Allocator, AllocatorSettings, Grant, OfferRequirements, Quantities, Quota,
};
use model::random::SeededRng;
use model::{AgentId, FrameworkId, Milli, Resources, Role};
use wire::v1::AgentInfo;

use crate::figures::{Figures, Limits, millis, percentile};
use crate::worker::is_rerun;

const SCALE: usize = if cfg!(debug_assertions) { 20 } else { 1 };
const AGENTS: usize = 10_000 / SCALE;
const FRAMEWORKS: usize = 1_000 / SCALE;
const QUOTA_ROLES: usize = 3_000 / SCALE;
const TOTAL: &str = "cpus:24;mem:98304;disk:1000000;ports:[31000-32000]";
/// Each figure is the median of this many clusters.
const RUNS: usize = 5;
const ROUND_AIM: Duration = Duration::from_millis(30);
/// A full round, as a multiple of the first round of the first layout.
const MAX_LAYOUT_RATIO: Limits = Limits { aim: 1.6, bound: 2.5 };

/// The roles of a cluster's frameworks.
struct Layout {
    title: String,
    frameworks: usize,
    /// The role of a framework by its number.
    role: fn(usize) -> String,
    /// Guarantee and limit of each role in cpus, each with 4 GB.
    quota: Option<(i64, i64)>,
}

pub fn run(figures: &mut Figures) -> Result<()> {
    if !is_rerun() {
        compare_layouts(figures)?;
    }
    masters::run(figures)
}

fn compare_layouts(figures: &mut Figures) -> Result<()> {
    let plain = |roles: &str, role| {
        let title = format!("{FRAMEWORKS} frameworks in {roles}");
        Layout { title, frameworks: FRAMEWORKS, role, quota: None }
    };
    let with_quota = |guarantee, limit| {
        let title = format!("{QUOTA_ROLES} roles, guarantee {guarantee}, limit {limit} cpus");
        let role = |number| format!("role-{number}");
        Layout { title, frameworks: QUOTA_ROLES, role, quota: Some((guarantee, limit)) }
    };

    let mut simplest = None;
    for layout in [
        plain("a role each", |number| format!("role-{number}")),
        plain("roles of three levels", |number| format!("d{}/t{}/r{number}", number % 10, number % 100)),
        with_quota(40, 60),
        with_quota(100, 200),
    ] {
        let runs = (0..RUNS).map(|_| measure(&layout)).collect::<Result<Vec<_>>>()?;
        let [first, changed, declined] =
            [0, 1, 2].map(|at| percentile(&runs.iter().map(|times| times[at]).collect::<Vec<_>>(), 50));

        figures.note("rounds of the allocator", &format!("{AGENTS} agents, {}", layout.title));
        for (what, time) in [("first round", first), ("all declined", declined)] {
            figures.aim(&format!("  {what}, {}", layout.title), time, ROUND_AIM);
        }
        let ratio = first.max(declined).div_duration_f64(*simplest.get_or_insert(first));
        figures.at_most(&format!("  ratio to the simplest round, {}", layout.title), ratio, MAX_LAYOUT_RATIO);
        figures.note("  round after 1% of the offers came back", &millis(changed));
    }
    Ok(())
}

/// Times of the first round, of one after a few offers came back, and of one after all were declined.
fn measure(layout: &Layout) -> Result<[Duration; 3]> {
    let mut cluster = Cluster::new(layout)?;
    let first = cluster.round()?;
    cluster.give_back(cluster.offers.len() / 100, None);
    let changed = cluster.round()?;
    cluster.give_back(cluster.offers.len(), Some(model::Instant::ZERO + Duration::from_secs(3600)));
    Ok([first, changed, cluster.round()?])
}

struct Cluster {
    allocator: Allocator,
    random: SeededRng,
    total: Resources,
    offers: Vec<Grant>,
}

impl Cluster {
    fn new(layout: &Layout) -> Result<Cluster> {
        let allocator =
            Allocator::new(model::Instant::ZERO, Duration::from_secs(1), AllocatorSettings::default());
        let total = model::resources::parse(TOTAL, &Role::star())?;
        let mut cluster = Cluster { allocator, random: SeededRng::new(1), total, offers: Vec::new() };
        for number in 0..AGENTS {
            cluster.set_free(&AgentId::new(format!("agent-{number}")), cluster.total.clone());
        }
        let amounts = |cpus: i64| {
            [("cpus", cpus), ("mem", cpus * 4096)].map(|(name, n)| (name, Milli::from_millis(n * 1000)))
        };
        for number in 0..layout.frameworks {
            let role = Role::new(&(layout.role)(number))?;
            if let Some((guarantee, limit)) = layout.quota {
                let guarantee = Quantities::default().with(amounts(guarantee));
                let limit = Quantities::unlimited().with(amounts(limit));
                cluster.allocator.configure_role(&role, 1.0, Quota { guarantee, limit });
            }
            let framework = FrameworkId::new(format!("framework-{number}"));
            cluster.allocator.set_framework(&framework, &OfferRequirements::default(), &[role], &[]);
        }
        Ok(cluster)
    }

    fn set_free(&mut self, id: &AgentId, free: Resources) {
        let info = Arc::new(AgentInfo::default());
        self.allocator.set_agent(AgentState {
            id,
            info,
            total: &self.total,
            free: Some(free),
            is_remote: false,
            is_low_on_disk: false,
        });
    }

    fn round(&mut self) -> Result<Duration> {
        let began = Instant::now();
        let offers = self.allocator.round(model::Instant::ZERO, &mut self.random);
        let took = began.elapsed();
        ensure!(!offers.is_empty(), "a round made no offer");
        self.offers.extend(offers);
        Ok(took)
    }

    /// Returns some offers, with filters until `until` if that is given.
    fn give_back(&mut self, count: usize, until: Option<model::Instant>) {
        self.random.shuffle(&mut self.offers);
        for offer in self.offers.split_off(self.offers.len() - count) {
            self.allocator.release(&offer.framework, &offer.resources);
            if let Some(until) = until {
                self.allocator.refuse(&offer, until);
            }
            let mut free = self.allocator.free_on(&offer.agent).cloned().unwrap_or_default();
            free.add(&offer.resources.allocated_to(None));
            self.set_free(&offer.agent, free);
        }
    }
}
