//! The pages, one module each. A handler fetches data from the servers, and the template of the same name
//! formats it.
//!
//! Askama passes arguments by reference, so templates write `*` before those that a function takes by value.

pub mod activity;
pub mod agent;
pub mod agent_actions;
pub mod agents;
pub mod app;
pub mod app_actions;
mod app_log;
mod app_problems;
mod app_state;
mod app_traffic;
mod app_usage;
pub mod apps;
pub mod audit;
pub mod backups;
pub mod cluster;
pub mod edit;
pub mod files;
pub mod frameworks;
pub mod images;
pub mod job;
pub mod jobs;
mod list;
mod log_page;
pub mod log_wait;
pub mod moments;
pub mod networks;
pub mod restore;
mod review;
pub mod revoke;
pub mod roles;
pub mod rollback;
pub mod schedule_form;
pub mod secret_form;
pub mod secrets;
mod service_names;
mod short_form;
pub mod sign_in;
pub mod stack_actions;
mod stack_details;
mod stack_hosts;
pub mod stack_restore;
pub mod stacks;
pub mod task;
pub mod teams;
pub mod terminal;
pub mod token_forms;
pub mod tokens;
pub mod undo_restore;
pub mod user_forms;
pub mod volumes;

use axum::response::Response;
use client::delegated::RequestError;
use http::StatusCode;
use model::overview::Task;
use model::random::parse_uuid;
use wire::query::encode;

use crate::ConsoleHost;
use crate::amounts::count;
use crate::frame::{NavItem, error_page, go_to};
use crate::session::PageRequest;

/// Redirects to the start page.
pub async fn home(request: PageRequest) -> Response {
    go_to(match request.console.settings.host {
        ConsoleHost::Cluster => "/ui/cluster",
        ConsoleHost::Marathon => "/ui/apps",
        ConsoleHost::Chronos => "/ui/jobs",
    })
}

/// Handles unknown paths.
pub async fn nothing_there(request: PageRequest) -> Response {
    let why = "It may have moved. Use the links above.".to_owned();
    error_page(&request, NavItem::Other, "page", &RequestError::Refused(StatusCode::NOT_FOUND, why))
}

/// A link that is marked if it is the current one, such as a filter.
#[derive(Debug)]
pub struct Chip {
    pub text: String,
    pub href: String,
    pub is_current: bool,
}

/// Links that filter a list by state, each with the number of rows.
pub fn chips(current: &str, states: &[(&str, &str, usize)], href: impl Fn(&str) -> String) -> Vec<Chip> {
    let chip = |(state, text, number): &(&str, &str, usize)| Chip {
        text: format!("{text} {}", count(*number)),
        href: href(state),
        is_current: current == *state,
    };
    states.iter().map(chip).collect()
}

/// Search field and filter links above a long list.
#[derive(Debug)]
pub struct Search {
    /// Noun for the rows, such as `apps`.
    pub rows: &'static str,
    /// Names of the searched fields.
    pub hint: &'static str,
    pub text: String,
    /// Parameters that a new search keeps.
    pub kept: Vec<(&'static str, String)>,
    pub chips: Vec<Chip>,
}

/// Range of a list's rows on this page, with links to the previous and next ones.
#[derive(Debug, Default)]
pub struct Pager {
    pub text: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

/// Maximum number of rows per page.
pub const ROWS: usize = 100;

impl Pager {
    /// Describes `shown` rows from `offset` on, out of `total`. `link` is the page's address, to which the offset is appended.
    pub fn new(offset: usize, shown: usize, total: usize, link: &str) -> Pager {
        let separator = if link.contains('?') { '&' } else { '?' };
        let page_link = |offset: usize| format!("{link}{separator}offset={offset}");
        Pager {
            text: if shown == 0 {
                "Nothing here".to_owned()
            } else {
                format!("{} to {} of {}", count(offset + 1), count(offset + shown), count(total))
            },
            before: (offset > 0).then(|| page_link(offset.saturating_sub(ROWS))),
            after: (offset + shown < total).then(|| page_link(offset + shown)),
        }
    }

    /// Whether there is more than one page.
    pub fn is_needed(&self) -> bool {
        self.before.is_some() || self.after.is_some()
    }
}

/// A path with the parameters that have a value.
pub fn link(path: &str, parameters: &[(&str, &str)]) -> String {
    let non_empty = parameters.iter().filter(|(_, value)| !value.is_empty());
    let pairs: Vec<String> = non_empty.map(|(name, value)| format!("{name}={}", encode(value))).collect();
    if pairs.is_empty() { path.to_owned() } else { format!("{path}?{}", pairs.join("&")) }
}

pub fn task_link(framework: &str, task: &str) -> String {
    format!("/ui/task/{}/{}", encode(framework), encode(task))
}

pub fn agent_link(id: &str) -> String {
    format!("/ui/agent/{}", encode(id))
}

/// URL of an app's page. The slashes in its id are not encoded.
pub fn app_link(id: &str) -> String {
    format!("/ui/app/{}", encode(id.trim_start_matches('/')).replace("%2F", "/"))
}

pub fn edit_link(id: &str) -> String {
    app_link(id).replacen("/ui/app/", "/ui/edit/", 1)
}

pub fn framework_link(id: &str) -> String {
    link("/ui/frameworks", &[("id", id)])
}

/// Whether a URL from a framework or label is safe to link to. Other schemes could run a script.
pub fn is_web_url(url: &str) -> bool {
    url.starts_with("http://") || url.starts_with("https://")
}

pub fn stack_link(name: &str) -> String {
    format!("/ui/stack/{}", encode(name))
}

/// URL of the preview of a rollback; without a number, to the release that `tepui rollback` would choose.
pub fn rollback_link(stack: &str, release: Option<u64>) -> String {
    let number = release.map(|number| number.to_string()).unwrap_or_default();
    link(&format!("/ui/rollback/{}", encode(stack)), &[("release", &number)])
}

/// URL of a stack's backups.
pub fn moments_link(stack: &str) -> String {
    format!("/ui/moments/{}", encode(stack))
}

/// URL of a volume's backups. `copy` may be empty if the volume has only one.
pub fn backups_link(volume: &str, copy: &str) -> String {
    link("/ui/backups", &[("volume", volume), ("copy", copy)])
}

pub fn job_link(name: &str) -> String {
    format!("/ui/job/{}", encode(name))
}

/// Cuts a text after a number of characters.
pub fn shortened(text: &str, length: usize) -> String {
    text.char_indices().nth(length).map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Cuts a SHA-256 digest at the end of a text, such as an image's name, to 12 digits.
pub fn short_digest(text: &str) -> String {
    match text.rsplit_once("sha256:") {
        Some((name, digest)) if digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            format!("{name}sha256:{digest:.12}…")
        }
        _ => text.to_owned(),
    }
}

/// Beginning of the random part of a task's id, which distinguishes instances of an app.
pub fn short_id(id: &str) -> String {
    let random = id.split_once('.').map_or(id, |(_, rest)| rest);
    random.strip_prefix("instance-").unwrap_or(random).chars().take(8).collect()
}

/// The name of a task. For an app or a pod it is that in `tepui ps`: `shop_web.2c2ab1f6`, then a pod's container.
pub fn task_name(task: &Task) -> String {
    let instance_name =
        task.id.rsplit_once('.').and_then(|(head, tail)| match head.rsplit_once(".instance-") {
            Some((pod, uuid)) => parse_uuid(uuid).map(|_| format!("{pod}.{uuid:.8}.{tail}")),
            None => parse_uuid(tail).map(|_| format!("{head}.{tail:.8}")),
        });
    instance_name
        .unwrap_or_else(|| if task.name.is_empty() { task.id.clone() } else { task.short_name().to_owned() })
}

/// Id of the app to which a Marathon task belongs: `/shop/web` for `shop_web.2c2ab1f6-…`, or for
/// `shop_web.instance-2c2ab1f6-….server`, a task of a pod.
pub fn app_of(task: &str) -> Option<String> {
    let (app, _) = task.split_once(".instance-").or_else(|| task.rsplit_once('.'))?;
    Some(format!("/{}", app.replace('_', "/")))
}

fn unknown_action() -> RequestError {
    RequestError::Refused(http::StatusCode::BAD_REQUEST, "Unknown action for this page.".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_keep_their_parameters() {
        assert_eq!(link("/ui/agents", &[("q", "a b"), ("state", "")]), "/ui/agents?q=a%20b");
        assert_eq!(app_link("/shop/<b>"), "/ui/app/shop/%3Cb%3E");
        assert_eq!(task_link("f", "a/../b"), "/ui/task/f/a%2F..%2Fb");
        assert_eq!(short_id("shop_web.instance-2c2ab1f6-5d4e._app.1"), "2c2ab1f6");
        assert_eq!(app_of("shop_web-1.0.2c2ab1f6-5d4e").as_deref(), Some("/shop/web-1.0"));
        assert_eq!(app_of("shop_web.instance-2c2ab1f6-5d4e.server").as_deref(), Some("/shop/web"));
        assert_eq!(app_of("busybox-2c2ab1f6"), None);
    }

    #[test]
    fn only_digests_are_shortened() {
        assert_eq!(short_digest(&format!("web@sha256:{}", "a1".repeat(32))), "web@sha256:a1a1a1a1a1a1…");
        assert_eq!(short_digest("echo sha256:abc"), "echo sha256:abc");
    }

    #[test]
    fn instance_names_match_the_cli() {
        let uuid = "2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a58";
        let name =
            |id: &str, name: &str| task_name(&Task { id: id.into(), name: name.into(), ..Task::default() });
        assert_eq!(name(&format!("shop_web.{uuid}"), "web.shop"), "shop_web.2c2ab1f6");
        assert_eq!(name(&format!("clock.instance-{uuid}.server"), "server"), "clock.2c2ab1f6.server");
        assert_eq!([name("ct:1:0:night:", "ChronosTask:night"), name("a.b", "")], ["night", "a.b"]);
    }

    #[test]
    fn pagination_links_to_adjacent_pages() {
        let pager = Pager::new(100, 100, 250, "/ui/agents?q=a");
        assert_eq!(pager.text, "101 to 200 of 250");
        assert_eq!(pager.before.as_deref(), Some("/ui/agents?q=a&offset=0"));
        assert_eq!(pager.after.as_deref(), Some("/ui/agents?q=a&offset=200"));
        assert!(!Pager::new(0, 12, 12, "/ui/agents").is_needed());
    }
}
