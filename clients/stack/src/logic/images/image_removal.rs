//! Decides what `compose down --rmi` removes. The builds on the servers and the [kept images](super::kept_images) play
//! the part of Docker's local images. Agents collect their own copies.

use std::collections::BTreeSet;

use compose::Project;
use compose::translate::ids;
use model::cluster_images::HOST;

use super::kept_images::PinnedNames;

/// The value of `--rmi`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ImageScope {
    /// The builds of services without `image`.
    Local,
    All,
}

#[derive(Debug, Default)]
pub struct ImageRemoval {
    /// The apps and jobs whose images the stack's record forgets.
    pub forgotten: BTreeSet<String>,
    /// The repositories and digests on the servers.
    pub builds: BTreeSet<(String, String)>,
}

impl ImageRemoval {
    /// `images` are the last ones of the removed services.
    pub fn plan(
        scope: ImageScope,
        stack: &str,
        project: Option<&Project>,
        images: PinnedNames,
    ) -> ImageRemoval {
        let services = project.into_iter().flat_map(|project| &project.services);
        let with_image: BTreeSet<String> = services
            .filter(|(_, node)| node.text("image").is_some())
            .flat_map(|(name, _)| ids(stack, name))
            .collect();

        let mut removal = ImageRemoval::default();
        for (id, image) in images {
            let build = parse_build(stack, &image);
            if scope == ImageScope::All || (build.is_some() && !with_image.contains(&id)) {
                removal.builds.extend(build);
                removal.forgotten.insert(id);
            }
        }
        removal
    }
}

/// Builds are deployed by their digest alone. An image with a tag was pushed by a user, and may be the only copy.
fn parse_build(stack: &str, image: &str) -> Option<(String, String)> {
    let (service, digest) = image.strip_prefix(&format!("{HOST}/{stack}/"))?.split_once('@')?;
    (!service.contains([':', '/'])).then(|| (format!("{stack}/{service}"), digest.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_builds_of_the_stack_itself_are_deleted() {
        let named = compose::parse("named", b"{image: named, build: .}").unwrap().remove(0);
        let project = Project { services: [("named".to_owned(), named)].into(), ..Project::default() };
        let images = [
            ("/shop/web", "tepui.internal/shop/web@a"),
            ("/shop/named", "tepui.internal/shop/named@b"),
            ("/shop/pushed", "tepui.internal/shop/pushed:1@c"),
            ("/shop/borrowed", "tepui.internal/shop/prod/web@d"),
            ("/shop/db", "postgres:17@e"),
        ]
        .map(|(id, image)| (id.to_owned(), image.to_owned()));

        for (scope, digests, forgotten) in [(ImageScope::Local, "a", 1), (ImageScope::All, "ba", 5)] {
            let removal = ImageRemoval::plan(scope, "shop", Some(&project), images.clone().into());
            assert_eq!(removal.builds.into_iter().map(|(_, digest)| digest).collect::<String>(), digests);
            assert_eq!(removal.forgotten.len(), forgotten);
        }
    }
}
