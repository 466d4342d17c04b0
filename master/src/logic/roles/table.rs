//! Quota and weights of roles, as the registry has them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use model::overview::{NamedAmounts, amounts_text};
use model::{Milli, Role};
use wire::v1;
use wire::v1::quota::QuotaConfig;

use crate::allocator::{Quantities, Quota};

/// The roles that have quota or a weight.
pub type RoleTable = BTreeMap<Role, Arc<RoleConfig>>;

/// The complete new configuration of a role. An empty one removes the role from the table.
pub type RoleChange = (Role, RoleConfig);

/// Quota and weight of a role.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RoleConfig {
    /// Mesos: quota without guarantees and limits is listed until it is removed.
    pub quota: Option<RoleQuota>,
    pub weight: Option<f64>,
}

/// Quota with its amounts as the operator gave them. They count with three decimals.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RoleQuota {
    /// None of them is zero.
    pub guarantees: NamedAmounts,
    pub limits: NamedAmounts,
}

impl RoleConfig {
    pub fn is_empty(&self) -> bool {
        self.quota.is_none() && self.weight.is_none()
    }
}

impl fmt::Display for RoleConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.quota {
            Some(RoleQuota { guarantees, limits }) => {
                write!(f, "guarantee [{}], limit [{}]", amounts_text(guarantees), amounts_text(limits))?;
            }
            None => f.write_str("no quota")?,
        }
        write!(f, ", weight {}", self.weight.unwrap_or(1.0))
    }
}

impl RoleQuota {
    /// The quota as the allocator counts it.
    pub fn quantities(&self) -> Quota {
        let with_amounts = |base: Quantities, amounts: &NamedAmounts| {
            base.with(
                amounts.iter().map(|(name, value)| (&**name, Milli::from_f64(*value).unwrap_or_default())),
            )
        };
        let guarantee = with_amounts(Quantities::default(), &self.guarantees);
        Quota { guarantee, limit: with_amounts(Quantities::unlimited(), &self.limits) }
    }

    /// Converts a message. Mesos: a guarantee that is zero with three decimals is dropped.
    pub fn from_wire(config: &QuotaConfig) -> RoleQuota {
        let amounts = |scalars: &BTreeMap<String, v1::value::Scalar>| -> NamedAmounts {
            scalars.iter().map(|(name, scalar)| (name.clone(), scalar.value)).collect()
        };
        let mut guarantees = amounts(&config.guarantees);
        guarantees.retain(|_, value| Milli::from_f64(*value) != Some(Milli::ZERO));
        RoleQuota { guarantees, limits: amounts(&config.limits) }
    }

    pub fn to_wire(&self, role: &Role) -> QuotaConfig {
        let scalars = |amounts: &NamedAmounts| {
            amounts.iter().map(|(name, value)| (name.clone(), v1::value::Scalar { value: *value })).collect()
        };
        QuotaConfig {
            role: role.to_string(),
            guarantees: scalars(&self.guarantees),
            limits: scalars(&self.limits),
        }
    }
}

pub(crate) fn apply_role_changes(table: &mut RoleTable, changes: &[RoleChange]) {
    for (role, config) in changes {
        if config.is_empty() {
            table.remove(role);
        } else {
            table.insert(role.clone(), Arc::new(config.clone()));
        }
    }
}
