//! The arithmetic of placement, in the schedulers' thousandths.

use model::overview::amount_text;
use model::resources::Milli;

use crate::RoleQuota;

pub const RESOURCES: [&str; 4] = ["cpus", "mem", "disk", "gpus"];
/// More than any cluster has, with room for sums.
const UNLIMITED: Milli = Milli::from_millis(i64::MAX / 4);

/// Rounds an amount as the schedulers do.
pub fn milli(amount: f64) -> Milli {
    let beyond_range = if amount > 0.0 { UNLIMITED } else { Milli::ZERO };
    Milli::from_f64(amount).unwrap_or(beyond_range)
}

/// An amount for each of [`RESOURCES`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Amounts([Milli; 4]);

impl Amounts {
    pub fn from_fn(amount: impl FnMut(&'static str) -> f64) -> Amounts {
        Amounts(RESOURCES.map(amount).map(milli))
    }

    /// What is left of a role's quota.
    pub fn left_of(role: &RoleQuota) -> Amounts {
        let quota = &role.quota;
        Amounts::from_fn(|name| quota.limit.scalar(name).unwrap_or(f64::MAX) - quota.consumed.amount(name))
    }

    fn named(self) -> impl Iterator<Item = (&'static str, Milli)> {
        RESOURCES.into_iter().zip(self.0)
    }

    pub fn get(self, resource: &str) -> Milli {
        self.named().find(|(name, _)| *name == resource).map_or(Milli::ZERO, |(_, amount)| amount)
    }

    /// The number of instances with these `needs` that fit; `u32::MAX` if they need nothing.
    pub fn places_for(self, needs: Amounts) -> u32 {
        let limits = self.0.into_iter().zip(needs.0).filter(|(_, need)| *need > Milli::ZERO);
        let places = limits.map(|(free, need)| free.millis().max(0) / need.millis()).min();
        places.and_then(|places| u32::try_from(places).ok()).unwrap_or(u32::MAX)
    }

    #[must_use]
    pub fn times(self, count: u32) -> Amounts {
        Amounts(
            self.0.map(|amount| {
                Milli::from_millis(amount.millis().saturating_mul(count.into())).min(UNLIMITED)
            }),
        )
    }

    pub fn add(&mut self, other: Amounts) {
        for (amount, added) in self.0.iter_mut().zip(other.0) {
            *amount = (*amount + added).min(UNLIMITED);
        }
    }

    /// Takes as much of `needs` as there is. Returns that, and leaves the rest in `needs`.
    pub fn take(&mut self, needs: &mut Amounts) -> Amounts {
        let mut taken = Amounts::default();
        for ((free, need), taken) in self.0.iter_mut().zip(&mut needs.0).zip(&mut taken.0) {
            *taken = (*need).min(*free).max(Milli::ZERO);
            *free = *free - *taken;
            *need = *need - *taken;
        }
        taken
    }

    /// The amounts above 0, with their units.
    pub fn describe(self) -> String {
        let amounts = self.named().filter(|(_, amount)| *amount > Milli::ZERO);
        amounts.map(|(name, amount)| amount_text(name, amount.as_f64())).collect::<Vec<_>>().join(", ")
    }
}
