//! The flags of `tepui agent` that `tepui dev` passes on to each of its agents.

use model::flags::{Flag, FlagGroup as _, FlagValues, Member};

const NAMES: &str =
    "allow_privileged attributes bounding_capabilities cdi_spec_dirs docker_config docker_registry
    image_policy image_user insecure_registries isolation isolation_strict local_image_dirs nvidia_gpu_devices
    registry_ca_file resources task_devices";

/// As a member of a group of flags: the agent's flags, of which only [`NAMES`] can be given.
pub enum TaskFlags {}

fn table() -> impl Iterator<Item = &'static Flag> {
    agent::Flags::table().iter().filter(|flag| NAMES.split_whitespace().any(|name| name == flag.name))
}

impl Member for TaskFlags {
    type Field = agent::Flags;

    fn declare(_: Flag, flags: &mut Vec<Flag>) {
        flags.extend(table());
    }

    fn read(_: &'static str, _: Option<&'static str>, values: &FlagValues) -> agent::Flags {
        let mut agent_values = FlagValues::default();
        for flag in table() {
            if let Some(value) = values.given(flag.name) {
                agent_values.set(flag.name, value);
            }
        }
        agent::Flags::from(&agent_values)
    }

    fn write(flags: &agent::Flags, values: &mut FlagValues) {
        agent::Flags::write(flags, values);
    }
}
