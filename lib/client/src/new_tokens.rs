//! Creates invitations and CI tokens, for `tepui token create` and the console.

use std::time::Duration;

use authority::messages::{CA_PATH, USER_VIEW_PATH};
use authority::{CiToken, ClusterView, CreatedToken, JoinToken, NewToken, TokenKind};
pub use authority::{ServerAddress, User};
use http_client::HttpRequest;
use security::access::{AccessRecord, Grant, Path, Role, TeamChange};
use serde::Deserialize;
use serde_json::json;

use crate::delegated::{RequestError, Server};
use crate::json_request;
use crate::tokens::{ISSUED_TOKENS, JOIN_TOKENS, Token};

/// Default lifetime of a CI token.
pub const CI_LIFETIME: Duration = Duration::from_secs(90 * authority::DAY);

/// The request for a CI token. Without `lifetime`, the master may shorten the default lifetime to that of the maker.
pub fn ci_token_request(name: &str, role: Role, path: &Path, lifetime: Option<Duration>) -> HttpRequest {
    let seconds = lifetime.unwrap_or(CI_LIFETIME).as_secs();
    let body = json!({ "name": name, "role": role, "path": path, "valid_seconds": seconds });
    json_request(&format!("{ISSUED_TOKENS}?shorten={}", lifetime.is_none()), &body)
}

/// Adds what a pipeline needs to find and verify the cluster to a JWT. `servers` replace the gateways' own addresses.
pub fn ci_token(
    view: &ClusterView,
    servers: Option<Vec<ServerAddress>>,
    fingerprint: String,
    jwt: String,
) -> CiToken {
    let gateways = TokenKind::User.addresses(view);
    let port = gateways.first().and_then(|gateway| gateway.port);
    let mut servers = servers.unwrap_or(gateways);
    servers.iter_mut().for_each(|server| server.port = server.port.or(port));
    CiToken { servers, fingerprint, jwt }
}

/// The paths of which a user with these roles is an admin, outermost first.
pub fn administered_paths(roles: &[(Role, Path)]) -> Vec<Path> {
    let mut paths: Vec<Path> =
        roles.iter().filter(|(role, _)| *role == Role::Admin).map(|(_, path)| path.clone()).collect();
    paths.sort();
    // Drops the paths that lie within an earlier one.
    paths.dedup_by(|inner, outer| outer.covers(inner));
    paths
}

/// A likely mistake: an unknown name that gets no role, a cluster-wide role without `--path`, or a role that makes its
/// holder root. `is_server` tells a cluster of `tepui server`.
pub fn holder_warning(record: &AccessRecord, user: &User, has_path: bool, is_server: bool) -> Option<String> {
    let User { name, path, .. } = user;
    let Some(grant) = user.invitation(Default::default()).grant() else {
        let known_users = record.roles_by_name();
        let near = model::text::nearest(name, known_users.keys().map(String::as_str));
        let hint = near.map(|near| format!(" (did you mean {near}?)")).unwrap_or_default();
        return (!known_users.contains_key(name)).then(|| format!("{name} has no grants yet{hint}"));
    };
    if !has_path && path.is_root() && !record.team_records.is_empty() {
        return Some(format!(
            "without --path, {name} gets the role {} for the whole cluster and all teams",
            grant.role
        ));
    }
    if record.needs_policy(&grant, is_server) {
        // Among teams, another path is often a mistyped one.
        let has_teams = !record.team_records.is_empty();
        return has_teams
            .then(|| format!("{path} belongs to no team, and will be restricted; see `tepui team list`"));
    }
    root_warning(record, &grant)
}

/// Says that a grant makes its holder root on the agents, if the path has no workload policy in this record.
pub fn root_warning(record: &AccessRecord, grant: &Grant) -> Option<String> {
    let Grant { who, role, path } = grant;
    let is_cluster_admin = *role == Role::Admin && path.is_root();
    if *role < Role::Edit || record.restrictions_at(path).is_some() || is_cluster_admin {
        return None;
    }

    let top = path.top_level();
    let team = &top.as_str()[1..];
    let remedy = if TeamChange::check_name(team).is_ok() {
        format!("to confine its workloads, run `tepui team create {team}`")
    } else {
        "the path of a team from `tepui team create` is confined".to_owned()
    };
    Some(format!(
        "{path} has no workload policy, so the role {role} makes {who} root on the agents; {remedy}"
    ))
}

/// Says that an invitation is for an existing user with other roles than it shows. Its recipient would get these too.
pub fn namesake_warning(record: &AccessRecord, user: &User) -> Option<String> {
    let roles = record.roles_by_name().remove(&user.name)?;
    let shows_all = match user.role {
        Some(role) => roles == [(role, user.path.clone())],
        None => roles.iter().all(|(_, path)| user.path.covers(path)),
    };
    if shows_all {
        return None;
    }
    let roles: Vec<String> = roles.iter().map(|(role, path)| format!("{role} at {path}")).collect();
    Some(format!(
        "the user {} exists, with {}, and the invitation signs in as that user",
        user.name,
        roles.join(", ")
    ))
}

/// Says that the name has an open invitation with another role or path. Both recipients would be the same user.
pub fn second_invitation_warning(tokens: &[Token], user: &User) -> Option<String> {
    let other = tokens
        .iter()
        .filter(|token| token.kind == "user")
        .filter_map(|token| token.user.as_ref())
        .find(|other| other.name == user.name && (other.role != user.role || other.path != user.path))?;
    Some(format!(
        "{} has an open invitation with another role, and both sign in as the same user",
        other.name
    ))
}

/// Says that a CI token would lower the role of its name, and with it that of the name's other tokens.
pub fn demotion_warning(record: &AccessRecord, user: &User) -> Option<String> {
    let User { name, path, .. } = user;
    let new_role = user.role?;
    let row = record
        .rows
        .iter()
        .find(|row| row.who.to_string() == *name && row.path == *path && row.role > new_role)?;
    Some(format!("{name} has the role {} at {path}, which its other tokens lose by this one", row.role))
}

/// A token that the user of a page asks for.
pub struct TokenOrder {
    pub user: User,
    pub lifetime: Option<Duration>,
    /// Where its holder reaches the cluster; none for the servers' own addresses.
    pub servers: Option<Vec<ServerAddress>>,
}

/// A new token or invitation link, with its secret.
#[derive(Deserialize)]
pub struct RevealedToken {
    pub token: String,
    /// Seconds since 1970.
    pub expires: Option<u64>,
}

impl TokenOrder {
    pub async fn invite(self, cluster: &Server) -> Result<RevealedToken, RequestError> {
        let mut request = NewToken::user(self.user);
        if let Some(lifetime) = self.lifetime {
            request.valid_seconds = lifetime.as_secs();
        }
        let response = cluster.send(json_request(JOIN_TOKENS, &json!(request))).await?;
        let created: CreatedToken = serde_json::from_slice(&response.body).map_err(|_| lacks("token"))?;
        let mut token: JoinToken = created.token.parse().map_err(|_| lacks("token"))?;
        if let Some(servers) = self.servers {
            token.set_servers(servers);
        }
        Ok(RevealedToken {
            token: token.reveal_link().ok_or_else(|| lacks("invitation"))?,
            expires: Some(authority::now().saturating_add(request.valid_seconds)),
        })
    }

    /// Separate daemons have no common address, so their token is the plain JWT.
    pub async fn create_for_ci(
        self,
        role: Role,
        master: &Server,
        cluster: Option<&Server>,
    ) -> Result<RevealedToken, RequestError> {
        // This comes first, so that a failure leaves no token that nobody has seen.
        let identity = match cluster {
            Some(cluster) => Some(fetch_identity(cluster).await?),
            None => None,
        };
        let response =
            master.send(ci_token_request(&self.user.name, role, &self.user.path, self.lifetime)).await?;
        let mut created: RevealedToken =
            serde_json::from_slice(&response.body).map_err(|_| lacks("token"))?;
        if let Some((view, fingerprint)) = identity {
            created.token = ci_token(&view, self.servers, fingerprint, created.token).reveal();
        }
        Ok(created)
    }
}

/// The cluster's view, and the fingerprint of the CA that signs.
async fn fetch_identity(cluster: &Server) -> Result<(ClusterView, String), RequestError> {
    let view: ClusterView = cluster.get(USER_VIEW_PATH).await?;
    let pem = match view.keys.bundle() {
        Some(pem) => pem,
        None => String::from_utf8_lossy(&cluster.send(HttpRequest::get(CA_PATH)).await?.body).into_owned(),
    };
    let fingerprint = authority::fingerprints(&pem).into_iter().next().ok_or_else(|| lacks("certificate"))?;
    Ok((view, fingerprint))
}

fn lacks(noun: &str) -> RequestError {
    RequestError::InvalidResponse(format!("it has no {noun}"))
}

#[cfg(test)]
mod tests {
    use security::access::WorkloadPolicy;

    use super::*;

    #[test]
    fn only_edits_that_stay_without_a_policy_are_root() {
        let mut record = AccessRecord::default();
        record.policies.insert(Path::of("/shop"), WorkloadPolicy::default());
        let warning = |role, path: &str, is_server| {
            let user = User {
                name: "kim".to_owned(),
                role: Some(role),
                is_default_role: false,
                path: Path::of(path),
            };
            holder_warning(&record, &user, true, is_server)
        };

        assert!(warning(Role::Edit, "/blog/web", false).unwrap().ends_with("`tepui team create blog`"));
        assert!(warning(Role::Admin, "/blog", false).is_some() && warning(Role::Edit, "/", true).is_some());
        assert_eq!(warning(Role::Edit, "/blog", true), None);
        for (role, path) in [(Role::View, "/blog"), (Role::Edit, "/shop/web"), (Role::Admin, "/")] {
            assert_eq!(warning(role, path, false), None, "{role} {path}");
        }
    }
}
