//! The problems about persistent volumes that have data but no app. Offers show them only by chance, so the master is
//! asked.

use std::collections::BTreeMap;
use std::time::Duration;

use api::labels::{FRAMEWORK_LABEL, RESERVATION_LABEL};
use model::overview::{Reservation, Reservations};
use model::problems::{Problem, ProblemKind, Subject};

use super::server::{Api, ApiRequest};

/// The other problems must not wait for a master that is down.
const MASTER_TIMEOUT: Duration = Duration::from_millis(500);

/// The value of a label; the master lists them as `key=value`.
fn label<'a>(row: &'a Reservation, key: &str) -> Option<&'a str> {
    row.labels.iter().find_map(|label| label.strip_prefix(key)?.strip_prefix('='))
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
            .map(|(id, reservation)| (reservation.record.label(id).name(), &reservation.record))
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
            let restore = format!("attach it with `tepui volume restore {id} APP`");
            let subject = Subject::new("volume", volume);
            let problem = match records.get(label(row, RESERVATION_LABEL)?) {
                Some(record) if !record.lost || record.released.is_some() => return None,
                Some(record) if record.replaced => {
                    let cause =
                        format!("it is back on {hostname}, but its app now writes to a restored copy");
                    let remedy = format!(
                        "`tepui volume export {id} FILE` saves what it got after its last backup, and `tepui volume \
                         purge {id}` deletes it"
                    );
                    Problem::warning(ProblemKind::VolumeOrphaned, subject, cause, remedy)
                }
                Some(_) => {
                    let cause = format!("it is back on {hostname}, but its app has given it up");
                    Problem::warning(ProblemKind::VolumeOrphaned, subject, cause, restore)
                }
                None => {
                    let cause = format!("it is on {hostname}, but belongs to no known app");
                    let remedy = format!("{restore}, or delete it with `tepui volume purge {id}`");
                    Problem::warning(ProblemKind::VolumeOrphaned, subject, cause, remedy)
                }
            };
            Some(problem.owned_by(&row.role))
        };
        listed.reservations.iter().filter_map(problem).collect()
    }
}
