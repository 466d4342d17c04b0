//! Tests the files of containers that were created between a backup and its restore.

use api::labels::GENERATION_LABEL;
use marathon::logic::{Launch, Settings};
use model::TaskState;
use model::replicas::RESTARTS_LABEL;
use serde_json::{Value, json};

use super::fixture::{Fixture, PLENTY};
use super::{service, with_field, with_label};
use crate::scheduler::Scheduler;
use crate::survivors::{announce, back_up};

/// Restores a backup from before an update of the service. Also returns the instance that the update has launched.
fn restored(update: &Value) -> (Fixture, Launch) {
    let (mut fixture, launches) = Fixture::running(&service(1));
    let backup = back_up(&fixture.scheduler);
    fixture.wait(1);
    fixture.put(update);
    let survivor = replace(&mut fixture, &launches[0]);

    fixture.scheduler = Scheduler::start(backup, fixture.scheduler.now, Settings::default());
    fixture.change(|_| {});
    let effects = announce(&mut fixture.scheduler, &survivor);
    fixture.answer(&effects);
    fixture.report(&launches[0], TaskState::Gone);
    assert!(!fixture.reports_lost_files());
    (fixture, survivor)
}

/// Ends an instance, and launches its successor once a restored scheduler expects no more survivors.
fn replace(fixture: &mut Fixture, old: &Launch) -> Launch {
    fixture.report(old, TaskState::Killed);
    fixture.wait(600);
    fixture.offer(0, PLENTY).remove(0)
}

fn recreated() -> Value {
    with_label(service(1), GENERATION_LABEL, "1")
}

fn edited() -> Value {
    with_field(service(1), "cmd", json!("other"))
}

#[test]
fn recognized_container_keeps_its_files_until_it_is_changed() {
    let restarted = with_label(service(1), RESTARTS_LABEL, "1");
    for (app, keeps_root) in [(service(1), true), (restarted, true), (recreated(), false), (edited(), false)]
    {
        let (mut fixture, survivor) = restored(&recreated());
        fixture.put(&app);

        assert_eq!(replace(&mut fixture, &survivor).replica == survivor.replica, keeps_root, "{app}");
        assert!(!fixture.reports_lost_files(), "{app}");
    }
}

#[test]
fn adopted_root_outlasts_its_instance_and_a_failover() {
    let (mut fixture, survivor) = restored(&recreated());
    let successor = replace(&mut fixture, &survivor);

    assert_eq!(replace(&mut fixture.fail_over(), &successor).replica, survivor.replica);
}

#[test]
fn unrecognized_container_loses_its_files_and_that_is_reported() {
    for app in [service(1), edited()] {
        let (mut fixture, survivor) = restored(&edited());
        fixture.put(&app);

        assert_ne!(replace(&mut fixture, &survivor).replica, survivor.replica, "{app}");
        assert!(fixture.reports_lost_files(), "{app}");

        fixture.put(&with_label(app, RESTARTS_LABEL, "1"));
        assert!(fixture.reports_lost_files(), "a restart hides nothing");
    }
}
