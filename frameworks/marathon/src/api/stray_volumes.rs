//! The problems about persistent volumes that have data but no app. Offers show them only by chance, so the master is
//! asked.

use std::collections::BTreeMap;
use std::time::Duration;

use api::labels::{FRAMEWORK_LABEL, RESERVATION_LABEL};
use model::overview::{Reservation, Reservations};
use model::problems::{Problem, ProblemKind, Subject};

use super::server::{Api, ApiRequest};
use crate::logic::{self, ReservationUse};

/// The other problems must not wait for a master that is down.
const MASTER_TIMEOUT: Duration = Duration::from_millis(500);

/// The value of a label; the master lists them as `key=value`.
fn label<'a>(row: &'a Reservation, key: &str) -> Option<&'a str> {
    row.labels.iter().find_map(|label| label.strip_prefix(key)?.strip_prefix('='))
}

/// Whether an unused volume is diverged. Being unused decides a contest, which the logic may learn much later.
fn is_diverged(record: &logic::Reservation) -> bool {
    record.is_diverged() || record.standing == ReservationUse::Contested
}

impl Api {
    /// Problems about this framework's unused volumes that have no record, or that are back after they were lost.
    pub(super) async fn stray_volumes(&self, request: &ApiRequest) -> Vec<Problem> {
        let page = "/overview/reservations?q=disk&limit=1000";
        let listed: Reservations = self.context.master.get(page, MASTER_TIMEOUT).await.unwrap_or_default();
        // The view is read after the master's list, since a record exists before its volume does.
        let view = request.leader.event_loop.view();
        let records: BTreeMap<String, _> = view
            .reservations
            .iter()
            .map(|(id, reservation)| (reservation.record.label(id).name(), (id, &reservation.record)))
            .collect();

        let problem = |row: &Reservation| {
            if !row.used_by.is_empty() {
                return None;
            }
            let volume = row.volume.as_ref()?;
            if label(row, FRAMEWORK_LABEL)? != view.framework.as_ref()?.as_str() {
                return None;
            }

            let Reservation { id, hostname, .. } = row;
            let remedy = |removal: &str| {
                format!(
                    "`tepui volume export {id} FILE` saves its data, `tepui volume restore {id} APP` puts it in place \
                     of the app's, and `tepui {removal}` deletes it"
                )
            };
            let subject = Subject::new("volume", volume);
            let problem = match records.get(label(row, RESERVATION_LABEL)?) {
                Some((_, record)) if record.standing.is_released() => return None,
                Some((_, record)) if !record.standing.is_lost() && !is_diverged(record) => return None,
                Some((key, record)) => {
                    let instance = view.shown_id(&record.instance_id(key));
                    let remedy = remedy(&format!("app wipe {} {instance}", key.app));
                    let (kind, cause) = if is_diverged(record) {
                        (
                            ProblemKind::VolumeDiverged,
                            "and may have writes that its app's current volume lacks",
                        )
                    } else {
                        (ProblemKind::VolumeOrphaned, "but its app has given it up")
                    };
                    Problem::warning(kind, subject, format!("it is back on {hostname}, {cause}"), remedy)
                }
                None => {
                    let cause = format!(
                        "it is on {hostname}, but belongs to no known app, and may be newer than the copy in use"
                    );
                    let remedy = remedy(&format!("volume purge {id}"));
                    Problem::warning(ProblemKind::VolumeOrphaned, subject, cause, remedy)
                }
            };
            Some(problem.owned_by(&row.role))
        };

        listed.reservations.iter().filter_map(problem).collect()
    }
}
