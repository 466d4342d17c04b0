//! Marathon's warnings about routes. Its API lists them as plain strings, and a dry run adds their meaning if it is asked
//! to.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum RouteWarning {
    /// A label disables a route.
    Closed { app: String, problem: String },
    /// Two apps claim the same name. `conflict` has the name and the consequence.
    Rival { app: String, rival: String, conflict: String },
}

impl fmt::Display for RouteWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RouteWarning::Closed { app, problem } => {
                write!(f, "the gateway closes a route of {app}: {problem}")
            }
            RouteWarning::Rival { app, rival, conflict } => {
                write!(f, "{app} and {rival} both claim {conflict}")
            }
        }
    }
}
