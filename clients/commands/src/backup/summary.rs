//! Describes the content of a backup in one line.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::Context as _;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use command_line::print;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

/// The part of a snapshot that a client reads. The server has validated the records.
#[derive(Deserialize)]
struct Snapshot {
    cluster_id: String,
    millis: u64,
    stores: Stores,
}

#[derive(Deserialize)]
struct Stores {
    marathon: Store,
    chronos: Store,
}

#[derive(Deserialize)]
struct Store {
    /// The values are in base64.
    records: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct AppRecord {
    /// None while the app is being deleted.
    desired: Option<IgnoredAny>,
}

pub struct Summary {
    pub cluster_id: String,
    /// Seconds since 1970.
    pub time: u64,
    pub apps: usize,
    pub jobs: usize,
}

impl Summary {
    /// The error leaves out the parser's message, which could quote a key.
    pub fn of_snapshot(json: &[u8]) -> anyhow::Result<Summary> {
        Summary::read(json)
            .context("the backup has unknown content; use the version of tepui that the servers run")
    }

    fn read(json: &[u8]) -> Option<Summary> {
        let Snapshot { cluster_id, millis, stores } = serde_json::from_slice(json).ok()?;
        let mut apps = 0;
        for (_, record) in stores.marathon.records.iter().filter(|(key, _)| key.starts_with("app/")) {
            let app: AppRecord = serde_json::from_slice(&BASE64_STANDARD.decode(record).ok()?).ok()?;
            apps += usize::from(app.desired.is_some());
        }
        let jobs = stores.chronos.records.keys().filter(|key| key.starts_with("job/")).count();
        Some(Summary { cluster_id, time: millis / 1000, apps, jobs })
    }

    pub fn to_json(&self) -> Value {
        json!({"cluster": self.cluster_id, "time": self.time, "apps": self.apps, "jobs": self.jobs})
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counted = |count, noun| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
        let apps = counted(self.apps, "app");
        let jobs = counted(self.jobs, "job");
        write!(f, "{apps}, {jobs}, the cluster's records and keys as of {}", print::utc(self.time))
    }
}
