//! The paths of an entry as they are stored. Does no I/O.

use std::collections::BTreeSet;

use model::volumes::transfers::VolumeRef;
use security::access::Path;

/// Maximum size of all paths of one entry in bytes.
const MAX_BYTES: usize = 8 << 10;

/// Sorts paths and limits their size. The longest ones are replaced by their parents, so a request with many paths stays
/// visible to its team.
pub(super) fn to_stored(paths: &BTreeSet<Path>) -> Vec<String> {
    let mut by_length: BTreeSet<(usize, &str)> =
        paths.iter().map(|path| (path.as_str().len(), path.as_str())).collect();
    let mut bytes: usize = by_length.iter().map(|(length, _)| length).sum();
    while bytes > MAX_BYTES
        && let Some((length, longest)) = by_length.pop_last()
    {
        bytes -= length;
        // The parent of a top-level path keeps its slash.
        let parent = &longest[..longest.rfind('/').unwrap_or_default().max(1)];
        if by_length.insert((parent.len(), parent)) {
            bytes += parent.len();
        }
    }
    let mut stored: Vec<String> = by_length.into_iter().map(|(_, path)| path.to_owned()).collect();
    stored.sort();
    stored
}

/// The path of a named volume, or of a persistent volume's app. Clients choose these names, so one outside the team of
/// the volume's role gives the role's path.
pub fn path_of_volume(role: &str, name: &str) -> Path {
    let role_path = Path::of(role);
    let named = if name.starts_with('/') { Some(name.to_owned()) } else { VolumeRef::app_of(name) };
    named.map(|text| Path::of(&text)).filter(|path| role_path.top_level().covers(path)).unwrap_or(role_path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_paths_are_replaced_by_their_parents() {
        let padding = (0..5000).map(|number| Path::of(&format!("/blog/padding-{number}")));
        let stored = to_stored(&padding.chain([Path::of("/shop/web")]).collect());
        assert!(stored.concat().len() <= MAX_BYTES);
        assert_eq!([stored[0].as_str(), &stored[stored.len() - 1]], ["/blog", "/shop/web"]);
        let teams = (0..5000).map(|number| Path::of(&format!("/team-{number}")));
        assert_eq!(to_stored(&teams.collect())[0], "/");
    }

    #[test]
    fn name_of_a_volume_cannot_leave_the_team_of_its_role() {
        for (name, expected) in [
            ("/shop/data", "/shop/data"),
            ("shop_db#data#1f", "/shop/db"),
            ("blog_db#data#1f", "/shop"),
            ("/blog/data", "/shop"),
            ("data", "/shop"),
        ] {
            assert_eq!(path_of_volume("shop", name).as_str(), expected, "{name}");
        }
    }
}
