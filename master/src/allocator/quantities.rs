//! Scalar amounts by name, whatever their reservation. The four usual names need no allocation and no comparison.

use std::fmt;
use std::sync::Arc;

use model::overview::NamedAmounts;
use model::resources::Amount;
use model::{Milli, Resource};

const USUAL_NAMES: [&str; 4] = ["cpus", "mem", "disk", "gpus"];

/// Larger than any sum of resources, also after one was subtracted from it.
const UNLIMITED: i128 = 1 << 120;

/// Amounts in thousandths, which may be negative. They have 128 bits, so that no sum over a cluster overflows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quantities {
    usual: [i128; 4],
    /// Other names, sorted, whose amount differs from `rest`.
    others: Vec<(Arc<str>, i128)>,
    /// The amount of every name that isn't listed.
    rest: i128,
}

impl Quantities {
    /// No limit for any name.
    pub fn unlimited() -> Quantities {
        Quantities { usual: [UNLIMITED; 4], others: Vec::new(), rest: UNLIMITED }
    }

    /// The sums of the scalar ones among these resources.
    pub fn of<'a>(resources: impl IntoIterator<Item = &'a Resource>) -> Quantities {
        let mut sum = Quantities::default();
        for resource in resources {
            if let Amount::Scalar(amount) = resource.amount {
                sum.add_one(&resource.name, amount.millis().into());
            }
        }
        sum
    }

    /// Overrides the amounts of some names.
    #[must_use]
    pub fn with<'a>(mut self, amounts: impl IntoIterator<Item = (&'a str, Milli)>) -> Quantities {
        for (name, amount) in amounts {
            self.add_one(name, i128::from(amount.millis()) - self.exact(name));
        }
        self
    }

    /// The amount of a name.
    pub fn get(&self, name: &str) -> Milli {
        let exact = self.exact(name);
        Milli::from_millis(i64::try_from(exact).unwrap_or(if exact < 0 { i64::MIN } else { i64::MAX }))
    }

    fn exact(&self, name: &str) -> i128 {
        match usual_position(name) {
            Some(at) => self.usual[at],
            None => self.find(name).map_or(self.rest, |at| self.others[at].1),
        }
    }

    fn find(&self, name: &str) -> Result<usize, usize> {
        self.others.binary_search_by(|(other, _)| (**other).cmp(name))
    }

    /// Adds thousandths to the amount of a name.
    pub(super) fn add_one(&mut self, name: &str, millis: i128) {
        if let Some(at) = usual_position(name) {
            self.usual[at] += millis;
            return;
        }
        // Only amounts that differ from `rest` are listed.
        match self.find(name) {
            Ok(at) if self.others[at].1 + millis == self.rest => drop(self.others.remove(at)),
            Ok(at) => self.others[at].1 += millis,
            Err(_) if millis == 0 => {}
            Err(at) => self.others.insert(at, (name.into(), self.rest + millis)),
        }
    }

    /// The listed names with an amount above zero, sorted.
    pub fn positive(&self) -> Vec<(&str, Milli)> {
        let names = USUAL_NAMES.into_iter().chain(self.others.iter().map(|(name, _)| &**name));
        let mut amounts: Vec<_> = names.map(|name| (name, self.get(name))).collect();
        amounts.retain(|(_, amount)| *amount > Milli::ZERO);
        amounts.sort_unstable();
        amounts
    }

    /// The positive amounts as floats, for API responses.
    pub fn named(&self) -> NamedAmounts {
        self.positive().into_iter().map(|(name, amount)| (name.to_owned(), amount.as_f64())).collect()
    }

    /// Replaces each amount by a function of it and the other's amount of the same name.
    #[inline]
    fn combine(&mut self, other: &Quantities, function: impl Fn(i128, i128) -> i128) {
        for (left, right) in self.usual.iter_mut().zip(other.usual) {
            *left = function(*left, right);
        }
        let rest = function(self.rest, other.rest);
        if !(self.others.is_empty() && other.others.is_empty()) {
            self.combine_others(other, rest, &function);
        }
        self.rest = rest;
    }

    /// The part of `combine` for names beyond the usual four. `rest` is the new amount of unlisted names; entries that
    /// equal it are dropped.
    fn combine_others(&mut self, other: &Quantities, rest: i128, function: &dyn Fn(i128, i128) -> i128) {
        for (name, _) in &other.others {
            if let Err(at) = self.find(name) {
                self.others.insert(at, (name.clone(), self.rest));
            }
        }
        self.others.retain_mut(|(name, amount)| {
            *amount = function(*amount, other.exact(name));
            *amount != rest
        });
    }

    /// Whether a condition holds for the two amounts of any name.
    #[inline]
    fn any(&self, other: &Quantities, condition: impl Fn(i128, i128) -> bool) -> bool {
        self.usual.iter().zip(other.usual).any(|(left, right)| condition(*left, right))
            || condition(self.rest, other.rest)
            || self.others.iter().any(|(name, amount)| condition(*amount, other.exact(name)))
            || other.others.iter().any(|(name, right)| condition(self.exact(name), *right))
    }

    pub fn add(&mut self, other: &Quantities) {
        self.combine(other, |left, right| left + right);
    }

    pub fn subtract(&mut self, other: &Quantities) {
        self.combine(other, |left, right| left - right);
    }

    #[must_use]
    pub fn plus(mut self, other: &Quantities) -> Quantities {
        self.add(other);
        self
    }

    #[must_use]
    pub fn minus(mut self, other: &Quantities) -> Quantities {
        self.subtract(other);
        self
    }

    /// The smaller amount of each name.
    #[must_use]
    pub fn at_most(mut self, other: &Quantities) -> Quantities {
        self.combine(other, i128::min);
        self
    }

    /// The larger amount of each name.
    #[must_use]
    pub fn at_least(mut self, other: &Quantities) -> Quantities {
        self.combine(other, i128::max);
        self
    }

    /// Zero in place of negative amounts.
    #[must_use]
    pub fn or_zero(self) -> Quantities {
        self.at_least(&Quantities::default())
    }

    pub fn is_zero(&self) -> bool {
        self.usual == [0; 4] && self.others.is_empty() && self.rest == 0
    }

    /// Whether no amount is larger than the other's.
    pub fn fits_in(&self, other: &Quantities) -> bool {
        !self.any(other, |left, right| left > right)
    }

    /// Whether both have more than zero of the same name.
    pub fn overlaps(&self, other: &Quantities) -> bool {
        self.any(other, |left, right| left > 0 && right > 0)
    }

    /// Whether the amounts of the four usual names are at most the other's.
    pub(super) fn usual_fit_in(&self, other: &Quantities) -> bool {
        self.usual.iter().zip(other.usual).all(|(left, right)| *left <= right)
    }

    /// The dominant share: the largest part of any amount of `total`.
    pub fn share_of(&self, total: &Quantities) -> f64 {
        let usual = self.usual.into_iter().zip(total.usual);
        let others = self.others.iter().map(|(name, amount)| (*amount, total.exact(name)));
        let parts = usual.chain(others).filter(|(amount, total)| *amount > 0 && *total > 0);
        parts.map(|(amount, total)| to_f64(amount) / to_f64(total)).fold(0.0, f64::max)
    }
}

fn usual_position(name: &str) -> Option<usize> {
    match name {
        "cpus" => Some(0),
        "mem" => Some(1),
        "disk" => Some(2),
        "gpus" => Some(3),
        _ => None,
    }
}

/// Converts via `i64`, which takes one instruction, whereas converting an `i128` needs a function call.
fn to_f64(amount: i128) -> f64 {
    i64::try_from(amount).unwrap_or(i64::MAX) as f64
}

/// Mesos: `cpus:2; mem:128`, or `{}` if there is nothing.
impl fmt::Display for Quantities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |(name, amount): (&str, Milli)| format!("{}:{amount}", name.escape_debug());
        let parts: Vec<String> = self.positive().into_iter().map(text).collect();
        if parts.is_empty() { f.write_str("{}") } else { f.write_str(&parts.join("; ")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Quantities {
        Quantities::of(&model::resources::parse(text, &model::Role::star()).unwrap())
    }

    #[test]
    fn custom_resources_behave_like_standard_ones() {
        let sum = of("cpus:1;fpga:2;ports:[1-2]").plus(&of("cpus(a):2;net:5"));
        assert_eq!(sum.to_string(), "cpus:3; fpga:2; net:5");
        assert_eq!(sum.clone().minus(&of("fpga:2;net:5")), of("cpus:3"));
        assert!(of("fpga:2").fits_in(&sum) && !of("fpga:3").fits_in(&sum) && !of("x:1").fits_in(&sum));
        assert!(sum.overlaps(&of("net:1")) && !sum.overlaps(&of("mem:1;x:1")));
        assert_eq!(of("cpus:1;net:4").share_of(&sum), 0.8);
    }

    #[test]
    fn limit_applies_only_to_its_listed_resources() {
        let limit = Quantities::unlimited().with([("cpus", Milli::ZERO), ("net", Milli::from_millis(1000))]);
        assert_eq!(of("cpus:4;mem:9;net:5;x:7").at_most(&limit), of("mem:9;net:1;x:7"));
        assert!(of("x:7").fits_in(&limit.minus(&of("x:1000"))));
    }
}
