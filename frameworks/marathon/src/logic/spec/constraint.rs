//! Placement constraints, as users write them: `["rack", "MAX_PER", "2"]`.

use std::fmt;

use api::constraints::Rule;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// A constraint's operator, applied to the agent's value of its field.
#[derive(Clone, Debug)]
pub enum Operator {
    /// Each value has at most one instance.
    Unique,
    /// All instances have this value, or that of the first instance.
    Cluster(Option<String>),
    /// Instances are spread evenly over the values. With a number, strictly and over at least this many.
    GroupBy(Option<u32>),
    /// The expression matches the whole value.
    Like,
    /// The expression doesn't match.
    Unlike,
    /// Each value has at most this many instances.
    MaxPer(u32),
    /// The value is this one.
    Is,
}

#[derive(Clone)]
pub struct Constraint {
    pub field: String,
    pub operator: Operator,
    /// What it requires of each agent by itself.
    pub rule: Rule,
    /// The value as the user wrote it.
    value: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadConstraint {
    #[error("a constraint is [field, operator] or [field, operator, value]")]
    Length,
    #[error(
        "'{0}' is not a valid operator; expected one of UNIQUE, CLUSTER, GROUP_BY, LIKE, UNLIKE, MAX_PER and IS"
    )]
    Operator(String),
    #[error("UNIQUE takes no value")]
    Surplus,
    #[error("{0} needs a value")]
    Missing(&'static str),
    #[error("the value of {0} must be a whole number, not '{1}'")]
    Number(&'static str, String),
    #[error("'{0}' is not a valid regular expression: {1}")]
    Expression(String, String),
}

impl Constraint {
    /// Parses a constraint; the operator's letter case doesn't matter.
    pub fn new(field: &str, operator: &str, value: Option<&str>) -> Result<Constraint, BadConstraint> {
        let number = |name, text: &str| {
            text.trim().parse::<u32>().map_err(|_| BadConstraint::Number(name, text.to_owned()))
        };
        let required_value = |name| value.filter(|text| !text.is_empty()).ok_or(BadConstraint::Missing(name));

        let name = operator.to_ascii_uppercase();
        // Marathon up to 1.4 accepted an empty value for UNIQUE.
        let value = value.filter(|text| name != "UNIQUE" || !text.is_empty());
        let operator = match name.as_str() {
            "UNIQUE" if value.is_some() => return Err(BadConstraint::Surplus),
            "UNIQUE" => Operator::Unique,
            "CLUSTER" => Operator::Cluster(value.filter(|text| !text.is_empty()).map(str::to_owned)),
            "GROUP_BY" => {
                let groups = value.filter(|text| !text.is_empty());
                Operator::GroupBy(groups.map(|text| number("GROUP_BY", text)).transpose()?)
            }
            "LIKE" => required_value("LIKE").map(|_| Operator::Like)?,
            "UNLIKE" => required_value("UNLIKE").map(|_| Operator::Unlike)?,
            "MAX_PER" => Operator::MaxPer(number("MAX_PER", required_value("MAX_PER")?)?),
            "IS" => required_value("IS").map(|_| Operator::Is)?,
            _ => return Err(BadConstraint::Operator(operator.to_owned())),
        };

        let text = value.unwrap_or_default();
        let rule =
            Rule::parse(&name, text).map_err(|why| BadConstraint::Expression(text.to_owned(), why.into()))?;
        Ok(Constraint { field: field.to_owned(), operator, rule, value: value.map(str::to_owned) })
    }

    /// Parses `[field, operator]` or `[field, operator, value]`.
    pub fn from_items(items: &[String]) -> Result<Constraint, BadConstraint> {
        match items {
            [field, operator] => Constraint::new(field, operator, None),
            [field, operator, value] => Constraint::new(field, operator, Some(value)),
            _ => Err(BadConstraint::Length),
        }
    }

    /// The field, the operator, and the value if there is one.
    pub(crate) fn items(&self) -> impl Iterator<Item = &str> {
        let operator = match self.operator {
            Operator::Unique => "UNIQUE",
            Operator::Cluster(_) => "CLUSTER",
            Operator::GroupBy(_) => "GROUP_BY",
            Operator::Like => "LIKE",
            Operator::Unlike => "UNLIKE",
            Operator::MaxPer(_) => "MAX_PER",
            Operator::Is => "IS",
        };
        [self.field.as_str(), operator].into_iter().chain(self.value.as_deref())
    }
}

impl PartialEq for Constraint {
    fn eq(&self, other: &Constraint) -> bool {
        self.items().eq(other.items())
    }
}

impl Eq for Constraint {}

impl fmt::Debug for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.items().collect::<Vec<_>>().join(":"))
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.items().collect::<Vec<_>>().join(" "))
    }
}

impl Serialize for Constraint {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.items())
    }
}

impl<'de> Deserialize<'de> for Constraint {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Constraint, D::Error> {
        Constraint::from_items(&Vec::<String>::deserialize(from)?).map_err(D::Error::custom)
    }
}
