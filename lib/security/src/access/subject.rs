//! The client for which a decision is made.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{Path, Role};

/// The principal of a server that calls another one on its own behalf. It needs no grant. Credentials and SSO
/// names can't contain a colon, and tokens with this name are refused.
pub const SERVER_PRINCIPAL: &str = "tepui:server";

/// The client for which a decision is made.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Subject {
    /// Authenticated principal, if any.
    pub name: Option<String>,
    /// Principal that a framework states without credentials. Mesos: the ACL file accepts it. Grants don't.
    pub claimed: Option<String>,
    /// Groups and limits of the client's token, if it has any.
    pub scope: Option<Arc<TokenScope>>,
}

/// The claims of a token that matter for permissions, besides its name.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct TokenScope {
    /// Teams of the client, besides those in the grants.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The roles to which the token is limited, such as `[["view", "/shop"]]`. They never add a right.
    #[serde(default, rename = "access", skip_serializing_if = "Option::is_none")]
    pub limits: Option<Vec<(Role, Path)>>,
}

impl TokenScope {
    /// The form in which a master passes a scope on to an agent: JSON, or an empty text for none.
    pub fn encode(scope: Option<&TokenScope>) -> String {
        scope.map(|scope| serde_json::to_string(scope).expect("a scope is JSON")).unwrap_or_default()
    }

    /// Reads the result of [`TokenScope::encode`]. A scope that can't be read has no role.
    pub fn decode(text: &str) -> Option<Arc<TokenScope>> {
        let without_roles = |_| TokenScope { groups: Vec::new(), limits: Some(Vec::new()) };
        (!text.is_empty()).then(|| serde_json::from_str(text).unwrap_or_else(without_roles).into())
    }

    /// Reads the claims `groups` and `access`; none if the token has neither. A malformed `groups` names no team, since
    /// tokens of other programs may use that claim in another way.
    ///
    /// # Errors
    /// `access` is malformed.
    pub fn of_claims(claims: &Map<String, Value>) -> Result<Option<Arc<TokenScope>>, serde_json::Error> {
        let groups = claims.get("groups").and_then(|groups| Vec::deserialize(groups).ok());
        let limits = claims.get("access").map(Vec::deserialize).transpose()?;
        let scope = TokenScope { groups: groups.unwrap_or_default(), limits };
        Ok((scope != TokenScope::default()).then(|| Arc::new(scope)))
    }
}

impl Subject {
    /// An authenticated client.
    pub fn named(name: &str) -> Subject {
        Subject { name: Some(name.to_owned()), ..Subject::default() }
    }

    /// The principal for the ACL file.
    pub fn acl_principal(&self) -> Option<&str> {
        self.name.as_deref().or(self.claimed.as_deref())
    }

    pub fn is_server(&self) -> bool {
        self.name.as_deref() == Some(SERVER_PRINCIPAL)
    }

    pub(super) fn groups(&self) -> &[String] {
        self.scope.as_ref().map_or(&[], |scope| &scope.groups)
    }

    /// The roles to which the client's token is limited. `None` means no limit, and an empty list allows nothing.
    pub(super) fn limits(&self) -> Option<&[(Role, Path)]> {
        self.scope.as_ref()?.limits.as_deref()
    }
}
