//! The messages of `mesos.internal` that drivers use. Types with equal fields share a struct.
//!
//! Mesos' unversioned types have the field numbers of v1. Larger ones stay bytes here, so that `wire` checks their
//! required fields and their size in memory.

use bytes::Bytes;
use wire::InvalidInput;
use wire::{V1Message, v1};

use crate::Message;

/// Mesos: the PID of no process.
pub const NO_PID: &str = "@0.0.0.0:0";

pub fn message(name: &'static str, body: &impl prost::Message) -> Message {
    Message { name, body: body.encode_to_vec(), from: None }
}

pub fn decode<T: prost::Message + Default>(body: Bytes) -> Result<T, InvalidInput> {
    Ok(T::decode(body).map_err(|why| why.to_string())?)
}

pub fn encode_v1(part: &impl V1Message) -> Bytes {
    wire::proto::encode(part).into()
}

pub fn decode_v1<T: V1Message>(part: &[u8]) -> Result<T, InvalidInput> {
    Ok(wire::proto::decode(part).map_err(|why| why.to_string())?)
}

/// The name of a type in the package `mesos.internal`; empty for others.
pub fn short_name(name: &str) -> &str {
    name.strip_prefix("mesos.internal.").unwrap_or_default()
}

/// The fields of `mesos.scheduler.Call` that SUBSCRIBE needs.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CallHead {
    #[prost(message, optional, tag = "1")]
    pub framework_id: Option<v1::FrameworkId>,
    #[prost(int32, optional, tag = "2")]
    pub kind: Option<i32>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub subscribe: Option<Bytes>,
}

/// `mesos.scheduler.Call.Subscribe`: the only part of a call whose field numbers differ from those of v1.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Subscribe {
    #[prost(bytes = "bytes", required, tag = "1")]
    pub framework_info: Bytes,
    #[prost(bool, tag = "2")]
    pub force: bool,
    #[prost(string, repeated, tag = "3")]
    pub suppressed_roles: Vec<String>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub offer_constraints: Option<Bytes>,
}

/// `FrameworkRegisteredMessage` and `FrameworkReregisteredMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Registered {
    #[prost(message, required, tag = "1")]
    pub framework_id: v1::FrameworkId,
    #[prost(bytes = "bytes", required, tag = "2")]
    pub master_info: Bytes,
}

/// `DeactivateFrameworkMessage` and `UnregisterFrameworkMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Deactivate {
    #[prost(message, required, tag = "1")]
    pub framework_id: v1::FrameworkId,
}

/// `ResourceOffersMessage` and `InverseOffersMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Offers {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub offers: Vec<Bytes>,
    #[prost(string, repeated, tag = "2")]
    pub pids: Vec<String>,
}

/// `RescindResourceOfferMessage` and `RescindInverseOfferMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Rescind {
    #[prost(message, required, tag = "1")]
    pub offer_id: v1::OfferId,
}

/// `StatusUpdate`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StatusUpdate {
    #[prost(message, required, tag = "1")]
    pub framework_id: v1::FrameworkId,
    #[prost(message, optional, tag = "2")]
    pub executor_id: Option<v1::ExecutorId>,
    #[prost(message, optional, tag = "3")]
    pub agent_id: Option<v1::AgentId>,
    #[prost(bytes = "bytes", required, tag = "4")]
    pub status: Bytes,
    #[prost(double, required, tag = "5")]
    pub timestamp: f64,
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub uuid: Option<Bytes>,
    #[prost(int32, optional, tag = "7")]
    pub latest_state: Option<i32>,
}

/// `StatusUpdateMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Update {
    #[prost(message, required, tag = "1")]
    pub update: StatusUpdate,
    #[prost(string, optional, tag = "2")]
    pub pid: Option<String>,
}

/// `StatusUpdateAcknowledgementMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Acknowledgement {
    #[prost(message, required, tag = "1")]
    pub agent_id: v1::AgentId,
    #[prost(message, required, tag = "2")]
    pub framework_id: v1::FrameworkId,
    #[prost(message, required, tag = "3")]
    pub task_id: v1::TaskId,
    #[prost(bytes = "bytes", required, tag = "4")]
    pub uuid: Bytes,
}

/// `FrameworkToExecutorMessage` and `ExecutorToFrameworkMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Data {
    #[prost(message, required, tag = "1")]
    pub agent_id: v1::AgentId,
    #[prost(message, required, tag = "2")]
    pub framework_id: v1::FrameworkId,
    #[prost(message, required, tag = "3")]
    pub executor_id: v1::ExecutorId,
    #[prost(bytes = "bytes", required, tag = "4")]
    pub data: Bytes,
}

/// `LostSlaveMessage` and `ReconnectExecutorMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OfAgent {
    #[prost(message, required, tag = "1")]
    pub agent_id: v1::AgentId,
}

/// `ExitedExecutorMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ExitedExecutor {
    #[prost(message, required, tag = "1")]
    pub agent_id: v1::AgentId,
    #[prost(message, required, tag = "2")]
    pub framework_id: v1::FrameworkId,
    #[prost(message, required, tag = "3")]
    pub executor_id: v1::ExecutorId,
    #[prost(int32, required, tag = "4")]
    pub status: i32,
}

/// `FrameworkErrorMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FrameworkError {
    #[prost(string, required, tag = "2")]
    pub message: String,
}

/// `RegisterExecutorMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RegisterExecutor {
    #[prost(message, required, tag = "1")]
    pub framework_id: v1::FrameworkId,
    #[prost(message, required, tag = "2")]
    pub executor_id: v1::ExecutorId,
}

/// `ReregisterExecutorMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReregisterExecutor {
    #[prost(message, required, tag = "1")]
    pub executor_id: v1::ExecutorId,
    #[prost(message, required, tag = "2")]
    pub framework_id: v1::FrameworkId,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub tasks: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub updates: Vec<Bytes>,
}

/// `ExecutorRegisteredMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ExecutorRegistered {
    #[prost(bytes = "bytes", required, tag = "2")]
    pub executor_info: Bytes,
    #[prost(message, required, tag = "3")]
    pub framework_id: v1::FrameworkId,
    #[prost(bytes = "bytes", required, tag = "4")]
    pub framework_info: Bytes,
    #[prost(message, required, tag = "5")]
    pub agent_id: v1::AgentId,
    #[prost(bytes = "bytes", required, tag = "6")]
    pub agent_info: Bytes,
}

/// `ExecutorReregisteredMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ExecutorReregistered {
    #[prost(message, required, tag = "1")]
    pub agent_id: v1::AgentId,
    #[prost(bytes = "bytes", required, tag = "2")]
    pub agent_info: Bytes,
}

/// `RunTaskMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RunTask {
    #[prost(bytes = "bytes", required, tag = "2")]
    pub framework: Bytes,
    #[prost(string, required, tag = "3")]
    pub pid: String,
    #[prost(bytes = "bytes", required, tag = "4")]
    pub task: Bytes,
}

/// `KillTaskMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct KillTask {
    #[prost(message, required, tag = "1")]
    pub framework_id: v1::FrameworkId,
    #[prost(message, required, tag = "2")]
    pub task_id: v1::TaskId,
    #[prost(message, optional, tag = "3")]
    pub kill_policy: Option<v1::KillPolicy>,
}

/// `AuthenticateMessage` with a PID, `AuthenticationMechanismsMessage` with one mechanism, `AuthenticationStartMessage`
/// with the chosen one, `AuthenticationStepMessage` with challenge or response, and `AuthenticationErrorMessage`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Text {
    #[prost(string, required, tag = "1")]
    pub text: String,
}

/// `mesos.v1.executor.Call.Subscribe`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct V1Subscribe {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub tasks: Vec<Bytes>,
    #[prost(message, repeated, tag = "2")]
    pub updates: Vec<V1Update>,
}

/// `mesos.v1.executor.Call.Update`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct V1Update {
    #[prost(bytes = "bytes", required, tag = "1")]
    pub status: Bytes,
}
