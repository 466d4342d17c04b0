//! Types of responses, reduced to the fields that clients use.

mod apps;
mod jobs;
mod progress;

use std::ops::Deref;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

pub use apps::*;
pub use jobs::*;
pub use progress::{AppProgress, StackStatus, StandIn};

/// Declares response types with public fields. The server may be another release of tepui, Mesos, Marathon or Chronos, so unknown
/// keys are ignored, and a key that is missing, null or of another type gets its default value.
///
/// The fields after `strict` may only be missing. Commands decide from them, so a value that can't be read is an error.
#[macro_export]
macro_rules! responses {
    ($($(#[$attribute:meta])* struct $name:ident { $($(#[$key:meta])* $field:ident: $type:ty),* $(,)? }
        $(strict { $($(#[$strict_key:meta])* $strict_field:ident: $strict_type:ty),* $(,)? })?)*) => {$(
        #[derive(Clone, Debug, Default, serde::Deserialize)]
        #[serde(default)]
        $(#[$attribute])*
        pub struct $name {
            $($(#[$key])* #[serde(deserialize_with = "api::responses::lenient")] pub $field: $type,)*
            $($($(#[$strict_key])* pub $strict_field: $strict_type,)*)?
        }
    )*};
}

responses! {
    struct IdOnly { id: String }
    struct NameOnly { name: String }
}

/// A type that any JSON can be read as.
pub trait Response: DeserializeOwned + Default {}

impl<T: DeserializeOwned + Default> Response for T {}

/// Deserializes a field, or gives its default if that fails. Only for reading from a [`Value`]: a text parser can't
/// continue after an error.
pub fn lenient<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(deserializer).unwrap_or_default())
}

/// Reads JSON of any shape; the default value if it doesn't fit.
pub fn view<T: Response>(json: &Value) -> T {
    T::deserialize(json).unwrap_or_default()
}

/// Fails if the body is not JSON or doesn't fit the type. An unreadable list must not pass for an empty one: commands
/// conclude from a missing entry that it is gone.
pub fn parse<T: Response>(body: &[u8]) -> serde_json::Result<T> {
    serde_json::from_value(serde_json::from_slice(body)?)
}

/// A value with the JSON that it was read from: for `--json`, and for definitions that are sent back.
#[derive(Clone, Debug, Default)]
pub struct WithJson<T> {
    pub json: Value,
    pub typed: T,
}

impl<T> Deref for WithJson<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.typed
    }
}

impl<'de, T: Response> Deserialize<'de> for WithJson<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Value::deserialize(deserializer)?;
        Ok(WithJson { typed: T::deserialize(&json).map_err(serde::de::Error::custom)?, json })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unexpected_keys_are_tolerated_and_kept_for_json_output() {
        let json = json!({"id": {"value": "t"}, "host": "a1", "state": null, "ports": {}, "new": 1});
        let instance: WithJson<Instance> = view(&json);
        assert_eq!((instance.id.as_str(), instance.host.as_str(), instance.ports.len()), ("", "a1", 0));
        assert_eq!(instance.json, json);
    }

    #[test]
    fn an_unreadable_list_is_an_error() {
        use model::overview::Agents;
        assert!(parse::<Agents>(json!(Agents::default()).to_string().as_bytes()).is_ok());
        assert!(parse::<Agents>(br#"{"agents": [7]}"#).is_err());
    }
}
