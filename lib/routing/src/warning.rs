//! Marathon's warnings about routes. Its API lists them as plain strings, and a dry run adds their meaning if it is asked
//! to. Clients up to 4c2d514bd parse the text, so that must not change.

use std::fmt;

use serde::{Deserialize, Serialize};

const CLOSED: &str = "the gateway closes a route of ";
const RIVAL: &str = " both claim ";

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum RouteWarning {
    /// A label disables a route.
    Closed { app: String, problem: String },
    /// Two apps claim the same name. `conflict` has the name and the consequence.
    Rival { app: String, rival: String, conflict: String },
}

impl RouteWarning {
    /// Decodes a warning of a Marathon up to 4c2d514bd; `None` if it is about something else.
    pub fn decode(text: &str) -> Option<RouteWarning> {
        if let Some(rest) = text.strip_prefix(CLOSED) {
            let (app, problem) = rest.split_once(": ")?;
            return Some(RouteWarning::Closed { app: app.to_owned(), problem: problem.to_owned() });
        }

        let (apps, conflict) = text.split_once(RIVAL)?;
        let (app, rival) = apps.split_once(" and ")?;
        Some(RouteWarning::Rival {
            app: app.to_owned(),
            rival: rival.to_owned(),
            conflict: conflict.to_owned(),
        })
    }
}

impl fmt::Display for RouteWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RouteWarning::Closed { app, problem } => write!(f, "{CLOSED}{app}: {problem}"),
            RouteWarning::Rival { app, rival, conflict } => write!(f, "{app} and {rival}{RIVAL}{conflict}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_of_released_servers_are_decoded() {
        let closed = RouteWarning::Closed { app: "/a".into(), problem: "label: x and y both claim z".into() };
        let rival =
            RouteWarning::Rival { app: "/a".into(), rival: "/b".into(), conflict: "port:1: why".into() };

        for (text, warning) in [
            ("the gateway closes a route of /a: label: x and y both claim z", closed),
            ("/a and /b both claim port:1: why", rival),
        ] {
            assert_eq!(warning.to_string(), text);
            assert_eq!(RouteWarning::decode(text), Some(warning));
        }
        assert_eq!(RouteWarning::decode("/a and /b have the same DNS name"), None);
    }
}
