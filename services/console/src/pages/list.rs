//! A table with a filter and pages, for the pages that show what a `list` command prints.

use askama::Template;
use askama::filters::HtmlSafe;
use axum::response::Response;
use http::StatusCode;

use super::{Pager, ROWS, Search, link};
use crate::frame::{Frame, NavItem, page};
use crate::parts::{Status, Time};
use crate::roles::Roles;
use crate::session::PageRequest;
use crate::time;

/// Length in bytes above which a cell may break within words. Shorter ones would be squeezed for no reason.
const LONG_TEXT: usize = 28;

#[derive(Default, Template)]
#[template(
    ext = "html",
    source = r#"{% if let Some(time) = time %}{{ time }}{% else if let Some(status) = status %}{{ status }}{% else if !href.is_empty() %}<a href="{{ href }}">{{ text }}</a>{% else if !short.is_empty() %}<code title="{{ text }}">{{ short }}</code>{% else %}{{ text }}{% endif %}"#
)]
pub struct Cell {
    /// What the filter searches.
    text: String,
    href: String,
    /// Shown instead of the text, in a monospaced font.
    short: String,
    time: Option<Time>,
    status: Option<Status>,
}

impl HtmlSafe for Cell {}

impl Cell {
    pub fn text(text: impl Into<String>) -> Cell {
        Cell { text: text.into(), ..Cell::default() }
    }

    pub fn link(text: &str, href: String) -> Cell {
        Cell { href, ..Cell::text(text) }
    }

    pub fn code(text: &str) -> Cell {
        Cell { short: super::short_digest(text), ..Cell::text(text) }
    }

    /// A time in seconds since 1970.
    pub fn time(at: Option<f64>) -> Cell {
        at.map_or_else(
            || Cell::text("-"),
            |at| Cell { time: Some(Time::ago(at, time::now())), ..Cell::default() },
        )
    }

    pub fn status(status: Status) -> Cell {
        Cell { text: status.text.clone(), status: Some(status), ..Cell::default() }
    }

    fn is_long(&self) -> bool {
        if self.short.is_empty() { self.text.len() > LONG_TEXT } else { self.short.len() > LONG_TEXT }
    }
}

/// Separates items with commas; a dash stands for none.
pub fn joined(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { "-".to_owned() } else { items.join(", ") }
}

/// A link to the form that adds a row.
pub struct Button {
    pub text: &'static str,
    pub href: &'static str,
    pub is_allowed: fn(&Roles) -> bool,
}

impl Button {
    fn is_shown(&self, roles: &Roles) -> bool {
        (self.is_allowed)(roles)
    }
}

#[derive(Default)]
pub struct List {
    pub nav_item: NavItem,
    pub title: &'static str,
    /// The rows in lower case, such as `teams`.
    pub noun: &'static str,
    /// The command that prints the same rows.
    pub source: &'static str,
    /// Its commands are in backticks.
    pub summary: &'static str,
    pub button: Option<Button>,
    pub columns: &'static [&'static str],
    pub rows: Vec<Vec<Cell>>,
    /// Shown above the table.
    pub warnings: Vec<String>,
    /// Shown below the table.
    pub remarks: Vec<String>,
}

#[derive(Template)]
#[template(path = "list.html")]
struct ListPage {
    frame: Frame,
    list: List,
    search: Search,
    pager: Pager,
}

impl List {
    pub async fn show(self, request: &PageRequest) -> Response {
        let frame = Frame::load(request, self.nav_item, self.title, self.source.to_owned()).await;
        let filter = request.parameter("q").unwrap_or_default();
        let offset = request.parameter("offset").and_then(|offset| offset.parse().ok()).unwrap_or(0);
        page(StatusCode::OK, &self.select(frame, request.uri.path(), filter, offset))
    }

    /// Builds the page with the rows that contain `filter` in any cell, ignoring case, from `offset` on.
    fn select(mut self, mut frame: Frame, path: &str, filter: &str, offset: usize) -> ListPage {
        let needle = filter.to_lowercase();
        self.rows.retain(|row| row.iter().any(|cell| cell.text.to_lowercase().contains(&needle)));
        let total = self.rows.len();
        let offset = offset.min(total);
        self.rows.drain(..offset);
        self.rows.truncate(ROWS);
        frame.notes.append(&mut self.warnings);
        let pager = Pager::new(offset, self.rows.len(), total, &link(path, &[("q", filter)]));
        let text = filter.to_owned();
        let search =
            Search { rows: self.noun, hint: "Any text in a row", text, kept: Vec::new(), chips: Vec::new() };
        ListPage { frame, list: self, search, pager }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn rows_are_filtered_paged_and_escaped() {
        let row = |number| vec![Cell::link(&format!("<b>{number}"), "/ui/".to_owned()), Cell::text("<i>")];
        let html = |filter, offset| {
            let list =
                List { columns: &["Name", "Text"], rows: (0..250).map(row).collect(), ..List::default() };
            list.select(frame(), "/ui/users", filter, offset).render().unwrap()
        };
        let rows = |html: String| html.matches("<th scope=\"row\"").count();
        assert_eq!(
            [html("", 0), html("", 200), html("<B>24", 0), html("", usize::MAX)].map(rows),
            [100, 50, 11, 0]
        );
        assert!(html("", 100).contains("101 to 200 of 250"));
        assert!(!html("", 0).contains("<b>") && !html("", 0).contains("<i>"));
    }
}
