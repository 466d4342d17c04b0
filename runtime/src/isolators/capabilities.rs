//! Capabilities of the command: bounding, permitted and effective sets as requested. Inheritable and ambient sets are
//! empty, unless the command has to start with certain capabilities whatever its user is (a non-empty inheritable set
//! gives them to files that carry them: CVE-2022-24769 and others).
use std::collections::{BTreeSet, HashSet};

use oci_spec::runtime::{Capability as Oci, LinuxCapabilities};

use crate::outcome::{Failure, Stage};
use crate::spec::{Capability, ContainerSpec};

/// The sets in libcontainer's format; none when capabilities are not isolated.
pub(crate) fn sets(spec: &ContainerSpec) -> Result<Option<LinuxCapabilities>, Failure> {
    if !spec.isolation.capabilities {
        return Ok(None);
    }
    let bounding = in_oci(&spec.capabilities)?;
    // Explicit effective capabilities are also made ambient, so that a command that isn't root keeps them across `execve`.
    let (permitted, ambient) = match &spec.effective {
        None => (bounding.clone(), HashSet::new()),
        Some(effective) => {
            let effective = in_oci(effective)?;
            (effective.clone(), effective)
        }
    };
    let mut set = LinuxCapabilities::default();
    set.set_bounding(Some(bounding))
        .set_permitted(Some(permitted.clone()))
        .set_effective(Some(permitted))
        .set_inheritable(Some(ambient.clone()))
        .set_ambient(Some(ambient));
    Ok(Some(set))
}

/// Converts capabilities to the OCI type, by their names without `CAP_`.
fn in_oci(capabilities: &BTreeSet<Capability>) -> Result<HashSet<Oci>, Failure> {
    let convert = |capability: &Capability| {
        let name = capability.to_string();
        let name = name.strip_prefix("CAP_").unwrap_or(&name);
        name.parse::<Oci>()
            .map_err(|_| Failure::refused(Stage::Prepare, format!("the capability {name} is unknown")))
    };
    capabilities.iter().map(convert).collect()
}
