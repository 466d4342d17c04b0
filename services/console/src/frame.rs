//! The layout that all pages share, and helpers that build responses.

use std::time::Duration;

use askama::Template;
use axum::response::{IntoResponse, Response};
use client::delegated::RequestError;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, StatusCode};
use model::overview::{Apps, Jobs};

use crate::pages::link;
use crate::prose::Prose;
use crate::roles::Roles;
use crate::session::PageRequest;
use crate::time;

/// Content security policy: no external resources, no inline scripts or styles, and no display in frames of other
/// sites.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; img-src 'self'; \
    form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Timeout for the optional counts in the navigation bar.
const COUNTS_TIMEOUT: Duration = Duration::from_millis(300);

/// The pages that the menu and its tabs lead to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NavItem {
    Cluster,
    Stacks,
    Apps,
    Jobs,
    Agents,
    Networks,
    Volumes,
    Images,
    Secrets,
    Teams,
    Users,
    Tokens,
    Frameworks,
    Audit,
    Roles,
    /// The page belongs to no entry.
    #[default]
    Other,
}

/// Data of the layout around a page.
#[derive(Debug, Default)]
pub struct Frame {
    pub title: String,
    /// Name of the cluster; empty if unknown.
    pub cluster: String,
    pub nav_item: NavItem,
    pub has_apps: bool,
    pub has_jobs: bool,
    pub has_images: bool,
    /// Whether the tabs include Mesos' pages, which members of teams don't need.
    pub has_mesos_pages: bool,
    pub has_audit_log: bool,
    /// Number of apps that need attention; 0 if unknown.
    pub failing_apps: usize,
    /// Number of jobs that need attention; 0 if unknown.
    pub failing_jobs: usize,
    /// Framework ids of Marathon and Chronos, by which their tasks are linked to apps and jobs; empty if unknown.
    pub schedulers: [String; 2],
    pub theme: &'static str,
    pub now: String,
    pub clock: String,
    pub here: String,
    /// Whether the script refreshes the page.
    pub is_live: bool,
    /// API request or command with which scripts get the same data; displayed at the end of the page.
    pub as_data: String,
    /// Name of the user; empty without a session.
    pub name: String,
    pub roles: Roles,
    /// Messages about missing parts of the page.
    pub notes: Vec<String>,
}

impl Frame {
    pub fn new(request: &PageRequest, nav_item: NavItem, title: impl Into<String>) -> Frame {
        let now = time::now();
        let settings = &request.console.settings;
        Frame {
            title: title.into(),
            nav_item,
            has_apps: settings.marathon.is_some(),
            has_jobs: settings.chronos.is_some(),
            has_images: settings.cluster_service.is_some(),
            theme: request.theme().unwrap_or_default(),
            now: time::iso(now),
            clock: time::clock(now),
            here: request.here(),
            is_live: true,
            name: request.logins.name.clone(),
            ..Frame::default()
        }
    }

    /// The layout with the name of the cluster, and the numbers of apps and jobs that need attention. `as_data` is the
    /// API request or command with which scripts get the same data.
    pub async fn load(
        request: &PageRequest,
        nav_item: NavItem,
        title: impl Into<String>,
        as_data: String,
    ) -> Frame {
        let apps = async {
            let path = "/overview/apps?state=attention&limit=1";
            request.marathon()?.get_within::<Apps>(path, COUNTS_TIMEOUT).await
        };
        let jobs = async {
            let path = "/overview/jobs?state=attention&limit=1";
            request.chronos()?.get_within::<Jobs>(path, COUNTS_TIMEOUT).await
        };
        let (apps, jobs, roles) = tokio::join!(apps, jobs, Roles::load(request));

        let apps = apps.unwrap_or_default();
        let jobs = jobs.unwrap_or_default();
        let problems = [("Apps", apps.problem), ("Jobs", jobs.problem)].into_iter();
        Frame {
            cluster: request.console.settings.cluster.clone(),
            failing_apps: apps.counts.attention,
            failing_jobs: jobs.counts.attention,
            schedulers: [apps.framework_id, jobs.framework_id].map(Option::unwrap_or_default),
            as_data,
            notes: problems.filter_map(|(name, problem)| Some(format!("{name}: {}", problem?))).collect(),
            ..Frame::new(request, nav_item, title).with_roles(roles)
        }
    }

    pub fn with_roles(self, roles: Roles) -> Frame {
        Frame {
            // Without Marathon, a team's workloads are its frameworks.
            has_mesos_pages: roles.is_cluster_wide() || !self.has_apps,
            has_audit_log: roles.may_administer_some(),
            roles,
            ..self
        }
    }

    /// Formats a text, without the commands that the user may run nowhere.
    pub fn advice(&self, text: &str) -> Prose {
        Prose::advice(text, &self.roles, None)
    }

    /// Formats a text, without the commands that the user may not run at a path.
    pub fn advice_at(&self, text: &str, path: &str) -> Prose {
        Prose::advice(text, &self.roles, Some(path))
    }

    /// Notes that a part of the page is missing.
    pub fn add_missing(&mut self, message: &str, why: &RequestError) {
        self.notes.push(format!("{message}. {}", why.text()));
    }

    /// A part of the page that a server may lack, or hide from this user. A failed read gets a note.
    pub fn optional_part<T: Default>(&mut self, subject: &str, read: Result<T, RequestError>) -> T {
        if let Err(why) = &read
            && !why.is_unavailable()
        {
            self.add_missing(&format!("{subject} are unknown"), why);
        }
        read.unwrap_or_default()
    }
}

/// Renders a page.
pub fn page(status: StatusCode, template: &impl Template) -> Response {
    match template.render() {
        Ok(html) => (status, headers("text/html; charset=utf-8"), html).into_response(),
        Err(error) => {
            tracing::error!(%error, "failed to render a page");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

/// Headers of all responses but static files. Browsers must not cache them.
pub fn headers(content_type: &'static str) -> HeaderMap {
    let opener = HeaderName::from_static("cross-origin-opener-policy");
    let pairs = [
        (CONTENT_TYPE, content_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "same-origin"),
        (CACHE_CONTROL, "no-store"),
        (opener, "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ];
    pairs.into_iter().map(|(name, value)| (name, HeaderValue::from_static(value))).collect()
}

/// Redirects the browser to another page of the console.
pub fn go_to(path: &str) -> Response {
    let location = HeaderValue::from_bytes(path.as_bytes()).ok().map(|location| [(LOCATION, location)]);
    (StatusCode::SEE_OTHER, location, ()).into_response()
}

/// Page with a message instead of data, and what the user can do.
#[derive(Template)]
#[template(path = "message.html")]
pub struct MessagePage {
    frame: Frame,
    text: String,
    /// URL and text of the link to continue.
    next: (String, &'static str),
    /// Whether the next link opens in another tab, because this page is still needed.
    is_kept: bool,
}

/// Redirects to the sign-in page of the server that has the requested data.
pub fn sign_in(request: &PageRequest, nav_item: NavItem) -> Response {
    let server = match nav_item {
        NavItem::Stacks | NavItem::Apps => "marathon",
        NavItem::Jobs => "chronos",
        _ => "",
    };
    go_to(&link("/ui/sign-in", &[("for", server), ("next", &request.here())]))
}

/// Returns an error page when required data is missing. `noun` names that data, such as "list of apps".
pub fn error_page(request: &PageRequest, nav_item: NavItem, noun: &str, why: &RequestError) -> Response {
    let heading = match why {
        RequestError::Unauthorized => return sign_in(request, nav_item),
        RequestError::NoLeader => "Electing a leader".to_owned(),
        RequestError::Refused(StatusCode::NOT_FOUND, _) => format!("There is no such {noun}"),
        RequestError::Refused(..) => format!("The {noun} can't be shown"),
        RequestError::Unreachable(_) | RequestError::InvalidResponse(_) => {
            format!("The {noun} can't be shown now")
        }
    };
    let frame = Frame::new(request, nav_item, heading);
    let next = match why.status() {
        StatusCode::NOT_FOUND | StatusCode::FORBIDDEN => ("/ui/".to_owned(), "Go to the start page"),
        _ => (frame.here.clone(), "Try again"),
    };
    page(why.status(), &MessagePage { frame, text: why.text(), next, is_kept: false })
}

/// Responds to a form that was submitted without a valid session. A redirect would lose the user's input.
pub fn session_ended(request: &PageRequest) -> Response {
    let frame = Frame::new(request, NavItem::Other, "Your session has expired");
    let text = "Sign in in another tab, then reload this page to resubmit the form.";
    let next = ("/ui/sign-in".to_owned(), "Sign in");
    let frame = Frame { is_live: false, ..frame };
    page(StatusCode::UNAUTHORIZED, &MessagePage { frame, text: text.to_owned(), next, is_kept: true })
}

/// Returns an error page when a change has failed.
pub fn change_error(request: &PageRequest, nav_item: NavItem, why: &RequestError) -> Response {
    if matches!(why, RequestError::Unauthorized) {
        return sign_in(request, nav_item);
    }
    let frame = Frame { is_live: false, ..Frame::new(request, nav_item, "Nothing was changed") };
    let next = (frame.here.clone(), "Back");
    page(why.status(), &MessagePage { frame, text: why.text(), next, is_kept: false })
}

/// Returns a page with a scheduler's warning about a successful change.
pub fn warning(request: &PageRequest, nav_item: NavItem, text: String, next_url: String) -> Response {
    let frame = Frame { is_live: false, ..Frame::new(request, nav_item, "Done, with a warning") };
    page(StatusCode::OK, &MessagePage { frame, text, next: (next_url, "Continue"), is_kept: false })
}

/// Returns an error as plain text, for scripts.
pub fn plain_error(why: &RequestError) -> Response {
    (why.status(), headers("text/plain; charset=utf-8"), why.text()).into_response()
}

#[cfg(test)]
pub mod tests {
    //! A layout for tests of pages.

    use super::*;

    pub fn frame() -> Frame {
        Frame { has_apps: true, has_jobs: true, here: "/ui/".to_owned(), is_live: true, ..Frame::default() }
    }
}
