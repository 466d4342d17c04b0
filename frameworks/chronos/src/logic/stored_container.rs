//! The format of volumes, ports, parameters and fetched files in a job's record, which differs from that of an app.
//!
//! Lists of them use this module with `#[serde(with)]`.

use scheduling::ExternalVolume;
use scheduling::container::{Fetch, NetworkMode, Parameter, PortMapping, Volume, VolumeMode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(super) trait Stored: Clone {
    type Record: Serialize + DeserializeOwned;
    fn into_record(self) -> Self::Record;
    fn from_record(record: Self::Record) -> Self;
}

pub(super) fn serialize<T: Stored, S: Serializer>(items: &[T], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(items.iter().cloned().map(T::into_record))
}

pub(super) fn deserialize<'de, T: Stored, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    Ok(Vec::<T::Record>::deserialize(deserializer)?.into_iter().map(T::from_record).collect())
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "NetworkMode", rename_all = "UPPERCASE")]
pub(super) enum StoredNetwork {
    Host,
    Bridge,
    #[serde(rename = "USER")]
    Container,
}

impl Stored for Parameter {
    type Record = (String, String);

    fn into_record(self) -> (String, String) {
        (self.key, self.value)
    }

    fn from_record((key, value): (String, String)) -> Parameter {
        Parameter { key, value }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct StoredFetch {
    uri: String,
    executable: bool,
    cache: bool,
    extract: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    output_file: Option<String>,
}

impl Stored for Fetch {
    type Record = StoredFetch;

    fn into_record(self) -> StoredFetch {
        let Fetch { uri, extract, executable, cache, dest_path } = self;
        StoredFetch { uri, executable, cache, extract, output_file: dest_path }
    }

    fn from_record(StoredFetch { uri, executable, cache, extract, output_file }: StoredFetch) -> Fetch {
        Fetch { uri, extract, executable, cache, dest_path: output_file }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct StoredPort {
    host_port: u16,
    container_port: u16,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    protocol: String,
}

impl Stored for PortMapping {
    type Record = StoredPort;

    fn into_record(self) -> StoredPort {
        let PortMapping { host_port, container_port, protocol, .. } = self;
        StoredPort { host_port: host_port.unwrap_or(0), container_port, protocol }
    }

    fn from_record(StoredPort { host_port, container_port, protocol }: StoredPort) -> PortMapping {
        PortMapping { host_port: Some(host_port), container_port, protocol, ..PortMapping::default() }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct StoredVolume {
    #[serde(skip_serializing_if = "Option::is_none")]
    host_path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    external: Option<ExternalVolume>,
    container_path: String,
    writable: bool,
}

impl Stored for Volume {
    type Record = StoredVolume;

    fn into_record(self) -> StoredVolume {
        let Volume { host_path, external, container_path, mode, .. } = self;
        StoredVolume { host_path, external, container_path, writable: mode == VolumeMode::Rw }
    }

    fn from_record(StoredVolume { host_path, external, container_path, writable }: StoredVolume) -> Volume {
        let mode = if writable { VolumeMode::Rw } else { VolumeMode::Ro };
        Volume { container_path, host_path, mode, external, ..Volume::default() }
    }
}
