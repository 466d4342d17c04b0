//! Assigns service ports, by which load balancers identify apps. An app that requests none gets a port that no other
//! app has.

use std::collections::BTreeSet;

use routing::labels;

use super::RequestError;
use super::spec::{AssignedPorts, Spec};
use super::state::{Goal, State};

/// The service ports of an app, and those that its labels name instead.
fn ingress_ports(spec: &Spec) -> impl Iterator<Item = u16> {
    let tasks = spec.pod.iter().flat_map(|pod| &pod.containers).map(|container| &container.labels);
    let labelled = tasks.chain([&spec.labels]).filter(|labels| labels::has_any(labels));
    let label_ports =
        labelled.flat_map(|labels| labels::read(labels, "*").tcp).map(|exposure| exposure.listen);
    spec.service_ports().chain(label_ports)
}

impl State {
    /// Replaces service ports of 0, at first by those that the app had before, so that sending the same definition
    /// again changes nothing. `assigned` collects the ports that the same change has given out.
    pub(super) fn assign_service_ports(
        &mut self,
        spec: &mut Spec,
        current: Option<&Spec>,
        assigned: &mut BTreeSet<u16>,
    ) -> Result<(), RequestError> {
        let requested: BTreeSet<u16> = spec.service_ports().collect();
        let range = self.settings.service_ports.clone();
        let previous_ports = current.into_iter().flat_map(Spec::service_ports);
        let mut previous_ports =
            previous_ports.filter(|port| range.contains(port) && !requested.contains(port));
        // Neither a rollback nor a client that sends an app back as it has read it numbers the ports.
        let earlier = current.into_iter().chain([&*spec]).flat_map(|spec| &spec.assigned_ports.0);
        let mut chosen: BTreeSet<u16> = earlier.copied().filter(|port| requested.contains(port)).collect();
        for port in spec.service_ports_mut().filter(|port| **port == 0) {
            *port = match previous_ports.next() {
                Some(port) => port,
                None => self.free_service_port(&requested, assigned).ok_or(RequestError::NoServicePort)?,
            };
            assigned.insert(*port);
            chosen.insert(*port);
        }
        spec.assigned_ports = AssignedPorts(chosen);
        Ok(())
    }

    /// The next free port after the last one, so that a freed port doesn't soon belong to another app.
    fn free_service_port(&mut self, requested: &BTreeSet<u16>, assigned: &BTreeSet<u16>) -> Option<u16> {
        let range = self.settings.service_ports.clone();
        let last = self.last_service_port;
        let order = (last.saturating_add(1)..=*range.end()).chain(*range.start()..=last);
        let is_free = |port: &u16| {
            !self.service_ports.contains_key(port) && !requested.contains(port) && !assigned.contains(port)
        };
        let port = order.filter(|port| range.contains(port)).find(is_free)?;
        self.last_service_port = port;
        Some(port)
    }

    /// Updates the count of used service ports when an app's desired goal changes.
    pub(super) fn count_service_ports(&mut self, previous: Option<&Goal>, next: Option<&Goal>) {
        for port in next.into_iter().flat_map(|goal| ingress_ports(&goal.spec)) {
            *self.service_ports.entry(port).or_default() += 1;
        }
        for port in previous.into_iter().flat_map(|goal| ingress_ports(&goal.spec)) {
            if let Some(count) = self.service_ports.get_mut(&port) {
                *count -= 1;
                if *count == 0 {
                    self.service_ports.remove(&port);
                }
            }
        }
    }
}
