//! The search of all audit logs of a cluster: its filter, and the merged results.
//!
//! Each component applies the filter to its own log when `/audit` has the parameter `search=true`.

mod paths;
#[cfg(test)]
mod tests;

use std::fmt;

use wire::InvalidInput;
use wire::query::encode;

use crate::overview::{AuditEntry, or_default};
use crate::time::format_millis;

/// Default number of entries in the results.
pub const DEFAULT_LIMIT: usize = 100;
/// Largest number of entries in the results.
pub const MAX_LIMIT: usize = 1000;
/// Maximum length of each text of a filter in bytes.
const MAX_TEXT: usize = 1000;
/// The start of the year 9999 in milliseconds. Later times can't be parsed again.
const LATEST: i64 = 253_370_764_800_000;
/// The beginning of the framework names of `tepui run` and `tepui compose run`.
pub const RUN_FRAMEWORK_PREFIX: &str = "tepui run: ";
/// The beginning of the summary of a launch by such a framework.
pub const RUN_SUMMARY: &str = "run a one-off container at";
/// The principal of the servers themselves.
const SERVER: &str = "tepui:server";

crate::answers! {
    /// The newest entries that match a filter, newest first.
    struct AuditResults {
        entries: Vec<AuditMatch>,
        /// Whether older ones match, too.
        has_more: bool,
        /// The logs that were not searched completely.
        missing: Vec<MissingLog>,
        /// The reason why this log's entries are not written, if any.
        #[serde(skip_serializing_if = "Option::is_none")]
        problem: Option<String>,
        /// Capability flag, always set: readers of level 1 need it. Delete it at level 3.
        is_filtered: bool,
    }

    /// An entry in the results.
    struct AuditMatch {
        #[serde(flatten)]
        entry: AuditEntry,
        /// The host whose log has the entry.
        host: String,
        /// The apps, jobs, stacks, secrets, volumes, images and teams that the entry is about.
        paths: Vec<String>,
    }

    /// Logs on one host that were not searched completely.
    struct MissingLog {
        host: String,
        address: String,
        components: Vec<String>,
        problem: String,
    }
}

/// The log of a component.
#[derive(Clone, Debug)]
pub struct LogSource {
    /// Name of its host.
    pub host: String,
    /// IP address of its host, if it is known.
    pub address: String,
    /// Such as `master` or `agent`.
    pub component: &'static str,
}

/// The reason why a component has sent no results.
#[derive(Clone, Debug)]
pub enum SearchFailure {
    /// It is unreachable, or the request timed out.
    NoAnswer,
    /// It has refused a user whom the other components accept.
    Forbidden,
    /// Another error, with its message.
    Other(String),
}

/// The kinds of entries that a search returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Selection {
    /// All but the routine calls of schedulers and servers.
    #[default]
    Changes,
    /// Only requests that were not allowed.
    Refused,
    /// Every entry.
    All,
}

/// The conditions of a search. Empty texts match every entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditFilter {
    user: String,
    path: String,
    /// The times have the fixed width of those in entries, so they compare as strings.
    since: String,
    until: String,
    /// In lower case.
    words: String,
    selection: Selection,
    /// Maximum number of entries in the results.
    pub limit: usize,
}

impl AuditFilter {
    /// Reads the parameters `user`, `path`, `since`, `until`, `q`, `state` and `limit`. `now` is in milliseconds since 1970.
    pub fn parse<'a>(parameter: &dyn Fn(&str) -> Option<&'a str>, now: i64) -> Result<Self, InvalidInput> {
        let text = |name: &str| match parameter(name).unwrap_or_default().trim() {
            text if text.len() > MAX_TEXT => Err(format!("'{name}' has more than {MAX_TEXT} bytes")),
            text => Ok(text),
        };
        let time = |name: &str| match text(name)? {
            "" => Ok(String::new()),
            text => crate::since::parse(text, now)
                .map(|time| format_millis(time.clamp(0, LATEST)))
                .ok_or_else(|| {
                    format!("'{name}' must be a duration such as 2h, or a time such as 2026-01-31T08:00:00Z")
                }),
        };

        let limit = match text("limit")? {
            "" => Some(DEFAULT_LIMIT),
            text => text.parse().ok().filter(|limit| (1..=MAX_LIMIT).contains(limit)),
        };
        let filter = AuditFilter {
            user: text("user")?.to_owned(),
            path: paths::normalize(text("path")?),
            since: time("since")?,
            until: time("until")?,
            words: text("q")?.to_lowercase(),
            selection: match text("state")? {
                "" => Selection::Changes,
                "refused" => Selection::Refused,
                "all" => Selection::All,
                _ => return Err("'state' must be refused or all".to_owned().into()),
            },
            limit: limit.ok_or_else(|| format!("'limit' must be a number from 1 to {MAX_LIMIT}"))?,
        };

        if filter.path.split('/').any(|segment| [".", "..", "*"].contains(&segment)) {
            return Err("'path' must be a path such as /shop, which also covers all below it"
                .to_owned()
                .into());
        }
        if !filter.until.is_empty() && filter.since > filter.until {
            return Err("'since' is later than 'until'".to_owned().into());
        }
        Ok(filter)
    }

    /// The query of `/audit` for this search.
    pub fn to_query(&self) -> String {
        let state = match self.selection {
            Selection::Changes => "",
            Selection::Refused => "refused",
            Selection::All => "all",
        };
        let parameters = [
            ("user", self.user.as_str()),
            ("path", &self.path),
            ("since", &self.since),
            ("until", &self.until),
            ("q", &self.words),
            ("state", state),
        ];
        let non_empty = parameters.into_iter().filter(|(_, value)| !value.is_empty());
        non_empty.fold(format!("search=true&limit={}", self.limit), |query, (name, value)| {
            format!("{query}&{name}={}", encode(value))
        })
    }

    /// Returns an entry if it matches. `redact` reduces it to what the reader may see. The user, path and words are
    /// compared with that part, so that a search can't reveal the rest.
    pub fn select(
        &self,
        mut entry: AuditEntry,
        redact: &dyn Fn(AuditMatch) -> Option<AuditMatch>,
    ) -> Option<AuditMatch> {
        let is_selected = match self.selection {
            Selection::Changes => !is_routine(&entry),
            Selection::Refused => !entry.allowed,
            Selection::All => true,
        };
        let is_too_new = !self.until.is_empty() && entry.time > self.until;
        if !is_selected || entry.time < self.since || is_too_new {
            return None;
        }

        let paths = entry.affected_paths.take().unwrap_or_else(|| {
            entry.cluster_only = paths::is_team_deletion(&entry);
            paths::of(&entry)
        });
        let mut candidate = redact(AuditMatch { paths, entry, host: String::new() })?;
        candidate.paths.retain(|path| path != "/");

        let is_match = (self.user.is_empty() || candidate.entry.who.as_ref() == Some(&self.user))
            && (self.path.is_empty() || candidate.paths.iter().any(|path| paths::covers(&self.path, path)))
            && self.has_words(&candidate);
        is_match.then_some(candidate)
    }

    /// Whether each word of the search occurs in some field or path of the entry, ignoring case.
    fn has_words(&self, candidate: &AuditMatch) -> bool {
        if self.words.is_empty() {
            return true;
        }
        let entry = &candidate.entry;
        let required = [&entry.time, &entry.server, &entry.from, &entry.action];
        let optional = [&entry.who, &entry.client, &entry.forwarded_for, &entry.target, &entry.summary];
        let texts = required.into_iter().chain(optional.into_iter().flatten()).chain(&candidate.paths);
        let text = texts.map(String::as_str).collect::<Vec<_>>().join("\n").to_lowercase();
        self.words.split_whitespace().all(|word| text.contains(word))
    }
}

/// Whether an entry records routine work of a scheduler or server, which searches hide by default. The principal alone
/// doesn't decide this, since root on a server has the servers' principal too.
fn is_routine(entry: &AuditEntry) -> bool {
    let target = entry.target.as_deref().unwrap_or_default();
    let summary = entry.summary.as_deref().unwrap_or_default();
    let is_server = entry.who.as_deref() == Some(SERVER);
    entry.allowed
        && match entry.action.as_str() {
            "ACCEPT" => !summary.starts_with(RUN_SUMMARY),
            "KILL" | "SHUTDOWN" | "UPDATE_FRAMEWORK" => true,
            // 202 marks a scheduler's call; the operator API answers its TEARDOWN with 200.
            "TEARDOWN" => entry.status == Some(202),
            // A `tepui run` is shown by its ACCEPT entry, so its subscription is routine.
            "SUBSCRIBE" => {
                let name = target.split_once(", ").map_or("", |(_, name)| name);
                is_server || entry.who.is_none() || name.starts_with(RUN_FRAMEWORK_PREFIX)
            }
            // People share and release claims; schedulers declare those of their apps.
            "POST /claims" => target.is_empty() || target.starts_with('/'),
            "POST /images/pull" => is_server,
            "POST /volumes" => is_server && target.is_empty(),
            // Older versions wrote one of these for each keystroke in a shell.
            "ATTACH_CONTAINER_INPUT" => summary.starts_with("send input to") && target.contains('.'),
            _ => false,
        }
}

impl AuditResults {
    /// Merges the response of a component into these results.
    pub fn add(
        &mut self,
        source: &LogSource,
        response: Result<AuditResults, SearchFailure>,
        filter: &AuditFilter,
    ) {
        let mut results = match response {
            Ok(results) => results,
            Err(failure) => return self.add_missing(source, &failure.to_string()),
        };

        if let Some(problem) = &results.problem {
            self.add_missing(source, problem);
        }

        for matched in results.entries.iter_mut().filter(|matched| matched.host.is_empty()) {
            matched.host.clone_from(&source.host);
        }

        self.entries.append(&mut results.entries);
        self.entries.sort_by(|a, b| b.entry.time.cmp(&a.entry.time));
        self.has_more |= results.has_more || self.entries.len() > filter.limit;
        self.entries.truncate(filter.limit);
        self.missing.append(&mut results.missing);
    }

    /// Names a log that was not searched completely. The components of a host with the same problem share a row.
    pub fn add_missing(&mut self, source: &LogSource, problem: &str) {
        let LogSource { host, address, component } = source.clone();
        let is_same =
            |row: &&mut MissingLog| row.host == host && row.address == address && row.problem == problem;
        let components = vec![component.to_owned()];
        match self.missing.iter_mut().find(is_same) {
            Some(row) => row.components.extend(components),
            None => self.missing.push(MissingLog { host, address, components, problem: problem.to_owned() }),
        }
    }
}

impl AuditMatch {
    /// The request in one line.
    pub fn description(&self) -> String {
        let AuditEntry { action, target, summary, .. } = &self.entry;
        match (summary, target) {
            (Some(summary), _) => summary.clone(),
            (None, Some(target)) if *target != self.paths.join(", ") => format!("{action} {target}"),
            (None, _) => action.clone(),
        }
    }
}

impl fmt::Display for SearchFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SearchFailure::NoAnswer => f.write_str("doesn't answer, so its entries are missing"),
            SearchFailure::Forbidden => f.write_str("refused the search, so its entries are missing"),
            SearchFailure::Other(message) => write!(f, "its entries are missing: {message}"),
        }
    }
}

impl fmt::Display for MissingLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host)?;
        if !self.address.is_empty() && self.address != self.host {
            write!(f, " at {}", self.address)?;
        }
        write!(f, " ({}): {}", self.components.join(", "), self.problem)
    }
}
