//! The response of the master's `/overview/reservations`.

use super::or_default;

answers! {
    /// Reservations and persistent volumes of registered agents.
    struct Reservations {
        found: usize,
        offset: usize,
        reservations: Vec<Reservation>,
    }

    /// A persistent volume, or all other resources of an agent that have the same reservation.
    struct Reservation {
        /// Names the row for its release. It stays the same as long as the agent and the resources do.
        id: String,
        agent: String,
        hostname: String,
        role: String,
        /// `static`, `dynamic` or `volume`.
        kind: String,
        principal: Option<String>,
        /// `key=value` for each label of the reservation.
        labels: Vec<String>,
        /// Such as `cpus:1; mem:512`.
        amounts: String,
        /// Id of the volume.
        volume: Option<String>,
        is_shared: bool,
        /// Ids of the tasks and executors that use some of the resources.
        used_by: Vec<String>,
        /// Whether the agent has still to confirm an operation.
        is_pending: bool,
        /// The resources as Mesos' messages in JSON, as `/unreserve` and `/destroy-volumes` take them.
        resources: String,
    }
}
