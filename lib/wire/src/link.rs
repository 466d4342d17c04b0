//! Messages, gRPC service and shared constants of the agent link, the connection between an agent and the leading
//! master.

use std::marker::PhantomData;
use std::time::Duration;

use bytes::Buf as _;
use prost::Message;
use tonic::Status as GrpcStatus;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder};
use tonic_prost::ProstEncoder;

pub use crate::generated::tepui::link::v1::*;

/// Label of frameworks that get [`TaskFacts`].
pub const ADOPTS_TASKS_LABEL: &str = "TEPUI_ADOPTS_TASKS";

/// The capability of an agent that knows that its cluster is a rehearsal, and keeps the rules of one.
pub const REHEARSAL_CAPABILITY: &str = "TEPUI_REHEARSAL";

/// Initial buffer size in bytes for each direction of a link. Most messages are pings; larger ones make it grow.
const INITIAL_BUFFER_SIZE: usize = 512;
/// Messages that are ready at the same time are sent together, up to this many bytes.
const SEND_THRESHOLD: usize = 32 << 10;

/// Protobuf codec with small buffers, since a master has a link for each of its agents.
#[derive(Clone, Copy, Debug)]
pub struct LinkCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for LinkCodec<T, U> {
    fn default() -> Self {
        LinkCodec(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> Codec for LinkCodec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = LinkDecoder<U>;

    fn encoder(&mut self) -> ProstEncoder<T> {
        ProstEncoder::new(BufferSettings::new(INITIAL_BUFFER_SIZE, SEND_THRESHOLD))
    }

    fn decoder(&mut self) -> LinkDecoder<U> {
        LinkDecoder(PhantomData)
    }
}

/// Decodes messages from a plain slice. That is faster than from tonic's buffer, and fields of bytes are copies, which
/// don't keep the whole buffer in memory.
#[derive(Clone, Copy, Debug)]
pub struct LinkDecoder<U>(PhantomData<U>);

impl<U: Message + Default> Decoder for LinkDecoder<U> {
    type Item = U;
    type Error = GrpcStatus;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, GrpcStatus> {
        let bytes = buffer.copy_to_bytes(buffer.remaining());
        U::decode(&bytes[..]).map(Some).map_err(|error| GrpcStatus::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(INITIAL_BUFFER_SIZE, SEND_THRESHOLD)
    }
}

/// Generation of tepui's own protocols: the link, and the HTTP APIs that commands use. Raise it in each release that
/// changes one of them. Only neighbouring levels mix.
pub const LEVEL: u32 = 2;

/// Header in which a command sends its [`LEVEL`]. Clients of Mesos, Marathon and Chronos send none.
pub const LEVEL_HEADER: &str = "tepui-level";

/// Whether a peer of this level works together with this release.
pub fn mixes_with(level: u32) -> bool {
    level.abs_diff(LEVEL) <= 1
}

/// The level of an agent, from these fields of its registration. Levels below 2 send none.
pub fn agent_level(level: u32, release: &str) -> u32 {
    match level {
        0 if release.is_empty() => 0,
        0 => 1,
        level => level,
    }
}

/// Version of the link's messages, to which fields are only added. Each side sends it in its first message (`protocol`),
/// and refuses any other, so that even running tasks are cut off. For a change of the messages raise [`LEVEL`] instead.
pub const PROTOCOL_VERSION: u32 = 1;

/// Error: the other side of a link uses another version of the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the peer speaks version {0} of the agent link, this one version {PROTOCOL_VERSION}; run compatible releases of tepui"
)]
pub struct ProtocolVersionError(pub u32);

/// Checks the `protocol` of a first message. Unset means version 1, which had no such field.
///
/// # Errors
/// The other side has another version: the link must not be used.
pub fn check_protocol(protocol: u32) -> Result<(), ProtocolVersionError> {
    match protocol {
        0 | PROTOCOL_VERSION => Ok(()),
        other => Err(ProtocolVersionError(other)),
    }
}

/// Metadata key in the refusal of a standby master: address of the leading master as `host:port`.
pub const LEADER: &str = "tepui-leader";

/// Metadata key of links from agents that support [`PullImage`].
pub const IMAGE_PULLS: &str = "tepui-image-pulls";

/// Metadata key of links from agents that support [`FromTracker`].
pub const IMAGE_SHARING: &str = "tepui-image-sharing";

/// Interval between two heartbeats of an agent.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

/// Largest message of a tunnel, in bytes.
pub const MAX_PIECE: usize = 64 << 10;

/// Largest message from an agent, in bytes: a [`Reregister`] carries all of its tasks.
pub const MAX_FROM_AGENT: usize = 64 << 20;

/// Largest message from a master, in bytes: a [`RunTask`] carries a task and its framework.
pub const MAX_FROM_MASTER: usize = 16 << 20;

/// Maximum number of terminated tasks that an agent reports in one message.
pub const MAX_COMPLETED: usize = 200;
/// Largest total size in bytes of the terminated tasks in one message.
pub const MAX_COMPLETED_BYTES: usize = 256 << 10;

/// Maximum number of names in [`HeldImages`].
pub const MAX_HELD_IMAGES: usize = 200;

/// Maximum number of images that an agent offers to others, and length of each list in [`SharedImages`].
pub const MAX_SHARED_IMAGES: usize = 200;
/// Maximum number of resolutions of a [`SharedImage`].
pub const MAX_SHARED_RESOLUTIONS: usize = 16;
/// Maximum number of grants of a [`SharedImage`].
pub const MAX_SHARED_GRANTS: usize = 256;

impl FromMaster {
    /// A message from the master of this epoch.
    pub fn new(epoch: u64, body: impl Into<from_master::Body>) -> Self {
        FromMaster { epoch, body: Some(body.into()) }
    }
}

/// Implements `From`, so that `into()` wraps a message in the envelope of its direction.
macro_rules! bodies {
    ($module:ident: $($message:ident),+) => {
        $(impl From<$message> for $module::Body {
            fn from(message: $message) -> Self {
                $module::Body::$message(message.into())
            }
        })+
    };
}

bodies!(from_agent: Register, Reregister, Status, Pong, Unregister, History, Heartbeat, OperationDone);
bodies!(from_agent: Grants, ToTracker, ImageStatus, HeldImages);
bodies!(from_agent: HeldVolumes);
bodies!(from_master: Registered, Refused, RunTask, KillTask, Acknowledge, Ping);
bodies!(from_agent: TeamDiskUsage);
bodies!(from_master: TeamDiskQuotas, KeptRoots);
bodies!(from_master: UpdateFramework, ShutdownFramework, ReconcileTasks, Shutdown, TellHistory, OpenTunnel);
bodies!(from_master: FromTracker, PullImage, WatchImages);
bodies!(from_master: ApplyOperation, AcknowledgeOperation, Drain, Isolation, Grants);
bodies!(from_master: Services);

impl<B: Into<from_agent::Body>> From<B> for FromAgent {
    fn from(body: B) -> Self {
        FromAgent { body: Some(body.into()) }
    }
}
