//! The planner. Start at [`prepare::plan`], which makes a [`plan::Plan`] of the [`facts`].

pub mod agents;
pub mod deletion;
pub mod dry_run;
pub mod facts;
pub mod findings;
pub mod hazards;
pub mod job_order;
#[cfg(test)]
mod loss_tests;
pub mod losses;
mod one_shot;
pub mod options;
pub mod plan;
pub mod prepare;
pub mod probes;
pub mod removal;
mod repeats;
#[cfg(test)]
mod retranslation_tests;
pub mod services;
pub mod snapshot;
pub mod source;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod volume_tests;
