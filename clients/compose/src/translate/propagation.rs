//! Translates `bind.propagation`: whether a read-only host path receives what the host mounts below it later.
//!
//! A service with such a path has the label even if its list is empty. Without the label, agents propagate to every path.

use super::mounts::{Builder, Mount};
use super::service::{Service, texts};
use crate::Node;
use crate::stack::Hazard;

/// The mount's `propagation`, unless it is Docker's default.
fn requested(mount: Mount<'_>) -> Option<&Node> {
    let node = mount.node.find(&["bind", "propagation"])?;
    if matches!(node.as_str()?, "" | "private" | "rprivate") { None } else { Some(node) }
}

fn may_mount(service: &Service<'_>) -> bool {
    let allows_mounts =
        |name: &str| matches!(name.to_ascii_uppercase().trim_start_matches("CAP_"), "SYS_ADMIN" | "ALL");
    service.node.flag("privileged") || texts(service.node, "cap_add").any(|(name, _)| allows_mounts(name))
}

impl Builder<'_> {
    /// Applies the `propagation` of a host path. A writable one always receives the host's mounts.
    pub fn add_propagation(&mut self, mount: Mount<'_>) {
        let service = self.service;
        let mut is_propagated = false;
        if let Some(node) = requested(mount) {
            match node.as_str().unwrap_or_default() {
                "slave" | "rslave" => is_propagated = true,
                "shared" | "rshared" => {
                    if mount.is_writable && may_mount(service) {
                        let message =
                            "this propagation acts as rslave: a container's mounts never reach the host";
                        let advice = "others would write to the directory below them; mount on the host instead, and use rslave";
                        service.warn(node, message);
                        service.mark(node, message, Hazard::ignored("propagation", advice));
                    }
                    is_propagated = true;
                }
                _ => service
                    .warn(node, "this propagation is unknown and has no effect; use rprivate or rslave"),
            }
        }
        if mount.is_writable {
            return;
        }

        let targets = self.mounts.propagated.get_or_insert_default();
        if is_propagated {
            targets.insert(mount.target.to_owned());
        }
    }

    /// Warns about the `propagation` of a path of the project.
    pub fn ignore_propagation(&self, mount: Mount<'_>) {
        if let Some(node) = requested(mount) {
            self.service
                .warn(node, "propagation has no effect, since the container gets a copy of this path");
        }
    }
}

#[cfg(test)]
mod tests {
    use api::labels::PROPAGATION_LABEL;

    use crate::translate::Options;
    use crate::translate::tests::{Shop, web};

    #[test]
    fn only_services_with_a_read_only_host_path_have_the_label() {
        for (volumes, expected) in [
            ("'/srv:/a'", None),
            ("'/srv:/a:rslave'", None),
            ("'/etc/localtime:/etc/localtime:ro'", None),
            ("'/srv:/a:ro'", Some("[]")),
            ("'/srv:/a:ro,rprivate', '/:/b:ro,rslave', '/mnt:/c:ro,shared'", Some(r#"["/b","/c"]"#)),
        ] {
            let file = web(&format!("volumes: [{volumes}]"));
            let options = Options { time_zone_files: true, ..Options::default() };
            let stack = Shop::with(&[]).translate(&file, &options).unwrap();
            assert_eq!(stack.objects[0].definition.label(PROPAGATION_LABEL), expected, "{volumes}");
        }
    }
}
