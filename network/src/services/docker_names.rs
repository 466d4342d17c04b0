//! Recognizes the names that Docker derives from a project's: `shop-web-1` for a container, and `shop_default` for a
//! network. Does no I/O.

use wire::link::ServiceInstance;

use super::member::Member;

/// A stack has dashes where its project has underscores. Compose 1 also wrote `shop_web_1`.
fn normalize(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

/// A name of the form `PROJECT-SERVICE-NUMBER`.
pub(super) struct ContainerName {
    stem: String,
    pub number: u32,
}

impl ContainerName {
    pub(super) fn parse(name: &str) -> Option<ContainerName> {
        let (stem, number) = name.rsplit_once(['-', '_'])?;
        let number = number.parse::<u32>().ok().filter(|number| *number > 0)?;
        Some(ContainerName { stem: normalize(stem), number })
    }

    /// Whether it has the project and the service of an instance. A team's path is no part of the project's name.
    pub(super) fn has_service_of(&self, instance: &ServiceInstance) -> bool {
        let project = instance.stack.rsplit('/').next().unwrap_or_default();
        let service = self.stem.strip_prefix(project).and_then(|rest| rest.strip_prefix('-'));
        service.is_some_and(|service| instance.names.iter().any(|name| name == service))
    }
}

/// The ways to read a name as `NAME.NETWORK`, with a Compose network of the container.
pub(super) fn split_network<'a>(member: &'a Member, name: &'a str) -> Vec<(&'a str, &'a str)> {
    let team_prefix =
        member.stack.rsplit_once('/').map(|(path, _)| path.replace('/', "-") + "-").unwrap_or_default();
    let normalized = normalize(name);

    let networks = member.separation.iter().flat_map(|separation| separation.networks.names());
    let split = |network: &'a str| {
        let suffix = normalize(network.strip_prefix(&team_prefix).unwrap_or(network));
        let length = normalized.strip_suffix(&suffix)?.strip_suffix('.')?.len();
        Some((&name[..length], network))
    };
    networks.filter_map(split).collect()
}
