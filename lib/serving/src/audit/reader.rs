//! Decides what the client of a search sees: every entry, or those about the paths at which it is an admin.

use std::sync::Arc;

use http::{StatusCode, Uri};
use model::Timestamp;
use model::audit::AuditMatch;
use model::time::parse_millis;
use security::access::{AccessRecord, Action, Check, Object, Path, Rights, Role, Subject};
use wire::query::Query;

use super::shares::is_refusal;
use crate::responses::ErrorResponse;

/// Replaces the name of somebody who has no role in the reader's team.
const HIDDEN_NAME: &str = "(hidden)";

/// Whether a request for `/audit` is part of a search of the cluster.
pub fn is_search(query: &Query) -> bool {
    query.get("search") == Some("true")
}

/// The permission that a request for `/audit` needs. [`Reader::new`] checks the rest for a search.
pub fn route_check(uri: &Uri) -> Check {
    if is_search(&Query::parse(uri.query().unwrap_or_default())) {
        Check::Filter(&[Action::ViewRecord])
    } else {
        Check::Gate(&[Action::ViewRecord])
    }
}

/// The client of a search.
#[derive(Clone, Debug)]
pub struct Reader {
    /// The paths at which it is an admin; none if it may read every entry.
    paths: Option<Vec<Path>>,
    grants: Arc<AccessRecord>,
}

impl Reader {
    /// Refuses a client that is not an admin at any path.
    pub fn new(rights: &Rights, grants: Arc<AccessRecord>) -> Result<Reader, ErrorResponse> {
        if rights.may(Action::ViewRecord, &Object::cluster()) {
            return Ok(Reader { paths: None, grants });
        }
        let roles = rights.roles().into_iter();
        let paths: Vec<Path> = roles.filter(|(role, _)| *role == Role::Admin).map(|(_, path)| path).collect();
        if paths.is_empty() {
            let name = rights.subject().name.as_deref().unwrap_or("An unauthenticated client").escape_debug();
            let why = format!(
                "{name} is not allowed to read the audit log: this needs the role admin in a team or for the whole cluster"
            );
            return Err(ErrorResponse::new(StatusCode::FORBIDDEN, &why));
        }
        Ok(Reader { paths: Some(paths), grants })
    }

    /// Whether the client may read every entry.
    pub fn sees_all(&self) -> bool {
        self.paths.is_none()
    }

    /// The part of an entry that the client may see, if any.
    pub(super) fn visible(&self, mut selected: AuditMatch) -> Option<AuditMatch> {
        let Some(visible_paths) = &self.paths else { return Some(selected) };
        let entry = &mut selected.entry;
        if entry.cluster_only {
            return None;
        }

        let path_count = selected.paths.len();
        selected.paths.retain(|path| {
            let path = Path::of(path);
            !path.is_root()
                && visible_paths.iter().any(|visible| visible.covers(&path))
                && !self.is_of_deleted_team(&path, &entry.time)
        });
        // An entry without any visible path is hidden entirely.
        let team = Path::of(selected.paths.first()?).top_level();

        if selected.paths.len() < path_count {
            // Action, target and summary may name paths that the reader must not see, so they are redacted.
            entry.action.truncate(entry.action.find(' ').unwrap_or(entry.action.len()));
            entry.target = Some(selected.paths.join(", "));
            entry.summary = None;
        }

        // Anybody can send a request that fails. The team learns of the attempt, but not of other teams' members.
        let has_failed = is_refusal(entry) || entry.status.is_some_and(|status| status >= 500);
        if has_failed && entry.who.as_deref().is_some_and(|name| !self.has_role_in(name, &team)) {
            entry.who = Some(HIDDEN_NAME.to_owned());
            entry.from.clear();
            entry.client = None;
            entry.forwarded_for = None;
        }

        entry.omitted = None;
        Some(selected)
    }

    fn is_of_deleted_team(&self, path: &Path, time: &str) -> bool {
        let millis = || parse_millis(time).unwrap_or_default() as f64;
        self.grants.was_team_deleted(path)
            && self.grants.is_of_deleted_team(path, Timestamp::from_secs_f64(millis() / 1000.0))
    }

    /// Whether `name` is a server, or has a grant for the whole cluster or within the team's path.
    fn has_role_in(&self, name: &str, team: &Path) -> bool {
        let subject = Subject::named(name);
        let mut rows = self.grants.rows.iter().filter(|row| row.path.is_root() || team.covers(&row.path));
        subject.is_server() || rows.any(|row| self.grants.includes(&row.who, &subject))
    }
}

#[cfg(test)]
mod tests {
    use model::audit::AuditFilter;
    use security::access::{AccessPolicy, TokenScope};
    use serde_json::{Value, json};

    use super::*;

    fn reader(subject: Subject) -> Result<Reader, ErrorResponse> {
        let rows = [("ops", "admin", "/"), ("anna", "admin", "/shop"), ("carl", "edit", "/shop")];
        let mut record = AccessRecord::closed();
        record.rows = rows
            .map(|(who, role, path)| json!({"who": who, "role": role, "path": path}))
            .map(|grant| serde_json::from_value(grant).unwrap())
            .into();
        // At 2001-09-09T01:46:40Z.
        record.deleted_teams.insert("shop".to_owned(), 1_000_000_000_000_000);
        let policy = AccessPolicy { acls: None, grants: Arc::new(record) };
        Reader::new(&policy.rights(subject), policy.grants)
    }

    /// What a user's search returns of an entry that has these keys.
    fn shown(name: &str, query: &str, keys: &Value) -> Option<AuditMatch> {
        let mut entry = json!({
            "time": "2026-01-01T00:00:00.000Z", "who": "bob", "from": "10.0.0.7", "client": "10.0.0.7",
            "action": "PUT /v2/groups/blog", "allowed": true, "status": 200, "omitted": 3,
        });
        entry.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
        let query = Query::parse(query);
        let reader = reader(Subject::named(name)).unwrap();
        let filter = AuditFilter::parse(&|name| query.get(name), 0).unwrap();
        filter.select(serde_json::from_value(entry).unwrap(), &|found| reader.visible(found))
    }

    #[test]
    fn only_admins_may_search() {
        let scope = TokenScope { groups: Vec::new(), limits: Some(vec![(Role::Edit, Path::of("/shop"))]) };
        let limited = Subject { scope: Some(scope.into()), ..Subject::named("ops") };
        for subject in [Subject::named("carl"), Subject::default(), limited] {
            assert_eq!(reader(subject).unwrap_err().status(), StatusCode::FORBIDDEN);
        }
    }

    #[test]
    fn team_admin_sees_only_entries_of_the_present_team() {
        assert!(shown("anna", "", &json!({"target": "/shop/web"})).is_some());
        for keys in [
            json!({"target": "/shopping/web"}),
            json!({"action": "SIGN_IN"}),
            json!({"target": "/shop/web", "time": "2001-09-09T01:46:39.000Z"}),
            json!({"server": "master", "action": "POST /access/teams", "target": "delete team shop"}),
            json!({"affected_paths": ["/shop"], "cluster_only": true}),
            json!({"affected_paths": [], "target": "/shop/web"}),
            json!({"affected_paths": ["/"], "action": "PUT /secrets/shop/key"}),
            json!({"affected_paths": ["/blog/a"], "summary": "define the job /blog/a, /shop/web"}),
        ] {
            assert!(shown("anna", "", &keys).is_none() && shown("ops", "", &keys).is_some(), "{keys}");
        }
    }

    #[test]
    fn name_of_a_job_cannot_hide_its_entry() {
        let mut keys = json!({
            "server": "chronos", "target": "delete team x", "summary": "define the job /shop/delete team x",
        });
        assert!(shown("anna", "", &keys).is_some());
        keys["affected_paths"] = json!(["/shop/delete team x"]);
        assert_eq!(shown("anna", "", &keys).unwrap().paths, ["/shop/delete team x"]);
    }

    #[test]
    fn recorded_paths_of_other_teams_are_not_returned() {
        for other in ["/blog/a", "/"] {
            let keys = json!({"affected_paths": [other, "/shop/b"], "target": "/blog/a, /shop/b"});
            let text = json!(shown("anna", "", &keys).unwrap()).to_string();
            assert!(text.contains("/shop/b") && !text.contains("blog"), "{text}");
        }
    }

    #[test]
    fn paths_of_other_teams_are_removed_before_the_search() {
        let keys = json!({"target": "/blog/a, /shop/b", "summary": "change /blog/a"});
        let text = json!(shown("anna", "", &keys).unwrap()).to_string();
        assert!(text.contains("/shop/b") && !text.contains("blog") && !text.contains("omitted"), "{text}");
        assert!(shown("anna", "q=blog", &keys).is_none() && shown("anna", "path=/blog", &keys).is_none());
    }

    #[test]
    fn failed_request_of_an_outsider_has_no_name() {
        let refused = |who: &str| json!({"who": who, "target": "/shop/web", "allowed": false, "status": 403});
        let entry = shown("anna", "", &refused("bob")).unwrap().entry;
        assert_eq!((entry.who.as_deref(), entry.from.as_str()), (Some(HIDDEN_NAME), ""));
        assert_eq!(entry.client, None);
        assert!(shown("anna", "user=bob", &refused("bob")).is_none());
        assert!(shown("anna", "user=carl", &refused("carl")).is_some());
    }
}
