//! `--in_place`: the paths of the project are host paths, and all services that mount one run on that host.

use std::fmt;
use std::path::{Path, PathBuf};

use super::definition::Workload;
use super::mount_spelling::Bind;
use super::service::{Service, quoted};
use crate::Node;
use crate::files::clean;

/// Where a project's own files are mounted from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InPlace {
    /// The agent's host name.
    pub host: String,
    /// The project's directory there, without symlinks.
    pub directory: String,
}

impl fmt::Display for InPlace {
    /// This is also the value of [`api::labels::IN_PLACE_LABEL`].
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.directory, self.host)
    }
}

/// The host path of a mount that is in place. It is the same through whichever symlink the project was reached.
pub(super) fn host_path(service: &Service<'_>, bind: &Bind<'_>) -> Option<PathBuf> {
    let directory = Path::new(&service.context.options.mounts.in_place.as_ref()?.directory);
    let path = match &bind.name {
        Some(name) if name.starts_with("./") => clean(&directory.join(name)),
        Some(_) => bind.path.clone(),
        None if directory.parent().is_some() && bind.path.starts_with(directory) => bind.path.clone(),
        None => return None,
    };

    // Docker: any other missing source becomes a directory of root. Agents do the same.
    let must_exist = bind.node.find(&["bind", "create_host_path"]).and_then(Node::as_bool) == Some(false);
    if must_exist && bind.path.try_exists().is_ok_and(|exists| !exists) {
        service.refuse(bind.node, &format!("{} doesn't exist", quoted(&bind.host_path())));
    }
    Some(path)
}

/// Constrains a service that mounts something in place. Placement sets would leave out readers with several replicas.
pub(super) fn pin(workload: &mut Workload<'_>) {
    let Some(place) = &workload.service.context.options.mounts.in_place else { return };
    let pin = ["hostname", "IS", place.host.as_str()].map(str::to_owned).to_vec();
    if !workload.mounts.in_place.is_empty() && !workload.constraints.contains(&pin) {
        workload.constraints.push(pin);
    }
}

#[cfg(test)]
mod tests {
    use api::labels::PROJECT_PATHS_LABEL;
    use model::stacks::MountPlace;

    use super::*;
    use crate::stack::Stack;
    use crate::translate::Options;
    use crate::translate::tests::{Shop, web};

    fn translate(keys: &str) -> Stack {
        let mut options = Options::default();
        options.mounts.in_place = Some(InPlace { host: "a1".to_owned(), directory: "/srv/shop".to_owned() });
        Shop::with(&[("conf/a", "1"), ("app.ini", "2")]).translate(&web(keys), &options).unwrap()
    }

    #[test]
    fn paths_of_the_project_are_host_paths_and_nothing_is_copied() {
        let stack =
            translate("volumes: ['./conf:/a:ro', './app.ini:/b', './new/:/c', '.:/d', '/mnt/none:/e']");
        let definition = &stack.objects[0].definition;
        let paths = Vec::from_iter(definition.host_paths().map(|(path, _)| path));
        assert_eq!(paths, ["/srv/shop/conf", "/srv/shop/app.ini", "/srv/shop/new", "/srv/shop", "/mnt/none"]);
        assert_eq!(definition.label(PROJECT_PATHS_LABEL), Some(r#"["/a","/b","/c","/d"]"#));
        assert!(stack.secrets.is_empty() && stack.volumes.is_empty());

        let places = Vec::from_iter(stack.mounts.unwrap().into_iter().map(|mount| mount.place));
        assert_eq!(places, vec![MountPlace::Host; 4]);
    }

    #[test]
    fn removal_reads_no_source() {
        let shop = Shop::with(&[("data/rows", "1")]);
        let yaml = web(
            "volumes: ['./data:/a', {type: bind, source: ./gone, target: /b, bind: {create_host_path: false}}]",
        );
        let mut options = Options::default();
        assert!(shop.translate(&yaml, &options).is_err());

        options.is_for_removal = true;
        let stack = shop.translate(&yaml, &options).unwrap();
        assert!(stack.secrets.is_empty() && stack.volumes.keys().any(|path| path.ends_with("/bind.data")));

        options.mounts.in_place = Some(InPlace { host: "a1".to_owned(), directory: "/srv/shop".to_owned() });
        shop.translate(&yaml, &options).unwrap();
    }

    #[test]
    fn all_users_are_pinned_and_no_other_service() {
        for keys in [
            "scale: 3",
            "deploy: {mode: global}",
            "deploy: {mode: replicated-job}",
            "x-tepui-schedule: '@daily'",
        ] {
            let user = translate(&format!("{keys}, volumes: ['./conf:/conf:ro']"));
            assert_eq!(user.objects[0].definition.pinned_host(), Some("a1"), "{keys}");
            assert_eq!(translate(keys).objects[0].definition.pinned_host(), None, "{keys}");
        }
    }
}
