//! The routes behind `tepui status`.

mod api;
mod components;
mod local;
mod probe;
mod problems;
mod report;
#[cfg(test)]
mod tests;

pub(super) use api::routes;
