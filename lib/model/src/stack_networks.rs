//! The Compose networks of a service, which decide whom it reaches within its stack.
//!
//! Two tasks of one stack that both have [`NETWORKS_LABEL`] reach each other only if they share a network. Tasks without
//! the label, and tasks of different stacks, are not separated.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use wire::{InvalidInput, v1};

use crate::services::label;

/// Label with a task's [`StackNetworks`]: `back,front`, or `back;internal` if all of them are internal.
pub const NETWORKS_LABEL: &str = "tepui.stack.networks";
/// Maximum number of networks of one service.
pub const MAX_NETWORKS: usize = 64;
/// Maximum length of a network's name in bytes.
pub const MAX_NAME: usize = 255;

const INTERNAL: &str = "internal";

/// The networks that a service joins in its Compose file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackNetworks {
    names: BTreeSet<String>,
    is_internal: bool,
}

impl StackNetworks {
    /// Names are case-sensitive, and only compared within a stack. `is_internal`: all of the networks are internal.
    ///
    /// # Errors
    /// If there are none or more than [`MAX_NETWORKS`], or a name is not 1 to [`MAX_NAME`] letters, digits, `-`, `_` and `.`.
    pub fn new<'a>(
        names: impl IntoIterator<Item = &'a str>,
        is_internal: bool,
    ) -> Result<StackNetworks, InvalidInput> {
        let names: BTreeSet<String> = names.into_iter().map(str::to_owned).collect();
        if !(1..=MAX_NETWORKS).contains(&names.len()) {
            return Err(
                format!("a service can have 1 to {MAX_NETWORKS} networks, not {}", names.len()).into()
            );
        }
        if let Some(name) = names.iter().find(|name| !is_valid_name(name)) {
            let name = name.escape_default();
            return Err(format!(
                "'{name}' is not a valid network name: use 1 to {MAX_NAME} letters, digits, '-', '_' and '.'"
            )
            .into());
        }
        Ok(StackNetworks { names, is_internal })
    }

    /// Parses the value of [`NETWORKS_LABEL`]. Order, repetitions and surrounding whitespace don't matter.
    ///
    /// # Errors
    /// As for [`StackNetworks::new`], and for an unknown option.
    pub fn parse(text: &str) -> Result<StackNetworks, InvalidInput> {
        let (names, is_internal) = match text.split_once(';') {
            None => (text, false),
            Some((names, option)) if option.trim().eq_ignore_ascii_case(INTERNAL) => (names, true),
            Some((_, option)) => {
                let option = option.escape_default();
                return Err(format!("only '{INTERNAL}' may follow the networks, not '{option}'").into());
            }
        };
        StackNetworks::new(names.split(',').map(str::trim), is_internal)
    }

    /// The networks in a task's labels; `None` without the label.
    ///
    /// # Errors
    /// If the label is invalid. Agents don't start such a task.
    pub fn of_task(labels: Option<&v1::Labels>) -> Result<Option<StackNetworks>, InvalidInput> {
        label(labels, NETWORKS_LABEL).map(StackNetworks::parse).transpose()
    }

    /// The names, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str)
    }

    /// Whether all networks are internal, so that the service has no way out.
    pub fn is_internal(&self) -> bool {
        self.is_internal
    }

    /// Whether two services of one stack reach each other.
    pub fn shares_network_with(&self, other: &StackNetworks) -> bool {
        !self.names.is_disjoint(&other.names)
    }
}

fn is_valid_name(name: &str) -> bool {
    (1..=MAX_NAME).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// The value of [`NETWORKS_LABEL`]. Agents derive MAC addresses from it, so the format must not change.
impl fmt::Display for StackNetworks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.names()).join(","))?;
        if self.is_internal {
            write!(f, ";{INTERNAL}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> StackNetworks {
        StackNetworks::parse(text).unwrap()
    }

    #[test]
    fn labels_have_one_canonical_form() {
        assert_eq!(parse(" front, back,front\r\n").to_string(), "back,front");
        assert_eq!(parse("db ; Internal").to_string(), "db;internal");
        assert!(parse("db;internal").is_internal() && !parse("internal").is_internal());
    }

    #[test]
    fn invalid_labels_are_refused() {
        let too_many = Vec::from_iter((0..=MAX_NETWORKS).map(|number| number.to_string())).join(",");
        for text in ["", "a,,b", "a b", "a;open", ";internal", &"a".repeat(MAX_NAME + 1), &too_many] {
            assert!(StackNetworks::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn services_need_a_common_network() {
        assert!(parse("back,front").shares_network_with(&parse("back;internal")));
        assert!(!parse("front").shares_network_with(&parse("Front,back")));
    }
}
