//! Keeps an instance from starting on data that a stopping instance of another app may still write to.
//!
//! A deletion is over once its instances are stopped or lost, so the successor of a renamed database is deployed while the
//! old one may still run on a lost agent. When that agent returns, the successor waits until the old instance has
//! terminated. Named volumes and host paths belong to one agent, so other agents are not affected.
//!
//! Apps that share data on purpose don't wait for each other: each instance records its *peers*, the apps that have run
//! beside it on the same data. An app that was deleted and created again is a new one, also for its own old instances.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::{InstanceId, PathId};
use model::replicas::mounted_volume;
use model::volumes::Terms;
use model::{AgentId, CowMap};

use super::spec::SharedSpec;
use super::state::{ConfigId, InstanceState, State, View};

/// The instances with writable volumes or host paths, by agent.
pub(super) type Writers = CowMap<AgentId, BTreeSet<InstanceId>>;

impl View {
    /// A stopping instance on an agent whose termination an app's next instance must await there.
    pub(super) fn awaited_writer(
        &self,
        app: &PathId,
        spec: &SharedSpec,
        agent: &AgentId,
    ) -> Option<(&InstanceId, &Arc<InstanceState>)> {
        self.writers_on(agent).find(|(id, instance)| {
            let record = &instance.record;
            let known_config = if id.app == *app { Some(&record.config) } else { record.peers.get(app) };
            record.is_stopping()
                && !known_config.is_some_and(|config| self.has_config(app, *config))
                && self.shares_data(app, spec, id, instance)
        })
    }

    fn writers_on<'a>(
        &'a self,
        agent: &AgentId,
    ) -> impl Iterator<Item = (&'a InstanceId, &'a Arc<InstanceState>)> + use<'a> {
        let ids = self.writers.get(agent).into_iter().flat_map(|ids| ids.iter());
        ids.filter_map(|id| Some((id, self.instances.get(id)?)))
    }

    /// Whether a config is one of an app's, and not of an earlier app with that path.
    fn has_config(&self, app: &PathId, config: ConfigId) -> bool {
        self.apps.get(app).is_some_and(|app| app.record.versions.iter().any(|past| past.config == config))
    }

    /// Whether a definition writes to a volume of an instance, or to a host path that contains or is in one of its own.
    fn shares_data(
        &self,
        app: &PathId,
        spec: &SharedSpec,
        id: &InstanceId,
        instance: &InstanceState,
    ) -> bool {
        let other_paths = &instance.spec.written_data().host_paths;
        let mut paths = spec.written_data().host_paths.iter();
        if paths
            .any(|path| other_paths.iter().any(|other| path.starts_with(other) || other.starts_with(path)))
        {
            return true;
        }

        // The next instance may have any number, so it is assumed to have the same.
        let replica = instance.record.replica.unwrap_or(1);
        !self.written_volumes(app, spec, replica).is_disjoint(&self.written_volumes(
            &id.app,
            &instance.spec,
            replica,
        ))
    }

    fn written_volumes(&self, app: &PathId, spec: &SharedSpec, replica: u32) -> BTreeSet<String> {
        let role = self.settings.role_of(spec);
        let volumes = &spec.written_data().volumes;
        let demand = self.volumes.known.map.demand(app.as_str(), role, volumes, Terms::default());
        demand.mounts.keys().map(|path| mounted_volume(path, app.as_str(), replica)).collect()
    }

    /// The other apps' instances that write to the data of an instance, with their configs.
    fn find_peers(&self, id: &InstanceId, instance: &InstanceState) -> Vec<(InstanceId, ConfigId)> {
        let peers = self.writers_on(&instance.record.agent.id).filter(|(other_id, other)| {
            other_id.app != id.app && self.shares_data(&id.app, &instance.spec, other_id, other)
        });
        peers.map(|(other_id, other)| (other_id.clone(), other.record.config)).collect()
    }
}

impl State {
    /// Whether an app's next instance can't start on an agent yet.
    pub(super) fn awaits_writer(&self, app: &PathId, spec: &SharedSpec, agent: &AgentId) -> bool {
        !spec.written_data().is_empty() && self.view().awaited_writer(app, spec, agent).is_some()
    }

    pub(super) fn add_writer(&mut self, id: &InstanceId, instance: &InstanceState) {
        if instance.spec.written_data().is_empty() {
            return;
        }

        let agent = &instance.record.agent.id;
        match self.writers.get_mut(agent) {
            Some(ids) => drop(ids.insert(id.clone())),
            None => drop(self.writers.insert(agent.clone(), BTreeSet::from([id.clone()]))),
        }
    }

    /// Forgets an instance that has terminated.
    pub(super) fn remove_writer(&mut self, id: &InstanceId, instance: &InstanceState) {
        if instance.spec.written_data().is_empty() {
            return;
        }

        let agent = &instance.record.agent.id;
        let Some(ids) = self.writers.get_mut(agent) else { return };
        ids.remove(id);
        if ids.is_empty() {
            self.writers.remove(agent);
        }

        // An offer that was declined may be of use now.
        if instance.record.is_stopping() && self.awaits_offers() {
            self.offer_demand.requests.increase();
        }
    }

    /// Makes peers of an instance and those that it runs beside. The records are written with a delay, since a lost
    /// entry only makes a launch wait.
    pub(super) fn note_peers(&mut self, id: &InstanceId) {
        let Some(instance) = self.instances.get(id) else { return };
        if instance.spec.written_data().is_empty() {
            return;
        }

        let config = instance.record.config;
        let peers = self.view().find_peers(id, instance);
        for (peer, peer_config) in peers {
            self.add_peer(id, &peer.app, peer_config);
            self.add_peer(&peer, &id.app, config);
        }
    }

    fn add_peer(&mut self, id: &InstanceId, app: &PathId, config: ConfigId) {
        let Some(instance) = self.instances.get_mut(id) else { return };
        let peers = &mut instance.record.peers;
        if peers.get(app).is_none_or(|known| *known < config) {
            peers.retain(|peer, _| self.apps.contains(peer));
            peers.insert(app.clone(), config);
            instance.unsaved = true;
        }
    }
}
