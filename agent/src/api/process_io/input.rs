//! ATTACH_CONTAINER_INPUT: a streaming request whose records are written to a container's standard input.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use hyper::body::{Body as _, Frame};
use model::ContainerId;
use runtime::WindowSize;
use security::Caller;
use serving::server::{BodyError, RequestBody};
use wire::media::{self, BodyFormat, ContentType};
use wire::recordio::Decoder;
use wire::v1::TtyInfo;
use wire::v1::agent::call::{AttachContainerInput, Type, attach_container_input};
use wire::v1::agent::process_io::{self, Control, Data, control, data};
use wire::v1::agent::{Call, ProcessIo};

use super::super::containers::{self, agent_ending, unknown};
use super::super::operator::single_message;
use super::super::validate::validate;
use super::super::{Api, Body, ErrorResponse, MAX_BODY, bad_request, empty, required};
use super::{no_switchboard, not_joined};
use crate::joined::JoinError;
use crate::service::{ContainerInput, InputError};

/// Timeout for the first record, which names the container.
const FIRST_RECORD_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to read on after the response is sent, so that the client receives it.
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

/// Content of a record after the first one.
#[derive(Clone, PartialEq, Eq, Debug)]
enum InputRecord {
    Write(Bytes),
    Resize(WindowSize),
    Heartbeat,
}

/// Decodes the calls of a streaming request one by one.
struct CallReader {
    body: RequestBody,
    form: ContentType,
    records: Decoder,
}

impl CallReader {
    async fn frame(&mut self) -> Option<Result<Frame<Bytes>, BodyError>> {
        poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await
    }

    /// Reads and drops what the client still sends: if the connection closed earlier, the client would lose the
    /// response.
    async fn linger(mut self) {
        let rest = async { while let Some(Ok(_)) = self.frame().await {} };
        // A client that goes on sending is cut off.
        let _ = tokio::time::timeout(LINGER_TIMEOUT, rest).await;
    }

    /// The next call; none at the end of the request.
    async fn next(&mut self) -> Result<Option<Call>, ErrorResponse> {
        loop {
            if let Some(record) = self.records.next().map_err(bad_request)? {
                let call = media::decode_body(self.form, &record);
                return call.map(Some).map_err(bad_request);
            }
            match self.frame().await {
                None => return Ok(None),
                Some(Ok(frame)) => {
                    if let Ok(piece) = frame.into_data() {
                        self.records.push(&piece);
                    }
                }
                Some(Err(_)) => return Err(bad_request("The body ended early or is malformed")),
            }
        }
    }
}

/// Handles ATTACH_CONTAINER_INPUT. The response may precede the end of the request, whose rest is then discarded.
pub(in crate::api) async fn attach_input(
    api: &Api,
    caller: &Caller,
    accepted: BodyFormat,
    form: ContentType,
    body: RequestBody,
) -> Result<Response<Body>, ErrorResponse> {
    let mut calls = CallReader { body, form, records: Decoder::new(MAX_BODY) };
    let result = write(api, caller, accepted, &mut calls).await;
    background::spawn(calls.linger());
    result.map(|()| empty(StatusCode::OK))
}

/// Writes to the container that the first record names. Mesos: no other call may be a stream.
async fn write(
    api: &Api,
    caller: &Caller,
    accepted: BodyFormat,
    calls: &mut CallReader,
) -> Result<(), ErrorResponse> {
    let first = tokio::time::timeout(FIRST_RECORD_TIMEOUT, calls.next()).await.unwrap_or_else(|_| {
        Err(ErrorResponse::new(StatusCode::REQUEST_TIMEOUT, "The body took too long to arrive"))
    })?;
    let first = first.ok_or_else(|| bad_request("Received EOF while reading request body"))?;

    let kind = validate(&first)?;
    if kind != Type::AttachContainerInput {
        let name = kind.as_str_name();
        let why = format!("Streaming 'Content-Type' application/recordio is not supported for {name} call");
        return Err(ErrorResponse::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, &why));
    }
    single_message(accepted, kind)?;

    let permit = api.check_call(&first, kind, caller).await?;
    let first = required(first.attach_container_input, "attach_container_input")?;
    if first.r#type() != attach_container_input::Type::ContainerId {
        return Err(bad_request("Expecting 'attach_container_input.type' to be CONTAINER_ID"));
    }
    let id = required(first.container_id, "attach_container_input.container_id")?;

    let view = api.view(caller).await?;
    let id = view.resolve(&containers::id_of(&id));
    let is_task = view.is_task(&id);
    let is_in_live_root =
        id.as_str().split_once('.').is_some_and(|(root, _)| view.is_live(&ContainerId::new(root)));
    drop(view);

    let mut input = api.context.sessions.input(&id).await.map_err(|error| match error {
        InputError::Taken => ErrorResponse::new(StatusCode::CONFLICT, &error.to_string()),
        // Mesos: 500, from which its CLI concludes that the session has ended.
        InputError::Join(JoinError::NotRunning) if is_in_live_root => {
            ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &format!("Container {id} is not running"))
        }
        InputError::Join(JoinError::NotRunning) => unknown(&id),
        // Among containers without a terminal, only tasks may have a standard input.
        InputError::Join(JoinError::Refused(_)) if !is_task => no_switchboard(),
        InputError::Join(error) => not_joined(&error),
    })?;

    tokio::select! {
        done = apply_records(calls, &mut input) => done,
        denied = permit.revoked() => Err(denied.into()),
        // The command has exited, or the agent stops.
        known = api.context.reader.ending(id) => known.map(|_| ()).ok_or_else(agent_ending),
    }
}

/// Applies the records in order.
async fn apply_records(calls: &mut CallReader, input: &mut ContainerInput) -> Result<(), ErrorResponse> {
    while let Some(call) = calls.next().await? {
        match read_record(call.attach_container_input).map_err(bad_request)? {
            // Mesos: an empty record ends the input.
            InputRecord::Write(bytes) if bytes.is_empty() => input.end().await,
            InputRecord::Write(bytes) => input.write(&bytes).await.map_err(|error| unwritten(&error))?,
            InputRecord::Resize(size) => {
                input
                    .resize(size)
                    .map_err(|error| bad_request(format!("Unable to set the window size: {error}")))?;
            }
            InputRecord::Heartbeat => {}
        }
    }
    Ok(())
}

fn unwritten(error: &io::Error) -> ErrorResponse {
    ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &format!("Failed writing to stdin: {error}"))
}

/// Reads a record after the first one.
fn read_record(call: Option<AttachContainerInput>) -> Result<InputRecord, String> {
    let call = present(call, "attach_container_input")?;
    if call.r#type() != attach_container_input::Type::ProcessIo {
        let actual_type = call.r#type().as_str_name();
        return Err(format!(
            "Expecting 'attach_container_input.type' to be 'PROCESS_IO' instead of: '{actual_type}'"
        ));
    }
    let message: ProcessIo = present(call.process_io, "attach_container_input.process_io")?;
    present(message.r#type, "process_io.type")?;
    match message.r#type() {
        process_io::Type::Unknown => Err("'process_io.type' is unknown".to_owned()),
        process_io::Type::Control => read_control(present(message.control, "process_io.control")?),
        process_io::Type::Data => {
            let data: Data = present(message.data, "process_io.data")?;
            present(data.r#type, "process_io.data.type")?;
            if data.r#type() != data::Type::Stdin {
                return Err("Expecting 'process_io.data.type' to be 'STDIN'".to_owned());
            }
            present(data.data, "process_io.data.data").map(InputRecord::Write)
        }
    }
}

fn read_control(control: Control) -> Result<InputRecord, String> {
    present(control.r#type, "process_io.control.type")?;
    match control.r#type() {
        control::Type::Unknown => Err("'process_io.control.type' is unknown".to_owned()),
        control::Type::Heartbeat => {
            present(control.heartbeat, "process_io.control.heartbeat").map(|_| InputRecord::Heartbeat)
        }
        control::Type::TtyInfo => {
            let tty: TtyInfo = present(control.tty_info, "process_io.control.tty_info")?;
            let size = present(tty.window_size, "tty_info.window_size")?;
            let saturate = |count: u32| u16::try_from(count).unwrap_or(u16::MAX);
            Ok(InputRecord::Resize(WindowSize { rows: saturate(size.rows), columns: saturate(size.columns) }))
        }
    }
}

fn present<T>(field: Option<T>, name: &str) -> Result<T, String> {
    field.ok_or_else(|| format!("Expecting '{name}' to be present"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(process_io: &str) -> Result<InputRecord, String> {
        let call = format!(
            r#"{{"type":"ATTACH_CONTAINER_INPUT","attach_container_input":{{"type":"PROCESS_IO","process_io":{process_io}}}}}"#
        );
        let call: Call = media::decode_body(ContentType::Json, call.as_bytes()).unwrap();
        read_record(call.attach_container_input)
    }

    #[test]
    fn input_records_are_parsed_as_in_mesos() {
        let size = WindowSize { rows: 30, columns: 90 };
        for (record, expected) in [
            (r#"{"type":"DATA","data":{"type":"STDIN","data":"aGk="}}"#, Ok(InputRecord::Write("hi".into()))),
            (r#"{"type":"DATA","data":{"type":"STDIN","data":""}}"#, Ok(InputRecord::Write(Bytes::new()))),
            (r#"{"type":"DATA","data":{"type":"STDOUT","data":""}}"#, Err("to be 'STDIN'")),
            (r#"{"type":"DATA","data":{"type":"STDIN"}}"#, Err("'process_io.data.data'")),
            (r#"{"type":"DATA"}"#, Err("'process_io.data'")),
            ("{}", Err("'process_io.type'")),
            (r#"{"type":"CONTROL"}"#, Err("'process_io.control'")),
            (r#"{"type":"CONTROL","control":{"type":"HEARTBEAT"}}"#, Err("control.heartbeat'")),
            (
                r#"{"type":"CONTROL","control":{"type":"HEARTBEAT","heartbeat":{"interval":{"nanoseconds":1}}}}"#,
                Ok(InputRecord::Heartbeat),
            ),
            (r#"{"type":"CONTROL","control":{"type":"TTY_INFO"}}"#, Err("control.tty_info'")),
            (
                r#"{"type":"CONTROL","control":{"type":"TTY_INFO","tty_info":{}}}"#,
                Err("'tty_info.window_size'"),
            ),
            (
                r#"{"type":"CONTROL","control":{"type":"TTY_INFO","tty_info":{"window_size":{"rows":30,"columns":90}}}}"#,
                Ok(InputRecord::Resize(size)),
            ),
        ] {
            match (read(record), expected) {
                (Ok(read), Ok(expected)) => assert_eq!(read, expected, "{record}"),
                (Err(why), Err(part)) => assert!(why.contains(part), "{record}: {why}"),
                (read, _) => panic!("{record}: {read:?}"),
            }
        }
    }

    #[test]
    fn only_the_first_record_names_the_container() {
        let call = AttachContainerInput {
            r#type: Some(attach_container_input::Type::ContainerId.into()),
            ..Default::default()
        };
        assert!(read_record(Some(call)).unwrap_err().contains("instead of: 'CONTAINER_ID'"));
        assert!(read_record(None).unwrap_err().contains("attach_container_input"));
    }
}
