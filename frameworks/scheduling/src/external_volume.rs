//! The field `external` of a volume of an app or a job: a named volume on the task's agent.

use std::collections::BTreeMap;

use model::named_volumes::{DRIVER, NamedVolume, VolumeError, check_driver, home};
use serde::{Deserialize, Serialize};
use wire::v1;
use wire::v1::volume::Mode;

use crate::json::Field;

/// Marathon: the provider of Docker's volume drivers, and with a slash the prefix of its options.
const PROVIDER: &str = "dvdi";

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ExternalVolume {
    pub name: String,
    /// `dvdi`, or the driver's name as in Chronos.
    pub provider: String,
    pub options: BTreeMap<String, String>,
    /// Whether an old and a new instance of an app may use it at the same time.
    pub shared: bool,
}

impl ExternalVolume {
    /// Reads the field `external` of a volume; `None` if it is missing.
    pub fn read(volume: &Field<'_>) -> Option<ExternalVolume> {
        let field = volume.get("external");
        let field = field.object()?;
        volume.refuse_given(
            &["hostPath", "host", "persistent", "secret"],
            "an external volume can't have another source",
        );

        let options = field.get("options");
        let pair = |item: &Field<'_>| Some((item.get("key").loose_text()?, item.get("value").loose_text()?));
        let external = ExternalVolume {
            name: field.get("name").required("the name of the volume is needed").text()?,
            provider: field.get("provider").filled_text().unwrap_or_else(|| PROVIDER.to_owned()),
            // Chronos has a list.
            options: if options.is_list() {
                options.objects().iter().filter_map(pair).collect()
            } else {
                options.map()
            },
            shared: field.get("shared").boolean().unwrap_or(false),
        };

        if let Err(why) = external.parse() {
            field.refuse(&why.to_string());
        }
        if field.get("size").is_given() {
            field.get("size").ignore(&format!("volumes of the driver {DRIVER} have no size limit"));
        }
        Some(external)
    }

    /// Refuses the volumes of a container that belong to another path than that of its app or job.
    pub fn check_paths(container: &Field<'_>, workload: &str) {
        for volume in container.get("volumes").items() {
            let field = volume.get("external").get("name");
            // Invalid names are reported by `ExternalVolume::read`.
            let name = field.text().filter(|name| NamedVolume::at(name, "/").is_ok());
            let path = |name: String| NamedVolume::at(&name, home(workload, "*", false))?.path(workload, "/");
            if let Some(Err(why)) = name.map(path) {
                field.refuse(&why.to_string());
            }
        }
    }

    /// Validates the driver, the name and the options.
    fn parse(&self) -> Result<NamedVolume, VolumeError> {
        if self.provider.trim() != PROVIDER {
            check_driver(&self.provider)?;
        }
        let options = self.options.iter().map(|(key, value)| (key.trim().trim_start_matches("dvdi/"), value));
        let (drivers, options): (Vec<_>, Vec<_>) = options.partition(|(key, _)| *key == "driver");
        drivers.into_iter().try_for_each(|(_, driver)| check_driver(driver))?;
        let mut volume = NamedVolume::at(&self.name, "/")?;
        options.into_iter().try_for_each(|(key, value)| volume.set_option(key, value))?;
        Ok(volume)
    }

    /// `None` for a stored volume that is invalid.
    pub fn named(&self) -> Option<NamedVolume> {
        self.parse().ok()
    }

    /// Mesos' message for a mount of the volume. A stored one that is invalid gets no source, so that the master
    /// refuses the task.
    pub fn to_wire(&self, container_path: &str, writable: bool) -> v1::Volume {
        let mode = if writable { Mode::Rw } else { Mode::Ro };
        let invalid = |_| sdk::launch::volume(container_path, None, writable);
        self.parse().map_or_else(invalid, |named| named.to_wire(container_path, mode))
    }
}
