//! The routes behind `tepui status`.

mod api;
mod components;
mod probe;
mod report;
#[cfg(test)]
mod tests;

pub(super) use api::routes;
