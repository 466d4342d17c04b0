//! Tokens and their holders, as `tepui token list`, `tepui user list` and the console show them. The cluster service has
//! the join tokens, and the master has logins and CI tokens.

use std::collections::{BTreeMap, BTreeSet};

use authority::messages::{TOKEN_USES_PATH, TokenUse, USER_VIEW_PATH};
use authority::{ClusterView, User};
use http::StatusCode;
use security::access::{AccessRecord, Path, Role};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::delegated::{RequestError, Server};
use crate::text::visible;

pub const JOIN_TOKENS: &str = "/cluster/tokens";
pub const ISSUED_TOKENS: &str = "/access/tokens";

/// A token of any kind, without its secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct Token {
    pub id: String,
    pub kind: String,
    pub until: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<u64>,
    pub uses: Option<u32>,
    #[serde(default)]
    pub used: u32,
    pub user: Option<User>,
    pub maker: Option<String>,
    pub state: Option<String>,
    #[serde(default)]
    pub is_current: bool,
    /// The id of the login or token that its maker has used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub via: Option<String>,
    /// Whether its maker could still create it. Unknown for join tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_backed: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_use: Option<TokenUse>,
    #[serde(flatten)]
    pub others: Map<String, Value>,
}

impl Token {
    pub fn is_join_token(&self) -> bool {
        !["login", "ci"].contains(&self.kind.as_str())
    }

    pub fn is_of(&self, name: &str) -> bool {
        self.user.as_ref().is_some_and(|user| user.name == name)
    }

    pub fn is_suspended(&self) -> bool {
        self.state.as_deref() == Some("suspended")
    }

    /// Whether its name has lost the role for which it was created.
    pub fn lacks_role(&self) -> bool {
        self.state.as_deref() == Some("no-role")
    }

    /// Whether it will never work again.
    pub fn is_dead(&self) -> bool {
        matches!(self.state.as_deref(), Some("expired" | "retired-key"))
    }

    /// Its user, with the role or path to which it is limited.
    pub fn holder(&self) -> String {
        match &self.user {
            None => "-".to_owned(),
            Some(user) if self.kind == "login" && user.role.is_some() => {
                format!("{} within {}", user.name, user.path)
            }
            Some(user) => user.to_string(),
        }
    }

    /// How many hosts or users have joined with it, out of how many.
    pub fn uses_text(&self) -> String {
        match self.uses {
            Some(uses) => format!("{}/{uses}", self.used),
            None if self.is_join_token() => self.used.to_string(),
            None => "-".to_owned(),
        }
    }

    pub fn state_text(&self) -> &str {
        if self.is_current { "current" } else { self.state.as_deref().unwrap_or("valid") }
    }

    /// One line that says what has happened to it.
    pub fn line(&self, event: &str) -> String {
        let kind = if self.kind == "login" { self.kind.clone() } else { format!("{} token", self.kind) };
        let holder = self.user.as_ref().map(|_| format!(" of {}", self.holder())).unwrap_or_default();
        visible(&format!("{}: {event} ({kind}{holder})", self.id))
    }
}

/// The tokens that a user manages. [`ISSUED_TOKENS`] responds with it.
#[derive(Default, Deserialize)]
pub struct TokenList {
    pub tokens: Vec<Token>,
    /// The names whose tokens the user may not see completely.
    #[serde(default)]
    pub partial: BTreeSet<String>,
}

impl TokenList {
    /// Fetches the tokens of all kinds for the user of a page.
    pub async fn fetch(master: &Server, cluster: Option<&Server>) -> Result<TokenList, RequestError> {
        let mut list: TokenList = master.get(ISSUED_TOKENS).await?;
        let Some(cluster) = cluster else { return Ok(list) };
        list.mark_old_ca(&cluster.get(USER_VIEW_PATH).await?);
        // A user who may not list join tokens still gets the others.
        let mut tokens: Vec<Token> = match cluster.get(JOIN_TOKENS).await {
            Err(RequestError::Refused(StatusCode::FORBIDDEN, _)) => Vec::new(),
            tokens => tokens?,
        };
        tokens.append(&mut list.tokens);
        add_last_uses(&mut tokens, &cluster.get(TOKEN_USES_PATH).await?);
        Ok(TokenList { tokens, ..list })
    }

    /// Marks the CI tokens that predate the current CA. They embed the old CA's fingerprint, which the master doesn't know.
    pub fn mark_old_ca(&mut self, view: &ClusterView) {
        for token in self.tokens.iter_mut().filter(|token| token.kind == "ci") {
            // An unknown creation time counts as old: `None` is less than any `Some`.
            if token.state.as_deref() == Some("valid") && token.created < Some(view.keys.ca_since) {
                token.state = Some("old-ca".to_owned());
            }
        }
    }
}

pub fn add_last_uses(tokens: &mut [Token], uses: &BTreeMap<String, TokenUse>) {
    for token in tokens {
        token.last_use = uses.get(&token.id).copied();
    }
}

/// A person or program with everything that gives it access.
#[derive(Serialize)]
pub struct UserRow {
    pub name: String,
    pub teams: Vec<String>,
    /// Including those of the teams.
    pub roles: BTreeSet<(Role, Path)>,
    /// A count is none instead of 0 if the caller may not see all tokens of the name.
    pub logins: Option<usize>,
    pub invitations: Option<usize>,
    pub ci_tokens: Option<usize>,
}

impl UserRow {
    /// The numbers of logins, invitations and CI tokens.
    pub fn counts_text(&self) -> [String; 3] {
        [self.logins, self.invitations, self.ci_tokens]
            .map(|count| count.map_or("?".to_owned(), |count| count.to_string()))
    }

    pub fn roles_text(&self) -> Vec<String> {
        self.roles.iter().map(|(role, path)| format!("{role} {path}")).collect()
    }
}

/// The names in grants, teams and tokens, sorted. `partial` is [`TokenList::partial`].
pub fn list_users(record: &AccessRecord, tokens: &[Token], partial: &BTreeSet<String>) -> Vec<UserRow> {
    let mut roles = record.roles_by_name();
    let holders = tokens.iter().filter_map(|token| Some(&token.user.as_ref()?.name));
    for name in record.teams.values().flatten().chain(holders) {
        roles.entry(name.clone()).or_default();
    }
    let users = roles.into_iter().map(|(name, roles)| {
        let count = |kind: &str| {
            let is_counted = |token: &&Token| token.kind == kind && token.is_of(&name) && !token.is_dead();
            let count = tokens.iter().filter(is_counted).count();
            (count > 0 || !partial.contains(&name)).then_some(count)
        };
        let teams = record.teams.iter().filter(|(_, members)| members.contains(&name));
        UserRow {
            teams: teams.map(|(team, _)| team.clone()).collect(),
            roles: roles.into_iter().collect(),
            logins: count("login"),
            invitations: count("user"),
            ci_tokens: count("ci"),
            name: name.clone(),
        }
    });
    users.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn dead_tokens_are_not_counted_and_hidden_ones_are_not_shown_as_zero() {
        let token = |kind, name, state| json!({"id": "1", "kind": kind, "until": 1, "state": state, "user": {"name": name}});
        let tokens =
            [token("login", "anna", "valid"), token("ci", "anna", "expired"), token("user", "ben", "valid")];
        let list: TokenList = serde_json::from_value(json!({"tokens": tokens, "partial": ["ben"]})).unwrap();
        let users = list_users(&AccessRecord::default(), &list.tokens, &list.partial);
        let counts: Vec<_> = users.iter().map(|user| user.counts_text().join(" ")).collect();
        assert_eq!(counts, ["1 0 0", "? 1 ?"]);
    }
}
