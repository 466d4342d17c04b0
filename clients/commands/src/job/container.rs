//! `--network` and `--volume` of `tepui job create`, which change a job's container.

use api::definition::{Container, JobDefinition};
use model::flags::{BadFlag, invalid_flag};

use crate::scheduler::mounts::Mount;

/// The name under which containers of type MESOS join the bridge network.
const BRIDGE: &str = "mesos-bridge";

/// Adds networks and mounts to a job. `networks` are names separated by commas, or `host`, or `bridge`.
pub fn apply(job: &mut JobDefinition, networks: Option<&str>, mounts: &[Mount]) -> Result<(), BadFlag> {
    if networks.is_none() && mounts.is_empty() {
        return Ok(());
    }
    let container = job.container.edit();
    container.default_to_mesos();
    mounts.iter().try_for_each(|mount| mount.apply(container))?;
    networks.map_or(Ok(()), |networks| join(container, networks))
}

/// Sets the container's network mode and network names from the value of `--network`.
fn join(container: &mut Container, text: &str) -> Result<(), BadFlag> {
    let names: Vec<&str> = text.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    // Chronos: `network` counts only for the type DOCKER.
    let is_mesos = container.kind.as_str().trim().eq_ignore_ascii_case("MESOS");
    let (mode, names) = match names[..] {
        ["host"] => ("HOST", &[][..]),
        ["bridge"] if is_mesos => ("BRIDGE", &[BRIDGE][..]),
        ["bridge"] => ("BRIDGE", &[][..]),
        [_, ..] if !names.iter().any(|name| ["host", "bridge"].contains(name)) => ("USER", &names[..]),
        _ => {
            return Err(invalid_flag(
                "network",
                text,
                "expected names of overlay networks, or only host or bridge",
            ));
        }
    };
    container.set_job_networks(mode, names);
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn jobs_join_networks_with_or_without_an_image() {
        let joined = |job: Value, networks: &str| {
            let mut job = JobDefinition::from_json(&job);
            apply(&mut job, Some(networks), &[]).ok().map(|()| job.to_json()["container"].take())
        };
        let expected = json!({"image": "a", "network": "USER", "networkInfos": [{"name": "shop"}]});
        assert_eq!(joined(json!({"container": {"image": "a"}}), " shop"), Some(expected));
        let expected = json!({"type": "MESOS", "network": "BRIDGE", "networkInfos": [{"name": BRIDGE}]});
        assert_eq!(joined(json!({}), "bridge"), Some(expected));
        assert_eq!([joined(json!({}), ""), joined(json!({}), "host,shop")], [None, None]);
    }
}
