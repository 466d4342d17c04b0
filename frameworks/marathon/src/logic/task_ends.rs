//! Handles terminal task statuses: they terminate an instance or a part of it, and failures delay the next launches.

use api::InstanceId;
use model::{Moment, TaskState};

use super::Effect;
use super::event::Status;
use super::records::RecordChange;
use super::state::{Failure, InstanceState, State};

/// The terminal status of one of an instance's tasks.
pub(super) struct TaskEnd {
    pub task: usize,
    pub state: TaskState,
    pub message: String,
    /// It was killed because its health check failed.
    pub is_unhealthy: bool,
    /// Its image couldn't be pulled, or its team's disk limit is reached.
    pub is_refused: bool,
    /// Its program did not exit, as when its host was rebooted.
    pub is_interrupted: bool,
}

impl State {
    /// Handles a task's terminal status. An instance terminates with its last task, or as soon as one task fails: the
    /// agent then kills the others. `has_exited` means that the task ended by itself, which delays the next launches.
    pub(super) fn end_task(
        &mut self,
        now: Moment,
        id: &InstanceId,
        task: usize,
        status: &Status,
        has_exited: bool,
        out: &mut Vec<Effect>,
    ) {
        let Some(instance) = self.instances.get(id).cloned() else { return };
        let have_all_ended = instance.tasks.iter().all(|task| task.has_ended());
        // The exit is stored before the instance is removed, or the next leader might launch it again.
        // `is_final` means that the restart policy doesn't launch the instance again.
        let is_final = (have_all_ended || status.state != TaskState::Finished)
            && !status.is_interrupted
            && instance.record.stand_in.is_none()
            && self.record_exit(now, id, &instance, status, out);

        if have_all_ended {
            self.instances.remove(id);
            self.request_drains.remove(id);
            self.release_addresses(id, &instance.record);
            self.remove_writer(id, &instance);
            self.on_resident_end(now, id, &instance.record);
            out.push(Effect::Store(RecordChange::Instance(id.clone(), None)));
            self.remove_spec_if_unused(&id.app, instance.record.config, out);
        } else if status.state == TaskState::Finished {
            // Stored before the status is acknowledged: the master then forgets the task, and the next leader would
            // take it for lost.
            if let Some(instance) = self.instances.get_mut(id) {
                let container = instance.container_of(task).map(str::to_owned);
                instance.record.finished.extend(container);
                instance.save(id, out);
            }
            return;
        }

        if instance.record.stand_in.is_some() {
            return self.on_stand_in_end(now, id, &instance, has_exited);
        }

        // The agent killed the task because its health check failed.
        let is_unhealthy = status.state == TaskState::Killed && status.healthy == Some(false);
        let end = TaskEnd {
            task,
            state: status.state,
            message: status.message.clone(),
            is_unhealthy,
            is_refused: status.is_refused,
            is_interrupted: status.is_interrupted,
        };
        // A kill by the master, to move or restore a volume, is no failure.
        let is_for_volume = status.state == TaskState::Killed && self.uses_held_volume(id, &instance);
        // Nor is one by the agent, with the task whose network the instance uses.
        let is_with_owner =
            status.state == TaskState::Killed && !is_unhealthy && instance.spec.network_owner().is_some();
        if instance.record.is_stopping() || is_for_volume || is_with_owner {
            if have_all_ended {
                self.note_end(now, id, &instance, &end, false);
                self.store_last_instance(id, out);
            }
            return;
        }

        // An instance of a restored backup that this leader never saw running was replaced long ago.
        if status.state == TaskState::Gone
            && instance.tasks[task].confirmed_session == 0
            && self.precedes_restore(id)
        {
            if !have_all_ended {
                self.stop(now, id, out);
            }
            return;
        }

        if status.state == TaskState::Failed && !status.is_interrupted {
            self.replicas.on_failure(&id.app, &instance.record, status.is_refused);
        }
        if is_final && status.state == TaskState::Finished {
            self.note_end(now, id, &instance, &end, false);
        } else {
            self.note_failure(now, id, &instance, end, has_exited, out);
            if status.is_oom_kill
                && let Some(app) = self.apps.get_mut(&id.app)
            {
                app.last_oom_kill.clone_from(&app.last_failure);
            }
        }
        if is_final {
            self.store_last_instance(id, out);
        }

        let app = self.apps.get(&id.app);
        let is_current = app.is_some_and(|app| app.record.is_up_to_date(instance.record.config));
        let has_quit = is_final && status.state == TaskState::Finished && instance.spec.is_server();
        let was_never_healthy = is_unhealthy && !instance.was_healthy();
        if is_current && (has_quit || was_never_healthy) {
            self.count_failure(now, &id.app, out);
        }

        if !have_all_ended {
            self.stop(now, id, out);
        }
    }

    /// Records an instance that exited or timed out as its app's last failure. With `delays_launches`, it also
    /// counts towards the launch backoff.
    pub(super) fn note_failure(
        &mut self,
        now: Moment,
        id: &InstanceId,
        instance: &InstanceState,
        end: TaskEnd,
        delays_launches: bool,
        out: &mut Vec<Effect>,
    ) {
        let TaskEnd { task, state, .. } = end;
        // A command that succeeded or a task that was killed is no evidence against the agent.
        if (delays_launches && state != TaskState::Finished) || state == TaskState::Dropped {
            self.failing_agents.on_failure(now, id, instance, &end);
        }

        let Some(app) = self.apps.get_mut(&id.app) else { return };
        let record = &instance.record;
        let config = record.config;
        let started = instance.started_at.unwrap_or(instance.launched_at);
        // A launch that was dropped, as for a rescinded offer, must not hide why the app is failing.
        if state != TaskState::Dropped || !app.restarts.is_recent(now) {
            app.last_failure = Some(Failure {
                instance: Some(id.clone()),
                container: instance.container_of(task).map(str::to_owned),
                config,
                agent: record.agent.clone(),
                started: record.started.unwrap_or(record.launched),
                run_time: now.since(started),
                state,
                message: end.message.clone(),
                at: now,
            });
        }

        let is_current = app.record.is_up_to_date(config);
        let is_new_failure = delays_launches
            && is_current
            && app.backoff.on_failure(now, instance.launched_at, started, &instance.spec);
        self.note_end(now, id, instance, &end, delays_launches || end.is_unhealthy);
        if is_new_failure {
            self.count_failure(now, &id.app, out);
        }
    }
}
