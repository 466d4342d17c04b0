//! Keeps all containers together within their share of the host.

use runtime::Controller;
use runtime::cgroups::{Error, Layout, Supply};

use crate::capacity;
use crate::config::Config;
use crate::logic::host_share::Share;
use crate::logic::to_bytes;

/// Updates the limits of the containers' root cgroup. The cost doesn't depend on the number of containers.
pub(super) fn update(config: &Config, layout: &Layout) -> Result<(), Error> {
    let mut result = Ok(());
    for (controller, supply) in [(Controller::Memory, Supply::Memory), (Controller::Pids, Supply::Processes)]
    {
        if config.isolation.controllers.contains(&controller) {
            result = result.and(update_limit(config, layout, supply));
        }
    }
    result
}

fn update_limit(config: &Config, layout: &Layout, supply: Supply) -> Result<(), Error> {
    let Some(limit) = layout.common_limit(&config.cgroups_root, supply) else { return Ok(()) };
    let Some(capacity) = capacity::read(layout, &config.cgroups_root, supply) else { return Ok(()) };
    let share = match supply {
        Supply::Memory => Share::memory(capacity, to_bytes(config.resources.resources.mem())),
        Supply::Processes => Share::processes(capacity),
    };

    let current = limit.current()?;
    if current != Some(share.target)
        && let Some(used) = limit.used()?
    {
        limit.set(share.next_limit(current, used))?;
    }
    Ok(())
}
