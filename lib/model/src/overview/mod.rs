//! Answers of masters, Marathon and Chronos about their state, made for the web console and scripts.
//!
//! Times are seconds since the epoch, memory and disk are in MB.

use serde::{Deserialize, Deserializer};

/// Declares the types of answers. All their fields are public. Missing ones and null have the default value, since
/// servers and consoles may have different versions.
#[macro_export]
macro_rules! answers {
    ($($(#[$attribute:meta])* struct $name:ident { $($(#[$key:meta])* $field:ident: $type:ty,)* })*) => {$(
        #[derive(Clone, Debug, Default, serde::Deserialize, serde::Serialize)]
        #[serde(default)]
        #[allow(missing_docs)]
        $(#[$attribute])*
        pub struct $name {
            $($(#[$key])* #[serde(deserialize_with = "or_default")] pub $field: $type,)*
        }
    )*};
}

mod apps;
mod audit;
mod cluster;
mod container_network;
mod jobs;
mod networks;
mod reservations;
mod roles;
mod usage;
mod virtual_addresses;
mod volume_state;

pub use apps::*;
pub use audit::*;
pub use cluster::*;
pub use container_network::*;
pub use jobs::*;
pub use networks::*;
pub use reservations::*;
pub use roles::*;
pub use usage::*;
pub use virtual_addresses::*;
pub use volume_state::VolumeState;

/// Default and largest number of rows in an answer.
const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 1000;

/// The label by which apps, pods, jobs and networks belong to a stack of `tepui apply`.
pub use crate::services::STACK_LABEL;
/// The value of the parameter `stack` that selects the members of all stacks.
pub const ALL_STACKS: &str = "*";

/// Reads `null` like a missing field.
pub fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// The parameters `q`, `state`, `stack`, `offset` and `limit` of a list.
#[derive(Clone, Debug, Default)]
pub struct ListQuery {
    /// Words in lower case that must all occur in a row.
    pub words: Vec<String>,
    /// State of the rows; empty for all.
    pub state: String,
    /// The stack of the rows, or [`ALL_STACKS`]; empty for all rows.
    pub stack: String,
    /// Number of rows before the first one in the answer.
    pub offset: usize,
    /// Maximum number of rows in the answer.
    pub limit: usize,
}

impl ListQuery {
    /// Reads the query with a function that returns the value of a parameter.
    pub fn new<'a>(parameter: impl Fn(&str) -> Option<&'a str>) -> ListQuery {
        let text = |name| parameter(name).unwrap_or_default().trim();
        let number = |name, default| text(name).parse().unwrap_or(default);
        ListQuery {
            words: text("q").to_lowercase().split_whitespace().map(str::to_owned).collect(),
            state: text("state").to_owned(),
            stack: text("stack").to_owned(),
            offset: number("offset", 0),
            limit: number("limit", DEFAULT_LIMIT).min(MAX_LIMIT),
        }
    }

    /// Whether all search words occur in a row's text, ignoring case. `text` is called only if there are any words.
    pub fn matches(&self, text: impl FnOnce() -> String) -> bool {
        self.words.is_empty() || {
            let text = text().to_lowercase();
            self.words.iter().all(|word| text.contains(word.as_str()))
        }
    }

    /// Whether a row of this stack is wanted. Rows outside of stacks have an empty name.
    pub fn has_stack(&self, stack: &str) -> bool {
        self.stack.is_empty() || self.stack == stack || (self.stack == ALL_STACKS && !stack.is_empty())
    }

    /// Returns the offset, limited to the length of the list, and the page of rows that starts there.
    pub fn page<'a, T>(&self, rows: &'a [T]) -> (usize, &'a [T]) {
        let start = self.offset.min(rows.len());
        (start, &rows[start..rows.len().min(start + self.limit)])
    }
}

#[cfg(test)]
mod tests {
    use wire::query::Query;

    use super::*;

    fn list_query(query: &str) -> ListQuery {
        let query = Query::parse(query);
        ListQuery::new(|name| query.get(name))
    }

    #[test]
    fn lists_are_paginated() {
        let all: Vec<usize> = (0..250).collect();
        let part = |query: &str| {
            let (start, rows) = list_query(query).page(&all);
            (start, rows.len())
        };
        assert_eq!(part(""), (0, 100));
        assert_eq!(part("offset=200"), (200, 50));
        assert_eq!(part("offset=900&limit=5"), (250, 0));
        assert_eq!(part("limit=99999999"), (0, 250));
        assert_eq!(part("offset=-1&limit=x"), (0, 100));
    }

    #[test]
    fn search_requires_every_word_to_match() {
        let found = |query: &str| list_query(query).matches(|| "Node-1\nzone b".to_owned());
        for yes in ["", "q=", "q=node", "q=B+NODE"] {
            assert!(found(yes), "{yes}");
        }
        assert!(!found("q=node+c"));
    }
}
