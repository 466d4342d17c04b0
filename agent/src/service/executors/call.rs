//! An executor's call, which the event loop checks and applies in one step.

use model::{ContainerId, ExecutorId, FrameworkId};

use crate::logic::{Event, ExecutorCallError, State};

#[derive(Debug)]
pub(crate) struct ExecutorCall {
    pub(crate) framework: FrameworkId,
    pub(crate) executor: ExecutorId,
    /// The container whose executor the client is; none if that is not known.
    pub(crate) container: Option<ContainerId>,
    /// The event that the call causes, if any.
    pub(crate) event: Option<Event>,
}

/// Why a call has no effect.
#[derive(Debug)]
pub(crate) enum CallRefusal {
    Call(ExecutorCallError),
    /// The client is another executor.
    OtherExecutor,
}

impl ExecutorCall {
    /// Checks whether the executor may make this call now. Mesos: whether it is subscribed is checked last.
    pub(crate) fn check(&self, state: &State) -> Result<(), CallRefusal> {
        let check = |container, is_subscribe| {
            state.check_executor_call(&self.framework, &self.executor, container, is_subscribe)
        };
        // Checking the call as a SUBSCRIBE skips the test for a subscription.
        check(None, true).map_err(CallRefusal::Call)?;
        if self.container.is_some() && check(self.container.as_ref(), true).is_err() {
            return Err(CallRefusal::OtherExecutor);
        }
        let is_subscribe = matches!(self.event, Some(Event::ExecutorSubscribed { .. }));
        check(None, is_subscribe).map_err(CallRefusal::Call)
    }
}
