//! The audit log: one line of JSON for each request that changes something or tries to, with its client and result.
//!
//! A server runs each request in [`AuditLog::record`]. Every request with another method than GET, HEAD and OPTIONS gets
//! an entry, so a new route can't be forgotten. Handlers refine theirs with the functions of this module. An entry has no
//! query, header or body, which may contain secrets: only the path, and the names that a handler passes.
//!
//! A team's admin sees an entry only if its handler has passed one of the team's paths to [`add_paths`]. The texts of an
//! entry decide nothing.

mod paths;
mod reader;
mod refusal_limit;
mod sessions;
mod shares;
mod storage;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::{Method, Request, Response, StatusCode};
use locking::lock;
use model::audit::{AuditFilter, AuditResults};
use model::flags::BadFlag;
use model::overview::{AuditEntries, AuditEntry, ListQuery};
use model::size::parse_bytes;
use model::time::format_millis;
use security::Caller;
use security::access::{self, AccessRecord, Rights};
use tokio::sync::Semaphore;
use wire::query::Query;

use crate::body::Body;
use crate::client_limits::{Client, LimitExceeded, Rate, is_restricted, parse_rate};
use crate::responses::{ErrorResponse, bad_request, with_type};
use refusal_limit::RefusalLimit;
use sessions::Sessions;
use storage::Storage;

pub use paths::path_of_volume;
pub use reader::{Reader, is_search, route_check};

model::flags! {
    /// Flags of the audit log.
    pub struct AuditFlags {
        /// File with a line of JSON for each requested change: who, from where, what, allowed or not. Default:
        /// audit.log in --work_dir; without that the last 1000 lines are kept in memory.
        audit_log: Option<PathBuf>,
        /// Combined size limit of the audit log and its rotated file (.1), at least 64KB. 0 turns the log off.
        audit_log_max_size: String = "100MB",
        /// Maximum number of refused changes of each client, as N/duration or off. Further ones get 429 instead of 401
        /// or 403, and the audit log aggregates them. Allowed requests are never affected.
        refused_rate_limit: String = "off",
    }
}

/// Name of the file in `--work_dir`.
pub const FILE_NAME: &str = "audit.log";
/// Maximum number of characters of one text in an entry.
const MAX_TEXT: usize = 1000;
/// Maximum number of names in the target of an entry.
const MAX_NAMES: usize = 10;
/// Pause of a change while the disk is behind.
const BACKLOG_PAUSE: Duration = Duration::from_millis(20);

/// Limits the searches that run in parallel in this process, since each may read whole files.
static SEARCHES: Semaphore = Semaphore::const_new(4);

/// Settings of an audit log. By default it is off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditSettings {
    /// Name of the server in entries.
    pub server: String,
    /// None keeps the entries in memory.
    pub file: Option<PathBuf>,
    /// Whether the operator has named the file.
    pub is_named: bool,
    /// Size in bytes of both files together; 0 if the log is off.
    pub max_size: u64,
    /// Limit of the refused changes of each client.
    pub refused_rate: Option<Rate>,
}

impl AuditSettings {
    /// Reads the flags. The default file is in `work_dir`, if the server has one.
    pub fn from_flags(
        flags: &AuditFlags,
        work_dir: Option<&Path>,
        server: &str,
    ) -> Result<AuditSettings, BadFlag> {
        let max_size = parse_bytes(flags.audit_log_max_size.non_empty())
            .filter(|size| *size == 0 || *size >= crate::log_file::MIN_SIZE)
            .ok_or_else(|| {
                flags.audit_log_max_size.invalid("expected a size of at least 64KB, such as 100MB, or 0")
            })?;
        let refused_rate = parse_rate(flags.refused_rate_limit.name(), flags.refused_rate_limit.non_empty())?;
        let explicit_path = flags.audit_log.path();
        let file = explicit_path.clone().or_else(|| Some(work_dir?.join(FILE_NAME)));
        Ok(AuditSettings {
            server: server.to_lowercase(),
            file,
            is_named: explicit_path.is_some(),
            max_size,
            refused_rate,
        })
    }
}

/// Error: the file of `--audit_log` can't be written.
#[derive(Debug, thiserror::Error)]
#[error("--audit_log={}: can't be written", path.display())]
pub struct AuditError {
    path: PathBuf,
    source: std::io::Error,
}

/// Error: a log can't be searched.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    /// The log is turned off.
    #[error("The audit log is turned off by --audit_log_max_size=0")]
    Off,
    /// Its file can't be read.
    #[error("The audit log can't be read: {0}")]
    Unreadable(std::io::Error),
}

impl From<SearchError> for ErrorResponse {
    fn from(error: SearchError) -> ErrorResponse {
        let status = match error {
            SearchError::Off => StatusCode::NOT_FOUND,
            SearchError::Unreadable(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        ErrorResponse::new(status, &error.to_string())
    }
}

/// The audit log of one server; cheap to clone. By default it is off.
#[derive(Clone, Debug, Default)]
pub struct AuditLog {
    server: Arc<str>,
    storage: Option<Arc<Storage>>,
    refusals: Option<Arc<RefusalLimit>>,
    sessions: Arc<Mutex<Sessions>>,
}

/// An entry that is written when it is dropped, so also if the client disconnects before its answer.
#[derive(Debug)]
pub struct Draft {
    log: AuditLog,
    entry: AuditEntry,
    paths: BTreeSet<access::Path>,
    /// Used if `paths` stays empty.
    default_path: Option<access::Path>,
    is_change: bool,
}

tokio::task_local! {
    static DRAFT: RefCell<Draft>;
}

impl Drop for Draft {
    fn drop(&mut self) {
        if self.is_change {
            let entry = self.take_entry();
            self.log.write(entry, false);
        }
    }
}

impl AuditLog {
    /// Opens a file that the operator has named, so that a mistake shows at the start. The default one is created with its
    /// first entry.
    pub fn open(settings: &AuditSettings) -> Result<AuditLog, AuditError> {
        let refusals = settings.refused_rate.map(|rate| Arc::new(RefusalLimit::new(rate)));
        if settings.max_size == 0 {
            return Ok(AuditLog { refusals, ..AuditLog::default() });
        }
        if settings.is_named
            && let Some(path) = &settings.file
        {
            crate::log_file::open(path).map_err(|source| AuditError { path: path.clone(), source })?;
        }
        let storage = Storage::new(settings.file.clone(), settings.max_size);
        let server = settings.server.as_str().into();
        Ok(AuditLog { server, storage: Some(Arc::new(storage)), refusals, sessions: Arc::default() })
    }

    /// Answers a request from `peer` with `handle`, and applies `--refused_rate_limit`. The entry is a task-local [`Draft`],
    /// which handlers refine, and which is written when it is dropped.
    pub async fn record<B, F: Future<Output = Response<Body>>>(
        &self,
        request: Request<B>,
        peer: IpAddr,
        handle: impl FnOnce(Request<B>) -> F,
    ) -> Response<Body> {
        if self.storage.is_none() && self.refusals.is_none() {
            return handle(request).await;
        }

        let (method, path) = (request.method(), request.uri().path());
        // The console passes each change on to another server, which records it.
        let is_read =
            [Method::GET, Method::HEAD, Method::OPTIONS].contains(method) || path.starts_with("/ui/");
        let forwarded_for = security::last_forwarded_for(request.headers());
        let entry = AuditEntry {
            from: peer.to_canonical().to_string(),
            client: Some(security::client_address(request.extensions(), peer).to_string()),
            forwarded_for: forwarded_for.map(|address| address.to_canonical().to_string()),
            action: format!("{method} {path}"),
            allowed: true,
            ..AuditEntry::default()
        };
        let draft = Draft::new(self, entry, !is_read);
        let has_credentials = request.headers().contains_key(http::header::AUTHORIZATION);

        let answered = async {
            while !is_read && self.storage.as_ref().is_some_and(|storage| storage.is_behind()) {
                tokio::time::sleep(BACKLOG_PAUSE).await;
            }

            let mut response = handle(request).await;
            change_draft(|draft| {
                draft.finish(response.status());
                if !draft.is_change {
                    return;
                }

                let Some(refusals) = &self.refusals else { return };
                // A forged address gains little: refusals of all anonymous clients together are limited in the storage.
                let address = if draft.entry.allowed { peer } else { forwarded_for.unwrap_or(peer) };
                let client = Client::new(draft.entry.who.as_deref(), address);
                if !refusals.admit(client, has_credentials, &mut response) {
                    // Beyond the limit, the refusal is aggregated instead of getting an entry when the draft is dropped.
                    draft.is_change = false;
                    self.write(draft.take_entry(), true);
                }
            });
            response
        };

        DRAFT.scope(RefCell::new(draft), answered).await
    }

    /// Begins an entry that doesn't belong to a request, with the names of the changed objects.
    pub fn begin<T: ToString>(
        &self,
        caller: &Caller,
        action: &str,
        names: impl IntoIterator<Item = T>,
    ) -> Draft {
        let who = caller.principal.clone();
        let client = client_of(caller);
        let from = caller.address.map(|address| address.to_string()).unwrap_or_default();
        let (action, target) = (action.to_owned(), target_of(names));
        let entry = AuditEntry { who, from, client, action, target, allowed: true, ..AuditEntry::default() };
        Draft::new(self, entry, true)
    }

    /// Remembers that a client has opened a session, such as a shell.
    pub fn open_session(&self, caller: &Caller, id: &str) {
        lock(&self.sessions).open(caller.principal.as_deref(), id);
    }

    /// Whether this client has opened the session.
    pub fn is_own_session(&self, caller: &Caller, id: &str) -> bool {
        lock(&self.sessions).touch(caller.principal.as_deref(), id)
    }

    /// Timestamps an entry, truncates its texts and queues it. `is_repeated` marks a refusal beyond `--refused_rate_limit`.
    fn write(&self, mut entry: AuditEntry, is_repeated: bool) {
        let Some(storage) = &self.storage else { return };
        entry.time = format_millis(now_millis());
        entry.server = self.server.to_string();
        for text in
            [Some(&mut entry.action), entry.target.as_mut(), entry.summary.as_mut(), entry.who.as_mut()]
                .into_iter()
                .flatten()
        {
            if let Some((end, _)) = text.char_indices().nth(MAX_TEXT) {
                text.replace_range(end.., "…");
            }
        }
        storage.add(entry, is_repeated);
    }

    /// Answers `GET /audit` of an [`HttpServer`](crate::HttpServer), whose log is in the extensions of the request.
    pub async fn page_for<B>(
        request: Request<B>,
        rights: &Rights,
        grants: Arc<AccessRecord>,
    ) -> axum::response::Response {
        set_is_change(false);
        let log = request.extensions().get::<AuditLog>().cloned().unwrap_or_default();
        let query = Query::parse(request.uri().query().unwrap_or_default());
        log.page(&query, rights, grants).await.unwrap_or_else(Into::into).map(axum::body::Body::new)
    }

    /// Answers `GET /audit`: with `search=true` like [`AuditLog::find`], otherwise like [`AuditLog::list`]. The caller
    /// applies [`route_check`].
    pub async fn page(
        &self,
        query: &Query,
        rights: &Rights,
        grants: Arc<AccessRecord>,
    ) -> Result<Response<Body>, ErrorResponse> {
        let json = if is_search(query) {
            let reader = Reader::new(rights, grants)?;
            serde_json::to_vec(&self.find(&parse_filter(query).map_err(bad_request)?, &reader).await?)
        } else {
            serde_json::to_vec(&self.list(query).await?)
        };
        Ok(with_type(StatusCode::OK, wire::media::JSON, json.unwrap_or_default().into()))
    }

    /// The entries as they are stored, by the parameters `q`, `offset`, `limit` and `state=refused`.
    pub async fn list(&self, query: &Query) -> Result<AuditEntries, SearchError> {
        let query = ListQuery::new(|name| query.get(name));
        self.read(move |storage| storage.list(&query)).await
    }

    /// This log's part of a search of the cluster.
    pub async fn find(&self, filter: &AuditFilter, reader: &Reader) -> Result<AuditResults, SearchError> {
        let filter = filter.clone();
        let reader = reader.clone();
        self.read(move |storage| storage.find(&filter, &reader)).await
    }

    /// Runs a search on a blocking thread, with a limit on how many run in parallel.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Storage) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, SearchError> {
        let storage = self.storage.clone().ok_or(SearchError::Off)?;
        let permit = SEARCHES.acquire().await;
        let search = background::spawn_blocking(move || {
            // Held here, since the work goes on if the client disconnects.
            let _permit = permit;
            read(&storage)
        });
        let result = search.await.unwrap_or_else(|_| Err(std::io::Error::other("the search has failed")));
        result.map_err(SearchError::Unreadable)
    }
}

fn client_of(caller: &Caller) -> Option<String> {
    caller.forwarded_client.or(caller.address).map(|address| address.to_string())
}

fn now_millis() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since_epoch.as_millis().try_into().unwrap_or(i64::MAX)
}

/// Reads the filter of a search.
pub fn parse_filter(query: &Query) -> Result<AuditFilter, wire::InvalidInput> {
    AuditFilter::parse(&|name| query.get(name), now_millis())
}

impl Draft {
    fn new(log: &AuditLog, entry: AuditEntry, is_change: bool) -> Draft {
        Draft { log: log.clone(), entry, paths: BTreeSet::new(), default_path: None, is_change }
    }

    /// The finished entry, with its paths.
    fn take_entry(&mut self) -> AuditEntry {
        if self.paths.is_empty() {
            self.paths.extend(self.default_path.take());
        }
        AuditEntry { affected_paths: Some(paths::to_stored(&self.paths)), ..std::mem::take(&mut self.entry) }
    }

    fn add_paths(&mut self, paths: impl IntoIterator<Item = access::Path>) {
        self.paths.extend(paths);
        self.default_path.get_or_insert_with(access::Path::root);
    }

    /// Like [`add_paths`].
    #[must_use]
    pub fn with_paths(mut self, paths: impl IntoIterator<Item = access::Path>) -> Draft {
        self.add_paths(paths);
        self
    }

    /// Writes a copy of the entry without its summary now, while this draft waits for a result.
    pub fn write_copy(&self) {
        let affected_paths = Some(paths::to_stored(&self.paths));
        self.log.write(AuditEntry { summary: None, affected_paths, ..self.entry.clone() }, false);
    }

    /// Writes the entry as that of a task that didn't start, by dropping the draft.
    pub fn fail(mut self, reason: &str) {
        self.entry.failure = Some(reason.to_owned());
    }

    /// Like [`set_summary`].
    #[must_use]
    pub fn with_summary(mut self, summary: Option<String>) -> Draft {
        self.entry.summary = summary;
        self
    }

    /// Writes the entry as not allowed, by dropping the draft.
    pub fn refuse(mut self) {
        self.entry.allowed = false;
    }

    /// Records the status of the response. 401, 403 and 429 mark the entry as not allowed; 307 and 405 discard it.
    pub fn finish(&mut self, status: StatusCode) {
        let refusals = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN, StatusCode::TOO_MANY_REQUESTS];
        self.entry.allowed &= !refusals.contains(&status);
        self.entry.status = Some(status.as_u16());
        // The leader records the request when the client repeats it there. A wrong method changes nothing.
        let is_wrong_method = status == StatusCode::METHOD_NOT_ALLOWED;
        self.is_change &= status != StatusCode::TEMPORARY_REDIRECT && !is_wrong_method;
    }
}

fn change_draft(change: impl FnOnce(&mut Draft)) {
    // There is no draft if the log is off.
    let _ = DRAFT.try_with(|draft| change(&mut draft.borrow_mut()));
}

/// Sets the user of the current request.
pub fn set_caller(caller: &Caller) {
    change_draft(|draft| draft.entry.who.clone_from(&caller.principal));
}

/// Sets the user and the addresses of a request that comes through the master's tunnel to those that the master reports.
pub fn set_tunneled_caller(caller: &Caller) {
    set_caller(caller);
    change_draft(|draft| {
        draft.entry.client = client_of(caller);
        if let Some(address) = caller.address {
            draft.entry.from = address.to_string();
        }
    });
}

/// Adds paths that the current request changes. The admins at these paths and above see its entry. Without any, it
/// concerns the whole cluster.
pub fn add_paths(paths: impl IntoIterator<Item = access::Path>) {
    change_draft(|draft| draft.add_paths(paths));
}

/// Sets the path of the current request for the case that its handler adds none: the one in its URL, or the root for a
/// route that concerns the whole cluster.
pub fn set_default_path(path: access::Path) {
    change_draft(|draft| draft.default_path = Some(path));
}

/// Hides the entry of the current request from the admins of teams.
pub fn set_cluster_only() {
    change_draft(|draft| draft.entry.cluster_only = true);
}

/// Refuses a change with 429 if its client has no cluster-wide role, and has used up a user's daily share of the log.
pub fn admit_change(rights: impl FnOnce() -> Rights) -> Result<(), ErrorResponse> {
    let wait = DRAFT.try_with(|draft| {
        let draft = draft.borrow();
        if !draft.is_change {
            return None;
        }
        draft.log.storage.as_ref()?.wait_for_change(draft.entry.who.as_ref()?)
    });
    // There is no wait if the log is off, the request is anonymous or only reads, or the user's share has room.
    let Ok(Some(wait)) = wait else { return Ok(()) };
    if !is_restricted(&rights()) {
        return Ok(());
    }
    let seconds = wait.as_secs() + 1;
    let message = format!(
        "Too many changes: one user may fill a tenth of the audit log (--audit_log_max_size) per day. Try again in \
         {seconds} s"
    );
    Err(LimitExceeded { message, retry_after_seconds: seconds }.into())
}

/// Describes the current request as a verb and its object, if its action and target leave them open. Neither may be secret.
pub fn set_summary(summary: impl Into<String>) {
    change_draft(|draft| draft.entry.summary = Some(summary.into()));
}

/// Sets whether the current request gets an entry, whatever its method is.
pub fn set_is_change(is_change: bool) {
    change_draft(|draft| draft.is_change = is_change);
}

/// Names the current request by the type of its call. Operator calls that only read get no entry.
pub fn set_call(kind: &str) {
    let is_read = ["GET_", "LIST_", "READ_", "WAIT_"].iter().any(|prefix| kind.starts_with(prefix));
    change_draft(|draft| {
        draft.is_change = !is_read;
        kind.clone_into(&mut draft.entry.action);
    });
}

/// Records the current request as a sign-in with this name, or as a failed one. A later call replaces the result.
pub fn set_sign_in(name: Option<&str>, is_allowed: bool) {
    set_session_event("SIGN_IN", name, is_allowed);
}

/// Records the current request as the sign-out of this user.
pub fn set_sign_out(name: &str) {
    set_session_event("SIGN_OUT", Some(name), true);
}

fn set_session_event(action: &str, name: Option<&str>, is_allowed: bool) {
    change_draft(|draft| {
        draft.is_change = true;
        draft.entry.allowed = is_allowed;
        // A refused name is only a claim, and its entry counts against the limit of anonymous refusals.
        draft.entry.who = if is_allowed { name.map(str::to_owned) } else { None };
        draft.entry.target = target_of(name);
        draft.default_path = Some(access::Path::root());
        action.clone_into(&mut draft.entry.action);
    });
}

/// Sets the names of the objects that the current request changes, for display; see [`add_paths`]. They must not be secret.
pub fn set_target<T: ToString>(names: impl IntoIterator<Item = T>) {
    change_draft(|draft| draft.entry.target = target_of(names));
}

/// Joins the first names into a list that ends with "and N more" if there are too many; `None` if the result is empty.
fn target_of<T: ToString>(names: impl IntoIterator<Item = T>) -> Option<String> {
    let mut names = names.into_iter();
    let listed: Vec<String> = names.by_ref().take(MAX_NAMES).map(|name| name.to_string()).collect();
    let more = Some(names.count()).filter(|more| *more > 0).map(|more| format!(" and {more} more"));
    Some(listed.join(", ") + &more.unwrap_or_default()).filter(|target| !target.is_empty())
}
