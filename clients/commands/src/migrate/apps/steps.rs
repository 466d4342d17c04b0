//! Decides the next step of an app's move from what both Marathons report. No I/O.

use api::definition::Definition;
use serde::{Deserialize, Serialize};

use super::super::Side;
use super::super::exported::VolumeSet;

/// An app or a pod on one cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(in super::super) struct State {
    pub count: u32,
    /// Whether a task runs, or can't be ruled out.
    pub may_run: bool,
    /// Whether all instances run and are healthy.
    pub is_ready: bool,
}

/// What a move must remember about the old app, which it scales to 0. It is a label of the new app, and changes only
/// while that is stopped, or together with a start or stop.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in super::super) struct Record {
    pub instances: u32,
    pub stop_first: bool,
    /// Set and cleared in the requests that scale the new app. If it is set at 0 instances, a user has stopped the app.
    pub is_started: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeSet>,
    pub data: Data,
    /// The last changes of the copies that agents had when the old app stopped. One that still has such a time is
    /// outdated.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outdated: Vec<i64>,
    /// The named volumes that must be imported after the stop.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub imports: Vec<String>,
    /// The versions of their copies when the old app stopped.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outdated_imports: Vec<String>,
}

/// Where the current data of an app is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in super::super) enum Data {
    /// On the old cluster. A copy that was made while the app ran there is outdated.
    Old,
    /// The old app has stopped, and the user has been asked to copy its directories.
    Requested,
    /// On tepui, or the app has none.
    #[default]
    Attached,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    Scale(Side, u32),
    AwaitStop(Side),
    /// Ask for the directories, and end the command.
    RequestCopy,
    Attach,
    AwaitReady,
    Done,
}

/// One direction of a move.
#[derive(Clone, Copy, Debug)]
pub(super) struct Handover {
    pub to: Side,
    pub instances: u32,
    pub stop_first: bool,
    pub data: Data,
}

impl Record {
    /// Reads the record from the app's label; `None` if the label is missing or invalid.
    pub fn of(definition: &Definition) -> Option<Record> {
        let mut record: Record = serde_json::from_str(definition.label(super::RECORD_LABEL)?).ok()?;
        // An app that was moved while stopped, and started on tepui, must not return with 0 instances.
        if record.instances == 0
            && let Some(count @ 1..) = definition.count().number()
        {
            record.instances = count;
            record.is_started = true;
        }
        Some(record)
    }

    pub fn has_data(&self) -> bool {
        !self.volumes.is_empty() || !self.imports.is_empty()
    }

    pub fn is_attached(&self) -> bool {
        self.data == Data::Attached
    }
}

impl Handover {
    /// The handover that undoes this one after the target has failed.
    pub fn reversed(self) -> Handover {
        Handover { to: self.to.other(), stop_first: true, data: Data::Attached, ..self }
    }

    /// The next step, given the app's state on both clusters. The order is: stop the source if `stop_first`, get the
    /// data, start the target, wait until it is ready, and stop the source.
    ///
    /// `has_settled` says that the target has been ready for long enough.
    pub fn next(self, source: State, target: State, has_settled: bool) -> Step {
        let from = self.to.other();
        let stop_source = match source {
            State { count: 1.., .. } => Some(Step::Scale(from, 0)),
            State { may_run: true, .. } => Some(Step::AwaitStop(from)),
            _ => None,
        };

        // If someone has started it on both clusters, the target must work before the source stops.
        if source.count > 0 && target.count > 0 && !target.is_ready {
            return Step::AwaitReady;
        }
        if self.stop_first
            && let Some(step) = stop_source
        {
            return step;
        }

        // Only a stopped target gets the data. One that someone has started by hand keeps the data that it has.
        if target.count == 0 {
            match self.data {
                Data::Old => return Step::RequestCopy,
                Data::Requested => return Step::Attach,
                Data::Attached if self.instances > 0 => return Step::Scale(self.to, self.instances),
                Data::Attached => {}
            }
        } else if !(target.is_ready && has_settled) {
            return Step::AwaitReady;
        }
        stop_source.unwrap_or(Step::Done)
    }
}

#[cfg(test)]
mod tests {
    use model::random::SeededRng;

    use super::*;

    /// An app whose tasks follow its count with a delay.
    #[derive(Clone, Copy, Default)]
    struct App {
        count: u32,
        tasks: u32,
    }

    impl App {
        fn state(self) -> State {
            State { count: self.count, may_run: self.tasks > 0, is_ready: self.tasks >= self.count }
        }
    }

    /// Interrupts moves in both directions at random, and ends with one to tepui.
    fn simulate(seed: u64, stop_first: bool, has_data: bool) {
        let mut random = SeededRng::new(seed);
        let mut apps = [App { count: 3, tasks: 3 }, App::default()];
        let mut data = if has_data { Data::Old } else { Data::Attached };
        for round in 0..8 {
            let is_last = round >= 6;
            let to = if is_last || has_data || random.below(2) == 0 { Side::New } else { Side::Old };
            for _ in 0..if is_last { 1000 } else { random.below(12) } {
                let app = &mut apps[usize::from(random.below(2) == 0)];
                app.tasks = app.tasks.saturating_add_signed(app.count.cmp(&app.tasks) as i32);
                let handover = Handover { to, instances: 3, stop_first, data };
                match handover.next(apps[to.other() as usize].state(), apps[to as usize].state(), true) {
                    Step::Scale(side, count) => apps[side as usize].count = count,
                    Step::RequestCopy => {
                        assert_eq!(apps[0].tasks, 0, "seed {seed}: a copy of a running app");
                        data = Data::Requested;
                        break;
                    }
                    Step::Attach => data = Data::Attached,
                    Step::AwaitStop(_) | Step::AwaitReady => {}
                    Step::Done => break,
                }
                let [old, new] = apps;
                assert!(!stop_first || old.tasks == 0 || new.tasks == 0, "seed {seed}: it runs twice");
                let serves = |app: App| app.count == 3 && app.tasks == 3;
                assert!(stop_first || serves(old) || serves(new), "seed {seed}: it is down");
                assert!(new.count == 0 || data == Data::Attached, "seed {seed}: it starts empty");
            }
        }
        assert_eq!(apps.map(|app| (app.count, app.tasks)), [(0, 0), (3, 3)], "seed {seed}");
    }

    #[test]
    fn interrupted_moves_never_overlap_start_empty_or_drop_capacity() {
        for seed in 0..2000 {
            simulate(seed, false, false);
            simulate(seed, true, false);
            simulate(seed, true, true);
        }
    }

    #[test]
    fn an_app_on_both_clusters_is_not_stopped_for_a_target_that_waits() {
        let handover = Handover { to: Side::New, instances: 1, stop_first: true, data: Data::Attached };
        let working = State { count: 1, may_run: true, is_ready: true };
        assert_eq!(handover.next(working, State { is_ready: false, ..working }, false), Step::AwaitReady);
        assert_eq!(handover.next(working, working, false), Step::Scale(Side::Old, 0));
    }

    #[test]
    fn a_failed_target_stops_before_the_source_starts_again() {
        let undo =
            Handover { to: Side::New, instances: 2, stop_first: false, data: Data::Attached }.reversed();
        let failing = State { count: 2, may_run: true, is_ready: false };
        assert_eq!(undo.next(failing, State::default(), false), Step::Scale(Side::New, 0));
        assert_eq!(
            undo.next(State { count: 0, ..failing }, State::default(), false),
            Step::AwaitStop(Side::New)
        );
        assert_eq!(undo.next(State::default(), State::default(), false), Step::Scale(Side::Old, 2));
    }
}
