//! Persistent volumes of instances, and why instances wait for them or for their role's quota.

use model::overview::VolumeRow;
use model::{Milli, Timestamp};
use sdk::explanation::{Explanation, ExplanationRow};

use super::explanation::{MAX_INSTANCES, columns, instances};
use crate::logic::amounts::whole;
use crate::logic::ids::{InstanceId, PathId};
use crate::logic::reservations::{Reservation, ReservationId, Stage, reservations_of};
use crate::logic::spec::Spec;
use crate::logic::state::{InstanceState, Phase, View};

impl View {
    /// The reservations of an app that aren't being destroyed. One that was lost before any task ran is left out.
    pub fn reservations_of<'a>(
        &'a self,
        app: &PathId,
    ) -> impl Iterator<Item = (&'a ReservationId, &'a Reservation)> + use<'a> {
        let has_failed = |one: &Reservation| one.lost && one.stage < Stage::Used;
        reservations_of(&self.reservations, app)
            .filter(move |(_, one)| one.released.is_none() && !has_failed(one))
    }

    /// The reservations of an app whose volumes exist and have no instance.
    pub fn idle_reservations<'a>(
        &'a self,
        app: &PathId,
    ) -> impl Iterator<Item = (&'a ReservationId, &'a Reservation)> + use<'a> {
        let created = self.reservations_of(app).filter(|(_, one)| one.stage > Stage::Requested);
        created.filter(|(id, one)| !self.instances.contains(&one.instance_id(id)))
    }

    /// The reservation that an instance had, if it has ended and none has followed it.
    pub fn idle_reservation(&self, instance: &InstanceId) -> Option<(&ReservationId, &Reservation)> {
        self.idle_reservations(&instance.app).find(|(_, reservation)| reservation.instance == instance.uuid)
    }

    /// The reservation of an instance.
    pub fn reservation(
        &self,
        id: &InstanceId,
        instance: &InstanceState,
    ) -> Option<(ReservationId, &Reservation)> {
        let id = instance.record.reservation_id(id)?;
        let reservation = &self.reservations.get(&id)?.record;
        Some((id, reservation))
    }

    /// The role whose resources an instance has.
    pub fn instance_role<'a>(&'a self, id: &InstanceId, instance: &'a InstanceState) -> &'a String {
        self.reservation(id, instance).map_or(self.settings.role_of(&instance.spec), |(_, one)| &one.role)
    }

    /// The persistent volumes of an app, the oldest first.
    pub fn volumes(&self, app: &PathId) -> Vec<VolumeRow> {
        let mut reservations: Vec<_> = self.reservations_of(app).collect();
        reservations.sort_by_key(|(_, reservation)| reservation.created);
        let mut rows = Vec::new();
        for (id, reservation) in reservations {
            let instance = reservation.instance_id(id);
            let state = match reservation {
                _ if self.instances.contains(&instance) => "in use",
                Reservation { lost: true, .. } => "lost",
                Reservation { stage: Stage::Requested, .. } => "being created",
                Reservation { suspended: true, .. } => "kept",
                _ => "waiting",
            };
            rows.extend(reservation.volumes.iter().map(|(name, volume)| VolumeRow {
                name: name.clone(),
                persistence_id: id.volume_id(name),
                size: volume.size.into(),
                agent_id: reservation.agent.id.0.as_str().to_owned(),
                host: reservation.agent.host.clone(),
                instance: self.shown_id(&instance),
                state: state.to_owned(),
            }));
        }
        rows
    }

    /// The id of an app's task, or of a pod's instance.
    pub fn shown_id(&self, id: &InstanceId) -> String {
        if self.pod(&id.app).is_some() { id.name() } else { id.to_string() }
    }

    /// The reservations that an app's next instances are launched on.
    pub(super) fn awaited_reservations<'a>(
        &'a self,
        app: &PathId,
        spec: &'a Spec,
    ) -> impl Iterator<Item = (&'a ReservationId, &'a Reservation)> + use<'a> {
        let active = self.reservations_of(app).filter(|(_, one)| one.is_usable(spec) && !one.suspended);
        active.filter(|(id, one)| !self.instances.contains(&one.instance_id(id)))
    }

    /// Explains that instances wait for the agents that have their volumes; `None` if none does.
    pub(super) fn without_agent(&self, now: Timestamp, app: &PathId, spec: &Spec) -> Option<Explanation> {
        let awaited = self.awaited_reservations(app, spec).filter(|(_, one)| one.stage > Stage::Requested);
        let awaited = awaited.map(|(id, one)| (one.instance_id(id), &one.agent, self.absence(now, id, one)));
        let is_lost = |instance: &InstanceState| matches!(instance.phase, Phase::Unreachable(_));
        let lost = self.instances_of(app).filter(|(id, instance)| {
            is_lost(instance)
                && self
                    .reservation(id, instance)
                    .is_some_and(|(_, one)| one.is_usable(spec) && !one.suspended)
        });
        let lost = lost.map(|(id, one)| {
            (id.clone(), &one.record.agent, "the agent is lost; the instance may still run")
        });
        let all: Vec<_> = awaited.chain(lost).collect();
        let first = self.shown_id(&all.first()?.0);
        let rows = all.iter().take(MAX_INSTANCES).map(|(id, agent, why)| ExplanationRow {
            place: agent.host.clone(),
            agent_id: Some(agent.id.0.as_str().to_owned()),
            reason: format!("{}: {why}", self.shown_id(id)),
        });
        let what = instances(
            u32::try_from(all.len()).unwrap_or(u32::MAX),
            "waits for the agent that has its volumes",
            "wait for the agents that have their volumes",
        );
        let explained = Explanation {
            columns: columns("Agent", "In the way"),
            rows: rows.collect(),
            ..Explanation::new(what)
        };
        Some(
            explained
                .with_remedy("An instance runs only where its data is: `tepui agents list` shows whether the agent is there and active.")
                .with_remedy(format!("`tepui app wipe {app} {first}` gives up that data, and starts an instance with empty volumes.")),
        )
    }

    /// Why a reservation isn't offered.
    fn absence(&self, now: Timestamp, id: &ReservationId, reservation: &Reservation) -> &'static str {
        let since = self.reservations.get(id).map_or(now, |known| known.since);
        let last = self.last_offers.get(&reservation.agent.id.0);
        let overdue = since + self.settings.reservation_timeout;
        if last.is_some_and(|last| {
            last.at > overdue
                && now.since(last.at) < self.settings.reservation_timeout
                && last.offer.role == reservation.role
        }) {
            "the agent's offers lack the volumes; they were destroyed, or another task has them"
        } else {
            "the agent sends no offer; it may be down, deactivated or drained"
        }
    }

    /// The first limit of an app's role, or of a role above it, that leaves too little for another instance.
    pub(super) fn quota_obstacle(&self, spec: &Spec) -> Option<String> {
        let volumes = spec.persistent_volumes().fold(Milli::ZERO, |sum, (_, one)| sum + whole(one.size));
        let needs = [
            ("cpus", "cpus", spec.cpus),
            ("mem", "MB of memory", spec.mem),
            ("disk", "MB of disk", spec.disk + volumes),
            ("gpus", "gpus", whole(spec.gpus)),
        ];
        let own = self.settings.role_of(spec).as_str();
        let mut roles = std::iter::successors(Some(own), |role| Some(role.rsplit_once('/')?.0));
        roles.find_map(|role| {
            needs.iter().find_map(|(name, unit, needed)| {
                let quota = self.quotas.get(role)?.get(*name)?;
                let (limit, consumed) = (quota.limit, quota.consumed);
                (*needed > Milli::ZERO && consumed + *needed > limit).then(|| {
                    format!("the role {role} has a limit of {limit} {unit} and uses {consumed}; an instance needs {needed}")
                })
            })
        })
    }
}
