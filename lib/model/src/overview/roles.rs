//! The answers of the master's `/overview/roles` and `/overview/offers`.

use std::collections::BTreeMap;

use super::or_default;

/// Amounts of resources by name.
pub type NamedAmounts = BTreeMap<String, f64>;

answers! {
    /// A part of the list of roles.
    struct RoleList {
        /// Resources of all agents.
        capacity: NamedAmounts,
        /// Number of roles that match the query.
        total: usize,
        offset: usize,
        roles: Vec<RoleRow>,
    }

    /// A role. Its amounts include those of the roles below it.
    struct RoleRow {
        name: String,
        weight: f64,
        /// The largest part of any resource of the cluster that the role's tasks use, from 0 to 1.
        share: f64,
        has_quota: bool,
        guarantee: NamedAmounts,
        limit: NamedAmounts,
        /// Used resources and unused reservations. They count against the quota, as offers do.
        consumed: NamedAmounts,
        used: NamedAmounts,
        offered: NamedAmounts,
        reserved: NamedAmounts,
        /// Frameworks of this role alone.
        frameworks: Vec<RoleFramework>,
        /// Reservations of this role alone, by agent. Only in the answer for one role.
        reservations: Vec<RoleReservation>,
    }

    /// A framework of a role.
    struct RoleFramework {
        id: String,
        name: String,
    }

    /// The reservations of a role on one agent.
    struct RoleReservation {
        agent_id: String,
        hostname: String,
        reserved: NamedAmounts,
        /// The part that tasks use.
        used: NamedAmounts,
        /// Ids of the persistent volumes.
        volumes: Vec<String>,
    }

    /// Why a role or framework gets no offers, or no further ones.
    struct OfferExplanation {
        /// Such as `role web` or `framework marathon (ID)`.
        subject: String,
        /// Sentences that apply to all agents.
        notes: Vec<String>,
        /// One row for each agent. For a framework, one for each agent and role.
        agents: Vec<OfferObstacle>,
    }

    /// The first thing that prevents an offer of an agent.
    struct OfferObstacle {
        agent_id: String,
        hostname: String,
        role: String,
        /// The framework of the role that comes closest to an offer; empty if the obstacle is the agent's.
        framework_id: String,
        /// A word for scripts: `agent`, `in_use`, `disconnected`, `suppressed`, `gpus`, `region`, `constraints`,
        /// `reserved`, `capability`, `minimum`, `limit`, `guarantees`, `declined`, `offered` or `none`.
        obstacle: String,
        message: String,
    }
}

/// Formats an amount for people: `2 cpus`, `1.5 GiB mem`.
pub fn amount_text(name: &str, value: f64) -> String {
    let (mut value, mut unit) = (value, "");
    if matches!(name, "mem" | "disk") {
        unit = " MiB";
        for larger in [" GiB", " TiB", " PiB"] {
            if value >= 1024.0 {
                (value, unit) = (value / 1024.0, larger);
            }
        }
    }
    let rounding_factor = if unit.is_empty() { 1000.0 } else { 100.0 };
    format!("{}{unit} {}", (value * rounding_factor).round() / rounding_factor, name.escape_debug())
}

/// Formats amounts for people: `2 cpus, 1.5 GiB mem, 10 GiB disk`. Cpus and memory come first.
pub fn amounts_text(amounts: &NamedAmounts) -> String {
    let mut sorted: Vec<_> = amounts.iter().collect();
    // `false` sorts first. The sort is stable, so the other resources stay in alphabetical order.
    sorted.sort_by_key(|(name, _)| (*name != "cpus", *name != "mem"));
    sorted.into_iter().map(|(name, value)| amount_text(name, *value)).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_formatted_with_units() {
        let amounts = [("disk", 3.0 * 1024.0 * 1024.0), ("mem", 1536.0), ("cpus", 0.125), ("gpus", 0.0)];
        let amounts = amounts.map(|(name, value)| (name.to_owned(), value)).into();
        assert_eq!(amounts_text(&amounts), "0.125 cpus, 1.5 GiB mem, 3 TiB disk, 0 gpus");
        assert_eq!(amount_text("mem", 1000.0), "1000 MiB mem");
    }
}
