//! Input and output of containers as streams of Mesos' ProcessIO messages: LAUNCH_NESTED_CONTAINER_SESSION,
//! ATTACH_CONTAINER_OUTPUT and ATTACH_CONTAINER_INPUT. Port forwarding uses the same messages.

mod follow;
mod forward;
mod input;
mod output;

use std::time::Duration;

use http::StatusCode;
use wire::v1::DurationInfo;
use wire::v1::agent::ProcessIo;
use wire::v1::agent::process_io::control::{self, Heartbeat};
use wire::v1::agent::process_io::{Control, Data, Type, data};

use super::{ErrorResponse, bad_request};
use crate::joined::JoinError;
use crate::service::Output;

pub(super) use forward::forward;
pub(super) use input::attach_input;
pub(super) use output::{attach_output, launch_session};

/// Converts a piece of output to its message.
fn data_message(output: Output) -> ProcessIo {
    let stream = if output.is_error { data::Type::Stderr } else { data::Type::Stdout };
    let data = Data { r#type: Some(stream.into()), data: Some(output.data) };
    ProcessIo { r#type: Some(Type::Data.into()), data: Some(data), control: None }
}

/// A heartbeat, which contains the interval until the next one.
fn heartbeat_message(interval: Duration) -> ProcessIo {
    let nanoseconds = i64::try_from(interval.as_nanos()).unwrap_or(i64::MAX);
    let heartbeat = Heartbeat { interval: Some(DurationInfo { nanoseconds }) };
    let control =
        Control { r#type: Some(control::Type::Heartbeat.into()), tty_info: None, heartbeat: Some(heartbeat) };
    ProcessIo { r#type: Some(Type::Control.into()), data: None, control: Some(control) }
}

/// Response for a container that has neither a terminal nor its own input. Same message as in Mesos.
fn no_switchboard() -> ErrorResponse {
    let why = "I/O switchboard server was disabled for this container";
    ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, why)
}

/// Response when a command can't join a container. Mesos: 400 for anything that can't be launched.
fn not_joined(error: &JoinError) -> ErrorResponse {
    match error {
        JoinError::NotRunning | JoinError::Refused(_) | JoinError::OtherUser => bad_request(error),
        JoinError::Unsupported(why) => ErrorResponse::new(StatusCode::NOT_IMPLEMENTED, why),
    }
}
