//! Tests which kills are excused after a machine was down. A master reports the tasks of its agent as lost, and kills them
//! if the agent returns with them. A kill of any other task must break an invariant, whatever the master calls it.

use std::time::Duration;

use agent::logic::Program;
use master::logic::{Effect, LinkId, MaintenanceAction, SchedulerEvent, StreamId};
use model::{AgentId, ContainerId, TaskState};
use wire::link::from_master::Body;
use wire::v1::task_status::{Reason, Source};
use wire::{link, v1};

use crate::maintenance::{machine, schedule};
use crate::world::World;

const DOWN_HOST: usize = 0;
const OTHER_HOST: usize = 1;
/// Limit of seeds to try. In some the tasks exit, or their schedulers kill them, before the master does.
const MAX_SEEDS: u64 = 20;
/// Time for a few messages and writes.
const ROUND_TRIPS: Duration = Duration::from_secs(10);

impl World {
    /// A cluster without random faults in which tasks run.
    fn with_tasks(seed: u64) -> World {
        let mut world = World::new(seed);
        world.populate();
        world.chaotic = false;
        world.run(world.now + Duration::from_secs(40)).unwrap();
        world
    }

    /// Brings the machine of a host down, and returns its agent, which the master has removed.
    fn bring_down(&mut self, host: usize) -> AgentId {
        let agent = self.agents[host].state.as_ref().unwrap().agent_id().unwrap().clone();
        let facts = &self.leader().unwrap().state.agents.get(&agent).unwrap().facts;
        let machines = vec![machine(&facts.info.hostname, &facts.address)];
        for action in [schedule(machines.clone(), 1), MaintenanceAction::MachinesDown(machines)] {
            self.call_about_maintenance(action);
            self.run(self.now + ROUND_TRIPS).unwrap();
        }
        assert!(!self.registry.contents.admitted.contains_key(&agent));
        agent
    }

    /// The command tasks on a host that no one has a reason to kill.
    fn wanted_tasks(&self, host: usize) -> Vec<ContainerId> {
        let containers = self.agents[host].host.containers.iter();
        let tasks = containers.filter(|(_, container)| matches!(container.program, Program::Task(_)));
        tasks.map(|(id, _)| id.clone()).filter(|id| self.is_wanted(host, id)).collect()
    }

    /// Mutation: the master treats a task on another host as one of the agent that is down.
    fn lose_and_kill(&mut self, host: usize, launch: &ContainerId, down: &AgentId) -> Option<()> {
        let run = self.agents[host].host.containers[launch].run.clone();
        let owner =
            self.schedulers.iter().position(|scheduler| scheduler.id.as_ref() == Some(&run.framework))?;
        let instance = self.leading()?;
        let stream = StreamId(self.schedulers[owner].connection?);
        let link = LinkId(self.agents[host].connection?);
        let mut status = v1::TaskStatus {
            task_id: (&run.task).into(),
            agent_id: Some(down.into()),
            message: Some(format!("Agent host{DOWN_HOST} removed: Operator initiated 'Machine DOWN'")),
            ..Default::default()
        };
        status.set_state(v1::TaskState::TaskLost);
        status.set_source(Source::Master);
        status.set_reason(Reason::AgentRemoved);
        let event = SchedulerEvent::Update(status.into(), None);
        self.apply_master_effect(instance, Effect::ToFramework { stream, event });
        let kill = link::KillTask {
            framework_id: run.framework.to_string(),
            task_id: run.task.to_string(),
            launch_id: launch.to_string(),
            ..Default::default()
        };
        self.apply_master_effect(instance, Effect::ToAgent { link, message: Body::KillTask(kill).into() });
        Some(())
    }
}

#[test]
fn tasks_that_return_from_a_down_machine_may_be_killed() {
    let kills_returned_task = |seed| {
        let mut world = World::with_tasks(seed);
        let tasks = world.wanted_tasks(DOWN_HOST);
        // The partition hides the order to shut down, so the tasks keep running.
        world.agents[DOWN_HOST].partitioned_until = world.now + Duration::from_secs(3600);
        world.break_links(DOWN_HOST);
        world.bring_down(DOWN_HOST);
        world.end_maintenance();
        world.run(world.now + ROUND_TRIPS).unwrap();
        world.agents[DOWN_HOST].partitioned_until = world.now;
        assert_eq!(world.run(world.now + Duration::from_secs(60)), Ok(()), "seed {seed}");
        tasks.iter().filter_map(|id| world.launches.get(id)).any(|launched| {
            launched.kill_requested.is_none() && matches!(launched.end, Some((TaskState::Killed, _)))
        })
    };
    assert!((0..MAX_SEEDS).any(kills_returned_task), "no task returned and was killed");
}

#[test]
fn down_machine_excuses_no_kill_on_another_agent() {
    let violation = (0..MAX_SEEDS).find_map(|seed| {
        let mut world = World::with_tasks(seed);
        let down = world.bring_down(DOWN_HOST);
        let task = world.wanted_tasks(OTHER_HOST).pop()?;
        world.lose_and_kill(OTHER_HOST, &task, &down)?;
        world.run(world.now + ROUND_TRIPS).err()
    });
    let why = violation.expect("the mutation breaks no seed");
    assert!(
        why.starts_with(&format!("host {OTHER_HOST} kills")) && why.ends_with("without a reason"),
        "{why}"
    );
}
