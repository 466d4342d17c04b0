//! Permissions. One pure function, [`allows`], decides for all servers, and names the rule that decided.
//!
//! An [`AccessPolicy`] has two parts, and both must allow a request: Mesos' ACL file ([`Acls`]), and the [`Grant`]s of
//! `tepui access`, which give a [`Role`] at a [`Path`]. Each route of a server has a [`Check`].

mod acl_file;
mod acls;
mod actions;
mod admission;
mod attempts;
mod copies;
mod decide;
mod delegation;
mod exemption;
mod grants;
mod path;
mod record;
mod restore;
mod rights;
mod subject;
mod team_change;
mod team_paths;
mod teams;
#[cfg(test)]
mod tests;
mod tokens;
mod unrestricted;
mod workload;

pub use acl_file::{ENDPOINTS, Remark};
pub use acls::Acls;
pub use actions::{Action, ActionRow, Check, Needs, ObjectKind};
pub use decide::{AccessPolicy, Decision, Denied, Object, Reason, allows};
pub use exemption::{TIME_ZONE_FILES, advise_exemption};
pub use grants::{Grant, Role, Who};
pub use path::{PATH_LABEL, Path};
pub use record::{AccessChange, AccessRecord};
pub use restore::RestoreReview;
pub use rights::Rights;
pub use subject::{SERVER_PRINCIPAL, Subject, TokenScope};
pub use team_change::{TeamChange, TeamSettings};
pub use teams::{TeamId, TeamRecord};
pub(crate) use tokens::includes_role;
pub use tokens::{
    Invitation, IssuedKind, IssuedToken, Lapse, Maker, Origin, Redemption, TokenChange, Tokens,
};
pub use workload::{ForeignNetwork, PathPolicy, Restrictions, Rule, Violation, WorkloadPolicy, WrongRole};

/// Header of a response 401 or 403 with its reason, where the body has Mesos' text.
pub const REASON_HEADER: http::HeaderName = http::HeaderName::from_static("tepui-reason");
