//! Gives a stack that was translated before its workload policy existed the policy's defaults. A rollback has no files
//! to translate again.

use api::definition::{AppDefinition, Definition, Network, Port};
use model::services::{PUBLISH_LABEL, Publication};

use super::mounts::TIME_ZONE_FILES;
use super::{Options, resources};
use crate::stack::Stack;

/// Changes what the translation does differently under the policy in `options`. What the files ask for explicitly, such
/// as the host's network, stays and is refused.
pub fn adapt_to_policy(stack: &mut Stack, options: &Options) {
    let default_network = stack.name.replace('/', "-");
    let is_of_stack = |name: &str| {
        name.strip_prefix(&default_network).is_some_and(|rest| rest.is_empty() || rest.starts_with('_'))
            || options.shared_networks.values().any(|shared| shared.overlay == name)
    };

    for object in &mut stack.objects {
        let definition = &mut object.definition;
        if let Some(network) = &options.network {
            replace_networks(definition, network, &default_network, is_of_stack);
        }
        if options.limits_are_requests {
            resources::request_limits(definition);
        }
        if options.is_host_forbidden
            && let Some(app) = definition.app_mut()
        {
            remove_local_ports(app);
        }
        if options.are_host_paths_forbidden
            && let Some(container) = definition.container_mut()
            && let Some(volumes) = container.volumes.get_mut()
        {
            volumes.retain(|volume| !TIME_ZONE_FILES.contains(&volume.host_path.as_str()));
        }
    }
}

/// Removes the ports that are published on an address of the host.
fn remove_local_ports(app: &mut AppDefinition) {
    let is_local = |port: &Port| {
        let published = port.label(PUBLISH_LABEL).and_then(Publication::parse);
        published.is_some_and(|published| published.address.is_some())
    };
    if app.port_mappings().iter().any(is_local) {
        app.container.edit().port_mappings.edit().retain(|port| !is_local(port));
        // Marathon also lists a service port for each mapping, and would turn the remaining ones into mappings.
        app.ports.clear();
    }
}

/// Attaches a service to `network` in place of the networks that stacks have created.
fn replace_networks(
    definition: &mut Definition,
    network: &str,
    default_network: &str,
    is_of_stack: impl Fn(&str) -> bool,
) {
    let attachments = definition.networks();
    let is_replaced = |attachment: &Network| {
        let name = attachment.name.as_str();
        name == network || is_of_stack(name)
    };
    if !attachments.iter().any(is_replaced) {
        return;
    }

    // The attachment keeps its labels, which say whether the replicas have stable addresses.
    let find = |name: &str| attachments.iter().find(|attachment| attachment.name.as_str() == name).cloned();
    let former = find(network).or(find(default_network)).unwrap_or_else(|| Network::overlay(network));
    let mut joined = vec![Network { name: network.into(), ..former }];
    joined.extend(attachments.iter().filter(|attachment| !is_replaced(attachment)).cloned());
    if joined == attachments {
        return;
    }

    let port_networks = (joined.len() > 1).then(|| vec![network.to_owned()]);
    match definition {
        Definition::App(app) => {
            app.networks = joined.into();
            for port in app.container.edit().port_mappings.get_mut().into_iter().flatten() {
                port.network_names = port_networks.clone().into();
            }
        }
        Definition::Job(job) => {
            let names: Vec<&str> = joined.iter().map(|attachment| attachment.name.as_str()).collect();
            job.container.edit().set_job_networks("USER", &names);
        }
        Definition::Pod(_) | Definition::Network(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::stack::Kind;
    use crate::translate::tests::Shop;

    fn team(network: &str) -> Options {
        Options {
            network: Some(network.to_owned()),
            limits_are_requests: true,
            is_host_forbidden: true,
            are_host_paths_forbidden: true,
            ..Options::default()
        }
    }

    fn workloads(stack: &Stack) -> Value {
        let workloads = stack.objects.iter().filter(|object| object.kind != Kind::Network);
        workloads.map(|object| object.definition.to_json()).collect()
    }

    #[test]
    fn adapted_stack_equals_its_translation_under_the_policy() {
        let yaml = "services:
  plain: {image: x}
  limited: {image: x, cpus: 2, mem_limit: 1g, ports: ['8080:80', '127.0.0.1:8081:81']}
  reserved: {image: x, mem_reservation: 200m, volumes: ['/etc/localtime:/etc/localtime:ro']}
  fixed: {image: x, ports: ['8082:80'], volumes: ['data:/data'], networks: {lan: {ipv4_address: 172.30.0.9}}}
  host: {image: x, network_mode: host}
  nightly: {image: x, mem_limit: 300m, networks: [lan], x-tepui-schedule: '0 3 * * *'}
volumes: {data: }
networks:
  lan: {ipam: {config: [{subnet: 172.30.0.0/24}]}}
";
        let shop = Shop::with(&[]);
        for options in [team("shop"), team("other")] {
            let before = Options { time_zone_files: true, ..Options::default() };
            let mut stack = shop.translate(yaml, &before).unwrap();
            let expected = workloads(&shop.translate(yaml, &options).unwrap());
            assert_ne!(workloads(&stack), expected);

            // The second round stands for a release that is newer than the policy.
            for _ in 0..2 {
                adapt_to_policy(&mut stack, &options);
                assert_eq!(workloads(&stack), expected);
            }
        }
    }
}
