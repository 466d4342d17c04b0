//! The build history of an image, from its configuration. For display only: no decision depends on it.

use serde::Deserialize;

/// The history fields of a configuration; malformed ones count as missing.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ConfigMetadata {
    pub(crate) created: Option<String>,
    pub(crate) author: Option<String>,
    pub(crate) os: String,
    pub(crate) architecture: String,
    pub(crate) history: Vec<HistoryEntry>,
}

/// One build step of an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct HistoryEntry {
    /// Time of the step, as text in RFC 3339.
    pub created: Option<String>,
    /// Command of the step.
    pub created_by: Option<String>,
    pub comment: Option<String>,
    /// Whether the step created no layer.
    pub empty_layer: bool,
}

impl ConfigMetadata {
    pub(crate) fn parse(config: &[u8]) -> Self {
        serde_json::from_slice(config).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_history_is_ignored() {
        let metadata = ConfigMetadata::parse(br#"{"created":"2026-01-01T00:00:00Z","history":[{"created_by":"COPY a /","x":1},{"empty_layer":true}]}"#);
        assert_eq!((metadata.created.as_deref(), metadata.history.len()), (Some("2026-01-01T00:00:00Z"), 2));
        assert!(metadata.history[1].empty_layer);
        for odd in ["", "[]", r#"{"history":7}"#, r#"{"history":[{"created":{}}]}"#] {
            assert!(ConfigMetadata::parse(odd.as_bytes()).history.is_empty());
        }
    }
}
