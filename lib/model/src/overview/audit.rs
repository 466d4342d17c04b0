//! `/audit` of masters, agents, Marathon and Chronos.

use super::or_default;

answers! {
    /// The newest entries of an audit log that match a query, newest first.
    struct AuditEntries {
        entries: Vec<AuditEntry>,
        /// Whether older ones match, too.
        has_more: bool,
        /// The reason why entries are not written, if any.
        #[serde(skip_serializing_if = "Option::is_none")]
        problem: Option<String>,
    }

    /// One request for a change, and one line of the file.
    struct AuditEntry {
        /// Time of the answer in UTC, such as `2026-02-28T23:59:59.123Z`.
        time: String,
        /// `master`, `agent`, `marathon`, `chronos`, `gateway` or `cluster`.
        server: String,
        /// The authenticated principal.
        who: Option<String>,
        /// IP address from which the request came, which may be that of a gateway.
        from: String,
        /// The address for which the client claims to act, as a console or proxy does.
        #[serde(skip_serializing_if = "Option::is_none")]
        forwarded_for: Option<String>,
        /// The type of a call, or method and path.
        action: String,
        /// The ids or names of the changed objects, if the path doesn't have them.
        #[serde(skip_serializing_if = "Option::is_none")]
        target: Option<String>,
        /// Verb and object, if `action` and `target` leave them open.
        #[serde(skip_serializing_if = "Option::is_none")]
        summary: Option<String>,
        /// False if the client lacks credentials or a permission, or exceeds its rate limit.
        allowed: bool,
        /// Status of the answer; none if the client didn't wait for it, or if it was an event.
        status: Option<u16>,
        /// Mesos' reason why the task of an accepted request didn't start.
        #[serde(skip_serializing_if = "Option::is_none")]
        failure: Option<String>,
        /// Number of entries before this one that were not written.
        #[serde(skip_serializing_if = "Option::is_none")]
        omitted: Option<u64>,
        /// Number of this user's refused requests that the entry stands for. It describes the last of them.
        #[serde(skip_serializing_if = "Option::is_none")]
        repeated: Option<u64>,
        /// IP address of the client, also behind the cluster's own proxies. None in entries of earlier versions.
        #[serde(skip_serializing_if = "Option::is_none")]
        client: Option<String>,
        /// The paths that decide which teams see the entry; `/` stands for the cluster. Empty if the request didn't get
        /// far enough to have any, and none in entries of earlier versions. Searches return them as `paths`.
        #[serde(skip_serializing_if = "Option::is_none")]
        affected_paths: Option<Vec<String>>,
        /// Whether only cluster admins see the entry, whatever its paths are.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        cluster_only: bool,
    }
}
