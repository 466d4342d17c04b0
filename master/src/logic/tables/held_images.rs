//! The images that an agent holds, by name. They only guide placement, so a wrong entry costs one download.
//!
//! Each agent's row has hashes of the names, and readers search the rows of a view. An index would cost the event loop
//! 200 insertions for each agent after a failover.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

/// The hash of an image's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ImageHash(u64);

impl ImageHash {
    /// Hashes a name as a task has it, or as an agent reports it.
    pub fn of(name: &str) -> ImageHash {
        let mut hasher = DefaultHasher::new();
        short_name(name).hash(&mut hasher);
        ImageHash(hasher.finish())
    }
}

/// The images of one agent, sorted.
#[derive(Clone, Debug, Default)]
pub struct HeldImages(Arc<[ImageHash]>);

impl HeldImages {
    /// Reads an agent's report.
    pub fn new(names: &[String]) -> HeldImages {
        let names = names.iter().take(wire::link::MAX_HELD_IMAGES);
        let mut hashes: Vec<ImageHash> = names.map(|name| ImageHash::of(name)).collect();
        hashes.sort_unstable();
        HeldImages(hashes.into())
    }

    /// Whether the agent has an image of this name.
    pub fn contains(&self, image: ImageHash) -> bool {
        self.0.binary_search(&image).is_ok()
    }
}

/// A name without its registry, since each agent's `--docker_registry` decides that of a short name.
fn short_name(name: &str) -> String {
    // As in Docker, the first segment is a registry if it has a dot or a port, or is `localhost`.
    let rest = match name.split_once('/') {
        Some((first, rest)) if first.contains(['.', ':']) || first == "localhost" => rest,
        _ => name,
    };
    let tag = if rest.contains(':') { "" } else { ":latest" };
    format!("{}{tag}", rest.strip_prefix("library/").unwrap_or(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_names_match_the_names_that_agents_report() {
        for (name, reported) in [
            ("alpine", "registry-1.docker.io/library/alpine:latest"),
            ("docker.io/alpine:3", "registry-1.docker.io/library/alpine:3"),
            ("db", "10.0.0.9:5000/db:latest"),
            ("shop/web:v2", "registry-1.docker.io/shop/web:v2"),
            ("Registry.example:5000/web", "registry.example:5000/web:latest"),
            ("localhost/web@sha256:12", "localhost/web@sha256:12"),
        ] {
            let held = HeldImages::new(&["other:1".to_owned(), reported.to_owned()]);
            assert!(held.contains(ImageHash::of(name)), "{name}");
            assert!(!held.contains(ImageHash::of("alpine:4")));
        }
    }
}
