//! Tests limits on this host before a container uses them.
use std::time::Duration;

use crate::cgroups::{Cgroups, Error};
use crate::launch::Runtime;
use crate::spec::{ContainerId, Isolation, Limits};

/// Name of the temporary cgroup; containers have other names.
const NAME: &str = "trial";

impl Runtime {
    /// Creates an empty cgroup with these limits, and removes it again. Limits that the kernel refuses here would fail
    /// for every container. Controllers that `isolation` leaves out are not tested.
    pub fn try_limits(&self, limits: &Limits, isolation: &Isolation) -> Result<(), Error> {
        let (layout, root) = (&self.host.layout, &self.config.cgroups_root);
        let id = ContainerId::new(NAME).expect("the name is a plain word");
        let mut tested_isolation = isolation.clone();
        tested_isolation.controllers.retain(|controller| limits.needed_controllers().contains(controller));
        // An interrupted test may have left it behind.
        Cgroups::open(layout, root, &id)?.remove(Duration::ZERO)?;
        Cgroups::create(layout, root, &id, limits, &tested_isolation, &[])?.remove(Duration::ZERO)
    }
}
