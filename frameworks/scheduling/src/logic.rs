//! The interface between the service and a scheduler's logic.

use std::time::Duration;

use coordination::RecordChange;
use model::endpoints::{READINESS_GATE, ReadinessReport};
use model::replicas::{CHANNEL, Declaration};
use model::{Instant, Moment, TaskId, Timestamp};
use sdk::launch;
use wire::v1::scheduler::{Call, call};
use wire::v1::{AgentId, ExecutorId, ExecutorInfo, FrameworkInfo, Offer, TaskInfo};

use crate::reservation::Operation;
use crate::{Effect, Event};

/// The decisions of a scheduler, without I/O: events come in, effects go out.
pub trait SchedulerLogic: Send + Sized + 'static {
    /// All stored records, as a new leader reads them.
    type Stored: Send + 'static;
    type Request: Send + 'static;
    /// The result of a check that the scheduler itself runs.
    type Check: Send + 'static;
    /// A task to launch, or a group of tasks.
    type Launch: Send + 'static;
    /// A change of a stored record.
    type Record: Into<RecordChange> + Send + 'static;
    /// The response to a request.
    type Answer: Send + 'static;
    /// A notice to publish, for example on the event stream.
    type Notice: Send + 'static;
    /// A read-only snapshot of the state.
    type View: Send + Sync + 'static;

    /// Whether calls have deadlines. If so, each is prepared only after the previous one was answered.
    const CALLS_IN_TIME: bool = false;

    /// The longest time between two ticks. Logic that schedules by the wall clock needs them to notice its jumps.
    const TICK_INTERVAL: Option<Duration> = None;

    fn apply(&mut self, now: Moment, event: EventOf<Self>, out: &mut Vec<EffectOf<Self>>);

    /// Reconciles the state after one or more events.
    fn reconcile(&mut self, now: Moment, out: &mut Vec<EffectOf<Self>>);

    /// When the next timer is due.
    fn next_wakeup(&self) -> Option<Instant>;

    /// A snapshot of the current state.
    fn view(&self) -> Self::View;

    /// Describes a launch for the master.
    fn launch_info(launch: &Self::Launch) -> LaunchInfo;

    /// Whether the latest start of a launch has passed.
    fn is_too_late(_launch: &Self::Launch, _now: Timestamp) -> bool {
        false
    }

    /// Converts an effect to a call to the master.
    fn prepare(effect: EffectOf<Self>, now: Timestamp) -> PreparedCall {
        let mut late = Vec::new();
        let call = match effect {
            Effect::Accept { offer, operations, launches } => {
                let mut operations: Vec<_> = operations.iter().map(Operation::to_wire).collect();
                let mut single_tasks = Vec::new();
                for launch in &launches {
                    let LaunchInfo { executor, tasks } = Self::launch_info(launch);
                    if Self::is_too_late(launch, now) {
                        late.extend(tasks.iter().map(|task| TaskId::from(&task.task_id)));
                    } else if let Some(executor) = executor {
                        operations.push(launch::launch_group(executor, tasks));
                    } else {
                        single_tasks.extend(tasks);
                    }
                }
                if !single_tasks.is_empty() {
                    operations.push(launch::launch_tasks(single_tasks));
                }

                let offer = Offer { id: (&offer).into(), ..Offer::default() };
                // Nothing is left if all launches were too late; the offer is then returned at once.
                if operations.is_empty() {
                    launch::decline(vec![offer.id], Duration::ZERO)
                } else {
                    launch::accept_with(&offer, operations)
                }
            }
            Effect::Decline { offers, refuse_for } => {
                launch::decline(offers.iter().map(Into::into).collect(), refuse_for)
            }
            // The link to the master fills in the other fields of the framework info.
            Effect::UseRoles(roles) => Call {
                update_framework: Some(call::UpdateFramework {
                    framework_info: FrameworkInfo { roles, ..FrameworkInfo::default() },
                    ..call::UpdateFramework::default()
                }),
                ..launch::call_of_type(call::Type::UpdateFramework)
            },
            Effect::Revive => launch::call_of_type(call::Type::Revive),
            Effect::ReviveRoles(roles) => {
                Call { revive: Some(call::Revive { roles }), ..launch::call_of_type(call::Type::Revive) }
            }
            Effect::Suppress => launch::call_of_type(call::Type::Suppress),
            Effect::SuppressRoles(roles) => Call {
                suppress: Some(call::Suppress { roles }),
                ..launch::call_of_type(call::Type::Suppress)
            },
            Effect::Kill { task, agent, grace } => {
                launch::kill((&task).into(), agent.as_ref().map(Into::into), grace)
            }
            Effect::Acknowledge { task, agent, uuid } => Call {
                acknowledge: Some(call::Acknowledge {
                    agent_id: (&agent).into(),
                    task_id: (&task).into(),
                    uuid: uuid.into(),
                }),
                ..launch::call_of_type(call::Type::Acknowledge)
            },
            Effect::ReportReadiness { task, agent, is_ready } => Call {
                message: Some(call::Message {
                    agent_id: (&agent).into(),
                    executor_id: ExecutorId { value: READINESS_GATE.to_owned() },
                    data: ReadinessReport { task_id: task, ready: is_ready }.to_message().into(),
                }),
                ..launch::call_of_type(call::Type::Message)
            },
            // The master is the recipient, but the call must name some agent.
            Effect::DeclareReplicas(declarations) => Call {
                message: Some(call::Message {
                    agent_id: AgentId { value: CHANNEL.to_owned() },
                    executor_id: ExecutorId { value: CHANNEL.to_owned() },
                    data: Declaration::encode(&declarations).into(),
                }),
                ..launch::call_of_type(call::Type::Message)
            },
            Effect::Reconcile(tasks) => {
                let tasks = tasks.iter().map(|(task, agent)| (task.into(), Some(agent.into())));
                launch::reconcile(tasks.collect())
            }
            Effect::Store(_) | Effect::Respond(..) | Effect::Publish(_) => return PreparedCall::default(),
        };
        PreparedCall { call: Some(call), late }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct LaunchInfo {
    /// The executor of a group of tasks; `None` for a command task.
    pub executor: Option<ExecutorInfo>,
    /// The command task, or all tasks of the group.
    pub tasks: Vec<TaskInfo>,
}

impl From<TaskInfo> for LaunchInfo {
    fn from(task: TaskInfo) -> LaunchInfo {
        LaunchInfo { executor: None, tasks: vec![task] }
    }
}

pub type EventOf<L> =
    Event<<L as SchedulerLogic>::Stored, <L as SchedulerLogic>::Request, <L as SchedulerLogic>::Check>;

pub type EffectOf<L> = Effect<
    <L as SchedulerLogic>::Launch,
    <L as SchedulerLogic>::Record,
    <L as SchedulerLogic>::Answer,
    <L as SchedulerLogic>::Notice,
>;

#[derive(Clone, Debug, Default)]
pub struct PreparedCall {
    /// The call; `None` if the effect doesn't concern the master.
    pub call: Option<Call>,
    /// Tasks that were left out, because their latest start had passed.
    pub late: Vec<TaskId>,
}
