//! Parses the value of `docker run --device`.

/// A device that a container requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DeviceOption {
    /// The qualified name of a CDI device, such as `vendor.com/fpga=0`.
    Cdi(String),
    /// A device node of the host, or a directory with some.
    Node {
        /// Its path on the host.
        host: String,
        /// Its path in the container.
        container: String,
        /// Letters of `rwm`.
        permissions: String,
    },
}

impl DeviceOption {
    /// The valid forms, for messages.
    pub const EXPECTED: &str = "a device such as /dev/fuse, /dev/sdb:/dev/disk:r or vendor.com/fpga=0";

    /// Parses `HOST[:CONTAINER][:PERMISSIONS]` or `VENDOR/CLASS=NAME`.
    #[must_use]
    pub fn parse(text: &str) -> Option<DeviceOption> {
        let text = text.trim();
        if text.starts_with('/') { DeviceOption::parse_node(text) } else { DeviceOption::parse_cdi(text) }
    }

    fn parse_cdi(text: &str) -> Option<DeviceOption> {
        let (kind, name) = text.split_once('=')?;
        let (vendor, class) = kind.split_once('/')?;
        let is_word = |word: &str| {
            !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "._-:".contains(c))
        };
        let is_valid = is_word(vendor) && is_word(class) && is_word(name);
        is_valid.then(|| DeviceOption::Cdi(text.to_owned()))
    }

    fn parse_node(text: &str) -> Option<DeviceOption> {
        let is_path = |path: &str| {
            path.starts_with('/') && !path.contains('\0') && path.split('/').all(|part| part != "..")
        };
        let (host, container, permissions) = match text.split(':').collect::<Vec<_>>()[..] {
            [host] => (host, host, "rwm"),
            [host, container] if container.starts_with('/') => (host, container, "rwm"),
            [host, permissions] => (host, host, permissions),
            [host, container, permissions] => (host, container, permissions),
            _ => return None,
        };
        let has_permissions = !permissions.is_empty() && permissions.chars().all(|c| "rwm".contains(c));
        (is_path(host) && is_path(container) && has_permissions).then(|| DeviceOption::Node {
            host: host.to_owned(),
            container: container.to_owned(),
            permissions: permissions.to_owned(),
        })
    }

    /// Its path on the host, or its CDI name.
    #[must_use]
    pub fn source(&self) -> &str {
        match self {
            DeviceOption::Cdi(source) | DeviceOption::Node { host: source, .. } => source,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_cdi_names_are_parsed() {
        for (text, container, permissions) in [
            (" /dev/a ", "/dev/a", "rwm"),
            ("/dev/a:r", "/dev/a", "r"),
            ("/dev/a:/dev/b", "/dev/b", "rwm"),
            ("/dev/a:/dev/b:rw", "/dev/b", "rw"),
        ] {
            let expected = DeviceOption::Node {
                host: "/dev/a".into(),
                container: container.into(),
                permissions: permissions.into(),
            };
            assert_eq!(DeviceOption::parse(text), Some(expected), "{text}");
        }
        assert_eq!(DeviceOption::parse("a.com/gpu=0:1"), Some(DeviceOption::Cdi("a.com/gpu=0:1".into())));
        for text in
            ["", "fuse", "gpu=0", "a.com/gpu=", "/dev/a:", "/dev/a:x", "/dev/a:b:r", "/dev/dri/../mem"]
        {
            assert_eq!(DeviceOption::parse(text), None, "{text}");
        }
    }
}
