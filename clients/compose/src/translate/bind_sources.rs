//! The host paths that Docker treats differently from a plain bind mount: the device of a volume with `o: bind`, and a
//! source with `create_host_path: false`.

use super::mounts::{Builder, Mount};
use crate::Node;

fn is_device(mount: &Node) -> bool {
    mount.text("type") == Some("volume")
}

/// Whether Docker refuses to start a container while the source of this bind mount is missing.
fn must_exist(mount: &Node) -> bool {
    is_device(mount) || mount.find(&["bind", "create_host_path"]).and_then(Node::as_bool) == Some(false)
}

impl Builder<'_> {
    /// Tells the agent what to do about the source of a host path.
    pub fn add_source_rules(&mut self, mount: Mount<'_>) {
        let Mount { node, target, .. } = mount;
        if !must_exist(node) {
            return;
        }

        self.mounts.existing.insert(target.to_owned());
        let is_copied = node
            .get("volume")
            .is_none_or(|options| !options.flag("nocopy") && options.get("subpath").is_none());
        if is_device(node) && mount.is_writable && is_copied {
            self.mounts.filled.insert(target.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use api::definition::Definition;
    use api::labels::EXISTING_PATHS_LABEL;

    use crate::translate::Options;
    use crate::translate::tests::Shop;

    const PROJECT: &str = "
services:
  web:
    image: nginx
    volumes:
      - /mnt/plain:/plain
      - {type: bind, source: /mnt/long, target: /long}
      - {type: bind, source: /mnt/strict, target: /strict, bind: {create_host_path: false}}
      - disk:/disk
      - disk:/nocopy:nocopy
      - disk:/ro:ro
volumes:
  disk: {driver_opts: {type: none, o: bind, device: /mnt/disk}}
";

    fn translate() -> Definition {
        Shop::with(&[]).translate(PROJECT, &Options::default()).unwrap().objects.remove(0).definition
    }

    #[test]
    fn only_devices_and_sources_that_forbid_it_are_never_created() {
        let definition = translate();
        assert_eq!(definition.label(EXISTING_PATHS_LABEL), Some(r#"["/disk","/nocopy","/ro","/strict"]"#));
    }

    #[test]
    fn only_a_writable_device_without_nocopy_is_filled() {
        let definition = translate();
        assert_eq!(definition.label(api::labels::FILLED_PATHS_LABEL), Some(r#"["/disk"]"#));
    }
}
