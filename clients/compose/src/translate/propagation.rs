//! Translates `bind.propagation`: whether a read-only host path receives what the host mounts below it later.
//!
//! A service with such a path has the label even if its list is empty. By that, agents tell it from the services of earlier
//! releases, which ignored the key and propagated to every path.

use api::definition::{Definition, Volume};
use api::labels::PROPAGATION_LABEL;

use super::behaviours::Behaviour;
use super::mounts::{Builder, Mount, TIME_ZONE_FILES};
use super::service::{Service, texts};
use crate::Node;
use crate::stack::Hazard;

/// Whether a deployed service has the label, or needs none.
pub(super) fn is_applied(deployed: &Definition) -> bool {
    let needs_label = |volume: &Volume| {
        let path = volume.host_path.as_str();
        volume.mode.as_str() == "RO" && path.starts_with('/') && !TIME_ZONE_FILES.contains(&path)
    };
    deployed.label(PROPAGATION_LABEL).is_some() || !deployed.volumes().iter().any(needs_label)
}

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

        if service.has(Behaviour::Propagation) {
            let targets = self.mounts.propagated.get_or_insert_default();
            if is_propagated {
                targets.insert(mount.target.to_owned());
            }
        } else if !is_propagated {
            service.note(
                mount.node,
                "what the host mounts below this path stays writable until the service's next update",
            );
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
    use super::*;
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
            let translate = |options: &Options| {
                Shop::with(&[]).translate(&file, options).unwrap().objects.remove(0).definition
            };
            let mut options = Options { time_zone_files: true, ..Options::default() };
            let current = translate(&options);
            assert_eq!(current.label(PROPAGATION_LABEL), expected, "{volumes}");
            assert!(is_applied(&current), "{volumes}");

            options.lacking.insert("web".to_owned(), [Behaviour::Propagation].into());
            assert_eq!(is_applied(&translate(&options)), expected.is_none(), "{volumes}");
        }
    }
}
