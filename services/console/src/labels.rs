//! The labels of an app or a task, for `labels.html`.

use client::masking::Passwords;

/// Prefixes of the labels that tepui sets or reads itself.
const INTERNAL_PREFIXES: [&str; 3] = ["tepui.", "TEPUI_", "com.docker.compose."];

pub fn is_internal(name: &str) -> bool {
    INTERNAL_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Names and values of labels.
pub struct Labels {
    pub custom: Vec<(String, String)>,
    /// tepui's own labels, which the page shows collapsed.
    pub internal: Vec<(String, String)>,
}

impl Labels {
    /// With `is_masked`, values that look like passwords are hidden. The APIs mask only variables and commands.
    pub fn new(mut labels: Vec<(String, String)>, is_masked: bool) -> Labels {
        if is_masked {
            labels.iter_mut().for_each(|(_, value)| Passwords::default().mask_text(value));
        }
        let (internal, custom) = labels.into_iter().partition(|(name, _)| is_internal(name));
        Labels { custom, internal }
    }
}
