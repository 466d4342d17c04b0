//! Refuses the flags of Mesos' agent that would be unsafe to ignore, each with advice.

use model::flags::{BadFlag, FlagGroup as _, FlagValues, invalid_flag, refuse_all, unsupported};

use super::disk_space;
use crate::flags::{Flags, UnsupportedFlags, UnsupportedSwitches};
use crate::isolation;

/// Fails if any unsupported flag, isolator or logger is set, with one error that names them all.
pub fn refuse_unsupported(values: &FlagValues) -> Result<(), BadFlag> {
    let flags = &Flags::from(values);
    let table = [UnsupportedSwitches::table(), UnsupportedFlags::table()].concat();
    // A value may be a secret, so it isn't shown.
    let mut errors = unsupported(values, &table, |name, value| invalid_flag(name, "…", advice(name, value)))?;
    // Mesos: any other authorizer is a module. Without it, everything would be allowed.
    if let Some(name) = values.given("authorizer")
        && name != "local"
    {
        errors.push(invalid_flag(
            "authorizer",
            name,
            "modules are not supported; leave the flag out and give --acls",
        ));
    }
    errors.extend(flags.isolation.parse(isolation::parse).err());
    errors.extend(disk_space::logger(flags).err());
    refuse_all(errors)
}

/// What to do instead of setting an unsupported flag. Flags that aren't listed load modules.
fn advice(name: &str, value: &str) -> &'static str {
    match name {
        _ if value.contains("LogrotateContainerLogger") => {
            "modules are not supported; leave the flag out and give --container_logger=logrotate with \
             --max_stdout_size, --max_stderr_size, --logrotate_stdout_options and --logrotate_stderr_options"
        }
        "containerizer_path" => {
            "external containerizers such as Deimos are not supported; leave the flag out, since tepui runs Docker \
             images itself, and name each app's image in container.docker.image"
        }
        "default_container_image" => {
            "not supported; leave the flag out and name the image in --default_container_info"
        }
        "docker_local_archives_dir" => {
            "not supported; leave the flag out and give the directory as --docker_registry"
        }
        "secret_resolver" => "modules are not supported; leave the flag out and use `tepui secret set`",
        "master_detector" => "modules are not supported; leave the flag out and give --master",
        "resource_provider_config_dir" | "csi_plugin_config_dir" => {
            "resource providers and CSI are not supported; leave the flag out and list local disks in --resources"
        }
        _ => "modules are not supported; leave the flag out",
    }
}
