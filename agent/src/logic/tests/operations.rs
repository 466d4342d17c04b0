//! Tasks that arrive behind operations on reservations.

use model::Role;
use wire::link::from_agent;
use wire::v1::resource::{ReservationInfo, reservation_info};
use wire::{link, v1};

use super::world::{World, framework, task};
use crate::logic::{Event, LinkId};

fn reserved_cpu() -> Vec<v1::Resource> {
    let mut resources = model::resources::parse("cpus:1", &Role::star()).unwrap().to_wire();
    let mut reservation = ReservationInfo { role: Some("db".to_owned()), ..Default::default() };
    reservation.set_type(reservation_info::Type::Dynamic);
    resources[0].reservations.push(reservation);
    resources
}

fn reserve_cpu(world: &mut World, number: u8) {
    let reserve = v1::offer::operation::Reserve { resources: reserved_cpu(), ..Default::default() };
    let mut operation = v1::Operation::default();
    operation.info.set_type(v1::offer::operation::Type::Reserve);
    operation.info.reserve = Some(reserve);
    operation.uuid.value = vec![number; 16].into();
    world.receive(link::ApplyOperation { operation: Some(operation) });
}

#[test]
fn a_task_behind_a_failed_reservation_does_not_take_that_of_another() {
    let mut world = World::registered();
    let info = framework("F", true);
    reserve_cpu(&mut world, 1);
    world.run(&info, v1::TaskInfo { resources: reserved_cpu(), ..task("first") });
    world.disk = false;
    reserve_cpu(&mut world, 2);
    world.run(&info, v1::TaskInfo { resources: reserved_cpu(), ..task("second") });
    world.run(&info, task("unreserved"));
    world.saved(Err("no space left on device".to_owned()));

    // The new link is up before the tasks are on disk.
    world.step(Event::LinkUp { link: LinkId(2) });
    while !world.writes.is_empty() {
        world.saved(Ok(()));
    }
    world.pass(0.0);

    let launched: Vec<&str> = world.launched.iter().map(|run| run.task.as_str()).collect();
    assert_eq!(launched, ["first", "unreserved"]);
    let Some(from_agent::Body::Reregister(report)) = &world.hello else { panic!("{:?}", world.hello) };
    let second = report.tasks.iter().find(|task| task.task_id.value == "second").unwrap();
    assert_eq!(second.state(), v1::TaskState::TaskDropped);
}
