//! Benchmarks with several masters: how long a new leader needs until all agents are reregistered, how fast the
//! registry is written to the ensemble, how long schedulers get no offers, and how long a dead host's app is down.

mod agent_connections;
mod dead_host;
mod election;
mod ensemble;
pub mod kills;
mod masters;
mod registry;
pub mod reregistration;
mod swarm;

use anyhow::Result;

use crate::figures::Figures;
use crate::worker::is_rerun;

pub fn run(figures: &mut Figures) -> Result<()> {
    // Checked first, so that the benchmark doesn't fail halfway.
    ensemble::check_installed()?;
    if !is_rerun() {
        dead_host::run(figures)?;
        registry::run(figures)?;
    }
    election::run(figures)
}
