//! Finds the persistent volumes that an app has left since a restored backup was taken.
//!
//! A survivor may run on a reservation for which the backup has no place. Then the app was either scaled up, or one of
//! its reservations was replaced, and no record says which. So the others are contested, and each keeps its place only
//! if its instance still runs. The rest weren't scaled away: they are diverged, and wait for an operator's decision.

use api::PathId;

use super::Effect;
use super::reservations::{Reservation, ReservationId, Stage, reservations_of};
use super::standing::{ReservationUse, Transition};
use super::state::{Goal, Phase, State};

impl State {
    fn reservations_where(
        &self,
        app: &PathId,
        applies: fn(ReservationUse) -> bool,
    ) -> Vec<(ReservationId, Reservation)> {
        let matching =
            reservations_of(&self.reservations, app).filter(|(_, record)| applies(record.standing));
        matching.map(|(id, record)| (id.clone(), record.clone())).collect()
    }

    fn count_active(&self, app: &PathId) -> usize {
        reservations_of(&self.reservations, app)
            .filter(|(_, record)| record.standing == ReservationUse::Active)
            .count()
    }

    /// Finds a place for the reservation of a survivor, before it is stored. Returns its standing.
    pub(super) fn claim_place(
        &mut self,
        claimant: &ReservationId,
        goal: &Goal,
        out: &mut Vec<Effect>,
    ) -> ReservationUse {
        let count = goal.count.number().unwrap_or(u32::MAX) as usize;
        let holders = self.reservations_where(&claimant.app, ReservationUse::has_place);
        if holders.len() < count || holders.iter().any(|(id, _)| id == claimant) {
            return ReservationUse::Active;
        }

        let (proven, doubtful): (Vec<_>, Vec<_>) = holders.into_iter().partition(|(id, record)| {
            let is_adopted = self.precedes_restore(&record.instance_id(id))
                && self.reservations.get(id).is_some_and(|state| !state.is_inherited);
            // Until a status sets its phase, an instance is shown as its record has it.
            let instance = self.instance_on(id, record).filter(|instance| instance.phase == Phase::Running);
            is_adopted || instance.is_some_and(|instance| instance.can_serve())
        });
        // The survivor's agent is back so late that the app has gone on without it.
        let has_relaunched =
            proven.iter().any(|(id, record)| !self.precedes_restore(&record.instance_id(id)));
        if has_relaunched && proven.len() >= count {
            return ReservationUse::Diverged;
        }

        for (id, _) in &doubtful {
            self.transition(id, Transition::Contest, out);
        }
        ReservationUse::Active
    }

    /// Ends the contests of an app with `count` instances that the state of those instances decides.
    pub(super) fn settle_contests(&mut self, app: &PathId, count: usize, out: &mut Vec<Effect>) {
        for (id, record) in self.reservations_where(app, |standing| standing == ReservationUse::Contested) {
            let Some(instance) = self.instance_on(&id, &record) else {
                self.displace(&id, out);
                continue;
            };

            let is_stopping = instance.record.is_stopping();
            let is_from_backup = self.precedes_restore(&record.instance_id(&id));
            if instance.phase == Phase::Running && (is_from_backup || !is_stopping) {
                self.transition(&id, Transition::Confirm, out);
                self.displace_skipped(app, count, out);
            } else if is_stopping && self.count_active(app) >= count {
                self.displace(&id, out);
            }
        }
    }

    /// Displaces the kept reservations of an app that has grown beyond `count` with new ones since the backup. Scaling up
    /// uses kept ones first, so the app has resumed and then left them.
    pub(super) fn displace_skipped(&mut self, app: &PathId, count: usize, out: &mut Vec<Effect>) {
        let Some(point) = self.restore_point else { return };
        let has_new = reservations_of(&self.reservations, app).any(|(_, record)| {
            record.standing == ReservationUse::Active && record.created.millis() > point.backup_millis
        });
        if !has_new || self.count_active(app) <= count {
            return;
        }

        for (id, record) in self.reservations_where(app, ReservationUse::is_kept) {
            if record.created.millis() <= point.backup_millis {
                self.displace(&id, out);
            }
        }
    }

    fn displace(&mut self, id: &ReservationId, out: &mut Vec<Effect>) {
        // The backup may predate the first launch on it.
        let may_have_data = self.precedes_restore(id);
        self.update_reservation(id, out, |record| {
            record.apply(Transition::Displace);
            if may_have_data {
                record.stage = Stage::Used;
            }
        });
    }
}
