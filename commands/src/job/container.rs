//! `--network` and `--volume` of `tepui job create`, which change a job's container.

use model::flags::{BadFlag, invalid_flag};
use serde_json::{Map, Value, json};

use crate::scheduler::mounts::Mount;

/// The name under which containers of type MESOS join the bridge network.
const BRIDGE: &str = "mesos-bridge";

/// Adds networks and mounts to a job. `networks` are names separated by commas, or `host`, or `bridge`.
pub fn apply(job: &mut Map<String, Value>, networks: Option<&str>, mounts: &[Mount]) -> Result<(), BadFlag> {
    if networks.is_none() && mounts.is_empty() {
        return Ok(());
    }
    let given = job.get("container").and_then(Value::as_object).cloned();
    let mut container = given.unwrap_or_else(|| Map::from_iter([("type".to_owned(), json!("MESOS"))]));
    mounts.iter().try_for_each(|mount| mount.apply(&mut container))?;
    if let Some(networks) = networks {
        join(&mut container, networks)?;
    }
    job.insert("container".to_owned(), container.into());
    Ok(())
}

fn join(container: &mut Map<String, Value>, text: &str) -> Result<(), BadFlag> {
    let names: Vec<&str> = text.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    let kind = container.get("type").and_then(Value::as_str);
    // Chronos: `network` counts only for the type DOCKER.
    let is_mesos = kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case("MESOS"));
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
    container.remove("networkName");
    container.insert("network".to_owned(), json!(mode));
    container.insert("networkInfos".to_owned(), names.iter().map(|name| json!({ "name": name })).collect());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_joined_with_and_without_an_image() {
        let joined = |job: Value, networks: &str| {
            let Value::Object(mut job) = job else { panic!("{job}") };
            apply(&mut job, Some(networks), &[]).ok().map(|()| job["container"].clone())
        };
        let expected = json!({"image": "a", "network": "USER", "networkInfos": [{"name": "shop"}]});
        assert_eq!(joined(json!({"container": {"image": "a"}}), " shop"), Some(expected));
        let expected = json!({"type": "MESOS", "network": "BRIDGE", "networkInfos": [{"name": BRIDGE}]});
        assert_eq!(joined(json!({}), "bridge"), Some(expected));
        assert_eq!([joined(json!({}), ""), joined(json!({}), "host,shop")], [None, None]);
    }
}
