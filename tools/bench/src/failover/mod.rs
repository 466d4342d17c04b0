//! Benchmarks with several masters: how long a new leader needs until all agents are reregistered, how fast the
//! registry is written to the ensemble, and how long schedulers get no offers.

mod agent_connections;
mod election;
mod ensemble;
pub mod kills;
mod masters;
mod registry;
pub mod reregistration;

use anyhow::Result;

use crate::figures::Figures;
use crate::worker::is_rerun;

pub fn run(figures: &mut Figures) -> Result<()> {
    // Checked first, so that the benchmark doesn't fail halfway.
    ensemble::check_installed()?;
    if !is_rerun() {
        registry::run(figures)?;
    }
    election::run(figures)
}
