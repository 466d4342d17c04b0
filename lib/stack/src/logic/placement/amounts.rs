//! The arithmetic of placement: how many instances fit into free resources or a quota. No I/O.

use client::RoleQuota;
use model::overview::amount_text;

pub const RESOURCES: [&str; 4] = ["cpus", "mem", "disk", "gpus"];
/// Amounts have three decimals.
pub const TOLERANCE: f64 = 0.0005;

/// An amount for each of [`RESOURCES`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Amounts([f64; 4]);

impl Amounts {
    pub fn from_fn(amount: impl FnMut(&'static str) -> f64) -> Amounts {
        Amounts(RESOURCES.map(amount))
    }

    /// What is left of a role's quota; infinite for resources without a limit.
    pub fn left_of(role: &RoleQuota) -> Amounts {
        let quota = &role.quota;
        Amounts::from_fn(|name| {
            quota.limit.scalar(name).unwrap_or(f64::INFINITY) - quota.consumed.amount(name)
        })
    }

    pub fn cpus(self) -> f64 {
        self.0[0]
    }

    /// The number of instances with these `needs` that fit; infinite if they need nothing.
    pub fn places_for(self, needs: Amounts) -> f64 {
        let limits = self.0.into_iter().zip(needs.0).filter(|(_, need)| *need > 0.0);
        limits.map(|(free, need)| ((free + TOLERANCE) / need).floor()).fold(f64::INFINITY, f64::min).max(0.0)
    }

    /// Adds a multiple of `other`, which may be negative.
    pub fn add(&mut self, factor: f64, other: Amounts) {
        for (amount, added) in self.0.iter_mut().zip(other.0) {
            *amount += factor * added;
        }
    }

    /// Takes as much of `needs` as there is, and returns what is still needed.
    pub fn take(&mut self, mut needs: Amounts) -> Amounts {
        for (free, need) in self.0.iter_mut().zip(&mut needs.0) {
            let taken = need.min(*free);
            *free -= taken;
            *need -= taken;
        }
        needs
    }

    /// The amounts above 0, with their units.
    pub fn describe(self) -> String {
        let amounts = RESOURCES.iter().zip(self.0).filter(|(_, amount)| *amount > 0.0);
        amounts.map(|(name, amount)| amount_text(name, amount)).collect::<Vec<_>>().join(", ")
    }
}
