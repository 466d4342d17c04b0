//! Persistent volumes of instances, and why instances wait for them or for their role's quota.

use api::{InstanceId, PathId};
use model::overview::VolumeRow;
use model::overview::VolumeState;
use model::volumes::SCAN_REMEDY;
use model::volumes::transfers::VolumeRef;
use model::{Milli, Moment, Resource, Resources};
use sdk::explanation::Explanation;

use super::explanation::{MAX_INSTANCES, agent_row, instances, with_table};
use super::replicas::describe_holds;
use crate::logic::amounts::whole;
use crate::logic::arrivals::awaited_backups;
use crate::logic::reservations::{Reservation, ReservationId, Stage, has_data, reservations_of};
use crate::logic::resize::exceeded_limit;
use crate::logic::spec::Spec;
use crate::logic::standing::ReservationUse;
use crate::logic::state::{InstanceState, View};

/// Why an instance waits for the agent that has its volumes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Absence {
    OfferDue,
    NoRoom,
    NoOfferToRole,
    NoOffer,
    Unreachable,
    /// Its host has registered as another agent.
    OtherAgent {
        is_overdue: bool,
    },
    NoVolumes,
}

impl Absence {
    fn reason(self) -> &'static str {
        match self {
            Absence::OfferDue => "it starts as soon as the agent reports free resources",
            Absence::NoRoom => "the agent has the volumes, but too few other free resources",
            Absence::NoOfferToRole => {
                "the agent is active, but none of its resources are available to the app"
            }
            Absence::NoOffer => {
                "the agent reports no free resources; it may be down, or drained or deactivated until you run \
                 `tepui agents reactivate`"
            }
            Absence::Unreachable => "the agent is lost; the instance may still run",
            Absence::OtherAgent { .. } => {
                "the agent was replaced by a new one on its host, which lacks the volumes; its work directory \
                 was wiped or changed"
            }
            Absence::NoVolumes => {
                "the agent lacks the volumes; they were destroyed, or another task has them. If \
                 `tepui volume list` shows them as trashed, run `tepui volume restore VOLUME APP`"
            }
        }
    }

    /// The advice for this cause. A wipe is suggested only on lasting evidence that the volumes are gone.
    fn remedy(self, app: &PathId, instance: &str) -> Option<String> {
        Some(match self {
            Absence::OfferDue => return None,
            Absence::NoRoom => format!("Stop other tasks on that agent, or lower the resources of {app}."),
            Absence::NoOfferToRole => "`tepui explain ROLE` says why.".to_owned(),
            Absence::NoOffer | Absence::Unreachable => {
                "An instance runs only where its data is: `tepui agents list` shows whether the agent is there and active.".to_owned()
            }
            Absence::OtherAgent { is_overdue: false } => "`tepui volume list` shows which volumes exist.".to_owned(),
            Absence::OtherAgent { is_overdue: true } | Absence::NoVolumes => format!(
                "`tepui volume list` shows which volumes exist or can be restored. Only if the data is gone for good: \
                 `tepui app wipe {app} {instance}` starts an instance with empty volumes."
            ),
        })
    }
}

impl View {
    /// Whether an app has volumes that an instance may have written to.
    pub fn has_data(&self, app: &PathId) -> bool {
        has_data(&self.reservations, app)
    }

    /// The reservations of an app that aren't being destroyed. One that was lost before any task ran is left out.
    pub fn reservations_of<'a>(
        &'a self,
        app: &PathId,
    ) -> impl Iterator<Item = (&'a ReservationId, &'a Reservation)> + use<'a> {
        let has_failed =
            |reservation: &Reservation| reservation.standing.is_lost() && reservation.stage < Stage::Used;
        reservations_of(&self.reservations, app)
            .filter(move |(_, reservation)| !reservation.standing.is_released() && !has_failed(reservation))
    }

    /// The reservations of an app whose volumes exist and have no instance.
    pub fn idle_reservations<'a>(
        &'a self,
        app: &PathId,
    ) -> impl Iterator<Item = (&'a ReservationId, &'a Reservation)> + use<'a> {
        let created =
            self.reservations_of(app).filter(|(_, reservation)| reservation.stage > Stage::Requested);
        created.filter(|(id, reservation)| !self.instances.contains(&reservation.instance_id(id)))
    }

    /// The reservation of a terminated instance that has no successor yet.
    pub fn idle_reservation(&self, instance: &InstanceId) -> Option<(&ReservationId, &Reservation)> {
        self.idle_reservations(&instance.app).find(|(_, reservation)| reservation.instance == instance.uuid)
    }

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
        self.reservation(id, instance)
            .map_or(self.settings.role_of(&instance.spec), |(_, reservation)| &reservation.role)
    }

    /// The persistent volumes of an app, the oldest first.
    pub fn volumes(&self, app: &PathId) -> Vec<VolumeRow> {
        let mut reservations: Vec<_> = self.reservations_of(app).collect();
        reservations.sort_by_key(|(_, reservation)| reservation.created);

        let mut rows = Vec::new();
        for (id, reservation) in reservations {
            let instance = reservation.instance_id(id);
            let state = match reservation.standing {
                _ if self.instances.contains(&instance) => VolumeState::InUse,
                standing if standing.is_lost() => VolumeState::Lost,
                _ if reservation.stage == Stage::Requested => VolumeState::BeingCreated,
                ReservationUse::Replaced | ReservationUse::Diverged => VolumeState::Replaced,
                ReservationUse::Kept(_) => VolumeState::Kept,
                _ => VolumeState::Waiting,
            };

            rows.extend(reservation.volumes.iter().map(|(name, volume)| VolumeRow {
                name: name.clone(),
                persistence_id: reservation.label(id).volume_id(name),
                size: volume.size.into(),
                agent_id: reservation.agent.id.as_str().to_owned(),
                host: reservation.agent.host.clone(),
                instance: self.shown_id(&instance),
                state,
                is_diverged: reservation.is_diverged(),
            }));
        }
        rows
    }

    /// The volumes that an app has left for others, even if they are lost or their instance is still stopping.
    pub fn replaced_volumes(&self, app: &PathId) -> Vec<VolumeRef> {
        let mut volumes = Vec::new();
        for (id, reservation) in self.reservations_of(app) {
            // Volumes that a restore has just created are marked as replaced, too, but have never had an instance.
            if reservation.standing.is_replaced()
                && (reservation.stage == Stage::Used || reservation.instance != id.uuid)
            {
                let names = reservation.volumes.keys().map(|name| reservation.label(id).volume_id(name));
                volumes.extend(names.map(|name| VolumeRef { role: reservation.role.clone(), name }));
            }
        }
        volumes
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
        let active = self.reservations_of(app).filter(|(_, reservation)| reservation.has_place(spec));
        active.filter(|(id, reservation)| !self.instances.contains(&reservation.instance_id(id)))
    }

    /// Whether an app with a fixed number of instances has fewer reservations than that.
    fn lacks_reservations(&self, app: &PathId, spec: &Spec) -> bool {
        let Some(count) = self.run_spec(app).and_then(|(_, goal)| goal.count.number()) else { return false };
        let active = self.reservations_of(app).filter(|(_, reservation)| reservation.has_place(spec));
        spec.is_resident() && active.count() < count as usize
    }

    /// Explains that an instance waits for an operation of the master, a scan of the backup target, or a restore.
    fn without_data(&self, app: &PathId, spec: &Spec) -> Option<Explanation> {
        let context = &self.volumes.known.map.context;
        if let Some(hold) = self
            .awaited_reservations(app, spec)
            .find_map(|(id, reservation)| reservation.find_hold(id, context))
        {
            return Some(Explanation::new(format!("Its volumes wait for {}.", hold.operation)));
        }

        if !self.lacks_reservations(app, spec) {
            return None;
        }
        if context.awaits_scan {
            let headline = "An instance's volumes may have backups in the target, which has not been scanned since the \
                            cluster was restored.";
            return Some(
                Explanation::new(headline).with_remedy(format!("It waits for that scan: {SCAN_REMEDY}.")),
            );
        }

        let volume = awaited_backups(&context.backed_up, &self.reservations, app).into_iter().next()?;
        let headline = format!("An instance waits for its volume {volume}, which is gone and has backups.");
        Some(Explanation::new(headline).with_remedy(format!(
            "If its host can't return, `tepui volume restore {app} --missing --to=AGENT` gets the last backup, without \
             any later writes, and `tepui volume forget {volume}` gives it up."
        )))
    }

    /// Explains that instances wait for the agents that have their volumes; `None` if none does.
    pub(super) fn without_agent(&self, now: Moment, app: &PathId, spec: &Spec) -> Option<Explanation> {
        if let Some(explained) = self.without_data(app, spec) {
            return Some(explained);
        }

        let awaited = self
            .awaited_reservations(app, spec)
            .filter(|(_, reservation)| reservation.stage > Stage::Requested);
        let awaited = awaited.map(|(id, reservation)| {
            (reservation.instance_id(id), &reservation.agent, self.absence(now, id, reservation))
        });

        let lost = self.instances_of(app).filter(|(id, instance)| {
            instance.is_unreachable()
                && self.reservation(id, instance).is_some_and(|(_, reservation)| reservation.has_place(spec))
        });
        let lost = lost.map(|(id, instance)| (id.clone(), &instance.record.agent, Absence::Unreachable));

        let absences: Vec<_> = awaited.chain(lost).collect();
        let (instance, _, gravest) = absences.iter().max_by_key(|(_, _, why)| *why)?;
        let remedy = gravest.remedy(app, &self.shown_id(instance));
        let rows = absences.iter().take(MAX_INSTANCES).map(|(id, agent, why)| {
            agent_row(agent, agent.host.clone(), format!("{}: {}", self.shown_id(id), why.reason()))
        });
        let headline = instances(
            u32::try_from(absences.len()).unwrap_or(u32::MAX),
            "waits for the agent that has its volumes",
            "wait for the agents that have their volumes",
        );
        let explained = with_table(Explanation::new(headline), ["Agent", "In the way"], rows);
        Some(remedy.into_iter().fold(explained, Explanation::with_remedy))
    }

    /// Why no instance is launched on a reservation.
    fn absence(&self, now: Moment, id: &ReservationId, reservation: &Reservation) -> Absence {
        let (Some(state), Some(app)) = (self.reservations.get(id), self.apps.get(&id.app)) else {
            return Absence::OfferDue;
        };

        // Offers are requested only while a launch is due.
        let since =
            state.since.max(app.backoff.until).max(app.missing.map_or(now, |(_, since)| since).instant);
        let timeout = self.settings.reservation_timeout;
        let is_overdue = now > since + timeout;

        match self.last_offers.get(&reservation.agent.id) {
            None if self.last_offers.values().any(|last| last.offer.agent.host == reservation.agent.host) => {
                Absence::OtherAgent { is_overdue }
            }
            Some(last) if now.since(last.at) < timeout && state.lacks_room => Absence::NoRoom,
            _ if !is_overdue => Absence::OfferDue,
            // The agent's last offer may have been for another role.
            _ if state.missed.is_some_and(|at| at > since + timeout && now.since(at) < timeout) => {
                Absence::NoVolumes
            }
            Some(last) if now.since(last.at) < timeout => {
                if last.offer.role != reservation.role {
                    Absence::NoOfferToRole
                } else if last.at > since + timeout {
                    Absence::NoVolumes
                } else {
                    Absence::OfferDue
                }
            }
            _ => Absence::NoOffer,
        }
    }

    /// The first limit of an app's role, or of a role above it, that leaves too little for another instance.
    pub(super) fn quota_obstacle(&self, id: &PathId, spec: &Spec) -> Option<String> {
        let volumes =
            spec.persistent_volumes().fold(Milli::ZERO, |sum, (_, volume)| sum + whole(volume.size));
        let needs = [
            ("cpus", spec.cpus),
            ("mem", spec.mem),
            ("disk", spec.disk + volumes),
            ("gpus", whole(spec.gpus)),
        ];

        // The app's own hold is part of what the role consumes.
        let mut own_holds = self.replicas.records_of(id).map(|known| &known.state.held);
        let own_hold = own_holds.find(|held| !held.is_empty());
        let mut lacking = Vec::new();
        for (name, amount) in needs {
            let held = own_hold.map_or(Milli::ZERO, |held| held.scalar(name));
            if amount > held {
                lacking.push(Resource::scalar(name, amount - held));
            }
        }

        let role = self.settings.role_of(spec);
        let (limit, needed) = exceeded_limit(&self.quotas, role, &Resources::from_iter(lacking))?;
        let more = if own_hold.is_some() { " more" } else { "" };
        let holds = describe_holds(id, role, self.replicas.holds_in(role));
        Some(format!("{limit}; an instance needs {needed}{more}{holds}"))
    }
}
