//! The fuzz targets, grouped by their input.

pub(crate) mod compose;
pub(crate) mod coordination;
pub(crate) mod definitions;
pub(crate) mod drivers;
pub(crate) mod flags;
pub(crate) mod http;
pub(crate) mod images;
pub(crate) mod jobs;
pub(crate) mod messages;
pub(crate) mod names;
pub(crate) mod security;
pub(crate) mod streams;

/// Splits off the first byte, which selects one of several functions of a target.
fn choice(data: &[u8]) -> Option<(usize, &[u8])> {
    let (first, rest) = data.split_first()?;
    Some((usize::from(*first), rest))
}
