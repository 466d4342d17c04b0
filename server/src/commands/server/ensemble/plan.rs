//! Decides which servers run the ensemble. No I/O.

use std::net::IpAddr;

use cluster::{ClusterView, Ensemble, EnsembleMember, Server, Storage};

/// Number of members. Two would tolerate no failure.
pub(super) const SIZE: usize = 3;

/// The members of the servers' own ensemble; none if there is no such ensemble.
pub(super) fn members(storage: &Storage) -> &[EnsembleMember] {
    match storage.ensemble() {
        Some(Ensemble::Own { members }) => members,
        _ => &[],
    }
}

fn next_id(members: &[EnsembleMember]) -> Option<u8> {
    members.iter().map(|member| member.id).max().unwrap_or(0).checked_add(1)
}

/// Whether the member's server is still in the cluster.
fn is_present(view: &ClusterView, member: &EnsembleMember) -> bool {
    view.servers.iter().any(|server| server.number == member.server)
}

fn member_on(server: &Server, id: u8) -> EnsembleMember {
    EnsembleMember { id, address: server.address, server: server.number }
}

/// The next storage while the state is in the embedded stores; `None` if nothing changes. `external` is the URL in `--zk`.
pub(super) fn growth(view: &ClusterView, external: Option<String>) -> Option<Storage> {
    let from = view.storage.embedded_server()?;
    let planned = members(&view.storage);
    let next_storage = match (external, view.storage.ensemble()) {
        (Some(url), _) => Storage::Moving { from, to: Ensemble::External { url } },
        // `--zk` was removed before the move completed, which cancels it.
        (None, Some(Ensemble::External { .. })) => Storage::Embedded { server: from },
        (None, Some(_)) if planned.iter().all(|member| is_present(view, member)) => return None,
        (None, _) => {
            // New ids have new data directories, so nothing of an abandoned ensemble is used.
            let ids = next_id(planned)?..=u8::MAX;
            let started = view.servers.iter().filter(|server| server.has_started);
            let members: Vec<_> =
                started.zip(ids).map(|(server, id)| member_on(server, id)).take(SIZE).collect();
            (members.len() == SIZE).then_some(Storage::Moving { from, to: Ensemble::Own { members } })?
        }
    };
    (next_storage != view.storage).then_some(next_storage)
}

/// The storage after the next replacement of a member. `live` are the servers that answer, `dead` those that haven't for
/// a while.
pub(super) fn replacement(view: &ClusterView, live: &[IpAddr], dead: &[IpAddr]) -> Option<Storage> {
    let Storage::ZooKeeper { ensemble: Ensemble::Own { members } } = &view.storage else { return None };
    // Clients are bound to positions in the list, so the other members keep theirs.
    let replace = |index: usize, new_member| {
        let mut members = members.clone();
        members[index] = new_member;
        Some(Storage::ZooKeeper { ensemble: Ensemble::Own { members } })
    };
    for (index, member) in members.iter().enumerate() {
        // For ZooKeeper, a new server at the same address is the same member with an empty disk.
        if let Some(server) = view.server(member.address).filter(|server| server.number != member.server) {
            return replace(index, member_on(server, member.id));
        }
    }
    let lost_index =
        members.iter().position(|member| !is_present(view, member) || dead.contains(&member.address))?;
    let is_spare = |server: &&Server| members.iter().all(|member| member.address != server.address);
    let mut spares = view.servers.iter().filter(is_spare);
    let spare = spares.find(|server| server.has_started && live.contains(&server.address))?;
    replace(lost_index, member_on(spare, next_id(members)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(host: u8) -> IpAddr {
        [10, 0, 0, host].into()
    }

    /// Each server's number is the last byte of its address.
    fn view(hosts: &[u8], storage: Storage) -> ClusterView {
        let server = |host: &u8| Server {
            address: ip(*host),
            name: String::new(),
            number: (*host).into(),
            has_started: true,
        };
        let servers = hosts.iter().map(server).collect();
        ClusterView {
            id: "c".to_owned(),
            generation: 1,
            version: 1,
            servers,
            storage,
            last_backup: None,
            former_servers: Vec::new(),
            keys: Default::default(),
            rehearsal: None,
            encryption: Default::default(),
            settings: cluster::Settings::default(),
        }
    }

    fn own_ensemble(ids: [u8; 3], hosts: [u8; 3]) -> Ensemble {
        let member = |(id, host): (u8, u8)| EnsembleMember { id, address: ip(host), server: host.into() };
        Ensemble::Own { members: ids.into_iter().zip(hosts).map(member).collect() }
    }

    fn moving(to: Ensemble) -> Storage {
        Storage::Moving { from: ip(1), to }
    }

    #[test]
    fn third_server_triggers_the_move_to_zookeeper() {
        let embedded = Storage::Embedded { server: ip(1) };
        assert_eq!(growth(&view(&[1, 2], embedded.clone()), None), None);
        let mut three = view(&[1, 2, 3], embedded);
        let first = moving(own_ensemble([1, 2, 3], [1, 2, 3]));
        assert_eq!(growth(&three, None), Some(first.clone()));
        three.servers[2].has_started = false;
        assert_eq!(growth(&three, None), None);

        assert_eq!(growth(&view(&[1, 2, 3, 4], first.clone()), None), None);
        assert_eq!(growth(&view(&[1, 2], first.clone()), None), None);
        assert_eq!(growth(&view(&[1, 2, 4], first), None), Some(moving(own_ensemble([4, 5, 6], [1, 2, 4]))));
    }

    #[test]
    fn zk_url_can_be_corrected_until_migration_finishes() {
        let external = |url: &str| Ensemble::External { url: url.to_owned() };
        let embedded = Storage::Embedded { server: ip(1) };
        let plan = |storage, url: Option<&str>| growth(&view(&[1], storage), url.map(str::to_owned));
        assert_eq!(plan(embedded.clone(), Some("a")), Some(moving(external("a"))));
        assert_eq!(plan(moving(external("a")), Some("a")), None);
        assert_eq!(plan(moving(external("a")), Some("b")), Some(moving(external("b"))));
        assert_eq!(plan(moving(external("a")), None), Some(embedded));
        assert_eq!(plan(Storage::ZooKeeper { ensemble: external("a") }, Some("b")), None);
    }

    #[test]
    fn a_live_spare_replaces_a_removed_or_dead_member() {
        let full = Storage::ZooKeeper { ensemble: own_ensemble([1, 2, 3], [1, 2, 3]) };
        let replaced = Some(Storage::ZooKeeper { ensemble: own_ensemble([4, 2, 3], [4, 2, 3]) });
        let live = [2, 3, 4].map(ip);
        assert_eq!(replacement(&view(&[1, 2, 3, 4], full.clone()), &live, &[]), None);
        assert_eq!(replacement(&view(&[1, 2, 3, 4], full.clone()), &live, &[ip(1)]), replaced);
        assert_eq!(replacement(&view(&[2, 3, 4], full.clone()), &live, &[]), replaced);
        assert_eq!(replacement(&view(&[2, 3, 5], full.clone()), &live, &[]), None);

        let mut same_address = view(&[2, 3, 4, 1], full);
        same_address.servers[3].number = 9;
        let next = replacement(&same_address, &live, &[ip(1)]).unwrap();
        assert_eq!(members(&next)[0], EnsembleMember { id: 1, address: ip(1), server: 9 });
    }
}
