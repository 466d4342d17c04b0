//! The state of a reservation's persistent volumes within their app, its transitions, and its stored form.

use api::Version;
use serde::{Deserialize, Serialize};

/// What a reservation is to its app. It changes only through [`ReservationUse::after`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "StoredFlags", into = "StoredFlags")]
pub enum ReservationUse {
    /// It has one of the app's places: an instance runs on it, or is about to.
    Active,
    /// It was active in a restored backup, but a newer one may have taken its place; see `contests`.
    Contested,
    /// Its agent was marked gone, or never got the volumes. It awaits a replacement, and may come back before that.
    Lost,
    /// It was scaled away by the goal with this version, which early releases didn't store. Scaling up resumes it.
    Kept(Option<Version>),
    KeptAndLost(Option<Version>),
    /// Another reservation has its place. It is used again only if an operator restores it.
    Replaced,
    ReplacedAndLost,
    /// It was replaced without a handover of its data, so it may have writes that its successor lacks.
    Diverged,
    /// It was marked for destruction at this time. The record stays until the reservation disappears from offers.
    Released(Version),
}

/// What can happen to a reservation.
#[derive(Clone, Copy, Debug)]
pub(super) enum Transition {
    /// The goal with this version has a lower count.
    ScaleAway(Version),
    Resume,
    Lose,
    /// An offer has its volumes.
    Find,
    Replace,
    Contest,
    /// Its instance still runs, which ends a contest.
    Confirm,
    /// It has lost its place while the cluster's records were outdated.
    Displace,
    Release(Version),
}

impl ReservationUse {
    /// The standing after a transition. One that doesn't apply changes nothing.
    pub(super) fn after(self, transition: Transition) -> ReservationUse {
        use ReservationUse::{
            Active, Contested, Diverged, Kept, KeptAndLost, Lost, Released, Replaced, ReplacedAndLost,
        };
        use Transition::{Confirm, Contest, Displace, Find, Lose, Release, Replace, Resume, ScaleAway};

        match (self, transition) {
            (_, Release(time)) if !self.is_released() => Released(time),
            (Kept(_), Resume) | (Lost, Find) | (Contested, Confirm) => Active,
            (Active, Contest) => Contested,
            (Active | Contested, Lose) => Lost,
            (Active | Kept(_), ScaleAway(goal)) => Kept(Some(goal)),
            (Lost | KeptAndLost(_), ScaleAway(goal)) => KeptAndLost(Some(goal)),
            (Kept(goal), Lose) => KeptAndLost(goal),
            (KeptAndLost(goal), Find) => Kept(goal),
            (Active | Contested | Kept(_), Replace) => Replaced,
            (Lost | KeptAndLost(_), Replace) | (Replaced | Diverged, Lose) => ReplacedAndLost,
            (Active | Contested | Kept(_), Displace) | (ReplacedAndLost, Find) => Diverged,
            _ => self,
        }
    }

    /// Whether it counts towards the app's number of instances.
    pub fn has_place(self) -> bool {
        matches!(self, ReservationUse::Active | ReservationUse::Contested)
    }

    /// Whether scaling up can resume it.
    pub fn is_kept(self) -> bool {
        matches!(self, ReservationUse::Kept(_))
    }

    pub fn is_lost(self) -> bool {
        matches!(
            self,
            ReservationUse::Lost | ReservationUse::KeptAndLost(_) | ReservationUse::ReplacedAndLost
        )
    }

    pub fn is_replaced(self) -> bool {
        matches!(self, ReservationUse::Replaced | ReservationUse::ReplacedAndLost | ReservationUse::Diverged)
    }

    pub fn is_released(self) -> bool {
        self.release_time().is_some()
    }

    pub(super) fn release_time(self) -> Option<Version> {
        if let ReservationUse::Released(time) = self { Some(time) } else { None }
    }

    /// The version of the goal that scaled it away.
    pub(super) fn scaled_away_by(self) -> Option<Version> {
        if let ReservationUse::Kept(goal) | ReservationUse::KeptAndLost(goal) = self { goal } else { None }
    }
}

/// The fields in a stored record.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredFlags {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    suspended: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    suspended_by: Option<Version>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    lost: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    replaced: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    returned: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    released: Option<Version>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    contested: bool,
}

impl From<StoredFlags> for ReservationUse {
    fn from(flags: StoredFlags) -> ReservationUse {
        match flags {
            StoredFlags { released: Some(time), .. } => ReservationUse::Released(time),
            StoredFlags { replaced: true, lost: true, .. } => ReservationUse::ReplacedAndLost,
            StoredFlags { replaced: true, returned: true, .. } => ReservationUse::Diverged,
            StoredFlags { replaced: true, .. } => ReservationUse::Replaced,
            StoredFlags { suspended: true, lost: true, .. } => {
                ReservationUse::KeptAndLost(flags.suspended_by)
            }
            StoredFlags { suspended: true, .. } => ReservationUse::Kept(flags.suspended_by),
            StoredFlags { lost: true, .. } => ReservationUse::Lost,
            StoredFlags { contested: true, .. } => ReservationUse::Contested,
            _ => ReservationUse::Active,
        }
    }
}

impl From<ReservationUse> for StoredFlags {
    fn from(standing: ReservationUse) -> StoredFlags {
        StoredFlags {
            suspended: standing.is_replaced()
                || matches!(standing, ReservationUse::Kept(_) | ReservationUse::KeptAndLost(_)),
            suspended_by: standing.scaled_away_by(),
            lost: standing.is_lost(),
            replaced: standing.is_replaced(),
            returned: standing == ReservationUse::Diverged,
            released: standing.release_time(),
            contested: standing == ReservationUse::Contested,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::logic::Reservation;

    const TIME: &str = "2017-06-23T16:39:35.297Z";
    const FIELDS: [&str; 6] = ["suspended", "suspended_by", "lost", "replaced", "returned", "released"];

    fn record_with(fields: &[&str]) -> Value {
        let mut record = json!({
            "agent": {"id": "S1", "host": "h"}, "role": "marathon", "volumes": {}, "ports": [], "created": TIME,
            "stage": "used", "instance": api::Uuid::from_bytes([7; 16]), "config": TIME,
        });
        for field in fields {
            let is_time = ["suspended_by", "released"].contains(field);
            record[*field] = if is_time { json!(TIME) } else { json!(true) };
        }
        record
    }

    fn read(record: &Value) -> Reservation {
        serde_json::from_str(&record.to_string()).unwrap()
    }

    /// Each standing, with the fields that are stored for it.
    fn standings() -> Vec<(ReservationUse, Vec<&'static str>)> {
        let time: Version = TIME.parse().unwrap();
        vec![
            (ReservationUse::Active, vec![]),
            (ReservationUse::Contested, vec!["contested"]),
            (ReservationUse::Lost, vec!["lost"]),
            (ReservationUse::Kept(None), vec!["suspended"]),
            (ReservationUse::Kept(Some(time)), vec!["suspended", "suspended_by"]),
            (ReservationUse::KeptAndLost(None), vec!["suspended", "lost"]),
            (ReservationUse::KeptAndLost(Some(time)), vec!["suspended", "suspended_by", "lost"]),
            (ReservationUse::Replaced, vec!["suspended", "replaced"]),
            (ReservationUse::ReplacedAndLost, vec!["suspended", "replaced", "lost"]),
            (ReservationUse::Diverged, vec!["suspended", "replaced", "returned"]),
            (ReservationUse::Released(time), vec!["released"]),
        ]
    }

    #[test]
    fn standings_are_stored_in_the_released_fields() {
        for (standing, fields) in standings() {
            let record = record_with(&fields);
            assert_eq!(read(&record).standing, standing);

            let mut written = serde_json::to_value(read(&record)).unwrap();
            written["agent"].clone_from(&record["agent"]);
            assert_eq!(written, record);
        }
    }

    #[test]
    fn every_combination_of_stored_flags_keeps_its_meaning() {
        for bits in 0..1_u32 << FIELDS.len() {
            let flags: [bool; 6] = std::array::from_fn(|index| (bits >> index) & 1 == 1);
            let [suspended, has_goal, lost, replaced, returned, released] = flags;
            let chosen = FIELDS.into_iter().zip(flags).filter(|(_, is_set)| *is_set);
            let fields: Vec<&str> = chosen.map(|(field, _)| field).collect();
            let record = read(&record_with(&fields));
            let standing = record.standing;

            // The right sides are the conditions that releases apply to the flags.
            let is_usable = !released && !lost && !replaced;
            assert_eq!(standing.is_released(), released, "{fields:?}");
            assert_eq!(standing == ReservationUse::Active, is_usable && !suspended, "{fields:?}");
            assert_eq!(standing.is_kept(), is_usable && suspended, "{fields:?}");
            if released {
                continue;
            }
            assert_eq!((standing.is_lost(), standing.is_replaced()), (lost, replaced), "{fields:?}");
            assert_eq!(standing == ReservationUse::Lost, lost && !replaced && !suspended, "{fields:?}");
            assert_eq!(record.is_diverged(), replaced && (lost || returned), "{fields:?}");
            assert_eq!(standing.scaled_away_by().is_some(), suspended && has_goal && !replaced, "{fields:?}");
        }
    }

    #[test]
    fn no_transition_revives_stale_or_released_volumes() {
        use Transition::{Confirm, Contest, Displace, Find, Lose, Release, Replace, Resume, ScaleAway};

        let time = Version::default();
        for (before, _) in standings() {
            for transition in
                [ScaleAway(time), Resume, Lose, Find, Replace, Contest, Confirm, Displace, Release(time)]
            {
                let after = before.after(transition);
                let step = format!("{before:?} + {transition:?} = {after:?}");
                assert!(!before.is_released() || after == before, "{step}");
                assert!(!before.is_replaced() || after.is_replaced() || after.is_released(), "{step}");
                assert!(before != ReservationUse::Contested || !after.is_kept(), "{step}");
            }
        }
    }
}
