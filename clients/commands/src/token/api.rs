//! One client for all tokens. The cluster service has the join tokens, and the master has logins and CI tokens.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use authority::User;
use authority::messages::{TOKEN_USES_PATH, TokenUse};
use client::new_tokens::{CI_LIFETIME, administered_paths};

pub use client::tokens::{ISSUED_TOKENS, JOIN_TOKENS, Token};
use client::tokens::{TokenList, add_last_uses};
use client::{Error, Masters, Optional as _, json_request};
use command_line::cluster_api::ClusterApi;
use command_line::connection::{Connection, MasterClientFlags};
use command_line::flags::Flags;
use command_line::invocation::CommandError;
use command_line::print::{self, TextTable, utc, visible};
use http::{Method, StatusCode};
use model::text::shell_word;
use sdk::http::HttpRequest;
use security::access::{Path, Role};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use stack::progress::warn_if_unknown;

/// Time in which a change of the master reaches the cluster service.
const PROPAGATION_TIME: Duration = Duration::from_millis(300);

model::flags! {
    pub struct TokenApiFlags {
        /// On a server: its work directory, whose certificate then authenticates the command. Default without a
        /// context: that of the installed server, or /var/lib/tepui/server.
        work_dir: Option<PathBuf>,
        client: MasterClientFlags,
    }
}

pub fn table(tokens: &[Token]) -> TextTable {
    let mut table =
        TextTable::new(&["ID", "KIND", "EXPIRES", "USED", "USER", "MAKER", "LAST-USE", "FROM", "STATE"]);
    for token in tokens {
        let maker = token.maker.clone().unwrap_or_else(|| "-".to_owned());
        let id = token.id.clone();
        let [time, from] = token
            .last_use
            .map_or(["-"; 2].map(str::to_owned), |last| [utc(last.time), last.address.to_string()]);
        table.row([
            id,
            token.kind.clone(),
            utc(token.until),
            token.uses_text(),
            token.holder(),
            maker,
            time,
            from,
            token.state_text().to_owned(),
        ]);
    }
    table.with_whole_last_column()
}

/// Tells the maker of a CI token if the master has shortened its default lifetime.
pub fn note_if_shortened(created: &Value, lifetime: Option<Duration>) {
    if lifetime.is_none()
        && created["valid_seconds"].as_u64().is_some_and(|seconds| seconds < CI_LIFETIME.as_secs())
        && let Some(until) = created["expires"].as_u64()
    {
        print::note(format_args!(
            "warning: the token expires with your own credentials, at {}; for a longer lifetime, renew those first",
            utc(until)
        ));
    }
}

/// The tokens that a change has ended.
#[derive(Default, Serialize)]
pub struct Ended {
    pub revoked: Vec<Token>,
    /// The tokens whose maker has lost access.
    pub suspended: Vec<Token>,
    /// The CI tokens whose own name has lost its role.
    pub without_role: Vec<Token>,
    /// The logins that came from the lost access. They keep working, but their inviter may have kept them.
    pub invited: Vec<Token>,
}

impl Ended {
    /// Compares the lists around a change. `leavers` are the names whose access it has ended.
    fn between(before: &[Token], after: &[Token], leavers: &[&str]) -> Ended {
        let mut ended = Ended::default();
        for token in before {
            let Some(current) = after.iter().find(|current| current.id == token.id) else {
                ended.revoked.push(Token { state: Some("revoked".to_owned()), ..token.clone() });
                continue;
            };

            if current.is_suspended() && !token.is_suspended() {
                ended.suspended.push(current.clone());
            }
            if current.lacks_role() && !token.lacks_role() {
                ended.without_role.push(current.clone());
            }

            let is_of_leaver = current.maker.as_deref().is_some_and(|maker| leavers.contains(&maker));
            let has_lost_inviter = token.is_backed == Some(true) || is_of_leaver;
            let is_orphaned = has_lost_inviter && current.is_backed != Some(true);
            // The list is in the order of creation, so an inviter's login comes first.
            let is_indirect = ended.invited.iter().any(|inviter| current.via.as_ref() == Some(&inviter.id));
            if current.kind == "login" && (is_orphaned || is_indirect) {
                ended.invited.push(current.clone());
            }
        }

        ended.invited.retain(|login| !login.is_dead() && !login.is_current);
        ended
    }

    /// One line for each affected token, with the commands that adopt, restore or revoke it.
    pub fn lines(&self) -> Vec<String> {
        let revoked = self.revoked.iter().map(|token| token.line("revoked"));
        let mut lines: Vec<_> =
            revoked.chain(self.suspended.iter().map(|token| token.line("suspended"))).collect();
        if !self.suspended.is_empty() {
            let ids: Vec<_> = self.suspended.iter().map(|token| token.id.as_str()).collect();
            lines.push(format!(
                "to keep the suspended tokens, take them over: tepui token adopt {}",
                ids.join(" ")
            ));
        }

        for token in &self.without_role {
            let Some(User { name, role: Some(role), path, .. }) = &token.user else { continue };
            let grant =
                format!("tepui access grant {} {role} {}", shell_word(name), shell_word(path.as_str()));
            let event = token.line("has lost its role, so its pipeline will fail");
            lines.push(format!("{event}; to undo that: {}", visible(&grant)));
        }

        for login in &self.invited {
            let inviter = login.maker.as_deref().unwrap_or_default();
            let event = login.line(&format!("invited by {inviter}, and still valid"));
            lines.push(format!("{event}; to end it: tepui token revoke {}", login.id));
        }
        lines
    }
}

const AFFECTED: &str = "the affected tokens";

pub struct TokenApi {
    /// None for separate daemons.
    pub cluster: Option<ClusterApi>,
    masters: Masters,
}

impl TokenApi {
    /// A client for logins and CI tokens only.
    pub fn of_masters(masters: Masters) -> TokenApi {
        TokenApi { cluster: None, masters }
    }

    pub fn connect(flags: &Flags) -> Result<TokenApi, CommandError> {
        let token_api_flags: TokenApiFlags = flags.typed();
        if token_api_flags.client.master.master.is_given()
            && !token_api_flags.work_dir.is_given()
            && flags.context.is_none()
        {
            return Ok(TokenApi::of_masters(Connection::new(flags).masters()?));
        }
        let cluster = ClusterApi::connect(flags)?;
        Ok(TokenApi { masters: cluster.masters(), cluster: Some(cluster) })
    }

    /// Sends a request to the master.
    pub async fn send<T: DeserializeOwned>(&self, request: &HttpRequest) -> client::Result<T> {
        let response = self.masters.leader().await?.request(request).await?;
        let message = visible(&response.message());
        let message = match response.status {
            StatusCode::OK => {
                return serde_json::from_slice(&response.body)
                    .map_err(|why| Error::unexpected(&request.path, why));
            }
            StatusCode::UNAUTHORIZED if self.cluster.is_none() => {
                format!("{message}; give --credential or --token_file")
            }
            status if status.is_client_error() => message,
            status => format!("{} at {}: {status} {message}", request.path, response.from),
        };
        Err(Error::refused(&response, message))
    }

    /// The paths of which the user is an admin, outermost first. Empty for root on a server.
    pub async fn administered_paths(&self) -> client::Result<Vec<Path>> {
        let answer: Value =
            self.send(&HttpRequest::get("/access/may")).await.if_available()?.unwrap_or_default();
        let roles = Vec::<(Role, Path)>::deserialize(&answer["roles"]).unwrap_or_default();
        Ok(administered_paths(&roles))
    }

    /// Fails for a user who administers only teams, and names the commands that need no admin of the cluster.
    pub async fn refuse_team_admin(&self) -> anyhow::Result<()> {
        if self.administered_paths().await?.first().is_some_and(|path| !path.is_root()) {
            bail!(
                "this needs the role admin for the whole cluster; as the admin of a team, use `tepui team update TEAM \
                 --remove=NAME` or `tepui token revoke ID`"
            );
        }
        Ok(())
    }

    /// Sends a change of logins and CI tokens, such as `{"revoke": {"id": …}}`, to the master.
    pub async fn update(&self, update: Value) -> anyhow::Result<()> {
        let request = HttpRequest { method: Method::PATCH, ..json_request(ISSUED_TOKENS, &update) };
        self.send::<Value>(&request).await?;
        Ok(())
    }

    /// The logins and CI tokens that the user manages.
    pub async fn issued(&self) -> client::Result<Vec<Token>> {
        let mut list: TokenList = self.send(&HttpRequest::get(ISSUED_TOKENS)).await?;
        if let Some(cluster) = &self.cluster {
            list.mark_old_ca(cluster.view());
        }
        Ok(list.tokens)
    }

    /// Like [`TokenApi::issued`], before a withdrawal of access, which a failed read must not delay.
    pub async fn issued_or_warn(&self) -> Vec<Token> {
        warn_if_unknown(AFFECTED, self.issued().await.if_available()).flatten().unwrap_or_default()
    }

    /// The names whose tokens the user may not see completely.
    pub async fn partly_hidden_names(&self) -> client::Result<BTreeSet<String>> {
        Ok(self
            .send::<TokenList>(&HttpRequest::get(ISSUED_TOKENS))
            .await
            .if_available()?
            .unwrap_or_default()
            .partial)
    }

    /// Adds the time and address of each token's last use. Separate daemons don't report these.
    pub async fn add_last_uses(&self, tokens: &mut [Token]) {
        let Some(cluster) = &self.cluster else { return };
        let uses = cluster.get::<BTreeMap<String, TokenUse>>(TOKEN_USES_PATH).await.if_available();
        add_last_uses(tokens, &warn_if_unknown("the last uses", uses).flatten().unwrap_or_default());
    }

    /// None if the user manages no join tokens.
    async fn join_tokens(&self) -> client::Result<Option<Vec<Token>>> {
        let Some(cluster) = &self.cluster else { return Ok(None) };
        match cluster.get(JOIN_TOKENS).await {
            Err(Error::Refused { status: StatusCode::FORBIDDEN, .. }) => Ok(None),
            tokens => tokens.map(Some),
        }
    }

    /// All tokens that the user manages. Join tokens are also available without a master.
    pub async fn list(&self) -> anyhow::Result<Vec<Token>> {
        match (self.join_tokens().await?, self.issued().await) {
            (Some(join_tokens), Err(error)) => {
                let why = model::error_chain(&error);
                print::note(format_args!("warning: failed to list logins and CI tokens: {why}"));
                Ok(join_tokens)
            }
            (join_tokens, issued) => Ok([join_tokens.unwrap_or_default(), issued?].concat()),
        }
    }

    /// Compares an earlier list with the current one. Empty if the user has just lost access.
    pub async fn ended_since(&self, before: &[Token], leavers: &[&str]) -> Ended {
        tokio::time::sleep(PROPAGATION_TIME).await;
        let current = match (self.join_tokens().await, self.issued().await) {
            (Ok(join_tokens), Ok(issued)) => Ok([join_tokens.unwrap_or_default(), issued].concat()),
            (Err(error), _) | (_, Err(error)) => Err(error),
        };
        match warn_if_unknown(AFFECTED, current.if_available()).flatten() {
            Some(current) => Ended::between(before, &current, leavers),
            None => Ended::default(),
        }
    }

    /// Prints how a change of grants or members has affected the tokens in an earlier list.
    pub async fn note_lost_access(&self, before: &[Token], leavers: &[&str]) {
        if before.iter().any(|token| token.maker.is_some() || token.kind == "ci") {
            // Such a change revokes nothing: tokens that are missing have become hidden.
            let ended = Ended { revoked: Vec::new(), ..self.ended_since(before, leavers).await };
            ended.lines().iter().for_each(print::note);
        }
    }

    pub async fn revoke_join_token(&self, id: &str) -> anyhow::Result<Token> {
        let unknown = "no token that you manage has this id; `tepui token list` shows the ids";
        match self.cluster.as_ref().context(unknown)?.delete(&format!("{JOIN_TOKENS}/{id}")).await {
            Err(Error::Refused { status: StatusCode::FORBIDDEN, .. }) => bail!(unknown),
            token => Ok(token?),
        }
    }

    /// Revokes a user's invitations. The master's cutoff misses those that were created while there was no master.
    pub async fn revoke_invitations(&self, name: &str) -> anyhow::Result<()> {
        // Users who have just revoked their own login can list nothing.
        let tokens = self.join_tokens().await.if_available();
        let tokens = tokens.context("the user's invitations may still be valid; see `tepui token list`")?;
        for token in tokens.flatten().unwrap_or_default() {
            if token.is_of(name) {
                self.revoke_join_token(&token.id).await?;
            }
        }
        Ok(())
    }

    pub async fn adopt(&self, token: &Token) -> anyhow::Result<()> {
        match &self.cluster {
            Some(cluster) if token.is_join_token() => {
                cluster.post::<Value>(&format!("{JOIN_TOKENS}/{}", token.id), &json!({})).await.map(drop)
            }
            _ => self.update(json!({ "adopt": { "id": token.id } })).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(id: &str, maker: &str, via: &str, is_backed: bool) -> Token {
        let login = json!({"id": id, "kind": "login", "until": 1, "maker": maker, "via": via, "is_backed": is_backed});
        serde_json::from_value(login).unwrap()
    }

    #[test]
    fn logins_that_came_from_lost_access_are_named() {
        let list = |is_backed| {
            [
                login("earlier", "anna", "old", false),
                login("direct", "anna", "laptop", is_backed),
                login("indirect", "dave", "direct", true),
                login("other", "dave", "own", true),
            ]
        };
        let invited = |leavers| -> Vec<String> {
            Ended::between(&list(true), &list(false), leavers).invited.into_iter().map(|it| it.id).collect()
        };
        assert_eq!(invited(&[]), ["direct", "indirect"]);
        assert_eq!(invited(&["anna"]), ["earlier", "direct", "indirect"]);
    }
}
