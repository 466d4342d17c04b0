//! Permissions of API clients, by the scheduler's copy of the cluster's grants.
//!
//! The leader stores the copy with its records, so that the next one can decide while no master answers.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use coordination::{RecordChange, StoreContents};
use http::StatusCode;
use model::CowMap;
use sdk::grants::{GrantsCopy, UnknownGrants};
use security::access::{AccessPolicy, AccessRecord, Check, Denied, PATH_LABEL, Rights, Subject};
use serving::Caller;
use serving::audit::{self, AuditLog};
use tokio::sync::mpsc;

use crate::{ApiError, Outgoing, SchedulerLogic, TermEnd};

/// Key of the record with the grants.
const RECORD_KEY: &str = "grants";

/// Decides what clients of a scheduler may do. Clones share the same grants.
#[derive(Clone, Debug)]
pub struct Permissions {
    pub(crate) grants: GrantsCopy,
    pub(crate) requires_authentication: bool,
}

impl From<Denied> for ApiError {
    fn from(denied: Denied) -> ApiError {
        // With authentication enabled, this client would have got a 401.
        let hint = if denied.needs_login { "; start this scheduler with --http_credentials" } else { "" };
        ApiError { status: StatusCode::FORBIDDEN, message: format!("{denied}{hint}") }
    }
}

/// The RBAC subject of a request.
pub fn subject_of(request: &Request) -> Subject {
    request.extensions().get::<Caller>().map(Caller::subject).unwrap_or_default()
}

impl Permissions {
    /// Checks what a route requires before its handler runs, and returns the client's rights for the rest.
    pub async fn admit(&self, subject: Subject, check: Check) -> Result<Rights, ApiError> {
        if check.before_handler().is_empty() {
            return Ok(self.current_rights(subject));
        }
        let policy = self.or_open(self.grants.access_policy().await);
        let policy = policy.map_err(|why| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, why.to_string()))?;
        policy.admit(&subject, check, None)?;
        Ok(policy.rights(subject))
    }

    /// Answers `GET /audit` with the entries that the client may see.
    pub async fn show_audit_log(&self, request: Request) -> Result<Response, ApiError> {
        let check = audit::route_check(request.uri());
        let subject = subject_of(&request);
        let rights = self.admit(subject, check).await?;
        Ok(AuditLog::page_for(request, &rights, self.current_grants()).await)
    }

    /// The client's rights right now; it has none while the grants are unknown.
    pub fn current_rights(&self, subject: Subject) -> Rights {
        let deny_all = |_| {
            let grants = AccessRecord { rows: Vec::new(), ..AccessRecord::default() };
            AccessPolicy { acls: None, grants: grants.into() }
        };
        self.or_open(self.grants.current_access_policy()).unwrap_or_else(deny_all).rights(subject)
    }

    /// The grants right now, for their workload policies. There are no policies while the grants are unknown.
    pub fn current_grants(&self) -> Arc<AccessRecord> {
        self.grants.current_access_policy().unwrap_or_default().grants
    }

    /// Without authentication a scheduler can't tell its clients apart, so it serves them even before it has reached a
    /// master.
    fn or_open(&self, policy: Result<AccessPolicy, UnknownGrants>) -> Result<AccessPolicy, UnknownGrants> {
        match policy {
            Err(UnknownGrants::NoAnswer(_)) if !self.requires_authentication => Ok(AccessPolicy::default()),
            other => other,
        }
    }
}

/// The grants among the records of a scheduler. A record that can't be read is replaced when the master answers.
pub(crate) fn stored_grants(contents: &StoreContents) -> Option<Arc<AccessRecord>> {
    contents.records.get(RECORD_KEY).and_then(|json| AccessRecord::from_json(json).ok()).map(Arc::new)
}

/// Stores the grants whenever they change, until the term is over.
pub(crate) async fn store_grants<L: SchedulerLogic>(
    copy: GrantsCopy,
    mut stored: Option<Arc<AccessRecord>>,
    outbox: mpsc::Sender<Vec<Outgoing<L>>>,
) -> TermEnd {
    loop {
        let grants = copy.record_changed_from(stored.as_ref()).await;
        let record = RecordChange::Put { key: RECORD_KEY.to_owned(), value: grants.to_json() };
        if outbox.send(vec![Outgoing::Grants(record)]).await.is_err() {
            // The outbox reports why it has ended.
            return std::future::pending().await;
        }
        stored = Some(grants);
    }
}

/// The rows of a table that a client may see.
pub fn filtered<K: Ord + Clone, V>(
    table: &CowMap<K, V>,
    is_visible: impl Fn(&K, &V) -> bool,
) -> CowMap<K, V> {
    let mut visible = CowMap::new();
    for (key, row) in table.iter().filter(|(key, row)| is_visible(key, row)) {
        visible.insert_arc(key.clone(), row.clone());
    }
    visible
}

/// The labels of a task: those of its definition, and the path by which master and agents decide about permissions.
pub fn task_labels(labels: &BTreeMap<String, String>, path: &str) -> Vec<(String, String)> {
    // A definition must not claim the room and the files of another app's replica.
    let labels = labels
        .iter()
        .filter(|(key, _)| *key != PATH_LABEL && *key != model::replicas::REPLICA_LABEL)
        .map(|(key, value)| (key.clone(), value.clone()));
    labels.chain([(PATH_LABEL.to_owned(), path.to_owned())]).collect()
}
