//! Tests of the instances of services that agents get.

use model::services::PUBLISH_LABEL;

use super::*;

/// A task that maps port 31001, and publishes this port of its host.
fn publishing(id: &str, host_port: u32) -> v1::Task {
    let mut task = task("marathon", id, host_port, "3000");
    let port = &mut task.discovery.as_mut().unwrap().ports.as_mut().unwrap().ports[0];
    PUBLISH_LABEL.clone_into(&mut port.labels.as_mut().unwrap().labels[0].key);
    let port_mappings = vec![PortMapping { host_port: 31_001, container_port: 80, protocol: None }];
    let network_infos = vec![v1::NetworkInfo { port_mappings, ..Default::default() }];
    v1::Task { container: Some(Box::new(v1::ContainerInfo { network_infos, ..Default::default() })), ..task }
}

#[test]
fn new_leader_removes_no_instance_until_it_has_recovered() {
    let mut cluster = Cluster::new(2);
    cluster.fail_over();
    cluster.report(101, &[publishing("own", 31_001), publishing("unmapped", 22)]);
    let needs = Box::<link::NetworkNeeds>::default();
    cluster.step(Event::NetworkNeeds { link: LinkId(101), needs });
    let first = cluster.services.pop().unwrap();
    assert!(!first.replaces);
    assert_eq!(first.instances.iter().map(|instance| instance.ports.len()).collect::<Vec<_>>(), [1, 0]);
    cluster.status(101, "own", TaskFinished, None);
    assert_eq!(cluster.services.pop().unwrap().removed, ["marathon/own"]);
    cluster.pass(RECOVERY_PAUSE);
    let last = cluster.services.pop().unwrap();
    assert!(last.replaces && last.instances.len() == 1);
}
