//! An app's instances, and load balancing between them.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use discovery::TaskKey;
use model::networks::clients::StandIn;

use super::load::UpstreamLoad;
use super::outcomes::InstanceFailures;
use super::waiting::{AppOutages, PortProbe};
use crate::proxy::Origin;

/// Maximum number of instances that a request is tried on.
const MAX_ATTEMPTS: usize = 3;

/// An address of a task that gets requests.
#[derive(Debug)]
pub(super) struct Instance {
    pub(super) task: TaskKey,
    pub(super) outages: Arc<AppOutages>,
    pub(super) address: SocketAddr,
    /// Value of the sticky-session cookie for this instance.
    pub(super) cookie: String,
    pub(super) load: Arc<UpstreamLoad>,
    pub(super) failures: InstanceFailures,
    pub(super) probe: PortProbe,
    /// Whether it is a stand-in that takes only GET and HEAD.
    pub(super) is_read_only: bool,
    /// Whether it runs on the gateway's host.
    is_local: OnceLock<bool>,
}

impl Instance {
    #[must_use]
    pub(super) fn with_read_only(self, is_read_only: bool) -> Instance {
        Instance { is_read_only, ..self }
    }

    pub(super) fn new(task: &TaskKey, address: SocketAddr, outages: Arc<AppOutages>) -> Instance {
        let id = format!("{} {} {address}", task.0.as_str(), task.1.as_str());
        let hash = ring::digest::digest(&ring::digest::SHA256, id.as_bytes());
        let cookie = hex::encode(&hash.as_ref()[..8]);
        Instance {
            task: task.clone(),
            outages,
            address,
            cookie,
            load: Arc::default(),
            failures: InstanceFailures::default(),
            probe: PortProbe::default(),
            is_read_only: false,
            is_local: OnceLock::new(),
        }
    }

    /// How a public client of a default route appears to this instance.
    pub(super) fn origin(&self, public_client: IpAddr, stand_in: StandIn) -> Origin {
        let is_local = *self.is_local.get_or_init(|| serving::address::is_own(self.address.ip()));
        Origin::new(public_client, is_local, stand_in)
    }
}

/// The instances that may get new requests: running, not unhealthy and not being killed.
#[derive(Debug, Default)]
pub(super) struct Instances {
    all: Vec<Arc<Instance>>,
    /// Round-robin counter for instances with equal load.
    turn: AtomicUsize,
}

impl Instances {
    pub(super) fn new(all: Vec<Arc<Instance>>) -> Instances {
        Instances { all, turn: AtomicUsize::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn cookies(&self) -> impl Iterator<Item = &str> {
        self.all.iter().map(|instance| instance.cookie.as_str())
    }

    pub(super) fn at(&self, address: SocketAddr) -> Option<&Arc<Instance>> {
        self.all.iter().find(|instance| instance.address == address)
    }

    /// The cookie of the instance at an address.
    pub(super) fn cookie_at(&self, address: SocketAddr) -> Option<&str> {
        self.at(address).map(|instance| instance.cookie.as_str())
    }

    /// Picks the instances for a TCP connection, which can't wait for a successor.
    pub(super) fn choose<'c>(&self, cookies: impl Iterator<Item = &'c str>) -> Vec<&Arc<Instance>> {
        self.choose_among(cookies, |instance| !instance.is_read_only)
    }

    /// Picks the instances for a request.
    pub(super) fn choose_open<'c>(
        &self,
        cookies: impl Iterator<Item = &'c str>,
        is_read: bool,
    ) -> Vec<&Arc<Instance>> {
        self.choose_among(cookies, |instance| {
            !instance.load.is_closed() && (is_read || !instance.is_read_only)
        })
    }

    /// The usable instances in the order in which to try them: the one in a sticky cookie, then stand-ins for reads, then by
    /// fewest open requests, and those with a recent connection failure last.
    fn choose_among<'c>(
        &self,
        mut cookies: impl Iterator<Item = &'c str>,
        is_usable: impl Fn(&Instance) -> bool,
    ) -> Vec<&Arc<Instance>> {
        let count = MAX_ATTEMPTS.min(self.all.len());
        let mut chosen = Vec::with_capacity(count);
        chosen.extend(cookies.find_map(|cookie| {
            let instance = self.all.iter().find(|instance| instance.cookie == cookie)?;
            (is_usable(instance) && !instance.load.has_failed()).then_some(instance)
        }));

        // Each request starts its search at another instance, so those with equal load take turns.
        let turn = if count > 1 { self.turn.fetch_add(1, Ordering::Relaxed) % self.all.len() } else { 0 };
        let (head, tail) = self.all.split_at(turn);
        while chosen.len() < count {
            let is_new = |instance: &Arc<Instance>| !chosen.iter().any(|other| Arc::ptr_eq(other, instance));
            let candidates = tail.iter().chain(head).filter(|other| is_usable(other) && is_new(other));
            let best = candidates.min_by_key(|other| {
                (other.load.has_failed(), !other.is_read_only, other.load.open_requests())
            });
            let Some(best) = best else { break };
            chosen.push(best);
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use std::iter::empty;

    use super::*;

    fn instances(count: u16) -> Instances {
        let instance = |number: u16| {
            let task = ("F".into(), number.to_string().as_str().into());
            Arc::new(Instance::new(&task, ([10, 0, 0, 1], number).into(), Arc::default()))
        };
        Instances::new((1..=count).map(instance).collect())
    }

    fn ports(chosen: &[&Arc<Instance>]) -> Vec<u16> {
        chosen.iter().map(|instance| instance.address.port()).collect()
    }

    #[test]
    fn idle_instances_are_picked_round_robin() {
        let all = instances(4);
        let firsts: Vec<u16> = (0..5).map(|_| ports(&all.choose(empty()))[0]).collect();
        assert_eq!(firsts, [1, 2, 3, 4, 1]);
        assert_eq!(ports(&all.choose(empty())), [2, 3, 4]);
        assert!(instances(0).choose(empty()).is_empty());
        assert_eq!(ports(&instances(1).choose(empty())), [1]);
    }

    #[test]
    fn instance_with_the_fewest_open_requests_is_picked() {
        let all = instances(3);
        let _open = [all.all[0].load.begin(), all.all[0].load.begin(), all.all[1].load.begin()];
        for _ in 0..3 {
            assert_eq!(ports(&all.choose(empty())), [3, 2, 1]);
        }
        all.all[2].load.connection_failed();
        assert_eq!(ports(&all.choose(empty())), [2, 1, 3]);
    }

    #[test]
    fn sticky_clients_return_to_their_instance() {
        let all = instances(3);
        let cookie = all.all[1].cookie.clone();
        for _ in 0..3 {
            let chosen = all.choose(["gone", cookie.as_str()].into_iter());
            assert_eq!((ports(&chosen)[0], chosen.len()), (2, 3));
        }
        all.all[1].load.connection_failed();
        assert_ne!(ports(&all.choose([cookie.as_str()].into_iter()))[0], 2);
    }
}
