//! Reasons for declined offers in `/v2/queue` that only Marathon has. The SDK names the others.

/// Marathon's name of the reason that an offer lacks the reservation of an instance.
pub const NO_RESERVATION: &str = "NoCorrespondingReservationFound";
/// The agent has GPUs, and the app needs none.
pub const KEPT_FOR_GPUS: &str = "DeclinedScarceResources";
/// Explains [`KEPT_FOR_GPUS`] to users.
pub const KEPT_FOR_GPUS_TEXT: &str = "it has GPUs, and is kept for apps that request some";
