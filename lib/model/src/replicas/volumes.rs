//! The volumes that each replica of a Compose service has for itself: its image's VOLUMEs and its anonymous volumes.
//!
//! They are named volumes such as `/shop/anon.db_var.lib.db.1`. A definition names those of the first replica, and
//! Marathon replaces the number for the others.

const PREFIX: &str = "anon.";
/// Maximum number of characters of a service's name, and of a mount point, in the name of a volume.
const MAX_PART: usize = 40;

/// Encodes a service name or mount point for a volume's name, with dots for slashes. If the text is truncated or has other
/// special characters, a hash is appended to keep the result unique.
fn name_part(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-';
    let part: String = text.chars().take(MAX_PART).map(|c| if is_plain(c) { c } else { '.' }).collect();
    if part.replace('.', "/") == text {
        return part;
    }
    // FNV-1a, since the name must never change.
    let hash = const_fnv1a_hash::fnv1a_hash_str_32(text);
    format!("{part}-{hash:08x}")
}

/// What the paths of all replica volumes of an app start with.
fn prefix_of(app: &str) -> String {
    let (group, name) = app.rsplit_once('/').unwrap_or(("", app));
    format!("{group}/{PREFIX}{}_", name_part(name))
}

/// The path of the first replica's volume at a mount point.
pub fn volume_path(app: &str, target: &str) -> String {
    format!("{}{}.1", prefix_of(app), name_part(target.trim_matches('/')))
}

/// The replica number `N` in a volume path of the form `…/anon.SERVICE_TARGET.N`; `None` for other volumes.
pub fn replica_of(volume: &str) -> Option<u32> {
    let (_, rest) = volume.rsplit('/').next()?.strip_prefix(PREFIX)?.split_once('_')?;
    rest.rsplit_once('.')?.1.parse().ok()
}

/// Whether the volume with this path belongs to a replica of an app.
pub fn is_of_app(volume: &str, app: &str) -> bool {
    replica_of(volume).is_some() && volume.starts_with(&prefix_of(app))
}

/// Whether each replica of an app has its own of a volume in its definition. Those of another service, which it has by
/// `volumes_from`, are the same for all its replicas.
pub fn is_per_replica(volume: &str, app: &str) -> bool {
    let name = |path: &str| format!("/{}", path.rsplit('/').next().unwrap_or_default());
    is_of_app(&name(volume), &name(app))
}

/// The volume that a replica of an app mounts in place of the one in its definition.
pub fn mounted_volume(volume: &str, app: &str, replica: u32) -> String {
    if is_per_replica(volume, app) { for_replica(volume, replica) } else { volume.to_owned() }
}

/// The counterpart of the first replica's volume for another replica.
pub fn for_replica(volume: &str, replica: u32) -> String {
    match volume.strip_suffix(".1") {
        Some(stem) if replica_of(volume).is_some() => format!("{stem}.{replica}"),
        _ => volume.to_owned(),
    }
}

/// A volume's path without the number of its replica, if it has one.
pub fn without_replica(volume: &str) -> &str {
    match volume.rsplit_once('.') {
        Some((stem, _)) if replica_of(volume).is_some() => stem,
        _ => volume,
    }
}

/// The mount point of an image's VOLUME, normalized; `None` where containers have filesystems of their own.
pub fn mount_point(declared: &str) -> Option<String> {
    let parts: Vec<&str> = declared.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let is_usable = !matches!(*parts.first()?, "dev" | "proc" | "sys") && !parts.contains(&"..");
    is_usable.then(|| format!("/{}", parts.join("/")))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::named_volumes::VolumePath;

    #[test]
    fn each_replica_and_mount_point_has_its_own_valid_name() {
        let first = volume_path("/shop/db", "/var/lib/db/");
        assert_eq!(for_replica(&first, 12), "/shop/anon.db_var.lib.db.12");
        assert_eq!(for_replica("/shop/data.1", 2), "/shop/data.1");
        assert_eq!(without_replica(&first), without_replica(&for_replica(&first, 12)));
        assert_eq!(without_replica("/shop/data.1"), "/shop/data.1");
        assert!(is_of_app(&first, "/shop/db") && !is_of_app(&first, "/shop/d"));
        let long = "a".repeat(200);
        let targets = ["/a/b", "/a.b", "/a_b", "/aüb", &long, &long[1..]];
        let paths = targets.map(|target| volume_path(&long, target).parse::<VolumePath>().unwrap());
        assert_eq!(BTreeSet::from(paths).len(), targets.len());
    }

    #[test]
    fn all_replicas_mount_the_same_volume_of_another_service() {
        for volume in ["/shop/anon.db_data.1", "shop/anon.db_data.1"] {
            assert_eq!(mounted_volume(volume, "/shop/db", 2), volume.replace(".1", ".2"));
            assert_eq!(mounted_volume(volume, "/shop/backup", 2), volume);
        }
    }

    #[test]
    fn declared_volumes_are_normalized() {
        assert_eq!(mount_point("data//./a/").as_deref(), Some("/data/a"));
        assert_eq!(["/", "/sys/fs/cgroup", "/a/../b"].map(mount_point), [None, None, None]);
    }

    #[test]
    fn hashes_in_names_never_change() {
        assert_eq!(volume_path("/shop/db", "/a_b"), "/shop/anon.db_a.b-1ba46871.1");
    }
}
