//! For `#[serde(with = …)]`: a number with three decimals. Integers are written without a fraction, which some clients
//! need.

use model::Milli;
use serde::de::Error as _;
use serde::{Deserialize as _, Deserializer, Serializer};

/// The number in Java's format, which always has a fraction: `128.0`.
pub fn decimal(number: Milli) -> String {
    let text = number.to_string();
    if text.contains('.') { text } else { format!("{text}.0") }
}

pub fn to_json(number: Milli) -> serde_json::Value {
    serialize(&number, serde_json::value::Serializer).unwrap_or_default()
}

pub fn serialize<S: Serializer>(number: &Milli, to: S) -> Result<S::Ok, S::Error> {
    if number.millis() % 1000 == 0 {
        to.serialize_i64(number.millis() / 1000)
    } else {
        to.serialize_f64(number.as_f64())
    }
}

pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Milli, D::Error> {
    Milli::from_f64(f64::deserialize(from)?).ok_or_else(|| D::Error::custom("the number is too large"))
}
