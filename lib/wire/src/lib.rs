//! Message formats: Mesos' v1 schema as protobuf and JSON, RecordIO, and the protocol between agents and masters.
//!
//! The messages are generated from `proto/` by prost; the JSON conversions and the checks of required fields are
//! generated from the same descriptors by `build/`. Decode the bodies of calls with [`calls::decode`], others with
//! [`media::decode_body`], or with [`json::from_slice`] and [`proto::decode`] directly: prost's own `decode` does not
//! notice missing required fields.
//!
//! The JSON code is generated here because no crate follows Mesos' rules: 64-bit integers as numbers, proto field
//! names, declared defaults, and unknown enum names dropped.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod calls;
mod invalid_input;
pub mod json;
pub mod level_1;
pub mod link;
mod maps;
pub mod media;
mod message_writer;
pub mod proto;
pub mod query;
mod raw;
pub mod recordio;
mod required;
mod secret;

pub use invalid_input::InvalidInput;
pub use json::V1Message;
pub use message_writer::{Field, MessageWriter};

/// Code generated from `proto/`.
#[allow(missing_docs, clippy::all, rustdoc::all)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/_all.rs"));
}

/// JSON conversions and tables of required fields for everything in [`generated`].
#[allow(clippy::all, non_upper_case_globals)]
mod forms {
    use crate::generated::{google, mesos};
    use crate::json::fields::EnumName;
    use crate::json::reader::Reader;
    use crate::json::writer::Object;
    use crate::json::{JsonError, V1Message};
    use crate::required::{FieldSchema, Kind, Label, MessageSchema, empty};

    macro_rules! enum_name {
        ($path:path) => {
            impl EnumName for $path {
                fn name(number: i32) -> Option<&'static str> {
                    Self::try_from(number).ok().map(|value| value.as_str_name())
                }
                fn number(name: &str) -> Option<i32> {
                    Self::from_str_name(name).map(|value| value as i32)
                }
            }
        };
    }

    include!(concat!(env!("OUT_DIR"), "/_mesos.rs"));
}

/// The package `google.protobuf`; the schema uses its `Duration`.
pub use generated::google;
/// Mesos' v1 API. `mesos.v1.scheduler` and so on are its submodules.
pub use generated::mesos::v1;
