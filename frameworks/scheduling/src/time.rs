//! Times in the API's format: ISO 8601 in UTC, with three decimals.

use model::Timestamp;
pub use model::time::{format_millis, parse_millis};

pub fn format(time: Timestamp) -> String {
    format_millis(time.micros().div_euclid(1000))
}
