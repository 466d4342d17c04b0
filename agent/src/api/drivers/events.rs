//! Sends the events of an executor's stream to its driver.

use libmesos::executor::ToExecutor;
use libmesos::{Link, Message};
use serving::server::ConnectionHandle;
use tokio_stream::StreamExt as _;
use wire::v1::executor::Event;

use super::Registration;
use super::address::DriverAddress;
use crate::api::Api;
use crate::service::ExecutorEvents;

/// Sends events until the logic closes the stream. A driver registers only once, so the stream outlives broken links.
pub(super) async fn forward(
    registration: Registration,
    link: Link,
    mut events: ExecutorEvents,
    outgoing: ConnectionHandle,
    is_reregistration: bool,
) {
    let Registration { api, run, driver } = &registration;
    let warn = |problem: String| {
        api.drivers.warnings.warn(&driver.peer, format!("executor '{}' {problem}", run.executor));
    };

    let mut translator = ToExecutor::new(is_reregistration);
    let mut link = Some(link);
    let sending = async {
        while let Some(event) = next_event(&mut events, &mut link).await {
            let is_checkpointed =
                event.subscribed.as_ref().is_some_and(|event| event.framework_info.checkpoint());
            // The address must be saved before the driver gets a task.
            if is_checkpointed
                && !is_reregistration
                && let Err(why) = driver.save(&api.context.paths, run).await
            {
                warn(format!("will not survive a restart of the agent: can't save its address: {why}"));
            }

            if event.launch_group.is_some() {
                warn("can't get a task group: the driver doesn't support them".to_owned());
            }
            if let Some(message) = translator.message(*event)
                && let Err(why) = send(api, driver, &mut link, &message).await
            {
                warn(format!("has missed {}: {why}", message.name));
            }
        }
    };

    tokio::select! {
        () = sending => {}
        () = outgoing.close_requested() => return,
    }
    if let Some(link) = link {
        link.close().await;
    }
}

/// Waits for the next event, and meanwhile drops the link if it closes.
async fn next_event(events: &mut ExecutorEvents, link: &mut Option<Link>) -> Option<Box<Event>> {
    if let Some(open_link) = link {
        tokio::select! {
            biased;
            () = open_link.ended() => *link = None,
            event = events.next() => return event,
        }
    }
    events.next().await
}

/// Sends a message, reconnecting first if the link has closed. A failure drops the link. Mesos: there is no retry.
async fn send(
    api: &Api,
    driver: &DriverAddress,
    link: &mut Option<Link>,
    message: &Message,
) -> Result<(), String> {
    let mut open_link = match link.take() {
        Some(open_link) => open_link,
        None => driver.connect(api).await?,
    };
    open_link.send(message).await.map_err(|why| why.to_string())?;
    *link = Some(open_link);
    Ok(())
}
