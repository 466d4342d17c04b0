//! The parameter `network-of`: a container without a network of its own runs in that of an app's task on its agent.
//!
//! It goes with `network=none`, and isn't a label, so that a daemon that doesn't know it refuses the task.

use std::fmt;

use wire::v1;

use super::option_name;

const HEALTHY_SUFFIX: &str = ":healthy";

/// The app whose network namespace a container joins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NetworkOwner {
    /// The app's path.
    pub app: String,
    /// Whether the container starts only while that app's task is healthy.
    pub awaits_health: bool,
}

impl NetworkOwner {
    /// The name of the parameter.
    pub const PARAMETER: &str = "network-of";

    /// Parses `/shop/vpn` or `/shop/vpn:healthy`.
    pub fn parse(text: &str) -> Option<NetworkOwner> {
        let text = text.trim();
        let app = text.strip_suffix(HEALTHY_SUFFIX).unwrap_or(text);
        let is_name = |segment: &str| {
            segment.starts_with(|c: char| c.is_ascii_alphanumeric())
                && segment.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        };
        let is_valid = app.strip_prefix('/')?.split('/').all(is_name);
        is_valid.then(|| NetworkOwner { app: app.to_owned(), awaits_health: app != text })
    }

    /// The owner that Docker parameters name. The last one counts.
    pub fn find<'a>(parameters: impl IntoIterator<Item = (&'a str, &'a str)>) -> Option<NetworkOwner> {
        let given = parameters.into_iter().filter(|(key, _)| option_name(key) == Self::PARAMETER);
        NetworkOwner::parse(given.last()?.1)
    }

    /// The owner that a container's parameters name.
    pub fn of(container: Option<&v1::ContainerInfo>) -> Option<NetworkOwner> {
        let parameters = container?.docker.as_ref()?.parameters.iter();
        NetworkOwner::find(parameters.map(|parameter| (parameter.key.as_str(), parameter.value.as_str())))
    }
}

impl fmt::Display for NetworkOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.app, if self.awaits_health { HEALTHY_SUFFIX } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_absolute_path_names_an_owner() {
        for text in ["/shop/vpn", "/shop/eu/vpn.1:healthy"] {
            assert_eq!(NetworkOwner::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "/", "vpn", "/shop//vpn", "/shop/../blog/vpn", "/shop/vpn/", "/shop/vpn:up"] {
            assert_eq!(NetworkOwner::parse(text), None, "{text}");
        }

        let owner = NetworkOwner::find([("network-of", "/a/b"), ("--Network-Of", " /a/c:healthy")]);
        assert_eq!(owner, Some(NetworkOwner { app: "/a/c".to_owned(), awaits_health: true }));
    }
}
